//! Each command takes effect at one moment, with the time of that moment, however many threads there are.

use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Announces its start, keeps its thread and slots for ARGV[1] seconds of CPU time, and returns the milliseconds at its end.
const SLOW: &str = "redis.log(redis.LOG_WARNING, 'slow for ' .. ARGV[1])
    local began = os.clock()
    while os.clock() - began < tonumber(ARGV[1]) do end
    local time = redis.call('TIME')
    return time[1] * 1000 + math.floor(time[2] / 1000)";

/// Returns two clients that different threads of a server with two threads serve.
pub(super) fn on_both_threads(server: &Server) -> [Client; 2] {
    [server.accepted_client(), server.accepted_client()]
}

fn receive_number(client: &mut Client) -> i64 {
    let reply = client.receive();
    reply.as_i64().unwrap_or_else(|| panic!("{reply:?}"))
}

fn expiry_ms(server: &Server, key: &str) -> i64 {
    server.call(&["PEXPIRETIME", key]).as_i64().expect("a number")
}

#[test]
fn a_command_has_the_time_after_the_slow_one_before_it() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    client.send_all(&[
        &["SET", "short", "value", "PX", "5"][..],
        &["EVAL", SLOW, "0", "0.05"],
        &["EXISTS", "short"],
        &["SET", "lock", "owner", "PX", "100000"],
    ]);
    client.receive();
    let ended_ms = receive_number(&mut client);
    assert_eq!(receive_number(&mut client), 0);
    client.receive();
    assert!(expiry_ms(&server, "lock") >= ended_ms + 100_000);
}

#[test]
fn a_command_has_the_time_after_its_wait_for_a_slot() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    let [mut slow, mut owner] = on_both_threads(&server);
    // The first run of a script stops all threads.
    slow.call(&["EVAL", SLOW, "1", "lock", "0"]);
    let set = &["SET", "lock", "owner", "PX", "100000"][..];
    for (seconds, commands) in [("0.15", vec![set]), ("0.16", vec![&["MULTI"], set, &["EXEC"]])] {
        slow.send(&["EVAL", SLOW, "1", "lock", seconds]);
        wait_until("the script runs", SOON, || server.log().contains(&format!("slow for {seconds}")));
        owner.send_all(&commands);
        commands.iter().for_each(|_| assert!(!owner.receive().is_error()));
        let ended_ms = receive_number(&mut slow);
        assert!(expiry_ms(&server, "lock") >= ended_ms + 100_000, "{commands:?}");
    }
}

#[test]
fn commands_about_a_whole_database_wait_for_the_writes_of_other_threads() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    let [mut writer, mut reader] = on_both_threads(&server);
    let write = format!("redis.call('SET', KEYS[1], 1) {SLOW}");
    writer.call(&["EVAL", &write, "1", "key", "0"]);
    let reads: [(&[&[&str]], &str); 7] = [
        (&[&["KEYS", "*"]], "key"),
        (&[&["SCAN", "0"]], "key"),
        (&[&["RANDOMKEY"]], "key"),
        (&[&["DBSIZE"]], "1"),
        (&[&["INFO", "keyspace"]], "keys=1,"),
        (&[&["MULTI"], &["DBSIZE"], &["EXEC"]], "1"),
        (&[&["EVAL", "return redis.call('DBSIZE')", "1", "other"]], "1"),
    ];
    // The first run of a script stops all threads.
    reader.call(reads[6].0[0]);
    for (round, (commands, expected)) in reads.into_iter().enumerate() {
        writer.ok(&["FLUSHALL"]);
        let seconds = format!("0.05{round}");
        writer.send(&["EVAL", &write, "1", "key", &seconds]);
        wait_until("the script has written", SOON, || server.log().contains(&format!("slow for {seconds}")));
        reader.send_all(commands);
        let mut reply = commands.iter().map(|_| reader.receive()).last().expect("there is a command");
        while let Value::List(_, items) = &reply
            && let Some(last) = items.last()
        {
            reply = last.clone();
        }
        assert!(
            reply.bytes().is_some_and(|text| String::from_utf8_lossy(text).contains(expected)),
            "{commands:?}: {reply:?}"
        );
        writer.receive();
    }
}

#[test]
fn a_client_that_waits_for_exclusive_access_can_kill_the_script_that_gets_it() {
    let server = Server::start(Kind::Balas, &["io-threads 2", "busy-reply-threshold 10"]);
    let [mut runner, mut other] = on_both_threads(&server);
    for _ in 0..10 {
        other.send_all(&[["DBSIZE"]; 500]);
        runner.send(&["EVAL", "while true do end", "0"]);
        (0..500).for_each(|_| drop(other.receive()));
        wait_until("the script is killed", SOON, || other.ask(&["SCRIPT", "KILL"]) == "OK");
        assert!(runner.receive().is_error());
    }
}

#[test]
fn threads_share_the_random_numbers_and_the_settings_of_cjson() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    let [mut first, mut second] = on_both_threads(&server);
    let eval = |client: &mut Client, code: &str| client.call(&["EVAL", code, "1", "key"]);
    let expected = eval(&mut first, "math.randomseed(7) return {math.random(1e9), math.random(1e9)}");
    eval(&mut first, "math.randomseed(7)");
    let drawn = [&mut second, &mut first].map(|client| eval(client, "return math.random(1e9)"));
    assert_eq!(drawn, expected.items());

    const ENCODE: [&str; 3] = ["EVAL", "return cjson.encode(3.14159)", "0"];
    assert_eq!(second.ask(&ENCODE), "3.14159");
    eval(&mut first, "cjson.encode_number_precision(3)");
    assert_eq!(second.ask(&ENCODE), "3.14");
    first.ok(&["SCRIPT", "FLUSH"]);
    assert_eq!(second.ask(&ENCODE), "3.14159");
}

#[test]
fn the_variables_of_a_library_exist_once() {
    const LIBRARY: &str = "#!lua name=ids\nlocal ids = {last = 0}\n\
                           redis.register_function('next', function() ids.last = ids.last + 1 return ids.last end)";
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    assert_eq!(server.ask(&["FUNCTION", "LOAD", LIBRARY]), "ids");
    let mut numbers = Vec::new();
    for mut client in on_both_threads(&server) {
        client.send_all(&[&["INCR", "calls"][..], &["FCALL", "next", "0"], &["FCALL", "next", "1", "key"]]);
        client.receive();
        numbers.extend([(); 2].map(|()| receive_number(&mut client)));
    }
    for mut client in on_both_threads(&server) {
        client.send_all(&[&["MULTI"][..], &["FCALL", "next", "0"], &["EXEC"]]);
        numbers.extend([(); 3].map(|()| client.receive())[2].items()[0].as_i64());
    }
    assert_eq!((numbers, server.ask(&["GET", "calls"])), (vec![1, 2, 3, 4, 5, 6], "2".to_owned()));
}

#[test]
fn dbsize_gets_its_turn_among_threads_that_are_never_idle() {
    let server = Server::start(Kind::Balas, &["io-threads 3", "busy-reply-threshold 100000"]);
    let [mut counter, first, second] = [(); 3].map(|()| server.accepted_client());
    counter.call(&["EVAL", SLOW, "1", "any", "0"]);
    let is_counted = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (mut client, seconds) in [(first, "0.31"), (second, "0.47")] {
            let is_counted = &is_counted;
            scope.spawn(move || {
                let mut is_over = |_| {
                    client.call(&["EVAL", SLOW, "1", seconds, seconds]);
                    is_counted.load(std::sync::atomic::Ordering::Relaxed)
                };
                assert!((0..100).any(&mut is_over), "DBSIZE waits for 100 slow commands");
            });
        }
        wait_until("both scripts run", SOON, || {
            ["slow for 0.31", "slow for 0.47"].iter().all(|line| server.log().contains(line))
        });
        (0..3).for_each(|_| assert_eq!(counter.ask(&["DBSIZE"]), "0"));
        is_counted.store(true, std::sync::atomic::Ordering::Relaxed);
    });
}
