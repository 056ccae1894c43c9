//! Replication between Balas and stock Redis in both directions: full and partial syncs, replicas of replicas, WAIT.

use balas_tests::dataset::{assert_same, dataset, fill_server};
use balas_tests::load::{Acknowledged, Load};
use balas_tests::proxy::Proxy;
use balas_tests::replication::{assert_replicates, assert_resumes_with_expired_key};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn start(kind: Kind) -> Server {
    Server::start_for_replication(kind, &[])
}

/// Servers for a master and a replica, in all combinations with Balas. They are not connected yet.
fn pairs() -> impl Iterator<Item = (Server, Server)> {
    pairs_with(&[])
}

/// As [`pairs`], with these directives for the master.
fn pairs_with(directives: &[&str]) -> impl Iterator<Item = (Server, Server)> {
    let kinds = [(Kind::Balas, Kind::Stock), (Kind::Stock, Kind::Balas), (Kind::Balas, Kind::Balas)];
    kinds
        .into_iter()
        .map(move |(master, replica)| (Server::start_for_replication(master, directives), start(replica)))
}

#[test]
fn a_replica_has_the_dataset_after_a_full_sync_and_after_more_writes() {
    for (master, replica) in pairs() {
        fill_server(&mut master.client(), "before", 20);
        let mut other = master.client();
        other.call(&["SELECT", "3"]);
        other.call(&["SET", "in-three", "1"]);
        replica.ok(&["SET", "stale", "deleted by the sync"]);
        replica.replicate(master.port);
        assert_replicates(&master, &replica);
        assert_eq!(master.syncs().0, 1);

        fill_server(&mut master.client(), "after", 3);
        other.call(&["SET", "in-three", "2"]);
        let mut client = master.client();
        for argv in [
            &["INCR", "{after0}:int"][..],
            &["INCRBYFLOAT", "{after0}:int", "0.5"],
            &["APPEND", "{after0}:raw", "more"],
            &["LPOP", "{after0}:list", "2"],
            &["LINSERT", "{after0}:biglist", "BEFORE", "member-5-0", "new"],
            &["SPOP", "{after0}:bigset", "7"],
            &["HINCRBYFLOAT", "{after0}:hash", "n", "1.25"],
            &["HDEL", "{after0}:bighash", "member-0-0"],
            &["ZINCRBY", "{after0}:zset", "4", "one"],
            &["ZPOPMIN", "{after0}:bigzset", "3"],
            &["PERSIST", "{after0}:expires"],
            &["GETEX", "{after1}:embstr", "EX", "5000"],
            &["SET", "{after1}:int", "7", "PX", "500000"],
            &["RENAME", "{after1}:hash", "{after1}:renamed"],
            &["COPY", "{after1}:zset", "{after1}:copied"],
            &["DEL", "{after2}:list", "{after2}:set"],
            &["SDIFFSTORE", "{after1}:diff", "{after1}:bigset", "{after1}:set"],
        ] {
            let reply = client.call(argv);
            assert!(!reply.is_error(), "{argv:?}: {reply:?}");
        }
        let mut client = master.client();
        client.call(&["MULTI"]);
        client.call(&["INCR", "{after0}:tx"]);
        client.call(&["RPUSH", "{after0}:txlist", "a", "b"]);
        assert_eq!(client.call(&["EXEC"]).items().len(), 2);
        assert_replicates(&master, &replica);
        let mut client = replica.client();
        client.ok(&["SELECT", "3"]);
        assert_eq!(client.ask(&["GET", "in-three"]), "2");
        assert_eq!(replica.ask(&["SET", "a", "b"]), "-READONLY You can't write against a read only replica.");
    }
}

#[test]
fn a_full_sync_under_load_loses_no_write() {
    for (master, replica) in pairs() {
        fill_server(&mut master.client(), "before", 150);
        let load = Load::start(vec![master.port], "load", Acknowledged::ByReply);
        load.wait_for_more(100);
        replica.replicate(master.port);
        load.wait_for_more(50);
        replica.wait_until_linked();
        load.wait_for_more(100);
        let report = load.stop();
        report.assert_no_failure();
        assert_replicates(&master, &replica);
        assert!(replica.call(&["DBSIZE"]).as_i64() >= Some(report.writes.len() as i64 + 150 * 14));
    }
}

#[test]
fn a_replica_that_reconnects_needs_only_a_partial_sync() {
    for (master, replica) in pairs() {
        let proxy = Proxy::to(master.port);
        fill_server(&mut master.client(), "before", 3);
        replica.replicate(proxy.port);
        assert_replicates(&master, &replica);
        assert_eq!(master.syncs(), (1, 0));
        for round in 1..4 {
            proxy.cut();
            wait_until("the link is down", SOON, || !replica.is_linked());
            fill_server(&mut master.client(), &format!("round{round}-"), 2);
            proxy.heal();
            assert_replicates(&master, &replica);
            assert_eq!(master.syncs(), (1, round), "{:?} to {:?}", master.kind, replica.kind);
        }
        // If the backlog is too small, a full sync is needed.
        master.ok(&["CONFIG", "SET", "repl-backlog-size", "16384"]);
        proxy.cut();
        wait_until("the link is down", SOON, || !replica.is_linked());
        fill_server(&mut master.client(), "much", 60);
        proxy.heal();
        assert_replicates(&master, &replica);
        assert_eq!(master.syncs(), (2, 3), "{:?} to {:?}", master.kind, replica.kind);
    }
}

#[test]
fn replicas_of_replicas_have_the_same_dataset_and_replication_id() {
    for kinds in
        [[Kind::Balas, Kind::Stock, Kind::Balas], [Kind::Stock, Kind::Balas, Kind::Stock], [Kind::Balas; 3]]
    {
        let [first, second, third] = kinds.map(start);
        fill_server(&mut first.client(), "before", 5);
        second.replicate(first.port);
        assert_replicates(&first, &second);
        third.replicate(second.port);
        assert_replicates(&second, &third);
        fill_server(&mut first.client(), "after", 5);
        assert_replicates(&first, &second);
        third.wait_until_in_sync(&first);
        assert_same("the first and the last", &dataset(&mut first.client()), &dataset(&mut third.client()));
        assert_eq!(first.info("master_replid"), third.info("master_replid"));
    }
}

/// The replication stream has a SELECT only when the database changes. A replica that connects later gets the
/// selected database with the snapshot.
#[test]
fn a_new_replica_of_a_replica_applies_writes_to_the_selected_database() {
    for kinds in
        [[Kind::Balas, Kind::Stock, Kind::Balas], [Kind::Stock, Kind::Balas, Kind::Stock], [Kind::Balas; 3]]
    {
        let [first, second, third] = kinds.map(start);
        second.replicate(first.port);
        second.wait_until_in_sync(&first);
        let mut client = first.client();
        client.call(&["SELECT", "3"]);
        client.call(&["SET", "before", "1"]);
        second.wait_until_in_sync(&first);
        third.replicate(second.port);
        third.wait_until_in_sync(&first);
        client.call(&["SET", "after", "1"]);
        assert_replicates(&first, &second);
        third.wait_until_in_sync(&first);
        assert_eq!(first.ask(&["DEBUG", "DIGEST"]), third.ask(&["DEBUG", "DIGEST"]), "{kinds:?}");
    }
}

#[test]
fn after_a_promotion_the_other_replicas_need_only_a_partial_sync() {
    // The master, the replica that is promoted, and the other replica.
    for kinds in [
        [Kind::Stock, Kind::Balas, Kind::Stock],
        [Kind::Balas, Kind::Stock, Kind::Balas],
        [Kind::Balas, Kind::Balas, Kind::Stock],
        [Kind::Balas, Kind::Balas, Kind::Balas],
    ] {
        let [mut master, promoted, other] = kinds.map(start);
        fill_server(&mut master.client(), "before", 3);
        promoted.replicate(master.port);
        other.replicate(master.port);
        assert_replicates(&master, &promoted);
        assert_replicates(&master, &other);
        let old = master.info("master_replid");
        master.kill();
        promoted.ok(&["REPLICAOF", "NO", "ONE"]);
        assert_eq!(promoted.info("master_replid2"), old);
        assert_ne!(promoted.info("master_replid"), old);
        promoted.ok(&["SET", "after the promotion", "1"]);
        other.replicate(promoted.port);
        assert_replicates(&promoted, &other);
        assert_eq!(promoted.syncs(), (0, 1), "{kinds:?}");
        fill_server(&mut promoted.client(), "after", 2);
        assert_replicates(&promoted, &other);
    }
}

#[test]
fn a_max_lag_of_0_turns_min_replicas_to_write_off() {
    for kind in [Kind::Balas, Kind::Stock] {
        let master = Server::start(kind, &["min-replicas-to-write 1", "min-replicas-max-lag 0"]);
        master.ok(&["SET", "key", "1"]);
        master.ok(&["EVAL", "return redis.call('SET', 'key', 2)", "0"]);
        master.ok(&["CONFIG", "SET", "min-replicas-max-lag", "10"]);
        assert!(master.ask(&["SET", "key", "3"]).starts_with("-NOREPLICAS"));
    }
}

#[test]
fn wait_counts_replicas_and_min_replicas_to_write_refuses_writes_without_them() {
    for (master, replica) in pairs() {
        let proxy = Proxy::to(master.port);
        replica.replicate(proxy.port);
        replica.wait_until_in_sync(&master);
        let mut client = master.client();
        let mut number = |argv: &[&str]| client.call(argv).as_i64();
        assert_eq!(number(&["INCR", "n"]), Some(1));
        assert_eq!(number(&["WAIT", "1", "10000"]), Some(1));
        assert_eq!(replica.ask(&["GET", "n"]), "1", "the replica has the acknowledged write");
        assert_eq!(number(&["WAIT", "2", "50"]), Some(1));

        master.ok(&["CONFIG", "SET", "min-replicas-to-write", "1", "min-replicas-max-lag", "2"]);
        wait_until("writes are accepted with a replica", SOON, || master.ask(&["SET", "a", "1"]) == "OK");
        proxy.cut();
        let refusal = "-NOREPLICAS Not enough good replicas to write.";
        wait_until("writes are refused without a replica", SOON, || {
            master.ask(&["SET", "a", "2"]) == refusal
        });
        assert_eq!(number(&["WAIT", "1", "50"]), Some(0));
        let before = master.ask(&["GET", "a"]);
        proxy.heal();
        wait_until("writes are accepted again", SOON, || master.ask(&["SET", "b", "1"]) == "OK");
        assert_eq!(master.ask(&["GET", "a"]), before);
        assert_replicates(&master, &replica);
    }
}

#[test]
fn keys_that_expire_on_the_master_are_deleted_on_the_replica() {
    for (master, replica) in pairs() {
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        let mut client = master.client();
        for n in 0..200 {
            let reply = client.call(&["SET", &format!("short:{n}"), "x", "PX", "300"]);
            assert!(!reply.is_error());
        }
        master.ok(&["SET", "stays", "1"]);
        assert_eq!(master.call(&["WAIT", "1", "5000"]).as_i64(), Some(1));
        for node in [&master, &replica] {
            wait_until("the keys are deleted", Duration::from_secs(10), || {
                node.call(&["DBSIZE"]).as_i64() == Some(1)
            });
        }
        assert_replicates(&master, &replica);
    }
}

#[test]
fn redis_set_repl_selects_aof_and_replicas_for_the_writes_of_a_script() {
    const SEVERAL: &str = "redis.call('set', 'all', 1) redis.set_repl(redis.REPL_NONE) redis.call('set', 'none', 1) \
                           redis.set_repl(redis.REPL_AOF) redis.call('set', 'aof', 1) \
                           redis.set_repl(redis.REPL_REPLICA) redis.call('set', 'replicas', 1) \
                           redis.set_repl(redis.REPL_ALL) redis.call('set', 'all again', 1)";
    const ONE: &str = "redis.set_repl(redis.REPL_AOF) redis.call('set', 'aof alone', 1)";
    for (master, replica) in pairs_with(&["appendonly yes"]) {
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        for script in [SEVERAL, ONE] {
            let reply = master.call(&["EVAL", script, "0"]);
            assert!(!reply.is_error(), "{reply:?}");
        }
        replica.wait_until_in_sync(&master);
        let present = |node: &Server| {
            let keys = ["all", "none", "aof", "replicas", "all again", "aof alone"];
            keys.map(|key| node.call(&["EXISTS", key]).as_i64() == Some(1))
        };
        assert_eq!(present(&master), [true; 6]);
        assert_eq!(
            present(&replica),
            [true, false, false, true, true, false],
            "{:?} to {:?}",
            master.kind,
            replica.kind
        );
        master.ok(&["DEBUG", "LOADAOF"]);
        assert_eq!(present(&master), [true, false, true, false, true, true], "{:?}", master.kind);
    }
}

/// Transactions must be applied as a whole, wherever the connection breaks.
#[test]
fn a_replica_that_reconnects_often_under_load_applies_each_write_once() {
    for (master, replica) in pairs() {
        // The backlog is large enough for all partial syncs.
        master.ok(&["CONFIG", "SET", "repl-backlog-size", "64mb"]);
        let proxy = Proxy::to(master.port);
        replica.replicate(proxy.port);
        replica.wait_until_in_sync(&master);
        let load = Load::start(vec![master.port], "load", Acknowledged::ByReply);
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut client = master.client();
                while !stop.load(Ordering::Relaxed) {
                    for argv in
                        [&["MULTI"][..], &["INCR", "a"], &["RPUSH", "b", "x"], &["INCR", "c"], &["EXEC"]]
                    {
                        client.call(argv);
                    }
                }
            });
            for _ in 0..6 {
                load.wait_for_more(150);
                proxy.cut();
                load.wait_for_more(50);
                proxy.heal();
                replica.wait_until_linked();
            }
            stop.store(true, Ordering::Relaxed);
        });
        load.stop().assert_no_failure();
        assert_replicates(&master, &replica);
        assert_eq!(replica.ask(&["GET", "a"]), replica.ask(&["GET", "c"]));
        assert_eq!(replica.ask(&["GET", "a"]), replica.ask(&["LLEN", "b"]));
        assert_eq!(master.syncs().0, 1, "{:?} to {:?}", master.kind, replica.kind);
    }
}

#[test]
fn a_restarted_replica_leaves_expired_keys_to_its_master() {
    for kind in [Kind::Stock, Kind::Balas] {
        let master = Server::start_for_replication(kind, &[]);
        let mut replica =
            Server::start_for_replication(kind, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
        assert_resumes_with_expired_key(&master, &mut replica);
    }
}

#[test]
fn a_pfadd_that_fails_in_the_middle_leaves_the_same_value_on_the_replica() {
    // A sparse HyperLogLog with only the first half of its registers.
    const HALF: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x5f\xff";
    let master = start(Kind::Balas);
    let replicas = [Kind::Balas, Kind::Stock].map(start);
    for replica in &replicas {
        replica.replicate(master.port);
        replica.wait_until_linked();
    }
    let (mut client, mut changed) = (master.client(), 0);
    for number in 0..20 {
        let key = format!("hll{number}");
        client.call(&[b"SET", key.as_bytes(), HALF]);
        let elements = (0..40).map(|element| format!("{number}:{element}"));
        let reply =
            client.ask(&Vec::from_iter(["PFADD".to_owned(), key.clone()].into_iter().chain(elements)));
        assert!(reply.starts_with("-INVALIDOBJ"), "{reply}");
        changed += usize::from(client.call(&["GET", &key]).bytes() != Some(HALF));
    }
    assert!((1..20).contains(&changed), "{changed}");
    for replica in &replicas {
        assert_replicates(&master, replica);
        assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());
    }
}
