//! A cluster node starts or is promoted with keys in the slots of other masters.

use super::preserved_files::assert_refuses_to_start;
use super::shard::{NO_TIMEOUT_MS, SAVES, Shard, follow_advice, kept_keys, wait_until_writable};
use balas_tests::cluster::{Cluster, NodeLine, start_migration};
use balas_tests::output::text;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::process::Command;

/// Gives a stopped node an RDB file with these keys.
pub(super) fn insert_dump(node: &Server, keys: &[&str]) {
    let source = Server::start(Kind::Balas, &[]);
    keys.iter().for_each(|key| source.ok(&["SET", key, "1"]));
    source.ok(&["SAVE"]);
    fs::rename(source.dir.join("dump.rdb"), node.dir.join("dump.rdb")).unwrap();
}

/// Waits until the node has decided `times` times to keep foreign keys, and checks the slot of the key `a`.
fn assert_keeps_key_in_closed_slot(node: &Server, times: usize) {
    wait_until("the owner has replied", SOON, || {
        node.log().matches("in these ranges: 15495-15495").count() == times
    });
    assert!(!node.ask_line("CLUSTER NODES").contains("-<-"));
    assert_eq!(node.ask_line("CLUSTER COUNTKEYSINSLOT 15495"), "1");
}

#[test]
fn a_master_preserves_its_files_once_and_deletes_the_keys_of_other_masters() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &[]);
    cluster.form(3);
    let node = &mut cluster.nodes[0];
    node.kill();
    insert_dump(node, &["a", "c"]);
    fs::write(node.dir.join("this-backup-is-right"), "").unwrap();
    assert_refuses_to_start(node, "appendonly no", "all loaded keys belong to other shards");

    insert_dump(node, &["a", "b", "c"]);
    for _ in 0..2 {
        node.restart();
        wait_until("only its own key is left", SOON, || node.ask_line("DBSIZE") == "1");
        assert!(!node.ask_line("CLUSTER NODES").contains("-<-"));
        assert_eq!(node.info("preserved_sets"), "1");
    }
    assert_eq!(kept_keys(node, SAVES), ["a", "b", "c"]);
    let check = Command::new(Kind::Balas.program()).args(["cluster", "check", &node.address()]).output();
    let (_, output) = text(check.unwrap());
    assert!(output.contains("1 set of preserved files"), "{output}");
}

#[test]
fn a_master_keeps_foreign_keys_in_a_closed_slot_until_it_can_preserve_them() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-ping-interval 200"]);
    cluster.form(3);
    let node = &mut cluster.nodes[0];
    node.kill();
    insert_dump(node, &["a", "b"]);
    // A file with this name prevents the creation of a set.
    let obstacle = node.dir.join(format!("replaced-data-{}.tmp", node.port));
    fs::write(&obstacle, "").unwrap();
    node.restart();
    wait_until("the attempt has failed", SOON, || node.log().contains("Not a directory"));
    wait_until_writable(node, "b");
    assert_eq!(node.ask_line("CLUSTER COUNTKEYSINSLOT 15495"), "1");
    assert!(node.ask_line("GET a").contains("MOVED"));
    fs::remove_file(obstacle).unwrap();
    wait_until("the key is deleted", SOON, || node.ask_line("DBSIZE") == "1");
    assert_eq!(kept_keys(node, SAVES), ["a", "b"]);
}

#[test]
fn foreign_keys_are_preserved_again_if_their_file_was_deleted() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &[&format!("cluster-node-timeout {NO_TIMEOUT_MS}")]);
    cluster.form(3);
    let [node, _, owner] = &mut cluster.nodes[..] else { unreachable!() };
    node.kill();
    owner.kill();
    insert_dump(node, &["a", "b", "c"]);
    node.restart();
    wait_until("the key of the running master is deleted", SOON, || node.ask_line("DBSIZE") == "2");
    fs::remove_dir_all(node.dir.join(format!("replaced-data-{}", node.port))).unwrap();
    owner.restart();
    wait_until("the other key is deleted", SOON, || node.ask_line("DBSIZE") == "1");
    assert_eq!(kept_keys(node, SAVES)[0], "a");
}

#[test]
fn the_advice_for_deleted_keys_restores_them_and_keeps_newer_writes() {
    let check = |directive, is_promoted| {
        let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, directive);
        // Only the shard has the key `a` afterward, as after a migration that an operator has abandoned.
        start_migration(15495, &shard.others[1], &shard.first);
        let mut client = shard.first.client();
        client.ok(&["ASKING"]);
        client.ok(&["SET", "a", "only here"]);
        for node in [&shard.others[1], &shard.first] {
            node.ok(&["CLUSTER", "SETSLOT", "15495", "STABLE"]);
        }
        shard.second.wait_until_in_sync(&shard.first);
        let node = if is_promoted {
            wait_until("the replica knows that the slot is closed", SOON, || {
                !fs::read_to_string(shard.second.dir.join("nodes.conf")).unwrap().contains("masterImport")
            });
            shard.first.kill();
            shard.second.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
            &shard.second
        } else {
            shard.first.ok(&["SAVE"]);
            shard.first.ok(&["CLUSTER", "SAVECONFIG"]);
            shard.second.ok(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
            shard.first.restart();
            &shard.first
        };
        wait_until("the key is deleted", SOON, || node.ask_line("CLUSTER COUNTKEYSINSLOT 15495") == "0");
        wait_until_writable(node, "{b}new");
        node.call(&["DEL", "{b}old"]);
        shard.others[1].ok(&["SET", "{a}new", "1"]);
        assert!(!node.log().contains("this-backup-is-right"));
        follow_advice(node, "of the same name: ", " --yes");
        assert_eq!(shard.others[1].call(&["MGET", "a", "{a}new"]).texts(), ["only here", "1"]);
        assert_eq!(node.call(&["KEYS", "*"]).texts(), ["{b}new"]);
    };
    std::thread::scope(|scope| {
        for is_promoted in [false, true] {
            scope.spawn(move || ["appendonly yes", SAVES, "save ''"].map(|mode| check(mode, is_promoted)));
        }
    });
}

#[test]
fn foreign_keys_do_not_count_toward_maxmemory_while_their_owner_is_down() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &[&format!("cluster-node-timeout {NO_TIMEOUT_MS}")]);
    cluster.form(3);
    let [node, _, owner] = &mut cluster.nodes[..] else { unreachable!() };
    let (source, value) = (Server::start(Kind::Balas, &[]), "x".repeat(100_000));
    for number in 0..200 {
        source.ok(&["SET", &format!("{{a}}{number}"), &value]);
    }
    source.ok(&["SET", "b", "own", "EX", "1000"]);
    source.ok(&["SAVE"]);
    node.kill();
    owner.kill();
    fs::rename(source.dir.join("dump.rdb"), node.dir.join("dump.rdb")).unwrap();
    node.restart_with(&["maxmemory 12mb", "maxmemory-policy allkeys-lru"]);
    for policy in ["allkeys-lru", "volatile-lru", "noeviction"] {
        node.ok(&["CONFIG", "SET", "maxmemory-policy", policy]);
        wait_until_writable(node, "{b}new");
        assert_eq!([node.ask_line("DBSIZE"), node.info("evicted_keys")], ["202", "0"], "{policy}");
    }
    let fill =
        || (0..200).position(|number| node.call(&["SET", &format!("{{b}}{number}"), &value]).is_error());
    assert!(fill().is_some_and(|count| count > 50), "its own keys still have a limit");
    owner.restart();
    wait_until("the foreign keys are deleted", SOON, || {
        node.ask_line("CLUSTER COUNTKEYSINSLOT 15495") == "0"
    });
    wait_until("the normal limit applies", SOON, || fill().is_some());
}

#[test]
fn a_replica_that_leaves_its_shard_reports_no_foreign_keys() {
    for command in ["CLUSTER RESET SOFT", "CLUSTER REPLICATE NO ONE"] {
        let shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
        assert_eq!([command, "DBSIZE"].map(|line| shard.second.ask_line(line)), ["OK", "0"]);
        assert!(!shard.second.log().contains("other masters"), "{}", shard.second.log());
        assert_eq!(shard.second.info("preserved_sets"), "0");
    }
}

#[test]
fn a_promoted_replica_deletes_stale_keys_but_continues_an_import_that_it_had_missed() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    shard.second.kill();
    // This is the slot of `c`.
    start_migration(7365, &shard.others[0], &shard.first);
    shard.first.kill();
    insert_dump(&shard.second, &["a", "b", "c"]);
    shard.second.restart();
    shard.second.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    wait_until("both owners have replied", SOON, || {
        shard.second.ask_line("DBSIZE") == "2" && shard.second.ask_line("CLUSTER NODES").contains("[7365-<-")
    });
    assert_eq!(shard.second.ask_line("CLUSTER COUNTKEYSINSLOT 7365"), "1");
    assert_eq!(kept_keys(&shard.second, SAVES)[0], "a");
}

#[test]
fn a_restarted_replica_continues_an_import_that_the_source_does_not_report() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    shard.first.ok(&["CLUSTER", "SETSLOT", "7365", "IMPORTING", &shard.others[0].id()]);
    wait_until("the replica has saved the import", SOON, || {
        fs::read_to_string(shard.second.dir.join("nodes.conf"))
            .is_ok_and(|text| text.contains("masterImport"))
    });
    shard.second.kill();
    shard.first.kill();
    insert_dump(&shard.second, &["a", "b", "c"]);
    shard.second.restart();
    shard.second.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    wait_until("the stale key is deleted", SOON, || shard.second.ask_line("DBSIZE") == "2");
    assert!(shard.second.ask_line("CLUSTER NODES").contains("[7365-<-"));
    assert_eq!(shard.second.ask_line("CLUSTER COUNTKEYSINSLOT 7365"), "1");
}

#[test]
fn a_shard_keeps_its_keys_if_the_restore_of_another_shards_dump_is_abandoned() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, "appendonly yes");
    let node = &mut shard.first;
    node.terminate();
    fs::remove_dir_all(node.dir.join("appendonlydir")).unwrap();
    insert_dump(node, &["a"]);
    fs::write(node.dir.join("this-backup-is-right"), "").unwrap();
    assert_refuses_to_start(node, "appendonly yes", "all loaded keys belong to other shards");
    assert!(!node.dir.join("appendonlydir").exists());
    fs::remove_file(node.dir.join("dump.rdb")).unwrap();
    node.restart();
    shard.assert_keys(&["{b}old"]);
}

#[test]
fn the_successor_of_a_redis_target_keeps_the_migrated_keys_through_a_restart() {
    let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
    let mut cluster = Cluster::start(&[Kind::Stock, Kind::Stock, Kind::Balas], &[&timeout, SAVES]);
    cluster.form(2);
    let [target, source, replica] = &mut cluster.nodes[..] else { unreachable!() };
    source.ok(&["SET", "a", "1"]);
    start_migration(15495, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "a", "0", "30000"]);
    replica.wait_until_in_sync(target);
    let target_id = target.id();
    target.kill();
    replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_keeps_key_in_closed_slot(replica, 1);
    replica.terminate();
    replica.restart();
    assert_keeps_key_in_closed_slot(replica, 2);
    for node in [&*source, replica] {
        node.ok(&["CLUSTER", "FORGET", &target_id]);
    }
    let fix =
        Command::new(Kind::Balas.program()).args(["cluster", "fix", &source.address(), "--yes"]).output();
    let (code, output) = text(fix.unwrap());
    assert_eq!(code, Some(0), "{output}");
    assert!([&*source, replica].iter().any(|node| node.ask_line("GET a") == "1"), "{output}");
}

#[test]
fn a_replica_keeps_the_keys_that_its_stock_master_imported_before_the_sync() {
    for (kind, restarts) in [(Kind::Stock, true), (Kind::Valkey9, false), (Kind::Valkey9, true)] {
        let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
        let mut cluster = Cluster::start(&[kind, kind, Kind::Balas], &[&timeout, SAVES]);
        cluster.form(2);
        let [target, source, replica] = &mut cluster.nodes[..] else { unreachable!() };
        replica.ok(&["CLUSTER", "REPLICATE", &source.id()]);
        replica.wait_until_in_sync(source);
        wait_until("the target knows that it has no replica", SOON, || {
            target.ask_line("CLUSTER NODES").contains(&format!("slave {}", source.id()))
        });
        source.ok(&["SET", "a", "1"]);
        start_migration(15495, source, target);
        source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "a", "0", "30000"]);
        replica.ok(&["CLUSTER", "REPLICATE", &target.id()]);
        replica.wait_until_in_sync(target);
        target.kill();
        if restarts {
            replica.terminate();
            replica.restart();
        }
        replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        if kind == Kind::Valkey9 {
            // Its snapshot has listed the import.
            assert!(replica.myself().slots.contains(&format!("[15495-<-{}]", source.id())));
            assert_eq!(replica.ask_line("DBSIZE"), "1");
        } else {
            assert_keeps_key_in_closed_slot(replica, 1);
        }
    }
}

#[test]
fn the_successor_of_a_redis_target_keeps_the_keys_of_a_migration_that_the_source_has_forgotten() {
    let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
    let mut cluster = Cluster::start(&[Kind::Stock, Kind::Balas, Kind::Balas], &[&timeout, SAVES]);
    cluster.form(2);
    let [target, source, replica] = &mut cluster.nodes[..] else { unreachable!() };
    source.ok(&["SET", "a", "1"]);
    start_migration(15495, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "a", "0", "30000"]);
    source.ok(&["CLUSTER", "SETSLOT", "15495", "STABLE"]);
    replica.wait_until_in_sync(target);
    target.kill();
    replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_keeps_key_in_closed_slot(replica, 1);
}

#[test]
fn migrated_keys_outlive_the_redis_nodes_at_both_ends_of_their_migration() {
    let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
    let kinds = [Kind::Stock, Kind::Stock, Kind::Balas, Kind::Balas];
    let mut cluster = Cluster::start(&kinds, &[&timeout, SAVES]);
    cluster.form(2);
    let [target, source, new_target, new_source] = &mut cluster.nodes[..] else { unreachable!() };
    source.ok(&["SET", "a", "1"]);
    start_migration(15495, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "a", "0", "30000"]);
    new_target.wait_until_in_sync(target);
    new_source.wait_until_in_sync(source);
    let stock_ids = [target.id(), source.id()];
    target.kill();
    source.kill();
    for node in [&*new_source, new_target] {
        node.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        wait_until("the other node knows about the failover", SOON, || {
            let is_master = |line: &NodeLine| line.id == node.id() && line.has("master");
            [&*new_source, new_target].iter().all(|peer| peer.view().iter().any(is_master))
        });
    }
    assert_keeps_key_in_closed_slot(new_target, 1);
    for id in &stock_ids {
        new_target.ok(&["CLUSTER", "FORGET", id]);
        new_source.ok(&["CLUSTER", "FORGET", id]);
    }
    new_target.terminate();
    new_target.restart();
    assert_keeps_key_in_closed_slot(new_target, 2);

    // This replica has never met a Redis node.
    let mut late = Cluster::start(&[Kind::Balas], &[&timeout, SAVES]);
    let late = &mut late.nodes[0];
    for node in [&*new_target, new_source] {
        late.ok(&["CLUSTER", "MEET", "127.0.0.1", &node.port.to_string()]);
        wait_until("the nodes have met", SOON, || late.view().iter().any(|line| line.id == node.id()));
    }
    late.ok(&["CLUSTER", "REPLICATE", &new_target.id()]);
    late.wait_until_in_sync(new_target);
    new_target.kill();
    late.terminate();
    late.restart();
    late.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_keeps_key_in_closed_slot(late, 1);
}

#[test]
fn a_master_keeps_the_foreign_keys_in_the_files_of_the_redis_master_that_it_replaces() {
    let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
    let mut cluster = Cluster::start(&[Kind::Stock, Kind::Balas], &[&timeout, SAVES]);
    cluster.form(2);
    let [target, source] = &mut cluster.nodes[..] else { unreachable!() };
    source.ok(&["SET", "a", "1"]);
    start_migration(15495, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "a", "0", "30000"]);
    // A failover between Redis nodes has the same effect.
    for node in [&*source, target] {
        node.ok(&["CLUSTER", "SETSLOT", "15495", "STABLE"]);
    }
    target.ok(&["CLUSTER", "SAVECONFIG"]);
    target.terminate();
    target.kind = Kind::Balas;
    // A first start without the data must not count as a check of its keys.
    let (dump, hidden) = (target.dir.join("dump.rdb"), target.dir.join("hidden.rdb"));
    fs::rename(&dump, &hidden).unwrap();
    target.restart();
    target.ok(&["CLUSTER", "SAVECONFIG"]);
    target.kill();
    fs::rename(&hidden, &dump).unwrap();
    for times in 1..=2 {
        target.restart();
        assert_keeps_key_in_closed_slot(target, times);
        target.kill();
    }
    target.restart();
    target.ok(&["CLUSTER", "FLUSHSLOT", "15495"]);
    assert_eq!(target.ask_line("DBSIZE"), "0");
}

#[test]
fn a_promoted_replica_does_not_take_stale_keys_for_an_import_from_a_stock_owner() {
    let timeout = format!("cluster-node-timeout {NO_TIMEOUT_MS}");
    let mut cluster = Cluster::start(&[Kind::Balas, Kind::Stock, Kind::Balas], &[&timeout, SAVES]);
    cluster.form(2);
    let [master, _, replica] = &mut cluster.nodes[..] else { unreachable!() };
    replica.kill();
    master.kill();
    insert_dump(replica, &["a", "b"]);
    replica.restart();
    replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_keeps_key_in_closed_slot(replica, 1);
}

#[test]
fn a_shard_keeps_its_keys_if_a_refused_restore_is_followed_by_an_automatic_restart() {
    for (keys, directive) in [(&["a"][..], "appendonly yes"), (&["a"], SAVES), (&[], "appendonly yes")] {
        let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, directive);
        let node = &mut shard.first;
        node.terminate();
        _ = fs::remove_dir_all(node.dir.join("appendonlydir"));
        insert_dump(node, keys);
        fs::write(node.dir.join("this-backup-is-right"), "").unwrap();
        assert_refuses_to_start(node, directive, "would empty the whole shard");
        node.restart();
        shard.assert_keys(&["{b}old"]);
    }
}
