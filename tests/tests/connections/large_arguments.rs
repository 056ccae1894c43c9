//! Large arguments, which the server receives directly into their own memory: the replies are the same as in stock
//! Redis, no matter how the network splits the bytes. Clients that disconnect or wait in the middle are tested, too.

use balas_tests::resp::{Client, Value, encode};
use balas_tests::server::{BOTH, Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};

/// Arguments of at least this many bytes are large.
const LARGE: usize = 32 * 1024;

/// Random letters, so that misplaced bytes are noticed.
fn value(len: usize, seed: usize) -> Vec<u8> {
    let mut word = seed as u32 + 1;
    let letter = || {
        word ^= word << 13;
        word ^= word >> 17;
        word ^= word << 5;
        b'a' + (word % 26) as u8
    };
    std::iter::repeat_with(letter).take(len).collect()
}

/// Commands of all kinds, with `len` bytes in place of each `@`.
fn commands(len: usize) -> Vec<Vec<Vec<u8>>> {
    let lines = "SET a @|GET a|PING|SET b @ EX 1000|SETEX c 1000 @|GETSET a @|SETNX n @|SETNX n @|SET a @ XX GET|\
                 MSET d @ e 1 f @ g @|APPEND h @|APPEND h x|APPEND h @|STRLEN h|SETRANGE a 5 @|SETBIT f 9 1|\
                 RPUSH l 1 @ 2 @|LRANGE l 0 -1|HSET t x @ y 2|HGET t x|SADD s @ m|SISMEMBER s m|ECHO @|@|@ x|GET @|\
                 SET @ v|GET @|MULTI|SET a @|APPEND a y|GET a|MSET i @ j 2 k @|PING|EXEC|MULTI|SET a @|DISCARD|\
                 MULTI|SET a @|@|EXEC|EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 o @|STRLEN o|SET a @ @|\
                 MGET a missing h a|MGET e a l f e|GETEX a|SET a @ GET|OBJECT ENCODING a|DEL b|SET p @ PX 100000 NX|GETDEL p|PFADD q @|SET r @|RENAME r u|COPY u w|APPEND w z";
    let mut made = 0;
    let mut argument = |word: &str| {
        made += 1;
        if word == "@" { value(len, made) } else { word.as_bytes().to_vec() }
    };
    let lines = lines.split('|').map(str::trim);
    lines.map(|line| line.split(' ').map(&mut argument).collect()).collect()
}

/// Positions where the stream is split, for a large argument from `start` to `end`: not at all, near its ends, or in its
/// middle.
const SPLITS: &[fn(usize, usize) -> Option<usize>] = &[
    |_, _| None,
    |start, _| Some(start - 1),
    |start, _| Some(start),
    |start, _| Some(start + 1),
    |start, end| Some((start + end) / 2),
    |_, end| Some(end),
    |_, end| Some(end + 1),
    |_, end| Some(end + 2),
];

/// Sends all commands in one stream and returns their replies. The server reads the bytes before a split before the rest
/// is sent.
fn replies(
    server: &Server,
    commands: &[Vec<Vec<u8>>],
    split: fn(usize, usize) -> Option<usize>,
) -> Vec<Value> {
    let (mut bytes, mut ends) = (Vec::new(), Vec::new());
    for command in commands {
        bytes.extend(format!("*{}\r\n", command.len()).bytes());
        for argument in command {
            bytes.extend(format!("${}\r\n", argument.len()).bytes());
            let start = bytes.len();
            bytes.extend(argument);
            if argument.len() >= LARGE {
                ends.extend(split(start, bytes.len()));
            }
            bytes.extend(b"\r\n");
        }
    }
    ends.push(bytes.len());
    let (mut client, mut other, mut sent) = (server.client(), server.client(), 0);
    for end in ends {
        client.send_bytes(&bytes[sent..end]);
        assert_eq!(other.ask(&["PING"]), "PONG");
        sent = end;
    }
    commands.iter().map(|_| client.receive()).collect()
}

#[test]
fn commands_with_large_arguments_have_the_same_effects_as_in_stock() {
    let stock = Server::start_for_replication(Kind::Stock, &[]);
    let mut balas = Server::start_for_replication(Kind::Balas, &["appendonly yes"]);
    let replicas = BOTH.map(|kind| Server::start_for_replication(kind, &[]));
    replicas.iter().for_each(|replica| replica.replicate(balas.port));
    replicas.iter().for_each(Server::wait_until_linked);
    let digest = |server: &Server| server.ask(&["DEBUG", "DIGEST"]);
    for len in [LARGE - 1, LARGE, LARGE + 1, 64 * 1024, 300_000] {
        let commands = commands(len);
        for (index, &split) in SPLITS.iter().enumerate() {
            let [expected, found] = [&stock, &balas].map(|server| {
                assert_eq!(server.ask(&["FLUSHALL"]), "OK");
                replies(server, &commands, split)
            });
            for (command, (found, expected)) in commands.iter().zip(found.iter().zip(&expected)) {
                let name = String::from_utf8_lossy(&command[0][..command[0].len().min(20)]);
                assert!(found == expected, "{name} with {len} bytes, split {index}");
            }
            assert_eq!(digest(&balas), digest(&stock), "{len} bytes, split {index}");
        }
        for replica in &replicas {
            wait_until("the replica has the same data", SOON, || digest(replica) == digest(&stock));
        }
    }
    balas.restart();
    assert_eq!(digest(&balas), digest(&stock), "the AOF has other data");
}

/// Sends the first half of `SET key <value>`. Returns the client and the second half.
fn half_a_set(server: &Server, value: &[u8]) -> (Client, Vec<u8>) {
    let mut command = Vec::new();
    encode(&[&b"SET"[..], b"key", value], &mut command);
    let rest = command.split_off(command.len() / 2);
    let mut client = server.client();
    client.send_bytes(&command);
    let has_arrived = || {
        let clients = server.ask(&["CLIENT", "LIST"]);
        clients.split("qbuf=").skip(1).any(|client| {
            let query_bytes = client.split(' ').next().and_then(|bytes| bytes.parse::<usize>().ok());
            query_bytes.is_some_and(|bytes| bytes + 100 > command.len())
        })
    };
    wait_until("the server has the first half", SOON, has_arrived);
    (client, rest)
}

#[test]
fn the_memory_of_an_incomplete_argument_is_freed_when_its_client_disconnects() {
    let server = Server::start(Kind::Balas, &[]);
    let value = value(20_000_000, 1);
    let used_bytes = || server.info_number("used_memory") as usize;
    let before = used_bytes();
    for is_killed in [false, true] {
        let (mut client, _) = half_a_set(&server, &value);
        let used = used_bytes();
        assert!(used > before + value.len() / 3, "{used} bytes are used, and {before} before");
        if is_killed {
            // There may be other connections that were closed just now.
            assert_ne!(server.ask(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]), "0");
            assert!(client.try_receive().is_err());
        }
        drop(client);
        wait_until("the memory is freed", SOON, || used_bytes() < before + value.len() / 10);
        assert_eq!(server.ask(&["DBSIZE"]), "0");
    }
}

#[test]
fn a_command_that_waits_for_the_end_of_a_pause_keeps_its_large_argument() {
    let server = Server::start(Kind::Balas, &[]);
    let value = value(1_000_000, 1);
    let (mut client, rest) = half_a_set(&server, &value);
    assert_eq!(server.ask(&["CLIENT", "PAUSE", "100000", "WRITE"]), "OK");
    client.send_bytes(&rest);
    client.send(&["GET", "key"]);
    wait_until("the client waits", SOON, || server.info("blocked_clients") == "1");
    assert_eq!(server.ask(&["DBSIZE"]), "0");
    assert_eq!(server.ask(&["CLIENT", "UNPAUSE"]), "OK");
    assert_eq!(client.receive().to_string(), "OK");
    assert_eq!(client.receive().bytes(), Some(&value[..]));
}

#[test]
fn large_arguments_arrive_completely_while_a_script_is_slow() {
    let server = Server::start(Kind::Balas, &["busy-reply-threshold 20"]);
    let value = value(1_000_000, 1);
    let (mut client, rest) = half_a_set(&server, &value);
    let mut slow = server.client();
    slow.send(&["EVAL", "while true do end", "0"]);
    wait_until("the script is slow", SOON, || server.ask(&["PING"]).contains("BUSY"));
    client.send_bytes(&rest);
    assert!(client.receive().to_string().contains("BUSY"));
    // The first part of the next argument arrives while the script runs, the rest after it.
    let mut again = Vec::new();
    encode(&[&b"SET"[..], b"key", &value], &mut again);
    let (first, second) = again.split_at(500_000);
    client.send_bytes(first);
    assert_eq!(server.ask(&["SCRIPT", "KILL"]), "OK");
    assert!(slow.receive().is_error());
    client.send_bytes(second);
    assert_eq!(client.receive().to_string(), "OK");
    assert_eq!(client.call(&["GET", "key"]).bytes(), Some(&value[..]));
}

#[test]
fn a_large_reply_is_the_value_at_the_time_of_its_command() {
    let server = Server::start(Kind::Balas, &[]);
    let original = value(8_000_000, 1);
    let (mut reader, mut writer) = (server.client(), server.client());
    writer.ok(&[&b"SET"[..], b"key", &original]);
    // The reader does not read, so most of its replies stay in the server.
    let waiting_bytes = || {
        let clients = server.ask(&["CLIENT", "LIST"]);
        let waiting = clients.split(" omem=").skip(1).filter_map(|rest| rest.split(' ').next());
        waiting.filter_map(|bytes| bytes.parse::<usize>().ok()).max().unwrap_or(0)
    };
    reader.send(&["GET", "key"]);
    wait_until("the first reply waits", SOON, || waiting_bytes() > 0);
    assert_eq!(writer.ask(&["SETRANGE", "key", "7999000", "changed"]), "8000000");
    assert_eq!(writer.ask(&["APPEND", "key", "longer"]), "8000006");
    reader.send_all(&[["GET", "key"], ["GET", "missing"]]);
    wait_until("the second reply waits", SOON, || waiting_bytes() > 8_000_000);
    assert_eq!(writer.ask(&["DEL", "key"]), "1");
    reader.send_all(&[["GET", "key"], ["ECHO", "end"]]);

    let mut changed = original.clone();
    changed[7_999_000..7_999_007].copy_from_slice(b"changed");
    changed.extend_from_slice(b"longer");
    assert!(reader.receive().bytes() == Some(&original[..]));
    assert!(reader.receive().bytes() == Some(&changed[..]));
    assert_eq!([reader.receive(), reader.receive()].map(|reply| reply.bytes().is_none()), [true, true]);
    assert_eq!(reader.receive().to_string(), "end");
}

#[test]
fn large_replies_can_be_skipped_and_are_limited() {
    let server = Server::start(Kind::Balas, &["client-output-buffer-limit normal 20000000 0 0"]);
    let mut client = server.client();
    client.ok(&[&b"SET"[..], b"key", &value(8_000_000, 1)]);
    client.send_all(&[&["CLIENT", "REPLY", "SKIP"][..], &["GET", "key"], &["PING"]]);
    assert_eq!(client.receive().to_string(), "PONG");
    assert_eq!(client.call(&["GETDEL", "key"]).bytes().map(<[u8]>::len), Some(8_000_000));
    client.ok(&[&b"SET"[..], b"key", &value(8_000_000, 1)]);
    client.send_all(&[["GET", "key"]; 10]);
    wait_until("the client is disconnected", SOON, || {
        server.info("client_output_buffer_limit_disconnections") == "1"
    });
}

/// The server writes a long reply in several batches. If the socket is never full, no event tells it to continue.
#[test]
fn long_replies_arrive_completely_before_the_connection_ends() {
    let original = value(24 << 20, 2);
    for kind in both() {
        let server = Server::start(kind, &[]);
        let mut client = server.client();
        client.ok(&[&b"SET"[..], b"key", &original]);
        assert!(client.call(&[&b"ECHO"[..], &original]).bytes() == Some(&original[..]));
        client.send_all(&[
            &["GET", "key"][..],
            &["GETRANGE", "key", "5", "-8"],
            &["GETRANGE", "key", "-300000", "-1"],
            &["SETRANGE", "key", "20000000", "changed"],
            &["QUIT"],
        ]);
        let len = original.len();
        for range in [0..len, 5..len - 7, len - 300_000..len] {
            assert!(client.receive().bytes() == Some(&original[range]));
        }
        assert_eq!(client.receive().to_string(), len.to_string());
        assert_eq!(client.receive().to_string(), "OK");
    }
}

#[test]
fn long_and_short_messages_reach_each_subscriber_in_order() {
    let node = Server::start(Kind::Balas, &["io-threads 2"]);
    let mut subscribers = [("2", '*'), ("3", '>'), ("3", '>'), ("2", '*')].map(|(protocol, kind)| {
        let mut client = node.client();
        client.call(&["HELLO", protocol]);
        (client, kind)
    });
    for (client, _) in subscribers.iter_mut().rev() {
        client.call(&["SUBSCRIBE", "news"]);
    }
    let [(leaving, _), subscribers @ ..] = &mut subscribers;
    leaving.call(&["UNSUBSCRIBE"]);
    let messages =
        [1, 40_000, 9_000_000, 5, 200_000].map(|len| (0..len).map(|i| (i % 251) as u8).collect::<Vec<_>>());
    let mut publisher = node.client();
    for message in &messages {
        assert_eq!(publisher.ask(&[&b"PUBLISH"[..], b"news", message]), "3");
    }
    for (client, kind) in subscribers {
        for message in &messages {
            let received = client.receive();
            assert_eq!(received.kind(), *kind);
            assert!(received.items()[2].bytes() == Some(message));
        }
    }
}
