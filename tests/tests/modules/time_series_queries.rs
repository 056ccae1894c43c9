//! Time series: joined ranges, lists of labels, and waiting for samples. The expected replies are those of Redis 8.12.

use super::{notation, replay};
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::resp::{Client, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const FIRST: &str = "TS.ADD a 10 1";
const THREE: &str = "TS.READ a 0 BLOCK 0 3";
const RULE: &str = "TS.CREATE a; TS.CREATE raw; TS.CREATERULE raw a AGGREGATION sum 10";

/// Runs commands that are separated by semicolons, on one connection.
fn run(server: &Server, lines: &str) {
    let mut client = server.client();
    for line in lines.split("; ").filter(|line| !line.is_empty()) {
        assert!(!client.call_line(line).is_error(), "{line}");
    }
}

/// Sends a command, and returns the client once it is blocked.
fn block(server: &Server, mut client: Client, line: &str) -> Client {
    let before = server.info_number("blocked_clients");
    client.send(&split_line(line));
    wait_until(line, SOON, || server.info_number("blocked_clients") > before);
    client
}

fn reply_of(client: &mut Client) -> String {
    notation(&client.receive())
}

#[test]
fn the_recorded_replies_of_redis_are_reproduced() {
    replay(include_str!("../../data/series_queries.txt"));
}

#[test]
fn a_read_waits_until_it_has_enough_samples_or_the_key_is_deleted() {
    let other = "TS.CREATE b; TS.MADD b 1 1 b 2 2 b 3 3";
    let (all, late) = ("*[*[:1,+1],*[:2,+2],*[:3,+3]]", format!("{RULE}; TS.MADD raw 21 1 raw 31 1"));
    // The preparation, the read, the commands that leave it blocked, those that end it, and the reply.
    let cases = [
        (
            FIRST,
            THREE,
            "TS.ADD a 11 2; TS.ALTER a LABELS x y",
            "TS.ADD a 5 1",
            "*[*[:5,+1],*[:10,+1],*[:11,+2]]",
        ),
        (FIRST, "TS.READ a $ BLOCK 0 1", "TS.ADD a 9 1", "TS.INCRBY a 1 TIMESTAMP 11", "*[*[:11,+2]]"),
        (
            FIRST,
            "TS.READ a + BLOCK 0 2 MAX_COUNT 2",
            "TS.ADD a 9 1",
            "TS.MADD a 11 2 a 12 3",
            "*[*[:10,+1],*[:11,+2]]",
        ),
        (
            "",
            "TS.READ a $ BLOCK 0 1",
            "FLUSHALL; DEBUG RELOAD; TS.CREATE a",
            "TS.DECRBY a 1 TIMESTAMP 0",
            "*[*[:0,+-1]]",
        ),
        (
            "TS.ADD a 1 1 RETENTION 5",
            "TS.READ a - BLOCK 0 2",
            FIRST,
            "TS.ADD a 11 2",
            "*[*[:10,+1],*[:11,+2]]",
        ),
        (RULE, "TS.READ a 0 BLOCK 0 1", "TS.MADD raw 1 1 raw 2 2", "TS.ADD raw 11 1", "*[*[:0,+3]]"),
        (late.as_str(), "TS.READ a 0 BLOCK 0 2", "", "TS.ADD raw 1 5", "*[*[:0,+5],*[:20,+1]]"),
        (other, THREE, "", "RENAME b a", all),
        (other, THREE, FIRST, "COPY b a REPLACE", all),
        ("SELECT 1; TS.CREATE a; TS.MADD a 1 1 a 2 2 a 3 3", THREE, "", "SWAPDB 0 1", all),
        ("TS.CREATE a", "TS.READ a 0 BLOCK 0 1", "", "MULTI; TS.ADD a 1 1; TS.MADD a 2 2 a 3 3; EXEC", all),
        ("", "TS.READ a 0 BLOCK 0 1", "", "EVAL redis.call('TS.ADD',KEYS[1],1,1) 1 a", "*[*[:1,+1]]"),
        (FIRST, THREE, "TS.DEL a - +; MULTI; DEL a; TS.ADD a 1 1; EXEC", "DEL a", "*[]"),
        ("", THREE, "TS.CREATE a", "UNLINK a", "*[]"),
        (FIRST, THREE, "", "PEXPIRE a 1", "*[]"),
        (FIRST, THREE, "", "RENAME a b", "*[]"),
        (FIRST, THREE, "", "FLUSHALL", "*[]"),
        (FIRST, THREE, "", "SWAPDB 0 1", "*[]"),
        (FIRST, THREE, "", "SET a 1", WRONG_TYPE),
    ];
    let server = Server::start(Kind::Balas, &["io-threads 4", "enable-debug-command yes"]);
    for (before, read, harmless, ending, expected) in cases {
        run(&server, &format!("FLUSHALL; {before}"));
        let mut readers = [(); 2].map(|()| block(&server, server.client(), read));
        run(&server, harmless);
        assert_eq!(server.info("blocked_clients"), "2", "{harmless}");
        assert_eq!(server.info("total_blocking_keys_on_nokey"), "1");
        run(&server, ending);
        readers.iter_mut().for_each(|reader| assert_eq!(reply_of(reader), expected, "{read}, {ending}"));
    }
}

#[test]
fn a_timeout_returns_the_samples_that_exist() {
    let server = Server::start(Kind::Balas, &["user app on nopass ~* +@all"]);
    run(&server, FIRST);
    let mut patient = block(&server, server.client(), THREE);
    let mut client = server.client();
    client.send_all(&["TS.READ a 0 BLOCK 1 2", "TS.READ a $ BLOCK 1 1", "PING"].map(split_line));
    assert_eq!([(); 3].map(|()| reply_of(&mut client)), ["*[*[:10,+1]]", "*[]", "+PONG"]);
    assert!(server.info("cmdstat_ts.read").starts_with("calls=2,"));

    client.ok(&["AUTH", "app", "any"]);
    let unblock = format!("CLIENT UNBLOCK {}", client.ask(&["CLIENT", "ID"]));
    let endings = [
        (unblock.clone(), "*[*[:10,+1]]"),
        (format!("{unblock} ERROR"), "-UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        (format!("ACL SETUSER app resetkeys; {unblock}"), "-NOPERM No permissions to access a key"),
    ];
    for (ending, expected) in endings {
        client = block(&server, client, THREE);
        run(&server, &ending);
        assert_eq!(reply_of(&mut client), expected);
    }
    run(&server, "TS.MADD a 11 2 a 12 3");
    assert_eq!(reply_of(&mut patient), "*[*[:10,+1],*[:11,+2],*[:12,+3]]");
    assert_eq!(server.info("blocked_clients"), "0");
    let script = "return redis.pcall('TS.READ', KEYS[1], '$', 'BLOCK', 0, 1)";
    assert!(server.ask(&["EVAL", script, "1", "a"]).contains("is not allowed inside MULTI, EVAL"));
}

#[test]
fn a_read_is_served_by_a_replica_and_redirected_by_a_failover() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(1);
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[1]);
    replica.wait_until_linked();
    let reading_here = |server: &Server, line: &str| {
        let mut client = server.client();
        client.ok(&["READONLY"]);
        block(server, client, line)
    };
    let mut of_rule = reading_here(replica, "TS.READ {b}sum 0 BLOCK 0 1");
    run(
        master,
        "TS.CREATE b; TS.CREATE {b}sum; TS.CREATERULE b {b}sum AGGREGATION sum 10; TS.MADD b 1 1 b 2 2 b 11 1",
    );
    assert_eq!(reply_of(&mut of_rule), "*[*[:0,+3]]");

    let next = "TS.READ b $ BLOCK 0 1";
    let mut redirected = block(master, master.client(), next);
    let mut staying = [master, replica].map(|node| reading_here(node, next));
    replica.ok(&["CLUSTER", "FAILOVER"]);
    cluster.wait_promoted(1, SOON);
    assert_eq!(reply_of(&mut redirected), format!("-MOVED 3300 {}", replica.address()));
    run(replica, "TS.ADD b 12 5");
    staying.iter_mut().for_each(|reader| assert_eq!(reply_of(reader), "*[*[:12,+5]]"));
}

#[test]
fn reads_and_lists_of_labels_follow_a_slot_migration() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    run(source, "TS.ADD {06S}a 1 1 LABELS room a; TS.ADD {06S}b 1 1 LABELS room b");
    let read = "TS.READ {06S}a $ BLOCK 0 1";
    let mut reader = block(source, source.client(), read);
    start_migration(0, source, target);
    let migrate = |key| source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), key, "0", "60000"]);
    migrate("{06S}a");
    assert_eq!(reply_of(&mut reader), format!("-ASK 0 {}", target.address()));
    for node in [source, target] {
        assert_eq!(node.call(&["TS.QUERYLABELS", "VALUES", "room"]).texts(), ["a", "b"]);
    }
    migrate("{06S}b");
    [target, source].iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "0", "NODE", &target.id()]));

    let mut readers =
        [read, "TS.READ {06S}none 0 BLOCK 0 1"].map(|line| block(target, target.client(), line));
    target.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &source.id()]);
    readers
        .iter_mut()
        .for_each(|reader| assert_eq!(reply_of(reader), format!("-MOVED 0 {}", source.address())));
}

#[test]
fn a_cluster_lists_the_readable_labels_of_all_shards_or_fails() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-node-timeout 60000"]);
    cluster.form(3);
    // These keys are on three shards.
    for (time, key) in ["a", "b", "c"].iter().enumerate() {
        run(
            &cluster.nodes[cluster.owner_of(key)],
            &format!("TS.ADD {key} {time} 1 LABELS kind x room {key} of-{key} 1"),
        );
    }
    for node in &cluster.nodes {
        let mut client = node.client();
        assert_eq!(client.call_line("TS.QUERYLABELS VALUES room").texts(), ["a", "b", "c"]);
        assert_eq!(client.call_line("TS.QUERYLABELS VALUES room FILTER kind=x of-b=").texts(), ["a", "c"]);
        let found = client.call_line("TS.MRANGE 1 1 EXCLUDEEMPTY FILTER kind=x");
        assert_eq!(notation(&found), "*[*[$b,*[],*[*[:1,+1]]]]");
        run(node, "ACL SETUSER app on nopass ~a %W~b +@all; ACL SETUSER none on nopass +@all");
        client.ok(&["AUTH", "app", "any"]);
        assert_eq!(client.call_line("TS.QUERYLABELS LABELS").texts(), ["kind", "of-a", "room"]);
        assert_eq!(client.call_line("TS.QUERYLABELS VALUES room FILTER kind=x").texts(), ["a"]);
        client.ok(&["AUTH", "none", "any"]);
        assert_eq!(notation(&client.call_line("TS.QUERYLABELS LABELS")), "*[]");
    }
    assert!(cluster.nodes[0].ask_line("TS.NRANGE 2 a b - +").starts_with("-CROSSSLOT"));
    cluster.nodes[1].kill();
    assert!(cluster.nodes[0].ask_line("TS.QUERYLABELS LABELS").contains("does not answer"));
}

#[test]
fn a_joined_range_is_limited_like_a_search() {
    let server = Server::start(Kind::Balas, &["search-max-memory 2mb"]);
    run(&server, "TS.ADD a 0 1; TS.ADD a 9000000000000000000 1");
    let ask = |count: u64| {
        server.ask_line(&format!("TS.NRANGE 2 a a - + COUNT {count} AGGREGATION sum sum 1 EMPTY"))
    };
    assert!(ask(5_000_001).contains("limited to 5000000 buckets"));
    assert!(ask(1_000_000).starts_with("-OOM"));
    assert_eq!(ask(2), "0\n1\n1\n1\n0\n0");
}
