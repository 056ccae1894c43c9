//! Query buffers, output buffers, and the eviction of clients that hold too much memory.

use balas_tests::node::Node;
use balas_tests::wait::{SOON, wait_until};

/// A field of CLIENT LIST's line for the client of this name; `None` when there is no such client.
fn client(node: &mut Node, name: &str, field: &str) -> Option<usize> {
    let list = node.ask(&["CLIENT", "LIST"]).text();
    let line = list.lines().find(|line| line.contains(&format!(" name={name} ")))?;
    let value = line.split(' ').find_map(|word| word.strip_prefix(&format!("{field}=")));
    Some(value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no number {field} in {line}")))
}

/// A client with so many bytes of an argument that is not complete.
fn with_query(node: &Node, name: &str, bytes: usize) -> Node {
    let mut other = node.another();
    assert_eq!(other.ask(&["CLIENT", "SETNAME", name]).text(), "OK");
    other.send_raw(format!("*2\r\n${}\r\n", bytes + 1).as_bytes());
    other.send_raw(&vec![b'x'; bytes]);
    other
}

/// As in Redis, whose own tests rely on it.
#[test]
fn an_argument_is_in_the_query_buffer_until_its_line_has_ended() {
    let mut node = Node::ours(&[]);
    let mut other = with_query(&node, "other", 200_000);
    other.send_raw(b"x");
    wait_until("the argument is complete", SOON, || client(&mut node, "other", "qbuf") == Some(200_001));
    other.send_raw(b"\r\n$5\r\n");
    wait_until("the next argument has begun", SOON, || {
        client(&mut node, "other", "argv-mem") == Some(200_001)
    });
    assert!(client(&mut node, "other", "qbuf") < Some(100));
}

#[test]
fn maxmemory_clients_evicts_the_largest_clients_first() {
    for threads in ["1", "3"] {
        let mut node = Node::ours(&[&format!("io-threads {threads}")]);
        assert_eq!(node.ask(&["CLIENT", "NO-EVICT", "ON"]).text(), "OK");
        let sizes = [("small", 100_000), ("medium", 500_000), ("large", 2_000_000)];
        let clients = sizes.map(|(name, bytes)| with_query(&node, name, bytes));
        for (name, bytes) in sizes {
            wait_until(name, SOON, || client(&mut node, name, "qbuf") == Some(bytes));
            assert!(client(&mut node, name, "tot-mem").is_some_and(|total| total > bytes));
        }
        // Changes nothing: together they are below.
        node.ask(&["CONFIG", "SET", "maxmemory-clients", "4mb"]);
        assert_eq!(node.info_number("evicted_clients"), 0);
        for (limit, left) in [("1mb", 2), ("300kb", 1)] {
            assert_eq!(node.ask(&["CONFIG", "SET", "maxmemory-clients", limit]).text(), "OK");
            let alive = sizes.map(|(name, _)| client(&mut node, name, "id").is_some());
            assert_eq!(alive.iter().filter(|alive| **alive).count(), left, "{limit} {alive:?}");
            assert!(alive[0], "the smallest is the last to go");
        }
        assert_eq!(node.info_number("evicted_clients"), 2);
        assert!(node.info_number("mem_clients_normal") < 300 << 10);
        assert_eq!(node.log().matches("Evicting client: ").count(), 2);
        drop(clients);
    }
}

#[test]
fn maxmemory_clients_evicts_while_a_query_or_a_transaction_grows() {
    let mut node = Node::ours(&["maxmemory-clients 1mb"]);
    node.ask(&["CLIENT", "NO-EVICT", "ON"]);
    let mut reading = with_query(&node, "reading", 2_000_000);
    assert!(reading.is_closed());
    let mut queueing = node.another();
    queueing.ask(&["MULTI"]);
    let value = "x".repeat(300_000);
    let queued = (0..4).take_while(|_| queueing.try_ask(&["SET", "key", &value]).is_some()).count();
    assert!((2..4).contains(&queued), "{queued}");
    // A percentage is one of maxmemory.
    node.ask(&["CONFIG", "SET", "maxmemory", "100mb", "maxmemory-clients", "50%"]);
    let _small = with_query(&node, "small", 2_000_000);
    wait_until("small", SOON, || client(&mut node, "small", "qbuf") == Some(2_000_000));
    assert_eq!(node.info_number("evicted_clients"), 2);
}

#[test]
fn client_no_evict_protects_from_maxmemory_clients() {
    let mut node = Node::ours(&["maxmemory-clients 100kb"]);
    node.ask(&["CLIENT", "NO-EVICT", "ON"]);
    let mut other = node.another();
    other.ask(&["CLIENT", "NO-EVICT", "ON"]);
    other.ask(&["CLIENT", "SETNAME", "other"]);
    other.send_raw(format!("*2\r\n$6\r\nLRANGE\r\n${}\r\n", 300_000).as_bytes());
    other.send_raw(&vec![b'x'; 200_000]);
    wait_until("other", SOON, || client(&mut node, "other", "qbuf") == Some(200_000));
    assert_eq!(client(&mut node, "other", "argv-mem"), Some(6));
    assert!(node.log().contains("Over client maxmemory after evicting all evictable clients"));
    assert_eq!(node.info_number("evicted_clients"), 0);
}

#[test]
fn a_reply_above_the_output_buffer_limit_closes_the_connection() {
    let mut node = Node::ours(&["client-output-buffer-limit normal 100000 0 0"]);
    node.ask(&["SETRANGE", "key", "60000", "x"]);
    node.ask(&["HSET", "hash", "field", "value"]);
    node.ask(&["SADD", "set", "member"]);
    node.ask(&["ZADD", "zset", "1", "member"]);
    let count = "-999999999";
    let commands: [&[&str]; 4] = [
        &["MGET", "key", "key"],
        &["HRANDFIELD", "hash", count, "WITHVALUES"],
        &["SRANDMEMBER", "set", count],
        &["ZRANDMEMBER", "zset", count],
    ];
    for command in commands {
        let mut other = node.another();
        assert!(other.try_ask(command).is_none(), "{command:?}");
    }
    // In a transaction too, which is carried out nevertheless.
    let mut other = node.another();
    other.ask(&["MULTI"]);
    other.ask(&["MGET", "key", "key"]);
    other.ask(&["SET", "after", "1"]);
    assert!(other.try_ask(&["EXEC"]).is_none());
    assert_eq!(node.ask(&["GET", "after"]).text(), "1");
    // But not in a script, whose reply is its own affair.
    let script = "return #redis.call('SRANDMEMBER', 'set', -100000)";
    assert_eq!(node.ask(&["EVAL", script, "1", "set"]).text(), "100000");
}

#[test]
fn unread_replies_take_and_count_as_much_memory_as_they_have_bytes() {
    // Each has about 17 MB, of which the socket takes a few.
    let pipeline = "GET key\r\n".repeat(17_000);
    let one_reply = format!("MGET{}\r\n", " key".repeat(15_000));
    let parts_of_a_string = "GETRANGE long 0 99999\r\n".repeat(170);
    let mut node = Node::ours(&["maxmemory-clients 20mb"]);
    node.ask(&["SET", "key", &"x".repeat(1100)]);
    node.ask(&["SETRANGE", "long", "1000000", "x"]);
    for commands in [pipeline, one_reply, parts_of_a_string] {
        let before = node.info_number("used_memory") as usize;
        let mut other = node.another();
        other.ask(&["CLIENT", "SETNAME", "other"]);
        other.send_raw(format!("{commands}SET done 1\r\n").as_bytes());
        wait_until("the commands have run", SOON, || node.ask(&["DEL", "done"]).text() == "1");
        let unsent = client(&mut node, "other", "omem").expect("the client is connected");
        let counted = client(&mut node, "other", "tot-mem").expect("the client is connected");
        assert!(unsent > 5_000_000 && counted < unsent + 200_000, "{counted} for {unsent}");
        wait_until("only the unsent bytes are allocated", SOON, || {
            (node.info_number("used_memory") as usize) < before + unsent + unsent / 7 + 1_500_000
        });
        assert_eq!(node.ask(&["CLIENT", "KILL", "TYPE", "normal"]).text(), "1");
        wait_until("the replies are freed", SOON, || {
            node.info_number("used_memory") < before as u64 + 1_500_000
        });
    }
}

#[test]
fn queries_and_transactions_count_with_their_bytes() {
    let mut node = Node::ours(&[]);
    let (mut reading, mut queueing) = (node.another(), node.another());
    reading.ask(&["CLIENT", "SETNAME", "reading"]);
    queueing.ask(&["CLIENT", "SETNAME", "queueing"]);
    queueing.ask(&["MULTI"]);
    reading.send_raw(b"*1000\r\n");
    let value = "x".repeat(20_000);
    for count in 1..=40 {
        reading.send_raw(format!("$20000\r\n{value}\r\n").as_bytes());
        queueing.ask(&["SET", "key", &value]);
        for name in ["reading", "queueing"] {
            let total = client(&mut node, name, "tot-mem").expect("the client is connected");
            assert!(total < count * 20_000 + 10_000, "{name}: {total} for {count} values");
        }
    }
}
