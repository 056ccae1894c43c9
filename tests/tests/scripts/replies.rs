//! Scripts and functions: Balas and stock Redis must return the same replies and errors, in RESP2 and RESP3.
//!
//! The files in `tests/data/scripts/` contain scripts, separated by `---`. Each is run by EVAL with two keys and two
//! arguments. A line that begins with `!` is a command instead. Scripts whose results differ between Redis 7.0 and
//! 7.2 are left out.

use balas_tests::server::{BOTH, Kind, Server};
use protocol::quoting::split_quoted;

/// The command for an entry of a script file.
fn command_for(script: &str) -> Vec<Vec<u8>> {
    match script.strip_prefix('!') {
        Some(line) => {
            let words = split_quoted(line.as_bytes()).expect("quotes are balanced");
            words.as_argv().iter().map(<[u8]>::to_vec).collect()
        }
        None => ["EVAL", script, "2", "k1", "k2", "a1", "a2"].map(|word| word.as_bytes().to_vec()).into(),
    }
}

/// Asserts that all scripts have the same results on both servers.
fn assert_same_results(scripts: &str) {
    let [stock, balas] = BOTH.map(|kind| Server::start(kind, &[]));
    for resp in ["2", "3"] {
        let (mut stock, mut balas) = (stock.client(), balas.client());
        for words in [&["HELLO", resp][..], &["FLUSHALL"], &["FUNCTION", "FLUSH"], &["SCRIPT", "FLUSH"]] {
            stock.call(words);
            balas.call(words);
        }
        for script in scripts.split("\n---\n").map(|script| script.trim_matches('\n')) {
            let argv = command_for(script);
            assert_eq!(balas.call(&argv), stock.call(&argv), "RESP{resp}: {script}");
        }
    }
}

#[test]
fn the_lua_language_and_the_sandbox_work_as_in_stock() {
    assert_same_results(include_str!("../../data/scripts/language.txt"));
}

#[test]
fn the_lua_libraries_work_as_in_stock() {
    assert_same_results(include_str!("../../data/scripts/libraries.txt"));
}

/// The results depend on how C converts numbers that are not integers or too large.
#[test]
fn lua_libraries_convert_unusual_numbers_as_in_stock() {
    const NUMBERS: &str = "0, 1, -1, 3.7, -2.5, 33, 2^31 - 1, 2^31, -2^31, 2^32, 2^32 + 1, 2^53, 2^63, -2^63, 2^64, 1e300, \
                           -1e300, 1/0, -1/0, 0/0";
    const CALLS: &[&str] = &[
        "string.sub('hello', n)",
        "string.sub('hello', 2, n)",
        "string.byte('hello', n)",
        "string.char(n)",
        "string.find('hello', 'l', n)",
        "string.gsub('hello', 'l', 'x', n)",
        "string.format('%d %x', n, n)",
        "string.format('a%db%s%s', n, 'c', n)",
        "string.format('%s', n * 1e14), string.format('%s', n * 1e14 - 1), string.format('%s', -n)",
        "string.format('%d%%%s', n, 'a'), string.format('%s|%d', 'a\\0b', n), string.format('%d', '7', n)",
        "string.format('%d %d', n)",
        "string.format('%d %s', n, {})",
        "select(n, 1, 2, 3)",
        "unpack({1, 2, 3}, 1, n)",
        "unpack({1, 2, 3}, n, 2)",
        "table.concat({1, 2, 3}, '-', n)",
        "table.remove({1, 2, 3}, n)",
        "math.random(n, n)",
        "tonumber('11', n)",
        "bit.tobit(n)",
        "bit.tohex(255, n)",
        "bit.lshift(1, n)",
        "struct.pack('b>i4i8', n, n, n)",
        "struct.unpack('b', 'abcdefgh', n)",
        "cmsgpack.pack(n)",
        "cmsgpack.unpack_one(cmsgpack.pack(1, 2), n)",
        "cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), n)",
        "cjson.encode({n == n and n < 1e300 and n > -1e300 and n or 0})",
        "cjson.encode({[n == n and n or 0] = 1})",
        "redis.setresp(n)",
        "redis.set_repl(n)",
    ];
    let scripts = CALLS.iter().map(|call| {
        format!(
            "local all = {{}}
             for i, n in ipairs({{{NUMBERS}}}) do
               local results = {{pcall(function() local a, b, c, d = {call} return a, b, c, d end)}}
               for j = 1, 5 do
                 local result = results[j]
                 results[j] = type(result) == 'table' and result.err or tostring(result)
               end
               all[i] = table.concat(results, ' ', 1, 5)
             end
             redis.set_repl(redis.REPL_ALL) redis.setresp(2)
             return all"
        )
    });
    assert_same_results(&scripts.collect::<Vec<_>>().join("\n---\n"));
}

/// Uses random patterns, many of which are invalid.
#[test]
fn lua_patterns_match_as_in_stock() {
    const CASES: usize = 5_000;
    const ITEMS: &[&str] = &[
        "a", "b", "c", ".", "%a", "%d", "%w", "%s", "%p", "%l", "%u", "%x", "%c", "%z", "%A", "%W", "%%",
        "%.", "[ab]", "[^a]", "[a-c]", "[%w_]", "[]a]", "[^]]", "[a-]", "[%a-z]", "[%]]", "(", "(", ")", ")",
        "()", "%1", "%2", "%0", "%b()", "%bab", "%f[%w]", "%f[^a]", "%f", "%b", "%", "[", "[a", "[^", "$",
        "^", "-", "+", "*", "?", "\0", "é", " ",
    ];
    const TIMES: &[&str] = &["", "", "", "", "*", "+", "-", "?"];
    const SUBJECT: &[&str] =
        &["a", "a", "b", "b", "c", "(", ")", "x", "1", "_", " ", ".", "]", "-", "\0", "é"];
    const REPLACEMENT: &[&str] = &["x", "%0", "%1", "%2", "%%", "%", "a", "\0", "%9"];
    const SCRIPT: &str = "local all = {}
        local function note(...)
          local values = {...}
          for i = 1, select('#', ...) do values[i] = type(values[i]) .. ' ' .. tostring(values[i]) end
          all[#all + 1] = select('#', ...) .. ': ' .. table.concat(values, ', ')
        end
        local s, pattern, replacement, from, most = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
        note(pcall(string.find, s, pattern, from)) note(pcall(string.find, s, pattern, from, true))
        note(pcall(string.match, s, pattern, from)) note(pcall(string.gsub, s, pattern, replacement, most))
        note(pcall(string.gsub, s, pattern, {a = '1', b = 2, ab = false, [1] = 'one'}))
        note(pcall(string.gsub, s, pattern, function(...) note(...) return select('#', ...) % 2 == 0 and '<' .. (...) end))
        note(pcall(function()
          for first, second in string.gmatch(s, pattern) do
            note(first, second)
            if #all > 50 then break end
          end
        end))
        return all";
    let seed = std::env::var("BALAS_DIFF_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut rng = fastrand::Rng::with_seed(seed);
    let [stock, balas] = BOTH.map(|kind| Server::start(kind, &[]));
    let (mut stock, mut balas) = (stock.client(), balas.client());
    for case in 0..CASES {
        let mut some = |from: &[&str], most: usize| -> String {
            (0..rng.usize(..=most)).map(|_| from[rng.usize(..from.len())]).collect()
        };
        let pattern: String = (0..6).map(|_| some(ITEMS, 1) + &some(TIMES, 1)).collect();
        let pattern = some(&["^", "", ""], 1) + &pattern + &some(&["$", "", ""], 1);
        let (subject, replacement) = (some(SUBJECT, 12), some(REPLACEMENT, 3));
        let (from, most) = (rng.i32(-4..8).to_string(), rng.i32(-1..5).to_string());
        let command = ["EVAL", SCRIPT, "0", &subject, &pattern, &replacement, &from, &most];
        let parameters = &command[3..];
        assert_eq!(balas.call(&command), stock.call(&command), "seed {seed}, case {case}: {parameters:?}");
    }
}

#[test]
fn each_type_of_reply_reaches_a_script_as_in_stock() {
    let [stock, balas] = BOTH.map(|kind| Server::start(kind, &["enable-debug-command yes"]));
    let (mut stock, mut balas) = (stock.client(), balas.client());
    for client in [&mut stock, &mut balas] {
        client.call(&["HELLO", "3"]);
        client.ok(&["DEBUG", "SET-DISABLE-DENY-SCRIPTS", "1"]);
    }
    for kind in "string integer double bignum null array set map attrib verbatim true false".split(' ') {
        for resp in ["2", "3"] {
            let script = "redis.setresp(tonumber(ARGV[1])) return redis.call('DEBUG', 'PROTOCOL', ARGV[2])";
            let command = ["EVAL", script, "0", resp, kind];
            assert_eq!(balas.call(&command), stock.call(&command), "{kind} in RESP{resp}");
        }
    }
}

#[test]
fn functions_work_as_in_stock() {
    assert_same_results(include_str!("../../data/scripts/functions.txt"));
}

/// With several IO threads, the server may have to abort a script and run it again with all other threads stopped.
#[test]
fn monitor_shows_a_script_and_its_commands_only_once() {
    const SCRIPTS: [&str; 3] = [
        "return redis.call('get', KEYS[1])",
        "redis.call('get', KEYS[1]) return redis.call('get', 'another' .. KEYS[1])",
        "redis.call('get', KEYS[1]) return redis.call('dbsize')",
    ];
    let node = Server::start(Kind::Balas, &["io-threads 4"]);
    let (mut monitor, mut client) = (node.client(), node.client());
    monitor.ok(&["MONITOR"]);
    for script in SCRIPTS {
        for _ in 0..2 {
            client.call(&["EVAL", script, "1", "k"]);
        }
    }
    client.call(&["ECHO", "the end"]);
    let mut seen = Vec::new();
    loop {
        let line = monitor.receive().to_string();
        let word = line.split('"').nth(1).expect("a command").to_ascii_lowercase();
        if word == "echo" {
            break;
        }
        seen.push(word);
    }
    let once = [&["eval", "get"][..], &["eval", "get", "get"], &["eval", "get", "dbsize"]];
    let expected: Vec<&str> = once.iter().flat_map(|words| words.repeat(2)).collect();
    assert_eq!(seen, expected);
}

/// Another client may have locked the slot when the script has already written.
#[test]
fn a_script_that_accesses_undeclared_keys_always_has_exclusive_access() {
    const SCRIPT: &str = "redis.call('SET', KEYS[1], 'a') redis.call('SET', ARGV[1], 'b') return 'done'";
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    let (mut client, mut other) = (server.client(), server.client());
    let mut run = || client.ask(&["EVAL", SCRIPT, "1", "declared", "undeclared"]);
    assert_eq!(run(), "done");
    // MIGRATE keeps the key's slot locked while it waits for a target that does not reply.
    let target = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = target.local_addr().expect("it is bound").port().to_string();
    std::thread::scope(|scope| {
        scope.spawn(|| other.call(&["MIGRATE", "127.0.0.1", &port, "undeclared", "0", "1000"]));
        let _connection = target.accept().expect("MIGRATE connects");
        assert_eq!(run(), "done");
    });
}

/// The three commands are in one or two batches, and the replies of a batch are written together.
#[test]
fn a_slow_script_does_not_delay_the_reply_to_an_earlier_command() {
    let directives = ["io-threads 1", "busy-reply-threshold 20", "enable-debug-command yes"];
    let server = Server::start(Kind::Balas, &directives);
    let (mut sleeper, mut writer, mut script) = (server.client(), server.client(), server.client());
    sleeper.send(&["DEBUG", "SLEEP", "0.2"]);
    writer.send(&["SET", "k", "1"]);
    script.send(&["EVAL", "while true do end", "0"]);
    assert_eq!(writer.receive().to_string(), "OK");
    server.ok(&["SCRIPT", "KILL"]);
}
