//! No short request fills the memory or stops the server.

use crate::memory::usage::peak_megabytes;
use balas_tests::calls::{Stage, TEXT_MARK, Way, sections};
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::wait_until;
use std::time::Duration;

/// A value that is named so often takes 200 MB.
const VALUE_BYTES: usize = 100_000;
const REPEATS: usize = 2000;
const GROWTH_MAX_MB: u64 = 100;
const SLOW_FILTER: &str = r#"[?(@=~"(x{1,100}){1,100}y")]"#;

fn long_string() -> String {
    format!(r#""{}""#, "x".repeat(VALUE_BYTES))
}

fn repeated(word: &str, times: usize, separator: &str) -> String {
    vec![word; times].join(separator)
}

/// Returns what can take the place of a count, a path or a pattern.
fn extremes(word: &str) -> Vec<String> {
    if word.parse::<i64>().is_ok() {
        return [1 << 30, -100_000, -1 << 40, i64::MAX].map(|count| count.to_string()).into();
    }
    match word.strip_prefix("$.") {
        Some(name) => {
            vec![format!("$[{}]", repeated(&format!("'{name}'"), REPEATS, ",")), format!("${SLOW_FILTER}")]
        }
        None if word == "*" => vec!["*x".repeat(100) + "y"],
        None => Vec::new(),
    }
}

/// Returns a call with each argument in turn replaced or repeated.
fn variants(line: &str) -> Vec<String> {
    let (words, mut variants) = (line.split(' ').collect::<Vec<_>>(), Vec::new());
    for at in 1..words.len() {
        let with = |len: usize, new: &str| [&words[..at], &[new], &words[at + len..]].concat().join(" ");
        variants.extend(extremes(words[at]).iter().map(|new| with(1, new)));
        variants.push(with(1, &repeated(words[at], REPEATS, " ")));
        if let [first, second] = words[at..] {
            let [firsts, seconds] = [first, second].map(|word| repeated(word, REPEATS, " "));
            let pairs = repeated(&format!("{first} {second}"), REPEATS, " ");
            variants.extend(
                [pairs, format!("{firsts} {seconds}"), format!("{REPEATS} {seconds}")]
                    .map(|new| with(2, &new)),
            );
        }
    }
    variants
}

fn with_large_values(directives: &[&str]) -> Stage {
    let mut stage = Stage::standalone(directives);
    stage.dataset.iter_mut().for_each(|line| *line = line.replace(TEXT_MARK, &"x".repeat(VALUE_BYTES)));
    stage.reset();
    stage
}

/// The calls run in a transaction, so that none waits for its timeout.
#[test]
fn no_count_path_or_pattern_fills_the_memory() {
    let mut stage = with_large_values(&[
        "client-output-buffer-limit normal 2mb 0 0",
        "maxmemory 30mb",
        "proto-max-bulk-len 2mb",
    ]);
    stage.admin.ok(&split_line("ACL SETUSER user on nopass ~* &* +@all -@admin -migrate"));
    let limit_mb = peak_megabytes(&stage.server) + GROWTH_MAX_MB;
    for call in sections(&["keys", "server"]) {
        for line in variants(call.line) {
            let mut client = stage.prepare(&call);
            client.call_line("AUTH user a");
            Way::InTransaction.run(&mut client, &stage.arguments(&line));
            assert!(stage.admin.try_call(&["PING"]).is_ok(), "{line:.100}");
            assert!(peak_megabytes(&stage.server) < limit_mb, "{line:.100}");
            stage.reset_if_changed();
        }
    }
}

#[test]
fn each_limit_of_a_client_ends_a_reply_but_not_a_transaction() {
    let fields = format!("HMGET k:h {}", repeated("a", REPEATS, " "));
    let of_script = format!(
        "EVAL return(function(s)return{{{}}}end)(redis.call('get','k:s')) 0",
        repeated("s", REPEATS, ",")
    );
    for (directive, rule) in [
        ("client-output-buffer-limit normal 2mb 0 0", "on"),
        ("maxmemory-clients 8mb", "on"),
        ("", "limit:memory=8mb"),
    ] {
        let mut stage = with_large_values(&[directive]);
        stage.admin.ok(&["ACL", "SETUSER", "default", rule]);
        // Each request is judged alone, because the allocator returns the pages of a dropped reply only after some time.
        let mut peak_mb = peak_megabytes(&stage.server);
        let mut assert_little_growth = || {
            let before_mb = std::mem::replace(&mut peak_mb, peak_megabytes(&stage.server));
            assert!(
                peak_mb < before_mb + GROWTH_MAX_MB,
                "{directive} {rule}: from {before_mb} to {peak_mb} MB"
            );
        };
        for line in [&fields, &of_script] {
            assert!(stage.server.try_call(&split_line(line)).is_err(), "{directive} {rule}: {line:.20}");
            assert_little_growth();
        }
        let mut client = stage.server.client();
        for line in ["MULTI", &fields, "EVAL redis.call('set','own',#redis.call('get','k:s')) 0"] {
            client.call_line(line);
        }
        assert!(client.try_call(&["EXEC"]).is_err());
        assert_eq!(stage.admin.ask(&["GET", "own"]), VALUE_BYTES.to_string());
        assert_little_growth();

        stage.admin.send_all(&["CLIENT REPLY SKIP", &fields].map(split_line));
        assert_eq!(stage.admin.ask(&["PING"]), "PONG");
        assert_little_growth();

        let mut blocked = stage.server.client();
        blocked.send(&split_line(&format!(
            "XREAD BLOCK 0 STREAMS {} {}",
            repeated("k:x", REPEATS, " "),
            repeated("$", REPEATS, " ")
        )));
        wait_until("the client blocks", Duration::from_secs(20), || {
            stage.server.info("blocked_clients") == "1"
        });
        stage.admin.call(&["XADD", "k:x", "*", "a", &long_string()]);
        assert!(blocked.try_receive().is_err());
        assert_little_growth();
    }
}

#[test]
fn sort_does_not_multiply_a_value() {
    let server = &with_large_values(&["maxmemory 30mb"]).server;
    server.ask_line(&format!("RPUSH own {} n", repeated("s", REPEATS, " ")));
    let limit_mb = peak_megabytes(server) + GROWTH_MAX_MB;
    assert_eq!(server.ask_line("SORT own BY k:* ALPHA LIMIT 0 2"), "n\ns");
    assert!(peak_megabytes(server) < limit_mb);
    assert!(server.ask_line("SORT own BY none GET k:* STORE k:no").starts_with("-OOM"));
}

#[test]
fn what_the_process_cannot_get_is_refused() {
    let mut stage = Stage::standalone(&[]);
    for line in [
        "BF.RESERVE own 1e-9 1000000000",
        "BF.INSERT own CAPACITY 1000000000 ERROR 1e-9 ITEMS a",
        "SRANDMEMBER k:e -1000000000",
        "HRANDFIELD k:h -9223372036854775807",
    ] {
        assert!(stage.admin.call_line(line).to_string().starts_with("-ERR Insufficient memory"), "{line}");
    }
    let items: String = (0..1001).map(|item| format!(" {item}")).collect();
    let grown = stage
        .admin
        .call_line(&format!("BF.INSERT own CAPACITY 1000 ERROR 1e-300 EXPANSION 32768 ITEMS{items}"));
    assert!(grown.to_string().contains("-ERR Insufficient memory"));
    assert!(stage.server.ask_line("EVAL redis.call('zrandmember','k:z','-1000000000') 0").contains("1 GiB"));
}

#[test]
fn all_keys_and_paths_of_a_command_have_one_budget() {
    let (stage, path) = (with_large_values(&[]), r#"$[?(@=~"x{1,9}y")]"#);
    assert_eq!(stage.server.ask(&["JSON.GET", "k:j", path]), "[]");
    let paths: String = (0..100).map(|index| format!(" {path}[{index}]")).collect();
    for (line, limit) in [
        (format!("JSON.GET k:j ${SLOW_FILTER}"), "steps"),
        (format!("JSON.GET k:j{paths}"), "steps"),
        (format!("JSON.MGET {} {path}", repeated("k:j", 100, " ")), "steps"),
        (format!("JSON.MSET {}", repeated(r#"k:j $[?(@=~"x{1,9}y"||@==true)] 1"#, 100, " ")), "steps"),
        (format!("JSON.GET k:j $[?(@=~'(?i){}')]", "[!-\u{10ffff}]".repeat(100)), "steps"),
        (format!("JSON.GET k:j INDENT {} $[{}]", long_string(), repeated("'t'", REPEATS, ",")), "bytes"),
        (
            format!("JSON.TYPE k:j $[{}][{}]", repeated("'a'", REPEATS, ","), repeated("0", REPEATS, ",")),
            "matches",
        ),
    ] {
        assert!(stage.server.ask_line(&line).contains(&format!("limit of {limit}")), "{line:.60}");
    }
}

#[test]
fn copies_of_a_json_value_count_at_once() {
    let (server, value) = (Server::start(Kind::Balas, &[]), format!(r#"{{"a":[{}]}}"#, long_string()));
    for (key, line) in
        ["JSON.SET 0 $[*] v", "JSON.MSET 1 $[*] v", "JSON.MERGE 2 $[*] v", "JSON.ARRAPPEND 3 $[*] v"]
            .iter()
            .enumerate()
    {
        server.ok(&["JSON.SET", &key.to_string(), "$", &format!("[{}]", repeated("[]", 100, ","))]);
        let before = server.info_number("used_memory");
        server.ask_line(&line.replace('v', &value));
        assert!(server.info_number("used_memory") - before > 90 * VALUE_BYTES as i64, "{line}");
    }
}

#[test]
fn the_copies_that_maxmemory_admits_fit_after_a_restart() {
    let text = "x".repeat(1 << 20);
    for line in [
        "SET k $",
        "RPUSH k a $",
        "HSET k a $",
        "SADD k $",
        "ZADD k 1 $",
        "XADD k * a $",
        "JSON.SET k . \"$\"",
        "BF.RESERVE k 0.01 800000",
    ] {
        let mut server =
            Server::start(Kind::Balas, &["maxmemory 12mb", "enable-debug-command yes", "rdbcompression no"]);
        assert!(!server.call(&line.replace('$', &text).split(' ').collect::<Vec<_>>()).is_error());
        let copies = (0..30).take_while(|key| server.ask_line(&format!("COPY k {key}")) == "1").count();
        assert!((2..12).contains(&copies), "{line}: {copies}");
        assert_eq!(server.ask_line("DEBUG DIGEST-VALUE 0"), server.ask_line("DEBUG DIGEST-VALUE k"));
        server.ok(&["SAVE"]);
        server.restart();
        assert!(server.info_number("used_memory") < 15 << 20, "{line}");
    }
}

#[test]
fn ordinary_counts_in_a_regex_stay_within_the_budget() {
    let server = Server::start(Kind::Balas, &[]);
    let text = |len| format!("\"{}\"", "x".repeat(len));
    server.ok(&["JSON.SET", "k", "$", &format!("[{},{}]", repeated(&text(999), 200, ","), text(1000))]);
    assert_eq!(server.ask(&["JSON.STRLEN", "k", r#"$[?(@=~".{1000,}")]"#]), "1000");
    assert_eq!(server.ask(&["JSON.GET", "k", r#"$[?(@=~".{0,200}refund")]"#]), "[]");
}

#[test]
fn the_aof_has_no_budget() {
    let (mut server, mut log) = (Server::new(Kind::Balas, &["appendonly yes", "maxmemory 20mb"]), Vec::new());
    let slow = r#"JSON.SET k $[?(@=~"x{1,100}y"||@==0)] 1"#;
    for line in [
        &format!("JSON.SET k $ [{},0]", long_string()),
        slow,
        &format!("JSON.SET copies $ [{}]", repeated("0", 5000, ",")),
        &format!("JSON.SET copies $[*] {}", long_string()),
    ] {
        encode(&split_line(line), &mut log);
    }
    std::fs::write(server.dir.join("appendonly.aof"), log).unwrap();
    server.restart();
    assert_eq!(server.ask_line("JSON.GET k $[1]"), "[1]");
    assert_eq!(server.ask_line("JSON.STRLEN copies $[-1]"), VALUE_BYTES.to_string());
    assert!(server.ask_line(slow).contains("limit of steps"));
}
