//! Blocked clients: the same scenarios on stock Redis and Balas, with one IO thread and with four.

use balas_tests::dataset::databases;
use balas_tests::generate::Generator;
use balas_tests::resp::Client;
use balas_tests::scenario::{assert_same_replies, run};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::collections::BTreeSet;

/// The name and text of each scenario. `tests/src/scenario.rs` describes the syntax.
const SCENARIOS: &[(&str, &str)] = &[
    (
        "first come first served",
        "a> BLPOP k 0\n b> BRPOP k 0\n c> BLPOP k 0\n d: RPUSH k 1 2\n a<\n b<\n d: LLEN k\n d: RPUSH k 3\n c<\n d: EXISTS k",
    ),
    (
        "an element for a blocked client is not visible to others",
        "a> BLPOP k 0\n d! MULTI\n d! RPUSH k 1\n d! LLEN k\n d! EXEC\n d! LLEN k\n d<\n d<\n d<\n d<\n d<\n a<",
    ),
    (
        "pushed and deleted in one transaction",
        "a> BLPOP k 0\n d: MULTI\n d: RPUSH k 1\n d: DEL k\n d: EXEC\n [1]\n d: RPUSH k 2\n a<",
    ),
    (
        "a key of another type",
        "a> BLPOP k 0\n d: SET k 1\n [1]\n d: DEL k\n d: ZADD k 1 m\n [1]\n d: DEL k\n d: SADD k 1\n d: DEL k\n d: LPUSH k v\n a<",
    ),
    (
        "clients blocked on a list and on a sorted set with the same key",
        "a> BLPOP k 0\n b> BZPOPMIN k 0\n d: ZADD k 1 m\n b<\n d: LPUSH k v\n a<",
    ),
    (
        "a wrong type before the client blocks",
        "d: SET k 1\n a: BLPOP k 0\n a: BRPOP x k 0\n a: BLMOVE k x LEFT LEFT 0\n a: BZPOPMAX k 0\n a: BLMPOP 0 1 k LEFT\n a: BZMPOP 0 1 k MIN\n a: BRPOPLPUSH k x 0",
    ),
    (
        "BLMOVE unblocks the next client",
        "a> BLMOVE k1 k2 LEFT RIGHT 0\n b> BRPOPLPUSH k2 k3 0\n c> BLPOP k3 0\n d: RPUSH k1 v\n a<\n b<\n c<\n d: KEYS *",
    ),
    (
        "BLMOVE to the same list",
        "a> BLMOVE k k LEFT RIGHT 0\n b> BLMOVE k k LEFT RIGHT 0\n d: RPUSH k 1 2\n a<\n b<\n d: LRANGE k 0 -1",
    ),
    (
        "BLMOVE to a key of a wrong type",
        "a> BLMOVE k t LEFT RIGHT 0\n b> BLPOP k 0\n d: SET t 1\n d: RPUSH k v\n a<\n b<",
    ),
    (
        "several elements at once",
        "a> BLMPOP 0 2 x k LEFT COUNT 2\n b> BLMPOP 0 1 k RIGHT COUNT 10\n d: RPUSH k 1 2 3 4\n a<\n b<\n d: EXISTS k",
    ),
    (
        "sorted sets",
        "a> BZPOPMIN z 0\n b> BZPOPMAX z 0\n c> BZMPOP 0 2 y z MIN COUNT 2\n d: ZADD z 1 a 2 b 3 c 4 d 5 e\n a<\n b<\n c<\n d: ZRANGE z 0 -1",
    ),
    (
        "timeouts",
        "a> BLPOP k 0.1\n a<\n a> BLMOVE k l LEFT LEFT 0.1\n a<\n a> BRPOPLPUSH k l 0.1\n a<\n a> BZPOPMIN k 0.1\n a<\n a> BLMPOP 0.1 1 k LEFT\n a<\n a> BZMPOP 0.1 1 k MAX\n a<\n a> XREAD BLOCK 100 STREAMS k $\n a<\n d: RPUSH k v\n d: LLEN k",
    ),
    (
        "invalid timeouts",
        "a: BLPOP k -1\n a: BLPOP k x\n a: BZPOPMIN k -0.5\n a: BLMPOP -1 1 k LEFT\n a: BLMPOP 0 0 k LEFT\n a: BLMPOP x 1 k UP\n a: BZMPOP 0 1 k MIN COUNT 0\n a: BLMOVE k l UP LEFT x\n a: BLPOP k 0x\n a: XREAD BLOCK -1 STREAMS k $",
    ),
    (
        "blocking commands in a transaction",
        "a: MULTI\n a: BLPOP k 0\n a: BLMOVE k l LEFT LEFT 0\n a: BRPOPLPUSH k l 0\n a: BZPOPMIN k 0\n a: BLMPOP 0 1 k LEFT\n a: BZMPOP 0 1 k MIN\n a: XREAD BLOCK 0 STREAMS k $\n a: RPUSH k 1\n a: BLPOP k 0\n a: EXEC",
    ),
    (
        "commands sent while the client is blocked",
        "a> BLPOP k 0\n a! PING\n a! BLPOP k 0\n a! PING\n d: RPUSH k 1\n a<\n a<\n [1]\n d: RPUSH k 2\n a<\n a<",
    ),
    (
        "RENAME, COPY and SORT … STORE",
        "a> BLPOP k 0\n b> BLPOP k 0\n c> BLPOP k 0\n d: RPUSH x 1\n d: RENAME x k\n a<\n d: RPUSH x 2\n d: COPY x k\n b<\n d: SORT x STORE k\n c<\n d: EXISTS k",
    ),
    (
        "MOVE",
        "a: SELECT 1\n a> BLPOP k 0\n b> BLPOP k 0\n d: RPUSH k 1\n b<\n d: RPUSH k 2\n d: MOVE k 1\n a<\n d: SELECT 1\n d: EXISTS k",
    ),
    (
        "SWAPDB",
        "a> BLPOP k 0\n b> BZPOPMIN z 0\n d: SELECT 1\n d: RPUSH k 1 2\n d: ZADD z 1 m\n [2]\n d: SWAPDB 0 1\n a<\n b<\n d: SELECT 0\n d: LRANGE k 0 -1",
    ),
    (
        "CLIENT UNBLOCK",
        "a> BLPOP k 0\n b> BZPOPMIN k 0\n c> XREAD BLOCK 0 STREAMS k $\n d: CLIENT UNBLOCK ID(a)\n a<\n d: CLIENT UNBLOCK ID(b) ERROR\n b<\n d: CLIENT UNBLOCK ID(c) TIMEOUT\n c<\n d: CLIENT UNBLOCK ID(c)\n d: CLIENT UNBLOCK ID(a) NOW\n d: RPUSH k v\n d: LLEN k\n a: PING",
    ),
    ("CLIENT KILL", "a> BLPOP k 0\n b> BLPOP k 0\n d: CLIENT KILL ID ID(a)\n [1]\n d: RPUSH k v\n b<\n a<"),
    (
        "a key that expires in the same transaction",
        "a> BLPOP k 0\n d: MULTI\n d: RPUSH k 1\n d: PEXPIRE k 0\n d: EXEC\n [1]\n d: RPUSH k 2\n a<",
    ),
    ("the same key twice", "a> BLPOP k k 0\n d: RPUSH k 1 2\n a<\n d: LRANGE k 0 -1"),
    (
        "streams",
        "a> XREAD BLOCK 0 STREAMS s t $ $\n b> XREAD BLOCK 0 COUNT 1 STREAMS s 0-0\n d: XADD s 1-1 f v\n a<\n b<\n c> XREAD BLOCK 0 STREAMS s 5-0\n d: XADD s 2-1 f v\n [1]\n d: XADD s 6-1 f v\n c<",
    ),
    (
        "groups",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n b> XREADGROUP GROUP g c2 BLOCK 0 STREAMS s >\n d: XADD s 1-1 f v\n a<\n d: XADD s 2-1 f v\n b<\n d: XPENDING s g",
    ),
    (
        "elements that BLMOVE has moved",
        "a> BLMOVE k l LEFT LEFT 0\n b> BLPOP k 0\n c> BLPOP l 0\n d: RPUSH k 1 2\n a<\n b<\n c<\n b: BLPOP x k 0.01",
    ),
    (
        "the node becomes a replica",
        "a> BLPOP k 0\n b> XREAD BLOCK 0 STREAMS s $\n d: REPLICAOF 127.0.0.1 1\n a<\n a<\n b<\n b<\n [0]\n d: REPLICAOF NO ONE",
    ),
    (
        "DEBUG RELOAD",
        "d: XGROUP CREATE s g $ MKSTREAM\n d: SET k v\n a> XREADGROUP GROUP g c BLOCK 0 STREAMS s >\n b> BLPOP k2 0\n d: DEBUG RELOAD\n d: XADD s 1-1 f v\n a<\n d: RPUSH k2 1\n b<\n d: GET k",
    ),
    (
        "elements from BLMOVE and from RPUSH in one list",
        "a> BLMOVE k l LEFT LEFT 0\n b> BLMPOP 0 1 l LEFT COUNT 9\n d: MULTI\n d: RPUSH l 1 2\n d: RPUSH k 3\n d: EXEC\n b<\n a<\n d: LRANGE l 0 -1",
    ),
];

/// Behaviour of Redis 7.2 that the stock server (7.0) does not have: name, scenario and last reply.
const SINCE_7_2: &[(&str, &str, &str)] = &[
    (
        "a client gets the element of its first key, even if another key was written first",
        "a> BLPOP x y z 0\n d: MULTI\n d: RPUSH z 1\n d: RPUSH y 2\n d: EXEC\n a<",
        r#"*[$"y", $"2"]"#,
    ),
    (
        "XGROUP DESTROY",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n d: XGROUP DESTROY s g\n a<",
        NO_GROUP,
    ),
    (
        "a stream that is deleted",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n d: DEL s\n a<",
        NO_GROUP,
    ),
    (
        "a stream that is flushed",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n d: FLUSHALL\n a<",
        NO_GROUP,
    ),
    (
        "a stream that expires",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n d: PEXPIRE s 5\n a<",
        NO_GROUP,
    ),
    (
        "a stream that is replaced by a string",
        "d: XGROUP CREATE s g $ MKSTREAM\n a> XREADGROUP GROUP g c1 BLOCK 0 STREAMS s >\n d: SET s 1\n a<",
        "-WRONGTYPE Operation against a key holding the wrong kind of value",
    ),
    ("a timeout that is too large", "a: BLPOP k inf\n a: BLPOP k 1e300", "-ERR timeout is out of range"),
];

const NO_GROUP: &str = r"-NOGROUP No such key \'s\' or consumer group \'g\' in XREADGROUP with GROUP option";

#[test]
fn blocked_clients_get_the_replies_of_redis_7_2() {
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    for (name, scenario, expected) in SINCE_7_2 {
        let transcript = run(&server, scenario, 2);
        let (_, reply) = transcript.last().and_then(|line| line.split_once("  =>  ")).expect("a reply");
        assert_eq!(reply, *expected, "{name}: {transcript:#?}");
    }
}

#[test]
fn blocked_clients_get_the_same_replies_as_in_stock() {
    let debug = "enable-debug-command yes";
    let stock = Server::start(Kind::Stock, &[debug]);
    for threads in ["io-threads 1", "io-threads 4"] {
        println!("{threads}");
        let mut balas = Server::start(Kind::Balas, &[debug, "appendonly yes", "appendfsync no", threads]);
        assert_same_replies(&stock, &balas, SCENARIOS);
        // In the AOF, each pop must follow the push that has unblocked the client.
        balas.call(&["RPUSH", "kept", "1"]);
        let before = databases(&mut balas.client());
        balas.restart();
        assert_eq!(databases(&mut balas.client()), before);
    }
}

/// The consumers are blocked on several keys with different slots.
#[test]
fn each_pushed_element_is_popped_exactly_once() {
    const KEYS: usize = 12;
    const CONSUMERS: usize = 8;
    const PRODUCERS: usize = 4;
    const EACH: usize = 3000;
    let server = Server::start(Kind::Balas, &["appendonly yes", "appendfsync no", "io-threads 4"]);
    let popped: Vec<String> = std::thread::scope(|scope| {
        let consumers: Vec<_> = (0..CONSUMERS)
            .map(|n| {
                let server = &server;
                scope.spawn(move || {
                    let mut client = server.client();
                    let mut popped = Vec::new();
                    let mut rng = fastrand::Rng::with_seed(n as u64);
                    loop {
                        let keys: Vec<String> = (0..3).map(|_| format!("k{}", rng.usize(..KEYS))).collect();
                        let words = ["BLPOP", &keys[0], &keys[1], &keys[2], "end", "0"];
                        let [key, element] = &client.call(&words).texts()[..] else { panic!("no pair") };
                        if key == "end" {
                            return popped;
                        }
                        popped.push(element.clone());
                    }
                })
            })
            .collect();
        let producers: Vec<_> = (0..PRODUCERS)
            .map(|n| {
                let server = &server;
                scope.spawn(move || {
                    let mut client = server.client();
                    let mut rng = fastrand::Rng::with_seed(1000 + n as u64);
                    for i in 0..EACH {
                        let (key, other) =
                            (format!("k{}", rng.usize(..KEYS)), format!("k{}", rng.usize(..KEYS)));
                        client.call(&["MULTI"]);
                        client.call(&["RPUSH", &key, &format!("{n}-{i}-a")]);
                        client.call(&["LPUSH", &other, &format!("{n}-{i}-b")]);
                        client.call(&["EXEC"]);
                    }
                })
            })
            .collect();
        producers.into_iter().for_each(|producer| producer.join().expect("the producer does not panic"));
        let mut client = server.client();
        (0..CONSUMERS).for_each(|n| drop(client.call(&["RPUSH", "end", &n.to_string()])));
        consumers
            .into_iter()
            .flat_map(|consumer| consumer.join().expect("the consumer does not panic"))
            .collect()
    });
    let mut client = server.client();
    let mut all: Vec<String> = popped;
    for key in 0..KEYS {
        all.extend(client.call(&["LRANGE", &format!("k{key}"), "0", "-1"]).texts());
    }
    assert_eq!(all.len(), 2 * PRODUCERS * EACH);
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "popped twice");
    assert_eq!((server.info_number("blocked_clients"), server.info_number("total_blocking_keys")), (0, 0));
}

#[test]
fn clients_of_different_threads_are_served_in_the_order_in_which_they_blocked() {
    const CLIENTS: usize = 40;
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| server.client()).collect();
    for (n, client) in clients.iter_mut().enumerate() {
        client.send(&["BLPOP", "other{1}", "queue", "0"]);
        wait_until("the client is blocked", SOON, || server.info_number("blocked_clients") == n as i64 + 1);
    }
    let elements: Vec<String> = (0..CLIENTS).map(|n| n.to_string()).collect();
    let pushes: Vec<_> = elements.iter().map(|element| ["RPUSH", "queue", element]).collect();
    server.client().send_all(&pushes);
    for (n, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.receive().texts(), ["queue".to_owned(), n.to_string()]);
    }
}

/// Only the expired key is missing afterwards.
#[test]
fn debug_reload_and_loadaof_restore_the_dataset() {
    let directives = ["appendonly yes", "io-threads 4", "enable-debug-command yes"];
    let server = Server::start(Kind::Balas, &directives);
    let mut client = server.client();
    let mut generator = Generator::new(7);
    (0..500).for_each(|_| drop(client.call(&generator.step().argv)));
    client.call(&["SELECT", "0"]);
    client.call(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
    let before = databases(&mut client);
    assert!(before.iter().any(|dataset| !dataset.is_empty()), "nothing to compare");
    let commands: [&[&str]; 4] =
        [&["RELOAD"], &["LOADAOF"], &["RELOAD", "NOSAVE"], &["RELOAD", "NOFLUSH", "MERGE"]];
    for words in commands {
        let size = client.call(&["DBSIZE"]).as_i64().expect("a number");
        client.ok(&["SET", "expired", "1", "PX", "1"]);
        std::thread::sleep(std::time::Duration::from_millis(3));
        client.ok(&[&["DEBUG"], words].concat());
        assert!(client.call(&["DBSIZE"]).as_i64() <= Some(size + 1), "{words:?}");
        assert_eq!(client.ask(&["EXISTS", "expired"]), "0");
        assert_eq!(databases(&mut client), before, "{words:?}");
    }
    // A transaction still holds the slots of its earlier commands.
    client.ok(&["MULTI"]);
    client.call(&["DEL", "expired"]);
    client.call(&["DEBUG", "RELOAD"]);
    client.call(&["EXEC"]);
    assert_eq!(databases(&mut client), before);
}
