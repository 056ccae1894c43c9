//! Scripts that run for a long time, or use keys that they did not declare.

use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::time::Duration;

const FOREVER: &str = "while true do end";
/// Catches every error, the one that is to end it too.
const STUBBORN: &str = "while true do pcall(function() while true do end end) end";
/// Keeps busy where the interpreter counts no instructions, or in functions that are called after an error.
const HIDDEN: &[&str] = &[
    "return string.find(string.rep('a', 3000), string.rep('a-', 30) .. 'b')",
    "return string.gsub(string.rep('a', 3000), string.rep('a-', 30) .. 'b', '')",
    "for word in string.gmatch(string.rep('a', 3000), string.rep('a-', 30) .. 'b') do end",
    "while true do string.match(string.rep('a', 200), 'a-a-a-b') end",
    "return string.gsub('a', 'a', function() while true do end end)",
    "return xpcall(function() error('x') end, function() while true do end end)",
    "return xpcall(function() while true do end end, function() while true do end end)",
    "error(setmetatable({}, {__index = function() while true do end end}))",
    "pcall(error, setmetatable({}, {__index = function() while true do end end}))",
    "local text = string.rep('x', 2^20) while true do redis.sha1hex(text) end",
    "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end return #cmsgpack.pack(t)",
    "local t = {} for i = 1, 40 do t = {t, t} end return #cjson.encode(t)",
    "local t = {} for i = 1, 40 do t = {t, t} end return t",
];

fn eval(client: &mut Client, script: &str) -> String {
    client.ask(&["EVAL", script, "0"])
}

fn is_busy(client: &mut Client, args: &[&str]) -> bool {
    client.ask(args).starts_with("-BUSY ")
}

/// Starts a script that does not end, and waits until it is known to be slow.
fn run_slow(server: &Server, args: &[&str]) -> (Client, Client) {
    let (mut runner, mut other) = (server.client(), server.client());
    other.call(&["CONFIG", "SET", "busy-reply-threshold", "20"]);
    runner.send(args);
    for _ in 0..1000 {
        if is_busy(&mut other, &["PING"]) || is_busy(&mut other, &["DBSIZE"]) {
            return (runner, other);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("nobody is told that {args:?} is slow");
}

/// As [`run_slow`], for a script that others notice by the slot of a key only.
fn run_slow_on_slot(server: &Server, args: &[&str], key: &str) -> (Client, Client) {
    let (mut runner, mut other) = (server.client(), server.client());
    other.call(&["CONFIG", "SET", "busy-reply-threshold", "20"]);
    runner.send(args);
    let is_slow = (0..1000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        is_busy(&mut other, &["GET", key])
    });
    assert!(is_slow, "nobody is told that {args:?} is slow");
    (runner, other)
}

/// Waits inside of the script until other clients are served and 100 ms have passed.
const WAIT: &str =
    "local function now() local time = redis.call('TIME') return time[1] * 1000 + time[2] / 1000 end
    local began = now()
    repeat until now() > began + 100 ";

#[test]
fn a_slow_script_can_be_killed_whatever_the_number_of_threads() {
    for threads in ["1", "4"] {
        for script in [FOREVER, STUBBORN] {
            let server = Server::start(Kind::Balas, &[&format!("io-threads {threads}")]);
            let mut client = server.client();
            let (mut runner, mut other) = run_slow(&server, &["EVAL", script, "0"]);
            // Somebody new can help too.
            let mut newcomer = server.client();
            assert_eq!(newcomer.ask(&["FUNCTION", "KILL"]), other.ask(&["GET", "x"]));
            newcomer.ok(&["SCRIPT", "KILL"]);
            let error = runner.receive().to_string();
            assert!(error.starts_with("-ERR Script killed by user with SCRIPT KILL... script: "), "{error}");
            assert_eq!(client.ask(&["PING"]), "PONG");
            assert_eq!(other.ask(&["SCRIPT", "KILL"]), "-NOTBUSY No scripts in execution right now.");
            assert!(server.log().contains("Slow script detected: still in execution after "));
        }
    }
}

#[test]
fn script_kill_works_in_patterns_and_error_handlers() {
    let mut server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    for &script in HIDDEN {
        let (mut runner, mut other) = run_slow(&server, &["EVAL", script, "0"]);
        assert_eq!(other.ask(&["SCRIPT", "KILL"]), "OK", "{script}");
        assert!(runner.receive().to_string().starts_with("-ERR Script killed by user"), "{script}");
        assert_eq!(eval(&mut client, "return 'next'"), "next", "{script}");
    }
    let (_runner, mut other) = run_slow(&server, &["EVAL", HIDDEN[0], "0"]);
    other.send(&["SHUTDOWN", "NOSAVE"]);
    assert_eq!(server.wait_for_exit(), Some(0));
}

/// The kill cannot interrupt the collection, which would leave the memory in use until the next script runs.
#[test]
fn the_memory_of_a_killed_script_is_freed() {
    const SCRIPT: &str = "local t = {} for i = 1, 20000 do t[i] = string.rep('x', 2000) .. i end
        redis.log(redis.LOG_WARNING, 'filled') while true do end";
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let (mut runner, mut other) = run_slow(&server, &["EVAL", SCRIPT, "0"]);
    wait_until("the script has its data", Duration::from_secs(60), || server.log().contains("filled"));
    other.ok(&["SCRIPT", "KILL"]);
    assert!(runner.receive().to_string().starts_with("-ERR Script killed by user"));
    let bytes = client.info_number("used_memory_lua");
    assert!(bytes < 4 << 20, "{bytes}");
}

#[test]
fn keys_do_not_expire_while_a_script_runs() {
    let server =
        Server::start(Kind::Balas, &["busy-reply-threshold 20", "hz 100", "maxmemory-policy allkeys-random"]);
    let mut client = server.client();
    for keys in ["0", "1"] {
        let reads = "{redis.call('EXISTS', 'a'), redis.call('EXISTS', 'b'), redis.call('DBSIZE')}";
        // The script starts the TTLs itself, so the keys cannot expire before it runs.
        let expire = "for _, key in ipairs{'a', 'b', 'c'} do redis.call('PEXPIRE', key, 50) end";
        let script = format!("{expire} local before = {reads} {WAIT} return {{before, {reads}}}");
        for key in ["a", "b", "c"] {
            client.call(&["SET", key, "1"]);
        }
        let seen = client.call(&["EVAL", &script, keys, "a"]);
        assert_eq!(seen.items()[0], seen.items()[1], "{keys} keys declared");
        assert_eq!(seen.items()[0].items()[0].to_string(), "1");
    }
    let count = format!("{WAIT} return redis.call('DBSIZE')");
    assert!((0..200).any(|_| eval(&mut client, &count) == "0"), "keys expire between scripts");
    // Room is made after the script, not within.
    client.call(&["CONFIG", "SET", "maxmemory", "20mb"]);
    let script = format!(
        "for i = 1, 100 do redis.call('SET', i, string.rep('x', 500000)) end {WAIT} return redis.call('DBSIZE')"
    );
    assert_eq!(eval(&mut client, &script), "100");
    wait_until("keys are evicted", SOON, || client.ask(&["DBSIZE"]) != "100");
}

#[test]
fn the_clock_stands_still_in_a_transaction() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    client.send_all(&[
        &["MULTI"][..],
        &["TIME"],
        &["EVAL", "return redis.call('TIME')", "0"],
        &["TIME"],
        &["EXEC"],
    ]);
    (0..4).for_each(|_| drop(client.receive()));
    let times = client.receive();
    assert!(matches!(times.items(), [a, b, c] if a == b && a == c), "{times:?}");
}

#[test]
fn scripts_write_as_long_as_keys_can_be_evicted() {
    let server = Server::start(Kind::Balas, &["maxmemory 20mb", "maxmemory-policy allkeys-lru"]);
    let mut client = server.client();
    let library =
        "#!lua name=l\nredis.register_function('f', function(k) return redis.call('SET', k[1], 'x') end)";
    client.call(&["FUNCTION", "LOAD", library]);
    let value = "x".repeat(100_000);
    for round in 0..20 {
        let keys: Vec<String> = (0..50).map(|key| format!("{round}:{key}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), value.as_str()]);
        client.call(&[&["MSET"], &pairs.collect::<Vec<_>>()[..]].concat());
        for command in [
            &["EVAL", "return redis.call('SET', KEYS[1], 'x')", "1", "k"][..],
            &["EVAL", "#!lua\nreturn redis.call('SET', KEYS[1], 'x')", "1", "k"],
            &["FCALL", "f", "1", "k"],
        ] {
            client.ok(command);
        }
    }
    client.call(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    client.call(&["CONFIG", "SET", "maxmemory", "1mb"]);
    let refused = client.ask(&["EVAL", "return redis.call('SET', KEYS[1], 'x')", "1", "k"]);
    assert!(refused.starts_with("-OOM "), "{refused}");
}

#[test]
fn nothing_is_evicted_while_writes_are_paused() {
    let server = Server::start(Kind::Balas, &["hz 100", "maxmemory-policy allkeys-random"]);
    let mut client = server.client();
    let value = "x".repeat(100_000);
    for key in 0..200 {
        client.call(&["SET", &key.to_string(), &value]);
    }
    client.call(&["CLIENT", "PAUSE", "100000", "WRITE"]);
    client.call(&["CONFIG", "SET", "maxmemory", "10mb"]);
    for _ in 0..20 {
        assert_eq!(client.ask(&["DBSIZE"]), "200");
        std::thread::sleep(Duration::from_millis(5));
    }
    client.call(&["CLIENT", "UNPAUSE"]);
    assert!((0..1000).any(|_| client.ask(&["DBSIZE"]) != "200"));
}

/// Others need room while a script holds the slot in which most keys are.
#[test]
fn a_slow_script_does_not_block_eviction() {
    let server =
        Server::start(Kind::Balas, &["io-threads 4", "maxmemory 20mb", "maxmemory-policy allkeys-random"]);
    let mut clients: Vec<Client> = (0..8).map(|_| server.client()).collect();
    let value = "x".repeat(100_000);
    for key in 0..150 {
        clients[0].call(&["SET", &format!("{{k}}{key}"), &value]);
    }
    let script = "if ARGV[1] == 'slow' then while true do end end return 1";
    clients[0].call(&["EVAL", script, "1", "{k}", "fast"]);
    let (mut runner, mut other) = run_slow_on_slot(&server, &["EVAL", script, "1", "{k}", "slow"], "{k}");
    for key in 0..400 {
        // Those of the thread that runs the script are told BUSY.
        clients[key % 8].call(&["SET", &format!("other{key}"), &value]);
    }
    other.ok(&["SCRIPT", "KILL"]);
    runner.receive();
}

#[test]
fn any_number_of_different_scripts_can_be_run() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    for i in 0..10_000 {
        assert_eq!(eval(&mut client, &format!("return {i}")), i.to_string());
    }
    assert_eq!(eval(&mut client, "return 0"), "0");
}

#[test]
fn a_slow_script_blocks_only_the_slot_of_its_key() {
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    let mut first = server.client();
    let script = "if ARGV[1] == 'slow' then while true do end end return 1";
    first.call(&["CONFIG", "SET", "busy-reply-threshold", "20"]);
    let mut clients: Vec<Client> = (0..8).map(|_| server.client()).collect();
    let mut runner = server.client();
    runner.send(&["EVAL", script, "1", "k", "slow"]);
    let refused = (0..1000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        clients.iter_mut().all(|client| is_busy(client, &["GET", "k"]))
    });
    assert!(refused, "whoever wants the slot is told BUSY");
    assert!(clients.iter_mut().all(|client| is_busy(client, &["PING"])));
    // Three threads of four go on serving other slots.
    let served = clients.iter_mut().map(|client| client.ask(&["SET", "other", "1"]));
    let served = served.filter(|reply| reply == "OK").count();
    assert!(served >= 4, "{served}");
    clients[0].ok(&["SCRIPT", "KILL"]);
    assert!(runner.receive().to_string().starts_with("-ERR Script killed"));
}

#[test]
fn only_shutdown_stops_a_script_that_has_written() {
    for threads in ["1", "4"] {
        let mut server = Server::start(Kind::Balas, &[&format!("io-threads {threads}")]);
        let script = "redis.call('SET', KEYS[1], 'x') while true do end";
        let (_runner, mut other) = run_slow(&server, &["EVAL", script, "1", "k"]);
        assert!(other.ask(&["SCRIPT", "KILL"]).starts_with("-UNKILLABLE "));
        assert!(is_busy(&mut other, &["SHUTDOWN"]));
        other.send(&["SHUTDOWN", "NOSAVE"]);
        assert_eq!(server.wait_for_exit(), Some(0));
    }
}

#[test]
fn function_stats_shows_a_slow_function_and_function_kill_stops_it() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let library = "#!lua name=slow\nredis.register_function('forever', function() while true do end end)";
    assert_eq!(client.ask(&["FUNCTION", "LOAD", library]), "slow");
    let (mut runner, mut other) = run_slow(&server, &["FCALL", "forever", "0"]);
    assert!(other.ask(&["SCRIPT", "KILL"]).contains("You can only call FUNCTION KILL or SHUTDOWN NOSAVE."));
    let stats = other.call(&["FUNCTION", "STATS"]);
    assert_eq!(stats.items()[1].items()[1].to_string(), "forever");
    other.ok(&["FUNCTION", "KILL"]);
    assert!(runner.receive().to_string().starts_with("-ERR Script killed by user"));
    assert_eq!(client.ask(&["FCALL", "forever", "x"]), "-ERR Bad number of keys provided");
}

#[test]
fn a_slow_script_aborts_the_transaction_of_another_client() {
    let server = Server::start(Kind::Balas, &[]);
    let mut queueing = server.client();
    queueing.ok(&["MULTI"]);
    let (mut runner, mut other) = run_slow(&server, &["EVAL", FOREVER, "0"]);
    assert!(is_busy(&mut queueing, &["INCR", "k"]));
    other.ok(&["SCRIPT", "KILL"]);
    runner.receive();
    assert!(queueing.ask(&["EXEC"]).starts_with("-EXECABORT "));
}

#[test]
fn undeclared_keys_are_safe_from_other_threads() {
    const CLIENTS: usize = 4;
    const RUNS: usize = 300;
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    let mut client = server.client();
    // Reads and writes what it does not declare, in two orders, before and after it has written.
    let script = "local a, b = 'total', 'copy'
        if tonumber(ARGV[1]) % 2 == 0 then a, b = b, a end
        redis.call('INCR', KEYS[1])
        redis.call('INCR', a) redis.call('INCR', b)
        return redis.call('GET', 'total')";
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let mut connection = server.client();
            scope.spawn(move || {
                for run in 0..RUNS {
                    let key = format!("own{}", (client * 7 + run) % 13);
                    let reply = connection.ask(&["EVAL", script, "1", &key, &run.to_string()]);
                    assert!(reply.parse::<u64>().is_ok(), "{reply}");
                }
            });
        }
    });
    let total = Value::Blob(b'$', (CLIENTS * RUNS).to_string().into());
    assert_eq!(client.call(&["MGET", "total", "copy"]).items(), [total.clone(), total]);
}

#[test]
fn a_script_can_flush_and_scan_after_it_has_written() {
    for threads in ["1", "3"] {
        let server = Server::start(Kind::Balas, &[&format!("io-threads {threads}")]);
        let mut client = server.client();
        let script = "redis.call('SET', KEYS[1], '1') redis.call('SET', 'other', '2')
            local keys = redis.call('KEYS', '*') redis.call('FLUSHALL') redis.call('SET', 'left', '1')
            return {#keys, redis.call('DBSIZE')}";
        for _ in 0..3 {
            client.call(&["FLUSHALL"]);
            let reply = client.call(&["EVAL", script, "1", "k"]);
            assert_eq!(reply.items(), ["2", "1"].map(|count| Value::Line(b':', count.into())));
        }
        assert_eq!(client.ask(&["GET", "left"]), "1");
    }
}
