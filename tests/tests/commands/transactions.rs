//! Transactions and WATCH, mostly compared with stock Redis.

use balas_tests::resp::split_line;
use balas_tests::server::{BOTH, Kind, Server};
use balas_tests::wait::{SOON, now, wait_until};
use std::time::Duration;

fn start(kind: Kind) -> Server {
    Server::start_for_replication(kind, &[])
}

/// An expired key counts as missing, in both databases.
#[test]
fn swapdb_aborts_the_same_transactions_as_in_stock() {
    const SCENARIOS: [&[&str]; 11] = [
        &["SELECT 1", "SET x foo PX 1", "SLEEP", "WATCH x", "SWAPDB 0 1"],
        &["SET x foo PX 1", "SLEEP", "SELECT 1", "WATCH x", "SWAPDB 0 1"],
        &["SET x bar PX 1", "SELECT 1", "SET x foo PX 1", "SLEEP", "WATCH x", "SWAPDB 0 1"],
        &["SELECT 1", "SET x foo PX 100000", "SELECT 0", "WATCH x", "SWAPDB 0 1"],
        &["SET x foo", "WATCH x", "SWAPDB 0 1"],
        &["SET x foo", "WATCH x", "SWAPDB 0 0"],
        &["SET y foo", "WATCH x", "SWAPDB 0 1"],
        &["WATCH x", "SWAPDB 0 1", "SET x foo"],
        &["WATCH x", "SWAPDB 0 1", "SELECT 1", "SET x foo"],
        &["WATCH x", "SWAPDB 0 1", "SWAPDB 1 2", "SWAPDB 2 0", "SET x foo"],
        &["SELECT 2", "SET x foo", "SELECT 0", "WATCH x", "SWAPDB 0 1", "SWAPDB 0 2"],
    ];
    let nodes = BOTH.map(start);
    for scenario in SCENARIOS {
        let [stock, balas] = nodes.each_ref().map(|node| {
            let mut client = node.client();
            client.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
            client.ok(&["FLUSHALL"]);
            for line in scenario {
                match *line {
                    "SLEEP" => std::thread::sleep(Duration::from_millis(5)),
                    line => client.ok(&split_line(line)),
                }
            }
            ["MULTI", "PING", "EXEC"].map(|command| client.call(&[command]))
        });
        assert_eq!(balas, stock, "{scenario:?}");
    }
}

/// Redis drops these writes from the replication stream, so its replica has other data at the same offset.
#[test]
fn writes_of_a_transaction_with_replicaof_reach_a_stock_replica() {
    let (master, replica) = (start(Kind::Balas), start(Kind::Stock));
    replica.replicate(master.port);
    replica.wait_until_linked();
    master.ok(&["SET", "before", "1"]);
    let mut client = master.client();
    for argv in
        [&["MULTI"][..], &["SET", "within", "1"], &["REPLICAOF", "127.0.0.1", "1"], &["SET", "later", "1"]]
    {
        client.call(argv);
    }
    assert_eq!(client.call(&["EXEC"]).items().len(), 3);
    wait_until("the replica has all writes", SOON, || {
        replica.call(&["EXISTS", "before", "within", "later"]).as_i64() == Some(3)
    });
    assert!(client.call(&["SET", "a", "b"]).is_error());
    // Writes after REPLICAOF NO ONE are replicated.
    master.ok(&["CONFIG", "SET", "replica-read-only", "no"]);
    for argv in [&["MULTI"][..], &["REPLICAOF", "NO", "ONE"], &["SET", "again", "1"]] {
        client.call(argv);
    }
    assert_eq!(client.call(&["EXEC"]).items().len(), 2);
    wait_until("the replica has the write", SOON, || replica.ask(&["GET", "again"]) == "1");
}

#[test]
fn exec_is_refused_if_a_queued_command_would_be() {
    let node = start(Kind::Balas);
    node.ok(&["SET", "x", "1"]);
    let (mut client, mut other) = (node.client(), node.client());
    other.call(&["CONFIG", "SET", "replica-serve-stale-data", "no"]);
    for queued in [&["GET", "x"][..], &["PING"]] {
        client.call(&["MULTI"]);
        client.call(queued);
        other.call(&["REPLICAOF", "127.0.0.1", "1"]);
        let error = client.ask(&["EXEC"]);
        assert!(error.contains("EXECABORT") && error.contains("MASTERDOWN"), "{error}");
        other.call(&["REPLICAOF", "NO", "ONE"]);
    }
}

/// Transactions of all connections of a thread use the same buffers. Each line has the number of the client and a
/// command.
#[test]
fn transactions_leave_no_state_for_the_next_one() {
    const LINES: &[(usize, &str)] = &[
        (0, "MULTI"),
        (0, "SET a 1"),
        (1, "MULTI"),
        (1, "SET b 2"),
        (0, "DISCARD"),
        (0, "GET a"),
        (0, "MULTI"),
        (0, "GET b"),
        (1, "GET a"),
        (1, "EXEC"),
        (0, "EXEC"),
        // Aborted by an unknown command, and by missing arguments. Then a transaction without commands.
        (0, "MULTI"),
        (0, "NOSUCH x"),
        (0, "SET a 2"),
        (0, "EXEC"),
        (0, "MULTI"),
        (0, "GET a"),
        (0, "SET a"),
        (0, "EXEC"),
        (0, "MULTI"),
        (0, "EXEC"),
        (0, "MULTI"),
        (0, "GET a"),
        (0, "MULTI"),
        (0, "SET a 3"),
        (0, "LPUSH a 4"),
        (0, "GET a"),
        (0, "EXEC"),
        (0, "EXEC"),
        // Aborted by another client's write to a watched key. The next one succeeds.
        (0, "WATCH a"),
        (1, "SET a 4"),
        (0, "MULTI"),
        (0, "SET a 5"),
        (0, "EXEC"),
        (0, "MULTI"),
        (0, "GET a"),
        (0, "EXEC"),
        // Keys of several slots, and of one slot.
        (0, "MULTI"),
        (0, "MSET a 1 b 2 c 3"),
        (0, "INCR a"),
        (0, "MGET a b c"),
        (0, "RENAME a d"),
        (0, "INCR d"),
        (0, "DEL a b"),
        (0, "EXISTS a c c"),
        (0, "PING"),
        (0, "GET d"),
        (0, "EXEC"),
        (1, "MULTI"),
        (1, "SET {t}1 x"),
        (1, "APPEND {t}1 y"),
        (1, "DBSIZE"),
        (1, "MGET {t}1 {t}2 t"),
        (1, "EXEC"),
        // Other databases, for WATCH and within a transaction.
        (0, "SELECT 1"),
        (0, "WATCH a"),
        (0, "SELECT 0"),
        (0, "MULTI"),
        (0, "INCR c"),
        (0, "EXEC"),
        (0, "MULTI"),
        (0, "SELECT 1"),
        (0, "INCR c"),
        (0, "SELECT 0"),
        (0, "GET c"),
        (0, "EXEC"),
        // In a transaction, blocking commands do not block. A script is followed by other commands.
        (0, "MULTI"),
        (0, "BLPOP list 0"),
        (0, "EVAL return(redis.call('INCR',KEYS[1])) 1 c"),
        (0, "RPUSH list x"),
        (0, "LRANGE list 0 -1"),
        (0, "EXEC"),
        (1, "MULTI"),
        (1, "GET c"),
        (1, "RESET"),
        (1, "EXEC"),
        (1, "MULTI"),
        (1, "GET c"),
        (1, "EXEC"),
    ];
    let nodes = BOTH.map(start);
    let mut clients = nodes.each_ref().map(|node| [node.client(), node.client()]);
    for (at, &(client, line)) in LINES.iter().enumerate() {
        let [stock, balas] = clients.each_mut().map(|clients| clients[client].call_line(line));
        assert_eq!(balas, stock, "line {at}: {line}");
    }
}

/// The number of commands that a client has queued, and their memory, from CLIENT LIST.
fn queued(node: &Server, name: &str) -> (i64, usize) {
    let list = node.ask(&["CLIENT", "LIST"]);
    let line =
        list.lines().find(|line| line.contains(&format!(" name={name} "))).expect("the client is listed");
    let field = |name: &str| line.split(' ').find_map(|field| field.strip_prefix(name)).expect("a field");
    (field("multi=").parse().expect("a number"), field("multi-mem=").parse().expect("a number"))
}

#[test]
fn the_memory_of_queued_commands_is_counted_and_freed() {
    const COMMANDS: usize = 40;
    const VALUE_BYTES: usize = 100_000;
    let node = start(Kind::Balas);
    let mut client = node.client();
    let value = "x".repeat(VALUE_BYTES);
    let keys: Vec<String> = (0..COMMANDS).map(|n| format!("key:{n}")).collect();
    keys.iter().for_each(|key| node.ok(&["SET", key, &value]));
    let used = || node.info_number("used_memory") as usize;
    for end in ["EXEC", "DISCARD", "RESET"] {
        client.call(&["CLIENT", "SETNAME", "queues"]);
        let before = used();
        client.call(&["MULTI"]);
        for key in &keys {
            assert_eq!(client.ask(&["SET", key, &value]), "QUEUED");
        }
        let (commands, bytes) = queued(&node, "queues");
        assert_eq!(commands, COMMANDS as i64);
        let least = COMMANDS * VALUE_BYTES;
        assert!((least..3 * least).contains(&bytes), "{bytes}");
        assert!(used() >= before + least);
        client.call(&[end]);
        client.call(&["CLIENT", "SETNAME", "queues"]);
        assert_eq!(queued(&node, "queues"), (-1, 0), "{end}");
        wait_until("the memory is freed", SOON, || used() < before + VALUE_BYTES);
        client.call(&["MULTI"]);
        client.call(&["SET", "small", "1"]);
        let (commands, bytes) = queued(&node, "queues");
        assert!(commands == 1 && (1..VALUE_BYTES).contains(&bytes), "{commands} {bytes}");
        client.call(&["DISCARD"]);
    }
}

#[test]
fn reads_in_a_transaction_count_as_hits_and_misses() {
    let [stock, balas] = BOTH.map(start).map(|node| {
        let mut client = node.client();
        for line in
            ["SET a 1", "MULTI", "GET a", "SET b 1", "MGET a b c", "GET d", "INCR a", "EXEC", "INCR a"]
        {
            client.call_line(line);
        }
        ["keyspace_hits", "keyspace_misses"].map(|name| node.info(name))
    });
    assert_eq!(balas, stock);
}

#[test]
fn a_refused_exec_ends_watch() {
    const TTL_MS: u64 = 100;
    let [stock, balas] = BOTH.map(start).map(|node| {
        node.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
        let mut client = node.client();
        client.ok(&["SET", "w", "1", "PX", &TTL_MS.to_string()]);
        let begun = now();
        ["WATCH w", "MULTI", "SET x 1"].iter().for_each(|line| drop(client.call_line(line)));
        node.ok(&["CONFIG", "SET", "maxmemory", "1"]);
        let refused = client.ask(&["EXEC"]);
        assert!(refused.contains("EXECABORT") && refused.contains("OOM"), "{refused}");
        node.ok(&["CONFIG", "SET", "maxmemory", "0"]);
        // No command accesses the expired key, which would delete it.
        wait_until("the key has expired", SOON, || begun.elapsed() > Duration::from_millis(2 * TTL_MS));
        ["MULTI", "PING", "EXEC"].map(|command| client.call(&[command]))
    });
    assert_eq!(balas, stock);
}

/// UNWATCH and the like do not wait for a slow script that has locked the key. Afterwards, the key can be watched
/// again.
#[test]
fn watch_can_be_ended_while_a_slow_script_uses_the_key() {
    const SPIN: &str = "redis.call('GET', KEYS[1]) while true do end";
    let node = Server::start(Kind::Balas, &["io-threads 1", "busy-reply-threshold 20"]);
    node.ok(&["SET", "k", "1"]);
    let is_busy = || node.ask(&["PING"]).contains("BUSY");
    for end in ["DISCARD", "EXEC", "RESET", "UNWATCH", "QUIT"] {
        let (mut client, mut script) = (node.client(), node.client());
        client.ask(&["WATCH", "k"]);
        if end == "DISCARD" || end == "EXEC" {
            client.ask(&["MULTI"]);
        }
        script.send(&["EVAL", SPIN, "1", "k"]);
        wait_until("the script is slow", SOON, is_busy);
        let reply = client.ask(&[end]);
        assert_eq!(reply.contains("BUSY"), end == "EXEC", "{end}: {reply}");
        node.ok(&["SCRIPT", "KILL"]);
        assert!(script.receive().is_error());
        if end == "QUIT" {
            continue;
        }
        for (is_changed, reply) in [(true, "-1"), (false, "PONG")] {
            client.ok(&["WATCH", "k"]);
            if is_changed {
                node.ok(&["SET", "k", "2"]);
            }
            client.ok(&["MULTI"]);
            client.ask(&["PING"]);
            assert_eq!(client.ask(&["EXEC"]), reply, "after {end}");
        }
    }
}

#[test]
fn a_setting_applies_from_the_next_command_of_a_transaction() {
    let lines = [
        "MULTI",
        "CONFIG SET notify-keyspace-events E$ maxmemory-policy allkeys-lfu",
        "SET first x",
        "OBJECT FREQ first",
        "CONFIG SET notify-keyspace-events Eh hash-max-listpack-entries 1",
        "SET second 1",
        "HSET hash a 1 b 2",
        "OBJECT ENCODING hash",
        "PUBLISH end 1",
        "EXEC",
    ];
    let [stock, balas] = BOTH.map(|kind| {
        let server = start(kind);
        let (mut client, mut subscriber) = (server.client(), server.client());
        subscriber.call_line("PSUBSCRIBE *");
        let replies = lines.map(|line| client.call_line(line).to_string());
        let messages = std::iter::repeat_with(|| subscriber.receive().texts());
        (replies, Vec::from_iter(messages.take_while(|message| message[2] != "end")))
    });
    assert_eq!(balas, stock);
    assert_eq!(balas.1.len(), 2);
}

#[test]
fn a_full_server_runs_transactions_that_need_no_memory() {
    let node = start(Kind::Balas);
    node.ask_line("RPUSH q a b c");
    node.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    let mut client = node.client();
    let mut run = |lines: [&str; 4]| lines.map(|line| client.call_line(line).to_string());
    assert_eq!(run(["MULTI", "LLEN q", "LPOP q", "EXEC"]), ["OK", "QUEUED", "QUEUED", "3\na"]);
    let [.., push, exec] = run(["MULTI", "LPOP q", "RPUSH q d", "EXEC"]);
    assert!(push.contains("OOM") && exec.contains("EXECABORT"), "{push} {exec}");
}

#[test]
fn a_queued_transaction_counts_toward_the_query_buffer_limit() {
    let node = Server::start(Kind::Balas, &["client-query-buffer-limit 1mb"]);
    let (mut client, value) = (node.client(), "x".repeat(400_000));
    client.ok(&["MULTI"]);
    (0..2).for_each(|_| assert_eq!(client.ask(&["ECHO", &value]), "QUEUED"));
    // The server may close the connection before it has everything.
    let mut request = Vec::new();
    balas_tests::resp::encode(&["ECHO", &value], &mut request);
    _ = std::io::Write::write_all(&mut client.socket(), &request);
    wait_until("the limit is noticed", SOON, || {
        node.info_number("client_query_buffer_limit_disconnections") == 1
    });
}
