//! `balas replay`: what it finds, what it does not call a difference, and what it cannot reach.

use super::diff::run;
use super::manager::{balas, command};
use super::record::{NO_DELAY, Recording};
use balas_tests::dir::TempDir;
use balas_tests::output::assert_output;
use balas_tests::process::{Process, signal};
use balas_tests::resp::{Client, encode};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use command_table::{CommandTable, ProcessMode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::{fs, thread};

fn replay_line(recording: &Recording, against: &Path) -> String {
    format!("replay {} --against {}", recording.path().display(), against.display())
}

fn report(line: &str) -> (Option<i32>, Value) {
    let output = command(Kind::Balas, &format!("{line} --json")).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let rows = report["commands"].as_object().unwrap().values();
    let counts =
        rows.flat_map(|row| ["equal", "different", "not_covered"].map(|name| row[name].as_u64().unwrap()));
    assert_eq!(report["calls"], counts.sum::<u64>(), "{report}");
    (output.status.code(), report)
}

/// Returns the calls of a command that are equal, different and not covered.
fn counts(report: &Value, name: &str) -> [u64; 3] {
    ["equal", "different", "not_covered"].map(|column| report["commands"][name][column].as_u64().unwrap_or(0))
}

fn shell_script(dir: &TempDir, body: &str) -> PathBuf {
    // A shell writes the file, because one that this process has open for writing cannot be executed.
    let (path, text) = (dir.join("server"), format!("#!/bin/sh\n{body}\n"));
    Process::run(std::process::Command::new("tee").arg(&path), &text);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    path
}

fn edit_manifest(recording: &Recording, edit: impl FnOnce(&mut Value)) {
    let path = recording.path().join("recording.json");
    let mut manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    edit(&mut manifest);
    fs::write(path, manifest.to_string()).unwrap();
}

/// Returns a recording of the server's data, with these commands from the year 2001.
fn forged(server: &Server, lines: &[&str]) -> Recording {
    let recording = Recording::of(server, &[]);
    let mut file = lz4_flex::frame::FrameEncoder::new(Vec::new());
    for line in lines {
        let words = Vec::from_iter(line.split(' ').map(|word| format!("\"{word}\"")));
        writeln!(file, "1000000000.000000 [0 127.0.0.1:50000] {}", words.join(" ")).unwrap();
    }
    let bytes = file.finish().unwrap();
    edit_manifest(&recording, |manifest| manifest["nodes"][0]["bytes"] = bytes.len().into());
    fs::write(recording.path().join("commands-1.lz4"), bytes).unwrap();
    recording
}

/// Replays against Balas behind a proxy, which replaces the first request of each pair with the second.
fn replay_with_faults(recording: &Recording, faults: &'static [(&str, &str)]) -> (Option<i32>, Value) {
    let (dir, sockets) = (TempDir::new(), TempDir::new());
    let (program, folder) = (Kind::Balas.program(), sockets.display());
    let socket = format!(r#"{folder}/$(sed -n 's/^port //p' "$1")"#);
    let wrapper =
        shell_script(&dir, &format!(r#"exec {} "$@" --port 0 --unixsocket "{socket}""#, program.display()));
    let serve = move |front: TcpStream, socket: PathBuf| -> io::Result<()> {
        let mut back = UnixStream::connect(socket)?;
        let (mut replies, mut to_front) = (back.try_clone()?, front.try_clone()?);
        thread::spawn(move || (io::copy(&mut replies, &mut to_front), to_front.shutdown(Shutdown::Both)));
        let mut front = Client::over(front)?;
        front.socket().set_read_timeout(None)?;
        loop {
            let (request, mut encoded) = (front.try_receive()?, Vec::new());
            match faults.iter().find(|(from, _)| *from == request.texts().join(" ")) {
                Some((_, to)) => encode(&Vec::from_iter(to.split(' ')), &mut encoded),
                None => {
                    encode(&Vec::from_iter(request.items().iter().flat_map(|arg| arg.bytes())), &mut encoded)
                }
            }
            back.write_all(&encoded)?;
        }
    };
    thread::scope(|scope| {
        let replay = scope.spawn(|| report(&replay_line(recording, &wrapper)));
        let mut listeners: Vec<(TcpListener, PathBuf)> = Vec::new();
        while !replay.is_finished() {
            for path in fs::read_dir(&*sockets).unwrap().flatten().map(|entry| entry.path()) {
                if listeners.iter().all(|(_, known)| *known != path) {
                    let listener =
                        TcpListener::bind(format!("127.0.0.1:{}", path.file_name().unwrap().display()));
                    listeners.extend(listener.ok().map(|listener| (listener, path)));
                }
            }
            for (listener, path) in &listeners {
                listener.set_nonblocking(true).unwrap();
                if let (Ok((front, _)), path) = (listener.accept(), path.clone()) {
                    thread::spawn(move || front.set_nonblocking(false).and_then(|()| serve(front, path)));
                }
            }
            thread::sleep(std::time::Duration::from_millis(2));
        }
        replay.join().unwrap()
    })
}

#[test]
fn each_planted_difference_is_reported_once() {
    #[rustfmt::skip]
    const FAULTS: &[(&str, &str)] = &[
        ("INCRBY counter 5", "INCRBY counter 6"),
        ("ZRANGE scores 0 -1", "ZRANGE scores 0 -1 REV"),
        ("ZSCORE scores a", "ZSCORE scores b"),
        ("LPUSH counter x", "LPUSH counter"),
        ("EXPIRE session 10000", "EXPIRE session 20000"),
        ("STRLEN counter", "NO-SUCH-COMMAND counter"),
        ("EVAL return(redis.call('RPUSH',KEYS[1],1)) 1 list", "EVAL return(redis.call('RPUSH',KEYS[1],1,2)) 1 list"),
        ("HINCRBY hash field 1", "HINCRBY hash field 2"),
        ("SET unread 1", "SET unread 2"),
        ("SET unread-ttl 1", "SET unread-ttl 1 EX 10000"),
    ];
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    run(&server, &["ZADD scores 1 a 2 b", "SET session 1"]);
    // Each fault is followed by commands that would repeat it without a repair.
    let mut lines = Vec::from_iter(FAULTS.iter().map(|(line, _)| *line));
    lines.splice(7..8, ["MULTI", "SADD set a", lines[7], "EXEC"]);
    lines.extend(["GET counter", "TTL session", "PTTL session", "LLEN list", "HGETALL hash", "INCR counter"]);
    let (code, report) = replay_with_faults(&Recording::of(&server, &lines), FAULTS);

    let rows = report["commands"].as_object().unwrap().iter().filter(|(_, row)| row["different"] != 0);
    let mut found = BTreeSet::from_iter(rows.map(|(name, _)| name.as_str()));
    found.extend(
        report["data"]["differences"].as_array().unwrap().iter().flat_map(|key| key["name"].as_str()),
    );
    let expected =
        ["incrby", "zrange", "zscore", "lpush", "ttl", "strlen", "eval", "hincrby", "unread", "unread-ttl"];
    assert_eq!(
        (code, found, &report["difference_count"]),
        (Some(1), expected.into(), &json!(10)),
        "{report}"
    );
    assert_eq!(report["compared_calls"], report["calls"], "{report}");
    let example = json!({"command": "INCRBY counter 5", "db": 0, "reference": "6", "balas": "5"});
    assert_eq!(report["commands"]["incrby"]["example"], example);
}

#[test]
fn an_exec_that_ends_differently_is_a_difference() {
    const FAULTS: &[(&str, &str)] = &[("EXEC NX a", "EXEC XX a"), ("EXEC NX b", "EXEC IFEQ b")];
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    let lines =
        ["MULTI", "INCR a", "EXEC NX a", "MULTI", "INCR b", "EXEC NX b", "MULTI", "INCR c", "EXEC XX c"];
    let (code, report) = replay_with_faults(&Recording::of(&server, &lines), FAULTS);
    let counts = ["different", "equal"].map(|name| &report["commands"]["exec"][name]);
    assert_eq!((code, json!(counts)), (Some(1), json!([2, 1])), "{report}");
}

#[test]
fn a_varying_reply_hides_neither_a_failed_script_nor_a_wrong_message() {
    const SCRIPT: &str = "EVAL return(redis.call('PTTL',KEYS[1])+ARGV[1]) 1 lock x";
    const FAULTS: &[(&str, &str)] = &[(SCRIPT, "PTTL lock"), ("PUBLISH news a", "PUBLISH news b")];
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    let mut recording = Recording::start(&server.address());
    let mut subscriber = server.client();
    subscriber.call_line("SUBSCRIBE news");
    let mut client = server.client();
    for line in ["SET lock 1 EX 1000", SCRIPT, "SUBSCRIBE other"] {
        server.client().call_line(line);
    }
    for line in ["TIME", "PUBLISH news a"] {
        client.call_line(line);
    }
    recording.stop("INT");
    let (code, report) = replay_with_faults(&recording, FAULTS);
    let counts = [&report["commands"]["eval"], &report["messages"]].map(|row| &row["different"]);
    assert_eq!((code, json!(counts)), (Some(1), json!([1, 1])), "{report}");
}

#[test]
fn time_chance_and_the_state_of_clients_are_no_differences() {
    let random = "EVAL redis.call('SET',KEYS[2],redis.call('SRANDMEMBER',KEYS[1])) 2 pair choice";
    #[rustfmt::skip]
    let round = [
        "SADD pair a b", random, "GET choice", "EVAL return(math.random(2)) 0", "SPOP pair",
        "SPOP pair", "SMEMBERS pair", "SET short 1 PX 1", "GET short", "INCR short",
        "SET long 1 EX 1000", "EXPIRE long 1000 GT", "PTTL long", "XADD stream * a b", "KEYS *", "DBSIZE", "RANDOMKEY", "TIME",
    ];
    for kind in [Kind::Stock, Kind::Valkey9] {
        let server = Server::start(kind, &[NO_DELAY, "databases 20"]);
        let [mut one, mut resp3, mut waiting, mut subscriber] = [(); 4].map(|()| server.client());
        resp3.call_line("HELLO 3");
        let sha = one.ask(&["SCRIPT", "LOAD", "return redis.call('DECR', 'scripted')"]);
        let mut recording = Recording::start(&server.address());
        round.iter().cycle().take(40 * round.len()).for_each(|line| drop(one.call_line(line)));
        subscriber.call_line("SUBSCRIBE news");
        waiting.send(&["BLPOP", "jobs", "0"]);
        wait_until("it is blocked", SOON, || one.info_number("blocked_clients") == 1);
        for line in ["SELECT 19", "WATCH key", "MULTI", "HSET key a 1", "SELECT 0", "RPUSH jobs 1"] {
            resp3.call_line(line);
        }
        one.call_line(&format!("EVALSHA {sha} 0"));
        for line in ["EXEC", "PUBLISH news 1", "MULTI", "DISCARD"] {
            resp3.call_line(line);
        }
        waiting.receive();
        waiting.call_line("EVAL assert(redis.call('EXISTS','jobs')==0) 0");
        recording.stop("INT");

        let (code, report) = report(&replay_line(&recording, &kind.program()));
        assert_eq!((code, &report["difference_count"]), (Some(2), &json!(0)), "{report}");
        let count = |name: &str, column: &str| report["commands"][name][column].as_u64().unwrap();
        for name in ["blpop", "hset", "exec", "discard", "subscribe"] {
            assert_eq!((count(name, "equal"), count(name, "errors")), (1, 0), "{name}: {report}");
        }
        assert_eq!([count("xadd", "equal"), count("eval", "errors")], [40, 0], "{report}");
        assert_eq!(report["messages"]["equal"], 1, "{report}");
    }
}

#[test]
fn each_recorded_command_counts_once() {
    let server = Server::start(Kind::Stock, &[NO_DELAY, "unixsocket server.sock"]);
    let sha = server.ask(&["SCRIPT", "LOAD", "redis.call('INCR', 'a') return redis.call('PTTL', 'b')"]);
    let (hidden, missing) = (format!("EVALSHA {sha} 0"), format!("EVALSHA {} 0", "1".repeat(40)));
    #[rustfmt::skip]
    let lines = [
        "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "WATCH b", "RESET", "HELLO 3", "SELECT 1", "SET b 1 EX 1000",
        "LPUSH b 1", "BLPOP jobs 0.001", "RPUSH jobs 1", "SPUBLISH news 1", "UNSUBSCRIBE news", "INFO server", &hidden,
        &missing, "EVAL return{redis.call('PTTL','b'),redis.call('TIME')} 0", "CLIENT NO-TOUCH ON", "GET",
    ];
    let mut recording = Recording::start(&server.address());
    let mut clients = [server.client(), server.client(), unix_client(&server), unix_client(&server)];
    let mut random = fastrand::Rng::with_seed(157);
    for _ in 0..1500 {
        let (client, line) = (&mut clients[random.usize(..4)], lines[random.usize(..lines.len())]);
        if line.starts_with("UNSUBSCRIBE") {
            server.client().call_line(line);
        } else {
            client.call_line(line);
        }
    }
    recording.stop("INT");
    let (_, report) = report(&replay_line(&recording, &Kind::Stock.program()));
    assert_eq!(report["difference_count"], 0, "{report}");
    let commands = recording.commands().to_lowercase();
    let of_clients = Vec::from_iter(commands.lines().filter(|line| !line.contains(" lua] ")));
    assert_eq!(report["calls"], of_clients.len(), "{report}");
    for name in report["commands"].as_object().unwrap().keys() {
        let start = format!("] \"{}\"", name.replace('|', "\" \""));
        let recorded = of_clients.iter().filter(|line| line.contains(&start)).count();
        assert_eq!(counts(&report, name).iter().sum::<u64>(), recorded as u64, "{name}: {report}");
    }
}

/// Connects to the server's Unix socket through a relay.
fn unix_client(server: &Server) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::connect_to(listener.local_addr().unwrap()).unwrap();
    let mut front = listener.accept().unwrap().0;
    let mut back = UnixStream::connect(server.dir.join("server.sock")).unwrap();
    let (mut replies, mut to_front) = (back.try_clone().unwrap(), front.try_clone().unwrap());
    thread::spawn(move || io::copy(&mut replies, &mut to_front));
    thread::spawn(move || (io::copy(&mut front, &mut back), back.shutdown(Shutdown::Both)));
    client
}

#[test]
fn the_clients_of_a_unix_socket_are_kept_apart() {
    let server = Server::start(Kind::Stock, &[NO_DELAY, "unixsocket server.sock"]);
    let mut recording = Recording::start(&server.address());
    let [mut worker, mut one, mut other] = [(); 3].map(|()| unix_client(&server));
    one.call_line("MULTI");
    other.call_line("MULTI");
    worker.send(&["BRPOP", "jobs", "0"]);
    wait_until("it is blocked", SOON, || server.info_number("blocked_clients") == 1);
    ["LPUSH jobs 1", "EXEC"].iter().for_each(|line| drop(one.call_line(line)));
    worker.receive();
    for line in ["EVAL assert(redis.call('EXISTS','jobs')==0) 0", "EXEC"] {
        other.call_line(line);
    }
    recording.stop("INT");
    let (code, report) = report(&replay_line(&recording, &Kind::Stock.program()));
    let figures = ["multi", "exec", "brpop", "eval"].map(|name| counts(&report, name)[0]);
    assert_eq!((code, figures), (Some(0), [2, 2, 1, 1]), "{report}");
}

#[test]
fn a_script_is_covered_if_the_source_or_any_client_reveals_its_code() {
    const SCRIPT: &str = "return redis.call('XADD', KEYS[1], '*', 'a', redis.call('INCR', 'runs'))";
    for (kind, option, is_sent_later, expected) in [
        (Kind::Stock, "", false, [0, 0, 3]),
        (Kind::Stock, "", true, [3, 0, 0]),
        // The first call fails with NOSCRIPT, as on the source.
        (Kind::Stock, "--flush-scripts", false, [4, 0, 0]),
        (Kind::Valkey9, "", false, [3, 0, 0]),
    ] {
        let server = Server::start(kind, &[NO_DELAY]);
        let mut client = server.client();
        let sha = client.ask(&["SCRIPT", "LOAD", SCRIPT]);
        let mut recording = Recording::start(format!("{} {option}", server.address()).trim_end());
        for _ in 0..3 {
            if client.ask(&["EVALSHA", &sha, "1", "events"]).contains("NOSCRIPT") {
                client.call(&["SCRIPT", "LOAD", SCRIPT]);
                client.call(&["EVALSHA", &sha, "1", "events"]);
            }
            client.call_line("XADD events * a b");
        }
        client.call_line("EVAL assert(redis.call('GET','runs')=='3') 0");
        if is_sent_later {
            client.call(&["EVAL", SCRIPT, "1", "events"]);
        }
        recording.stop("INT");
        let (code, report) = report(&replay_line(&recording, &kind.program()));
        let figures = ["evalsha", "xadd"].map(|name| counts(&report, name));
        assert_eq!(figures, [expected, [3, 0, 0]], "{option}: {report}");
        let is_covered = expected[2] == 0;
        assert_eq!(code, Some(if is_covered { 0 } else { 2 }), "{option}: {report}");
        assert_eq!(report["notes"].to_string().contains("--flush-scripts"), !is_covered, "{report}");
        assert_eq!(
            (&report["commands"]["eval"]["errors"], &report["data"]["equal_keys"]),
            (&json!(0), &json!(2))
        );
    }
}

#[test]
fn a_limiter_is_covered_unless_it_counts_wrongly() {
    macro_rules! limiter {
        ($key:literal, $step:literal) => {
            concat!(
                "EVAL redis.call('SET',KEYS[1],0,'EX',9000,'NX')return{redis.call('INCRBY',KEYS[1],",
                $step,
                "),redis.call('PTTL',KEYS[1])} 1 ",
                $key
            )
        };
    }
    const FAULTS: &[(&str, &str)] =
        &[(limiter!("new", 1), limiter!("new", 2)), (limiter!("old", 1), limiter!("old", 2))];
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    run(&server, &["SET old 0 EX 9000"]);
    let lines = [vec![FAULTS[0].0; 10], vec![FAULTS[1].0; 10]].concat();
    let recording = Recording::of(&server, &lines);
    let figures = |(code, report): &(Option<i32>, Value)| {
        json!([
            code,
            counts(report, "eval"),
            report["data"]["equal_keys"],
            report["data"]["not_comparable_keys"]
        ])
    };
    let right = report(&replay_line(&recording, &Kind::Balas.program()));
    assert_eq!(figures(&right), json!([0, [20, 0, 0], 2, 0]), "{right:?}");
    // Only the first call, which sets the TTL itself, cannot have computed its count from the clock.
    let wrong = replay_with_faults(&recording, FAULTS);
    assert_eq!(figures(&wrong), json!([1, [0, 1, 19], 0, 2]), "{wrong:?}");
}

#[test]
fn what_a_script_stores_by_chance_or_from_a_ttl_is_not_covered() {
    // The faults stand for both references making the same choice, and reading the same TTL.
    const FAULTS: &[(&str, &str)] = &[
        ("EVAL redis.call('SET','key:'..math.random(1,1),1) 0", "EVAL redis.call('SET','key:2',1) 0"),
        ("EVAL redis.call('SET','copy',redis.call('PTTL','lock')) 0", "EVAL redis.call('SET','copy',1) 0"),
    ];
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    run(&server, &["SET lock 1 EX 9000"]);
    let (code, report) = replay_with_faults(&Recording::of(&server, &[FAULTS[0].0, FAULTS[1].0]), FAULTS);
    assert_eq!((code, &report["data"]["not_comparable_keys"]), (Some(2), &json!(2)), "{report}");
}

#[test]
fn an_error_is_equal_only_as_often_as_the_source_had_it() {
    let server = Server::start(Kind::Stock, &[NO_DELAY]);
    let library =
        "#!lua name=a\nredis.register_function('add', function() redis.call('XADD', 's', '*', 'a', 1) end)";
    server.call(&["FUNCTION", "LOAD", library]);
    // A function's entry gets the current time, so the recorded IDs after it are too small.
    let lines = ["XADD s 0-0 a 1", "FCALL add 0", "XADD s * a 2", "XADD s * a 3"];
    let (code, report) = report(&replay_line(&Recording::of(&server, &lines), &Kind::Stock.program()));
    assert_eq!((code, counts(&report, "xadd")), (Some(2), [1, 0, 2]), "{report}");
}

#[test]
fn each_command_with_a_time_argument_is_classified() {
    // Relative times mean the same in a replay.
    const DURATIONS: &[&str] = &["seconds", "milliseconds", "timeout", "min-idle-time", "ttl", "time"];
    commands::register();
    let table = CommandTable::new(ProcessMode::Server, &[]);
    let with_time = Vec::from_iter(table.each().filter(|command| {
        let mut words = command.docs.syntax.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let is_time = |word: &str| ["time", "second", "ttl", "ABSTTL"].iter().any(|part| word.contains(part));
        words.any(|word| is_time(word) && !DURATIONS.contains(&word))
    }));
    let unclassified = with_time.iter().filter(|command| replay::time_argument(command).is_none());
    let names = Vec::from_iter(unclassified.map(|command| &command.full_name));
    assert!(with_time.len() > 15 && names.is_empty(), "add these to tools/replay/src/times.rs: {names:?}");
}

#[test]
fn an_old_recording_keeps_its_ttls_and_stream_ids() {
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    run(&server, &["SET saved 1 EX 3600"]);
    #[rustfmt::skip]
    let recording = forged(&server, &[
        "EVAL assert(redis.call('TTL','saved')>600000) 0",
        "SET a 1 EXAT 1000003600", "SET b 1", "PEXPIREAT b 1000003600000", "SET past 1 EXAT 999999999",
        "EVAL redis.call('XADD','stream','*','a','b') 0", "XADD stream * a b",
        "EVAL assert(redis.call('XDEL','stream','1000000000000-0','1000000000000-1')==2) 0",
        r"EVAL #!lua\nredis.call('EXPIREAT','saved',redis.call('TIME')[1]+ARGV[#ARGV]) 0 3600",
        "EVAL assert(math.abs(redis.call('TTL','saved')-3600)<600) 0",
    ]);
    edit_manifest(&recording, |manifest| {
        manifest["started_unix_ms"] = (manifest["started_unix_ms"].as_u64().unwrap() - 7 * 86_400_000).into()
    });
    let (code, report) = report(&replay_line(&recording, &Kind::Balas.program()));
    let figures = [&report["commands"]["eval"]["errors"], &report["data"]["equal_keys"]];
    assert_eq!((code, json!(figures)), (Some(0), json!([0, 4])), "{report}");
}

#[test]
fn neither_commands_nor_directives_reach_other_servers_or_files() {
    let (server, dir) = (Server::start(Kind::Balas, &[NO_DELAY]), TempDir::new());
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, files) = (other.local_addr().unwrap().port(), TempDir::new());
    let folder = files.display();
    let (migrate, follow) =
        (format!("MIGRATE 127.0.0.1 {port} key 0 1000"), format!("REPLICAOF 127.0.0.1 {port}"));
    let script = format!("redis.call('MIGRATE','127.0.0.1',{port},'key',0,1000)");
    #[rustfmt::skip]
    let recording = forged(&server, &[
        "SET key 1", &migrate, &follow, &migrate.replace("MIGRATE", "ship"), "MULTI", &migrate, &follow, "EXEC",
        &format!("EVAL {script} 0"),
        &format!(r"FUNCTION LOAD #!lua\x20name=a\nredis.register_function('f',function(){script}end)"), "FCALL f 0",
        &format!("CONFIG SET dir {folder}"), "SAVE", "SHUTDOWN", "fetch key",
    ]);
    let config = format!(
        "{follow}\ndir {folder}\nlogfile {folder}/log\nunixsocket {folder}/socket\nappendonly yes\nrequirepass secret-1\n\
         rename-command MIGRATE ship\nrename-command GET fetch\nhash-max-listpack-entries 5\n"
    );
    fs::write(dir.join("redis.conf"), config).unwrap();
    for kind in [Kind::Balas, Kind::Stock, Kind::Valkey9] {
        let (code, report) = report(&format!(
            "{} --config {}",
            replay_line(&recording, &kind.program()),
            dir.file("redis.conf")
        ));
        let figures = [
            ("migrate", "not_replayed"),
            ("eval", "errors"),
            ("fcall", "errors"),
            ("function|load", "errors"),
            ("get", "equal"),
        ];
        let figures = figures.map(|(name, column)| &report["commands"][name][column]);
        assert_eq!((code, json!(figures)), (Some(2), json!([3, 1, 1, 0, 1])), "{report}");
        assert!(!report.to_string().contains("secret-"), "{report}");
    }
    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err());
    assert_eq!(fs::read_dir(&*files).unwrap().count(), 0);
}

#[test]
fn a_command_that_balas_lacks_is_a_difference() {
    let recording = forged(&Server::start(Kind::Balas, &[NO_DELAY]), &["GRAPH.QUERY secret-1", "PING"]);
    let (code, text) = balas(&replay_line(&recording, &Kind::Balas.program()));
    assert!(
        code == Some(1) && text.contains("DIFFERS: GRAPH.QUERY\n") && !text.contains("secret-"),
        "{text}"
    );
}

#[test]
fn a_replay_that_cannot_tell_exits_with_2() {
    let (server, dir, program) =
        (Server::start(Kind::Balas, &[NO_DELAY]), TempDir::new(), Kind::Balas.program());
    assert_output(
        balas(&replay_line(&Recording::of(&server, &[]), &program)),
        2,
        "The comparison is incomplete",
    );

    for (line, against, reason) in [
        ("PING", &program, "no command used a key"),
        ("EVAL return(redis.call('INFO')) 0", &program, "1 dependent on time, chance or internals (EVAL)"),
        ("INCRBY counter x", &program, "1 failed in the replay, but not on the source (INCRBY)"),
        ("BF.ADD filter a", &Kind::Stock.program(), "no command BF.ADD"),
    ] {
        assert_output(balas(&replay_line(&forged(&server, &[line]), against)), 2, reason);
    }

    let recording = Recording::of(&server, &["SET key value"]);
    let with = |against: &Path| balas(&replay_line(&recording, against));
    assert_output(with(&dir.join("missing")), 2, "cannot start");
    assert_output(with(&shell_script(&dir, "echo out of order")), 2, "did not start\n    out of order");
    // A server that the replay has not configured could be anyone's.
    let foreign = format!(r#"{} --bind 127.0.0.1 --port "$(sed -n 's/^port //p' "$1")""#, program.display());
    assert_output(with(&shell_script(&dir, &foreign)), 2, "does not have the users");

    for (name, reason) in
        [("commands-1.lz4", "damaged"), ("recording.json", "damaged"), ("data/shard-1.rdb", "cannot load")]
    {
        let path = recording.path().join(name);
        let intact = fs::read(&path).unwrap();
        let mut changed = intact.clone();
        changed[intact.len() / 2] ^= 0x80;
        for damaged in [&changed[..], &intact[..intact.len() / 2]] {
            fs::write(&path, damaged).unwrap();
            assert_output(with(&program), 2, reason);
        }
        fs::write(&path, intact).unwrap();
    }
    let (code, text) = with(&program);
    assert!(code == Some(0) && text.starts_with("Covered 1 of 1 command (100.0%).\nKeys: 1 equal"), "{text}");
    assert_output(with(&Kind::Stock.program()), 0, "agree on what was covered, but the source runs Balas");
    if cfg!(target_os = "linux") {
        edit_manifest(&recording, |manifest| manifest["dataset_bytes"] = (1_u64 << 50).into());
        assert_output(with(&program), 2, "three copies of the data");
    }
}

#[test]
fn a_signal_ends_a_replay_and_its_servers() {
    let recording = forged(&Server::start(Kind::Balas, &[NO_DELAY]), &[r"EVAL while(1)do\x20end 0"]);
    let (dir, temporary) = (TempDir::new(), TempDir::new());
    let mut tool = command(Kind::Balas, &replay_line(&recording, &Kind::Balas.program()));
    let mut replay = Process::with_log(tool.env("TMPDIR", &*temporary), &dir.join("log")).unwrap();
    let log = || fs::read_to_string(dir.join("log")).unwrap();
    wait_until("the servers start", SOON, || {
        let mut folders = fs::read_dir(&*temporary).unwrap().flatten();
        folders.any(|folder| fs::read_dir(folder.path()).is_ok_and(|files| files.count() > 3))
    });
    signal(replay.pid(), "INT");
    assert_output((replay.wait().code(), log()), 2, "interrupted");
    assert_eq!(fs::read_dir(&*temporary).unwrap().count(), 0);
}

#[test]
fn a_usage_error_does_not_count_as_a_difference() {
    for arguments in [&["replay"][..], &["replay", "traffic", "--unknown"], &["replay", "/nonexistent"]] {
        assert_eq!(balas_tests::server::run_ours(arguments).status.code(), Some(2), "{arguments:?}");
    }
}
