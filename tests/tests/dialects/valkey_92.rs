//! What Valkey 9.2 added or changed, with the replies of Valkey 9.2.2. A null is -1.

use super::sample::assert_follows;
use super::values::expect;
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::resp::{Client, encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const AS_VALKEY: &str = "server-identity valkey";
const DISCARDED: &str = "-EXECABORT Transaction discarded because of:";
const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Runs `queued` in a transaction, and returns the reply to `exec`.
fn transaction(client: &mut Client, queued: &[&str], exec: &str) -> String {
    client.ok(&["MULTI"]);
    queued.iter().for_each(|line| assert_eq!(client.call_line(line).to_string(), "QUEUED", "{line}"));
    client.call_line(exec).to_string().replace('\n', " ")
}

/// Asserts the replies with Valkey's identity, and that a replica without these features gets the same data.
fn expect_with_old_replica(script: &[(&str, &str)]) {
    let master = Server::start_for_replication(Kind::Balas, &[AS_VALKEY]);
    let replica = Server::start_for_replication(Kind::Stock, &[]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    expect(&mut master.client(), script);
    assert_follows(&master, &replica);
}

#[test]
fn exec_runs_only_if_all_conditions_hold() {
    let server = Server::start(Kind::Balas, &[AS_VALKEY]);
    let client = &mut server.client();
    expect(client, &[("RPUSH l a", "1")]);
    client.ok(&["MSET", "a", "1", "empty", ""]);
    for (exec, expected) in [
        ("EXEC IFEQ a 1", "1"),
        ("EXEC IFEQ a 2", "-1"),
        ("EXEC nx none xx l ifne a 2 ifne none 1", "2"),
        ("EXEC XX a NX a", "-1"),
        ("EXEC IFNE a 1", "-1"),
        ("EXEC XX none IFEQ l a", "-1"),
        ("EXEC IFNE l a", &*format!("{DISCARDED} {WRONG_TYPE}")),
        ("EXEC XX none IFEQ a", &*format!("{DISCARDED} invalid check condition syntax")),
        ("EXEC IFDEQ a 1", &*format!("{DISCARDED} invalid check condition syntax")),
        ("EXEC IFEQ runs 2", "3"),
    ] {
        assert_eq!(transaction(client, &["INCR runs"], exec), expected, "{exec}");
    }
    for (key, is_null) in [("empty", false), ("none", true)] {
        client.ok(&["MULTI"]);
        assert_eq!(client.ask(&["EXEC", "IFEQ", key, ""]) == "-1", is_null, "{key}");
    }
    assert_eq!(server.info_number("keyspace_hits") + server.info_number("keyspace_misses"), 0);
    expect(
        client,
        &[("COMMAND GETKEYS EXEC IFEQ NX XX NX b", "NX b"), ("EXEC NX a", "-ERR EXEC without MULTI")],
    );
}

#[test]
fn a_condition_and_its_transaction_are_atomic_with_several_threads() {
    const CLIENTS: usize = 4;
    const ROUNDS: usize = 100;
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    // Each client takes its own flag only if no other is set. The flags are in different slots.
    let flags = Vec::from_iter((0..CLIENTS).map(|n| format!("flag{n}")));
    std::thread::scope(|scope| {
        for flag in &flags {
            let (mut client, flags) = (server.client(), &flags);
            scope.spawn(move || {
                let exec = format!("EXEC NX {}", flags.join(" NX "));
                for _ in 0..ROUNDS {
                    if transaction(&mut client, &[&format!("SET {flag} 1")], &exec) == "OK" {
                        assert_eq!(
                            client.call_line(&format!("EXISTS {}", flags.join(" "))).as_i64(),
                            Some(1)
                        );
                        client.call(&["DEL", flag]);
                    }
                }
            });
        }
    });
}

#[test]
fn conditions_need_permission_to_read_in_the_database_of_multi() {
    let server = Server::start(Kind::Balas, &[]);
    server.ok(&split_line("ACL SETUSER u on nopass +@all %R~r %W~w db=1"));
    let client = &mut server.client();
    client.ok(&["AUTH", "u", "any"]);
    let is_denied = |reply: String| reply.starts_with(&format!("{DISCARDED} NOPERM"));
    assert!(is_denied(transaction(client, &["SELECT 1"], "EXEC NX r")));
    assert_eq!(transaction(client, &["SELECT 1"], "EXEC"), "OK");
    assert!(is_denied(transaction(client, &["SET w 1"], "EXEC NX w")));
    assert_eq!(transaction(client, &["SET w 1"], "EXEC NX r"), "OK");
}

#[test]
fn the_keys_of_conditions_are_routed() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    // `{06S}` is in slot 0, and `b` in slot 3300.
    let [source, target] = [&cluster.nodes[0], &cluster.nodes[1]];
    let (client, other) = (&mut source.client(), &mut target.client());
    assert!(transaction(client, &["SET {06S}a 1"], "EXEC NX b").starts_with("-CROSSSLOT"));
    assert_eq!(transaction(other, &["PING"], "EXEC NX b"), format!("-MOVED 3300 {}", source.address()));
    assert_eq!(other.ask(&["EXEC", "NX", "b"]), "-ERR EXEC without MULTI");
    assert_eq!(transaction(client, &["SET {06S}a 1"], "EXEC NX {06S}b"), "OK");
    start_migration(0, source, target);
    assert_eq!(transaction(client, &["INCR {06S}a"], "EXEC IFEQ {06S}a 1"), "2");
    assert!(transaction(client, &["INCR {06S}a"], "EXEC NX {06S}b").starts_with("-TRYAGAIN"));
    assert_eq!(transaction(client, &["PING"], "EXEC NX {06S}b"), format!("-ASK 0 {}", target.address()));
    source.ok(&["CONFIG", "SET", "server-identity", "valkey"]);
    assert_eq!(transaction(client, &["SET {06S}b 1"], "EXEC"), format!("-ASK 0 {}", target.address()));
}

#[test]
fn exec_is_in_the_slow_log_only_as_valkey() {
    for (identity, expected) in [(AS_VALKEY, "EXEC"), ("server-identity redis", "PING")] {
        let server = Server::start(Kind::Balas, &[identity, "slowlog-log-slower-than 0"]);
        let client = &mut server.client();
        transaction(client, &["PING"], "EXEC");
        assert_eq!(client.call_line("SLOWLOG GET 1").items()[0].items()[3].texts(), [expected]);
    }
}

#[test]
fn strings_have_the_conditions_and_errors_of_valkey() {
    expect_with_old_replica(&[
        ("INCREX n XX", "0 0"),
        ("EXISTS n", "0"),
        ("INCREX n NX BYINT 5", "5 5"),
        ("INCREX n NX EX 100", "5 0"),
        ("TTL n", "-1"),
        ("INCREX n XX BYFLOAT 0.5", "5.5 0.5"),
        ("INCREX n NX XX", "-ERR syntax error"),
        ("INCREX n XX XX", "-ERR syntax error"),
        ("RPUSH l a", "1"),
        ("DELEX l IFEQ a", &*format!("-{WRONG_TYPE}")),
        ("DELEX none IFEQ a b", "-ERR syntax error"),
        ("MULTI", "OK"),
        ("DELEX n IFNE 0", "QUEUED"),
        ("EXEC IFEQ n 5.5", "1"),
    ]);
}

#[test]
fn sorted_sets_follow_valkey() {
    expect_with_old_replica(&[
        ("ZADD a 5 x", "1"),
        ("ZADD b inf x 1 y", "2"),
        ("ZINTERSTORE min 2 a b WEIGHTS 1 0 AGGREGATE MIN", "1"),
        ("ZINTERSTORE sum 2 a b WEIGHTS 1 0", "1"),
        ("ZSCORE min x", "0"),
        ("ZSCORE sum x", "5"),
        ("ZCOUNT a ( 5", "-ERR min or max is not a float"),
        ("ZREMRANGEBYSCORE a 0 (", "-ERR min or max is not a float"),
        (&*format!("ZADD a 1 {}", "x".repeat(65)), "1"),
        ("OBJECT ENCODING a", "btree"),
    ]);
}

#[test]
fn lexicographic_ranges_of_mixed_scores_are_the_same_in_both_encodings() {
    for entries in [0, 128] {
        let server =
            Server::start(Kind::Balas, &[AS_VALKEY, &format!("zset-max-listpack-entries {entries}")]);
        let script = [
            ("ZADD z 0 b 0 d 1 a 1 c 2 e", "5"),
            ("ZRANGEBYLEX z [c + LIMIT 1 5", "a c e"),
            ("ZREVRANGEBYLEX z [c -", "c a d b"),
            ("ZREVRANGEBYLEX z [a -", ""),
            ("ZLEXCOUNT z [a [c", "1"),
            ("ZREMRANGEBYLEX z (b (e", "3"),
            ("ZRANGE z 0 -1", "b e"),
        ];
        expect(&mut server.client(), &script);
    }
}

#[test]
fn a_small_hash_with_field_ttls_is_a_listpack() {
    let server = Server::start(Kind::Balas, &[AS_VALKEY]);
    expect(&mut server.client(), &[("HSETEX h EX 100 FIELDS 1 a 1", "1"), ("OBJECT ENCODING h", "listpack")]);
}

#[test]
fn wrong_arguments_get_the_errors_of_valkey() {
    let server = Server::start(Kind::Balas, &[AS_VALKEY]);
    let client = &mut server.client();
    for line in
        ["HGETDEL h a 1 c", "HTTL h a 1 c", "SISMEMBER s a NX", "MOVE k 1 REPLACE x", "XDELEX x IDS 2 1"]
    {
        assert_eq!(client.call_line(line).to_string(), "-ERR syntax error", "{line}");
    }
    let refusal = "-ERR Command 'client|reply' not allowed inside a transaction";
    expect(client, &[("MULTI", "OK"), ("CLIENT REPLY OFF", refusal)]);
}

#[test]
fn reset_ends_an_import() {
    let server = Server::start(Kind::Balas, &["import-mode yes"]);
    let script = [
        ("CLIENT IMPORT-SOURCE ON", "OK"),
        ("SET k v PXAT 1", "OK"),
        ("GET k", "v"),
        ("RESET", "RESET"),
        ("GET k", "-1"),
    ];
    expect(&mut server.client(), &script);
}

#[test]
fn a_replaced_key_is_not_new() {
    let server = Server::start(Kind::Balas, &["notify-keyspace-events Egn"]);
    let (client, mut subscriber) = (&mut server.client(), server.client());
    expect(client, &[("SET k 0", "OK"), ("SELECT 1", "OK"), ("SET k 1", "OK")]);
    subscriber.call_line("PSUBSCRIBE __keyevent@0*");
    expect(client, &[("MOVE k 0 REPLACE", "1")]);
    assert_eq!(subscriber.receive().texts()[2], "__keyevent@0__:move_to");
}

#[test]
fn groups_refer_to_missing_entries_only_while_they_are_pending() {
    expect_with_old_replica(&[
        ("XADD x 1 f v", "1-0"),
        ("XADD x 2 f v", "2-0"),
        ("XADD x 3 f v", "3-0"),
        ("XGROUP CREATE x g 0", "OK"),
        ("XGROUP CREATE x idle 0", "OK"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS x >", "x 1-0 f v"),
        ("XDEL x 1 2", "2"),
        ("XDELEX x ACKED IDS 4 1 2 3 4", "2 -1 2 -1"),
        ("XACKDEL x g ACKED IDS 1 1", "1"),
        ("XGROUP DESTROY x idle", "1"),
        ("XREADGROUP GROUP g c STREAMS x >", "x 3-0 f v"),
        ("XGROUP SETID x g 0", "OK"),
        ("XACKDEL x g ACKED IDS 1 3", "1"),
        ("XLEN x", "0"),
    ]);
}

#[test]
fn the_own_change_of_a_group_breaks_a_watch_only_as_valkey() {
    for (identity, expected) in [(AS_VALKEY, "-1"), ("server-identity redis", "PONG")] {
        let server = Server::start(Kind::Balas, &[identity]);
        let client = &mut server.client();
        expect(client, &[("XADD x 1 f v", "1-0"), ("WATCH x", "OK"), ("XGROUP CREATE x g 0", "OK")]);
        assert_eq!(transaction(client, &["PING"], "EXEC"), expected);
    }
}

#[test]
fn an_aof_restores_the_pending_entries_of_deleted_messages() {
    let claim = |id| format!("XCLAIM x g c 0 {id} TIME 1 RETRYCOUNT 7 JUSTID FORCE");
    // The second claim of an entry is how a master propagates its removal.
    let lines = ["XADD x 3 f v".into(), "XGROUP CREATE x g 3".into(), claim(1), claim(2), claim(3), claim(2)];
    let mut aof = Vec::new();
    lines.iter().for_each(|line: &String| encode(&split_line(line), &mut aof));
    let mut server = Server::new(Kind::Balas, &["appendonly yes"]);
    std::fs::write(server.dir.join("appendonly.aof"), aof).unwrap();
    server.restart();
    let script =
        [(&*claim(2), ""), ("XPENDING x g", "2 1-0 3-0 c 2"), ("XAUTOCLAIM x g d 0 0 JUSTID", "0-0 3-0 1-0")];
    expect(&mut server.client(), &script);
}

#[test]
fn config_info_describes_directives() {
    let server = Server::start(Kind::Balas, &[AS_VALKEY]);
    let describe = |patterns: &str| {
        let reply = server.ask_line(&format!("CONFIG INFO {patterns}"));
        reply.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    for (patterns, expected) in [
        ("maxmemory nothing MAXMEMORY", "name maxmemory type numeric flags range 0 18446744073709551615"),
        (
            "requirepas? appendfsync",
            "name appendfsync type enum flags values everysec always no \
            name requirepass type string flags sensitive",
        ),
        ("slave-lazy-flush", "name slave-lazy-flush type bool flags alias alias replica-lazy-flush"),
        ("cluster-enabled", "name cluster-enabled type bool flags immutable"),
        ("save", "name save type special flags multi-arg"),
    ] {
        assert_eq!(describe(patterns), expected);
    }
}

#[test]
fn a_migration_uses_the_given_login_and_hides_it() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["slowlog-log-slower-than 0"]);
    cluster.form(2);
    let [source, target] = [&cluster.nodes[0], &cluster.nodes[1]];
    target.ok(&split_line("ACL SETUSER mover on >secret +@all ~* &*"));
    source.ok(&["SET", "{06S}a", "1"]);
    let command = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {} AUTH mover", target.id());
    assert_eq!(source.ask_line(&command), "-ERR syntax error");
    for (password, outcome) in [("guess", "WRONGPASS"), ("secret", "success")] {
        source.ok(&split_line(&format!("{command} {password}")));
        assert!(!source.ask_line("SLOWLOG GET -1").contains(password));
        wait_until(outcome, SOON, || source.ask_line("CLUSTER GETSLOTMIGRATIONS").contains(outcome));
    }
    assert_eq!(target.ask_line("GET {06S}a"), "1");
}
