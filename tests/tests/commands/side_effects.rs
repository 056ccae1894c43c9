//! Effects of commands besides their replies, compared with stock Redis: counters in INFO, keyspace events, access
//! frequencies.

use balas_tests::resp::Client;
use balas_tests::server::{BOTH, Kind, Server};
use std::io::{Read, Write};

/// Stock Redis and Balas.
fn start_both() -> [Server; 2] {
    BOTH.map(|kind| Server::start(kind, &["enable-debug-command yes"]))
}

fn info(client: &mut Client, section: &str) -> Vec<String> {
    client.ask(&["INFO", section]).lines().map(str::to_owned).collect()
}

/// The counters in INFO that do not depend on the machine.
fn counters(client: &mut Client) -> Vec<String> {
    const FIELDS: [&str; 7] = [
        "keyspace_hits:",
        "keyspace_misses:",
        "expired_keys:",
        "total_commands_processed:",
        "total_error_replies:",
        "rdb_changes_since_last_save:",
        "aof_last_bgrewrite_status:",
    ];
    let lines = [info(client, "stats"), info(client, "persistence")].concat();
    let mut counters: Vec<String> =
        lines.into_iter().filter(|line| FIELDS.iter().any(|field| line.starts_with(field))).collect();
    let mut errors = info(client, "errorstats");
    errors.sort();
    counters.extend(errors);
    counters
}

/// Commands after CONFIG RESETSTAT.
const COUNTED: &[(&str, &[&str])] = &[
    ("no commands", &[]),
    (
        "reads of commands that write",
        &[
            "GETSET a 1",
            "GETSET a 2",
            "GETDEL a",
            "GETDEL a",
            "GETEX a",
            "SET a 1 GET",
            "GETEX a",
            "COPY a b",
            "COPY c d",
        ],
    ),
    (
        "stores",
        &[
            "SADD s 1 2",
            "SUNIONSTORE d s t",
            "SINTERSTORE d s t",
            "ZUNIONSTORE z 2 s t",
            "ZRANGESTORE y z 0 -1",
            "BITOP AND e f g",
            "PFMERGE p q",
            "SORT s STORE r",
            "SORT s",
            "GEOSEARCHSTORE h i FROMLONLAT 1 1 BYRADIUS 1 m",
        ],
    ),
    (
        "groups",
        &[
            "XADD x 1-1 a b",
            "XGROUP CREATE x g 0",
            "XREADGROUP GROUP g c STREAMS x >",
            "XCLAIM x g c 0 1-1",
            "XAUTOCLAIM x g c 0 0",
            "XACK x g 1-1",
            "XACK w g 1-1",
        ],
    ),
    (
        "commands that read no value",
        &["SET a 1", "MOVE a 1", "MOVE a 1", "APPEND a x", "RENAME a b", "EXPIRE b 100", "DEL b"],
    ),
    ("a transaction", &["MULTI", "SET a 1", "GET a", "GET b", "LPUSH a 1", "EXEC"]),
    (
        "a script",
        &["SET a 1", "EVAL redis.call('get','a')redis.call('set','a','1')return(redis.call('get','b')) 0"],
    ),
    ("refused commands", &["GET", "FOO", "SET a 1 2 3", "MULTI", "FOO", "EXEC", "EVAL return{err='word'} 0"]),
    ("a long error code", &["EVAL return{err=string.rep('X',40)..'y'} 0"]),
    ("RESETSTAT", &["SET a 1", "SET a 2", "CONFIG RESETSTAT", "SET a 3"]),
    (
        "overwriting an expired key",
        &["DEBUG SET-ACTIVE-EXPIRE 0", "SET a 1 PX 1", "DEBUG SLEEP 0.01", "SET a 1", "GET a"],
    ),
    ("SCRIPT EXISTS", &["SCRIPT LOAD return(1)", "SCRIPT EXISTS 930269F31393D0BE681588B6AB08DCCEE7D6BB67"]),
    (
        "no memory",
        &[
            "CONFIG SET maxmemory 1",
            "MULTI",
            "SET a 1",
            "EXEC",
            "MULTI",
            "DISCARD",
            "MULTI",
            "EXEC",
            "GET a",
            "SET a 1",
            "CONFIG SET maxmemory 0",
        ],
    ),
    (
        "the slow log",
        &[
            "CONFIG SET slowlog-log-slower-than 0",
            "SLOWLOG RESET",
            "EVAL redis.call('get','a')return(1) 0",
            "CONFIG SET slowlog-log-slower-than 10000",
            "SLOWLOG LEN",
        ],
    ),
];

#[test]
fn counters_are_the_same_as_in_stock() {
    let [stock, balas] = start_both();
    for (name, lines) in COUNTED {
        let [expected, found] = [&stock, &balas].map(|server| {
            let mut client = server.client();
            for line in ["FLUSHALL", "SCRIPT FLUSH", "BGSAVE"] {
                client.call_line(line);
            }
            while info(&mut client, "persistence").contains(&"rdb_bgsave_in_progress:1".to_owned()) {}
            client.call_line("CONFIG RESETSTAT");
            let replies: Vec<String> =
                lines.iter().map(|line| format!("{line}  =>  {:?}", client.call_line(line))).collect();
            (replies, counters(&mut client))
        });
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn protocol_errors_are_counted() {
    let [stock, balas] = start_both().map(|server| {
        for bytes in ["*1\r\n$x\r\n", "GET \"a\r\n", "PING\r\n*x\r\n"] {
            let mut client = server.client();
            client.socket().write_all(bytes.as_bytes()).expect("the server reads");
            // The server closes the connection after the error.
            let _ = client.socket().read_to_end(&mut Vec::new());
        }
        counters(&mut server.client())
    });
    assert_eq!(balas, stock);
    assert!(balas.contains(&"errorstat_ERR:count=3".to_owned()), "{balas:?}");
}

/// Runs commands. Returns the keyspace events in the order in which a client receives them.
fn events(server: &Server, lines: &[&str]) -> Vec<String> {
    let (mut client, mut listener) = (server.client(), server.client());
    for line in ["FLUSHALL", "DEBUG SET-ACTIVE-EXPIRE 0", "CONFIG SET notify-keyspace-events EAnm"] {
        client.call_line(line);
    }
    listener.call(&["PSUBSCRIBE", "*"]);
    lines.iter().for_each(|line| drop(client.call_line(line)));
    client.call_line("PUBLISH the-end x");
    let mut events = Vec::new();
    loop {
        let message = listener.receive().texts();
        match message[2].as_str() {
            "the-end" => return events,
            _ => events.push(message[2..].join(" ")),
        }
    }
}

#[test]
fn keyspace_events_are_the_same_as_in_stock() {
    let [stock, balas] = start_both();
    let scenarios: [&[&str]; 4] = [
        &[
            "GETSET a 1",
            "SUNIONSTORE d s t",
            "ZDIFFSTORE z 1 y",
            "BITOP AND e f g",
            "SORT l STORE m",
            "PFMERGE p q",
        ],
        &[
            "SET a 1",
            "MOVE a 1",
            "SELECT 1",
            "COPY a b",
            "COPY a b DB 0",
            "RENAME a c",
            "OBJECT ENCODING x",
            "TYPE x",
        ],
        &[
            "SET a 1 PX 1",
            "SET b 1 PX 1",
            "SET c 1 PX 1",
            "DEBUG SLEEP 0.01",
            "SET a 2",
            "SETEX b 100 1",
            "MSET c 1 d 2",
        ],
        &["MULTI", "SET a 1", "GET b", "EXEC", "GETEX b", "GETDEL b", "COPY b c", "EXISTS b", "TTL b"],
    ];
    for lines in scenarios {
        assert_eq!(events(&balas, lines), events(&stock, lines), "{lines:?}");
    }
}

#[test]
fn restore_triggers_the_event_of_a_new_key() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    client.call_line("SET a text");
    let payload = client.call_line("DUMP a");
    client.call_line("CONFIG SET notify-keyspace-events EAn");
    let mut listener = server.client();
    listener.call(&["PSUBSCRIBE", "*"]);
    let argv: [&[u8]; 4] = [b"RESTORE", b"b", b"0", payload.bytes().expect("a payload")];
    client.call(&argv);
    let events = [(); 2].map(|()| listener.receive().texts()[2..].join(" "));
    assert_eq!(events, ["__keyevent@0__:new b", "__keyevent@0__:restore b"]);
}

#[test]
fn overwriting_a_key_keeps_its_access_frequency() {
    let server = Server::start(Kind::Balas, &["maxmemory-policy allkeys-lfu"]);
    let mut client = server.client();
    client.call_line("SET a text");
    let payload = client.call_line("DUMP a");
    let payload = payload.bytes().expect("a payload");
    let mut restore = |key: &[u8], option: &[u8]| {
        let argv: [&[u8]; 6] = [b"RESTORE", key, b"0", payload, option, b"200"];
        client.call(&argv)
    };
    restore(b"used", b"FREQ");
    // IDLETIME has no effect with an LFU policy, so this is a new key.
    restore(b"idle", b"IDLETIME");
    for line in ["SET used other", "COPY used copy"] {
        client.call_line(line);
    }
    let mut freq = |key: &str| client.call_line(&format!("OBJECT FREQ {key}")).as_i64().expect("a number");
    // At high values, an access increments the counter only rarely.
    assert!((200..210).contains(&freq("used")), "{}", freq("used"));
    assert_eq!((freq("idle"), freq("copy")), (5, 5));
}

/// Some scripts derive unique names from the microseconds.
#[test]
fn time_does_not_change_within_a_script_and_has_microseconds() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    const SCRIPT: &str =
        "local a,b=redis.call('TIME'),redis.call('TIME')return({a[1]..a[2],b[1]..b[2],a[2]})";
    let mut micros = Vec::new();
    for _ in 0..50 {
        let times = client.call(&["EVAL", SCRIPT, "0"]).texts();
        assert_eq!(times[0], times[1]);
        micros.push(times[2].parse::<u32>().expect("a number"));
    }
    assert!(micros.iter().any(|micros| micros % 1000 != 0), "{micros:?}");
}

#[test]
fn info_has_no_duplicate_fields() {
    let server = Server::start(Kind::Balas, &["appendonly yes"]);
    let mut names: Vec<String> = info(&mut server.client(), "everything")
        .iter()
        .filter_map(|line| line.split_once(':'))
        // As in stock, each module has a line with this name.
        .filter(|(name, _)| *name != "module")
        .map(|(name, _)| name.to_owned())
        .collect();
    names.sort();
    let duplicates: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
    assert!(names.len() > 150 && duplicates.is_empty(), "{duplicates:?}");
}

/// The tables of an empty database must not use up the memory below the limit.
#[test]
fn with_a_small_maxmemory_many_keys_fit() {
    let server = Server::start(Kind::Balas, &["maxmemory-policy allkeys-random"]);
    let mut client = server.client();
    for line in ["SELECT 9", "SET first x"] {
        client.call_line(line);
    }
    let limit = server.info_number("used_memory") + 200_000;
    client.call_line(&format!("CONFIG SET maxmemory {limit}"));
    for n in 0..2_000 {
        client.ok(&["SETEX", &format!("key:{n}"), "10000", "x"]);
    }
    let kept = client.call_line("DBSIZE").as_i64().expect("a number");
    assert!(kept > 100, "{kept} keys");
}

/// Redis says nothing, so its clients keep the values of the other database.
#[test]
fn swapdb_empties_the_caches_of_clients() {
    let server = Server::start(Kind::Balas, &[]);
    let (mut client, mut other) = (server.client(), server.client());
    client.call_line("HELLO 3");
    client.call_line("CLIENT TRACKING ON");
    client.call_line("GET a");
    other.call_line("SWAPDB 0 1");
    assert_eq!(format!("{:?}", client.receive()), ">[$\"invalidate\", _]");
}
