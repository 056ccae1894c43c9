//! Atomic slot migration to a master at `maxmemory`. The first master has the tag `06S`, and the second one the tag `a`.

use super::migration::{assert_ends, keys_of_slot_0, newest, start_moving};
use balas_tests::cluster::Cluster;
use balas_tests::dataset::{assert_same, dataset};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const VOLATILE: &[&str] = &["EX", "100000"];

/// Writes values of 10 KB.
fn write(node: &Server, prefix: &str, count: usize, options: &[&str]) {
    let (mut client, value) = (node.client(), "v".repeat(10_000));
    (0..count).for_each(|n| client.ok(&[&["SET", &format!("{prefix}{n}"), &value], options].concat()));
}

fn counted_bytes(node: &Server) -> i64 {
    node.info_number("used_memory") - node.info_number("mem_not_counted_for_evict")
}

fn limit(node: &Server, free_bytes: i64, policy: &str) {
    let bytes = (counted_bytes(node) + free_bytes).to_string();
    node.ok(&["CONFIG", "SET", "maxmemory", &bytes, "maxmemory-policy", policy]);
}

fn move_slots(source: &Server, target: &Server, state: &str) {
    start_moving(source, target);
    [source, target].into_iter().for_each(|node| assert_ends(node, state));
}

#[test]
fn a_target_evicts_under_each_policy_and_its_replica_and_aof_follow() {
    let directives = ["appendonly yes", "enable-debug-command yes", "repl-backlog-size 16kb"];
    let cluster = Cluster::start(&[Kind::Balas; 4], &directives);
    cluster.form(2);
    let [source, target, _, replica] = &cluster.nodes[..] else { unreachable!() };
    write(source, "{06S}", 100, &[]);
    let both = ["lru", "lfu", "lrm", "random"]
        .map(|order| [format!("allkeys-{order}"), format!("volatile-{order}")]);
    for policy in both.iter().flatten().map(String::as_str).chain(["volatile-ttl"]) {
        write(target, "{a}", 400, VOLATILE);
        let before = target.info_number("evicted_keys");
        limit(target, 0, policy);
        move_slots(source, target, "success");
        target.ok(&["CONFIG", "SET", "maxmemory", "0"]);
        let (evicted, keys) = (target.info_number("evicted_keys") - before, keys_of_slot_0(target));
        assert!((20..300).contains(&evicted) && keys > 70, "{policy}: {evicted} {keys}");
        replica.wait_until_in_sync(target);
        assert_eq!(replica.ask_line("DEBUG DIGEST"), target.ask_line("DEBUG DIGEST"), "{policy}");
        write(target, "{06S}", 100, &[]);
        move_slots(target, source, "success");
    }
    let before = dataset(&mut target.client());
    target.ok(&["DEBUG", "LOADAOF"]);
    assert_same("the AOF", &before, &dataset(&mut target.client()));
}

#[test]
fn a_target_that_cannot_evict_enough_evicts_nothing() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    write(target, "{a}lasting", 500, &[]);
    write(target, "{a}", 100, VOLATILE);
    for (count, policy) in [(400, "noeviction"), (400, "volatile-lru"), (1000, "allkeys-lfu")] {
        write(source, "{06S}", count, &[]);
        limit(target, 1_000_000, policy);
        move_slots(source, target, "failed");
        assert_eq!(newest(target, "message"), "Ran out of memory (OOM) during slot import");
        assert_eq!((keys_of_slot_0(source), target.ask(&["DBSIZE"])), (count as i64, "600".to_owned()));
    }
}

#[test]
fn a_cache_with_one_hash_tag_moves_to_a_full_node_that_refuses_no_write() {
    move_whole_cache("maxmemory-policy allkeys-lru", &[]);
    move_whole_cache("maxmemory-policy volatile-lru", VOLATILE);
}

fn move_whole_cache(policy: &str, options: &[&str]) {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["maxmemory 30mb", policy]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    write(source, "{06S}", 3500, options);
    write(target, "{a}", 3500, options);
    let keys = keys_of_slot_0(source);
    start_moving(source, target);
    wait_until("the migration has ended", SOON, || {
        target.ok(&["SET", "a", "1"]);
        source.ok(&["SET", "b", "1"]);
        source.info_number("slot_migrations_running") == 0
    });
    assert_ends(source, "success");
    wait_until("the target is at its limit", SOON, || counted_bytes(target) < (30 << 20) + 100_000);
    assert!(keys_of_slot_0(target) > keys * 8 / 10);
}

#[test]
fn keys_keep_their_idle_times_and_frequencies() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["lfu-decay-time 0"]);
    cluster.form(2);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let keys = ["{06S}small", "{06S}large", "{06S}hash"];
    first.ok(&["MSET", keys[0], "1", keys[1], &"v".repeat(1_000_000)]);
    first.call(&["HSET", keys[2], "field", "1"]);
    for (source, target, policy, metric, kept) in [
        (first, second, "allkeys-lru", "IDLETIME", 5000..6000),
        (second, first, "volatile-lfu", "FREQ", 200..201),
    ] {
        [source, target].iter().for_each(|node| node.ok(&["CONFIG", "SET", "maxmemory-policy", policy]));
        for key in keys {
            let (dump, number) = (source.call(&["DUMP", key]), kept.start.to_string());
            let mut restore = ["RESTORE", key, "0", "", "REPLACE", metric, &number].map(str::as_bytes);
            restore[3] = dump.bytes().unwrap();
            source.ok(&restore);
        }
        move_slots(source, target, "success");
        for key in keys {
            assert!(
                kept.contains(&target.call(&["OBJECT", metric, key]).as_i64().unwrap()),
                "{metric} {key}"
            );
        }
    }
}

#[test]
fn a_target_that_cannot_save_takes_the_slots_or_evicts_nothing() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["save 3600 1", "enable-protected-configs yes"]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    write(source, "{06S}", 300, &[]);
    write(target, "{a}", 1000, &[]);
    limit(target, 1_000_000, "allkeys-lru");
    std::fs::create_dir(target.dir.join("folder")).unwrap();
    target.ok(&["CONFIG", "SET", "dbfilename", "folder"]);
    wait_until("a save has failed", SOON, || {
        target.call(&["BGSAVE"]);
        target.info("rdb_last_bgsave_status") == "err"
    });
    move_slots(source, target, "failed");
    assert_eq!(target.ask(&["DBSIZE"]), "1000");
    target.ok(&["CONFIG", "SET", "stop-writes-on-bgsave-error", "no", "maxmemory", "0"]);
    move_slots(source, target, "success");
    assert_eq!(keys_of_slot_0(target), 300);
}

#[test]
fn a_source_evicts_nothing_for_its_buffers() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    write(source, "{06S}", 300, &[]);
    source.ok(&["CONFIG", "SET", "rdb-key-save-delay", "2000"]);
    limit(source, 200_000, "allkeys-lru");
    move_slots(source, target, "success");
    assert_eq!(keys_of_slot_0(target), 300);
}
