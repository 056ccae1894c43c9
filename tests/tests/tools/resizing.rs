//! `balas cluster add-node`, `remove-node` and `rebalance`: slots move atomically where they can, and key by key elsewhere.

use super::benchmark::Run;
use super::manager::{balas, command, create};
use balas_tests::cluster::Cluster;
use balas_tests::languages::{Language, run_script};
use balas_tests::load::{Acknowledged, Load, Router};
use balas_tests::missing;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server, signal};
use balas_tests::wait::{SOON, wait_until};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

/// Returns the state of each atomic migration of a node, the newest first.
fn migration_states(node: &Server) -> Vec<String> {
    let entries = node.call(&["CLUSTER", "GETSLOTMIGRATIONS"]);
    let states = entries.items().iter().map(|entry| {
        entry.items().chunks(2).find(|pair| pair[0].to_string() == "state").unwrap()[1].to_string()
    });
    states.collect()
}

/// redis-py and ioredis, which count until the key `stop` exists.
struct Libraries {
    router: Router,
    /// Each with the key in which it counts its rounds.
    scripts: Vec<(&'static str, JoinHandle<()>)>,
}

impl Libraries {
    fn start(cluster: &Cluster) -> Libraries {
        let start = |(key, language, name): (&'static str, Language, &'static str)| {
            let (ports, thread) = (cluster.ports(), std::thread::Builder::new().name(name.into()));
            // A library that is not installed is left out, and the test goes on.
            (key, thread.spawn(move || missing::run(|| run_script(language, name, &ports))).unwrap())
        };
        let scripts = [
            ("rounds:python", Language::Python, "redis_py_resizing.py"),
            ("rounds:node", Language::JavaScript, "ioredis_resizing.js"),
        ];
        Libraries { router: Router::new(cluster.ports()), scripts: scripts.map(start).into() }
    }

    fn wait_for_a_round(&mut self) {
        for (key, script) in &self.scripts {
            let mut rounds = || self.router.call(key, &["INCRBY", key, "0"]).as_i64().unwrap();
            let before = rounds();
            wait_until("a whole round of the client", SOON, || script.is_finished() || rounds() > before + 1);
        }
    }

    fn stop(mut self) {
        self.router.call("stop", &["SET", "stop", "1"]);
        self.scripts.into_iter().for_each(|(_, script)| script.join().unwrap());
    }
}

#[test]
fn a_cluster_grows_and_shrinks_and_no_client_sees_an_error() {
    let (cluster, spare) = create(Kind::Balas, 4, 3, 0);
    let (seed, new) = (cluster.nodes[0].address(), spare[0].address());
    let mut libraries = Libraries::start(&cluster);
    let benchmark = Run::start(cluster.nodes[0].port, "--cluster -q -c 3 -n 1000000000 incr counter:{tag}");
    libraries.wait_for_a_round();
    assert_output(balas(&format!("cluster add-node {new} {seed}")), 0, "is a master with 4096 slots");
    assert_eq!(migration_states(&spare[0]), ["success"; 3]);
    libraries.wait_for_a_round();
    wait_until("the benchmark uses the new master", SOON, || {
        !spare[0].call(&["KEYS", "counter:*"]).items().is_empty()
    });
    assert_output(balas(&format!("cluster remove-node {new}")), 0, "has left the cluster");
    cluster.nodes.iter().for_each(|node| assert_eq!(migration_states(node), ["success"; 2]));
    libraries.router = Router::new(cluster.ports());
    libraries.wait_for_a_round();
    libraries.stop();
    assert!(benchmark.errors().lines().all(|line| line.starts_with("WARNING")), "{}", benchmark.errors());
    assert_output(balas(&format!("cluster check {seed}")), 0, "3 nodes: 3 masters");
}

#[test]
fn a_master_of_redis_joins_and_leaves_key_by_key() {
    let (mut cluster, _) = create(Kind::Balas, 3, 3, 0);
    let spare = Cluster::start(&[Kind::Stock; 2], &[]).nodes;
    let (seed, new, replica) = (cluster.nodes[0].address(), spare[0].address(), spare[1].address());
    let load = Load::start(cluster.ports(), "key", Acknowledged::ByReply);
    load.wait_for_more(300);
    assert_output(balas(&format!("cluster add-node {new} {seed} --dry-run")), 0, "Move 1365 slots");
    assert_eq!(spare[0].view().len(), 1);
    assert_output(balas(&format!("cluster add-node {new} {seed}")), 0, "is a master with 4096 slots");
    assert_output(balas(&format!("cluster add-node {replica} {seed} --replica-of {new}")), 0, "is a replica");
    let while_adding = load.stop();
    while_adding.assert_no_failure();
    let load = Load::start(cluster.ports(), "other", Acknowledged::ByReply);
    assert_output(balas(&format!("cluster remove-node {new}")), 0, "has left the cluster");
    assert_output(balas(&format!("cluster remove-node {new} {seed}")), 0, "does not belong");
    let report = load.stop();
    cluster.nodes.extend(spare.into_iter().skip(1));
    cluster.wait_until_all_have_met();
    cluster.wait_ok();
    while_adding.assert_nothing_lost(&cluster);
    report.assert_nothing_lost(&cluster);
}

#[test]
fn valkey_cli_moves_slots_atomically() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    source.ok(&["SET", "{3560}key", "kept"]);
    let (seed, from, to) = (source.address(), source.id(), target.id());
    let options = "--cluster-slots 9 --cluster-yes --cluster-use-atomic-slot-migration";
    let line = format!("--cluster reshard {seed} --cluster-from {from} --cluster-to {to} {options}");
    let output = Command::new(Kind::Valkey9.tool("cli")).args(line.split(' ')).output().unwrap();
    assert_eq!(migration_states(source), ["success"], "{:?}", text(output));
    assert_eq!(target.ask(&["GET", "{3560}key"]), "kept");
}

#[test]
fn slots_of_valkey_move_key_by_key_if_it_would_lose_writes() {
    let cluster = Cluster::start(&[Kind::Balas, Kind::Valkey9], &["cluster-databases 3"]);
    cluster.form(2);
    let [ours, valkey] = &cluster.nodes[..] else { unreachable!() };
    let reshard = |from: &Server, to: &Server| {
        let options = format!("--cluster-from {} --cluster-to {} --cluster-slots 9", from.id(), to.id());
        balas(&format!("cli --cluster reshard {} {options} --cluster-yes", from.address()))
    };
    assert_output(reshard(ours, valkey), 0, "");
    let (mut before, mut after) = (valkey.client(), ours.client());
    before.ok(&["SELECT", "2"]);
    before.ok(&["SET", "{3560}key", "kept"]);
    assert_output(reshard(valkey, ours), 0, "Valkey can lose writes");
    assert_eq!(migration_states(ours), ["success"]);
    after.ok(&["SELECT", "2"]);
    assert_eq!(after.call(&["GET", "{3560}key"]).to_string(), "kept");

    ours.ok(&["FLUSHALL"]);
    valkey.call(&["MSETEX", "1", "a", "1"]);
    assert_output(reshard(valkey, ours), 0, "clients use MSETEX");
    assert_eq!(migration_states(ours), ["success"]);
}

#[test]
fn a_full_cache_shrinks_to_a_smaller_node_and_keeps_its_hot_keys() {
    let directives =
        ["maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0", "maxmemory-samples 64"];
    let cluster = Cluster::start(&[Kind::Balas; 2], &directives);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let (mut router, value) = (Router::new(cluster.ports()), "v".repeat(10_000));
    let keys = Vec::from_iter((0..3000).map(|n| format!("key:{n}")));
    let hot = &keys[..100];
    keys.iter().chain(hot).chain(hot).for_each(|key| drop(router.call(key, &["SET", key, &value])));
    target.ok(&["CONFIG", "SET", "maxmemory", &(target.info_number("used_memory") - 4_000_000).to_string()]);
    let removal = balas(&format!("cluster remove-node {}", source.address()));
    assert_output(removal, 0, &format!("{} will evict about 1", target.address()));
    assert!(migration_states(target).iter().all(|state| state == "success"));
    assert!(hot.iter().all(|key| target.ask(&["EXISTS", key]) == "1"));
}

#[test]
fn an_empty_cache_takes_slots_that_barely_fit_or_do_not() {
    for room_bytes in [5_000_000, 11_000_000] {
        let cluster =
            Cluster::start(&[Kind::Balas; 4], &["maxmemory-policy allkeys-lru", "repl-backlog-size 3mb"]);
        cluster.form(2);
        let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
        let (mut router, value) = (Router::new(cluster.ports()), "v".repeat(10_000));
        let keys = (0..2000).map(|n| format!("key:{n}"));
        for key in keys.filter(|key| protocol::slot_of(key.as_bytes()).get() < 8000) {
            router.call(&key, &["SET", &key, &value]);
        }
        target.ok(&[
            "CONFIG",
            "SET",
            "maxmemory",
            &(target.info_number("used_memory") + room_bytes).to_string(),
        ]);
        assert_output(balas(&format!("cluster remove-node {}", source.address())), 0, "Done:");
        assert!(migration_states(target).iter().all(|state| state == "success"));
    }
}

#[test]
fn many_small_keys_with_an_expiry_are_not_evicted_for_large_ones_that_cannot_fit() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &["maxmemory-policy volatile-lru"]);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let (mut router, small, large) = (Router::new(cluster.ports()), "v".repeat(2000), "v".repeat(100_000));
    for (n, key) in (0..3000).map(|n| (n, format!("key:{n}"))) {
        let rest: &[&str] = if n % 10 == 0 { &[&large] } else { &[&small, "EX", "100000"] };
        router.call(&key, &[&["SET", &key], rest].concat());
    }
    target.ok(&["CONFIG", "SET", "maxmemory", &(target.info_number("used_memory") + 3_000_000).to_string()]);
    assert_output(balas(&format!("cluster remove-node {}", source.address())), 1, "cannot evict that much");
    assert_eq!(target.info_number("evicted_keys"), 0);
}

#[test]
fn rebalance_evens_out_a_load_and_says_what_is_in_its_way() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let rebalance = |options: &str| balas(&format!("cluster rebalance {} {options}", source.address()));
    // These hash tags are in the slots 0, 3300, 7365 and 3168.
    for tag in ["3560", "b", "c", "f"] {
        (0..5).for_each(|n| source.ok(&["SET", &format!("{{{tag}}}{n}"), "1"]));
    }
    source.ok(&["SET", "{b}0", &"x".repeat(100_000)]);
    assert_output(rebalance("--by cpu"), 1, "CONFIG SET cluster-slot-stats-enabled yes");
    assert_output(rebalance("--by memory --dry-run"), 0, "Slot 3300 alone exceeds the share");

    let library = |name: &str, value: u8| {
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {value} end)")
    };
    for (node, name, value) in [(source, "missing", 1), (source, "other", 2), (target, "other", 3)] {
        assert_eq!(node.ask(&["FUNCTION", "LOAD", &library(name, value)]), name);
    }
    source.ok(&["CONFIG", "SET", "masterauth", "wrong"]);
    let moved = rebalance("--by keys");
    assert_output(moved.clone(), 0, "The function library 'other' differs");
    assert_output(moved.clone(), 0, "key by key, because they cannot move atomically");
    assert_output(moved, 0, "Done: 2 slots, 10 keys.");
    assert_eq!(
        ["missing", "other"].map(|name| target.call(&["FCALL", name, "0"]).as_i64()),
        [Some(1), Some(3)]
    );

    source.ok(&["CONFIG", "SET", "masterauth", ""]);
    target.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    let drain = format!("--by keys --weight {}=0", source.address());
    assert_output(rebalance(&format!("{drain} --dry-run")), 0, "cannot evict that much (noeviction)");
    assert_output(rebalance(&drain), 1, "Ran out of memory");
    target.ok(&["CONFIG", "SET", "maxmemory", "0"]);
    assert_output(balas(&format!("cluster check {}", source.address())), 0, "healthy");
    assert_output(rebalance(&drain), 0, "gave up its last slot and became a replica");
    assert_eq!(target.call(&["DBSIZE"]).as_i64(), Some(20));
}

/// The source is Valkey, whose DEBUG keeps a migration running.
#[test]
fn a_running_migration_is_shown_cancelled_and_continued_after_a_failover() {
    let mut cluster = Cluster::start(
        &[Kind::Valkey9, Kind::Balas, Kind::Balas, Kind::Balas],
        &["enable-debug-command yes"],
    );
    cluster.form(3);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    source.ok(&["SET", "{3560}key", "kept"]);
    cluster.nodes[3].wait_until_in_sync(source);
    source.ok(&["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    let (seed, from, to) = (target.address(), source.id(), target.id());
    let reshard = || -> Child {
        let options = "--cluster-slots 9 --cluster-yes --cluster-use-atomic-slot-migration";
        let line = format!("cli --cluster reshard {seed} --cluster-from {from} --cluster-to {to} {options}");
        let child =
            command(Kind::Balas, &line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        wait_until("the migration waits", SOON, || {
            migration_states(source).contains(&"waiting-to-pause".into())
        });
        child
    };
    let child = reshard();
    wait_until("the target has counted its key", SOON, || {
        target.ask(&["INFO", "migration"]).contains(",keys=1,")
    });
    let shown = format!("9 slots from {} to {seed}", source.address());
    assert_output(
        balas(&format!("cluster check {seed}")),
        0,
        &format!("Moving {shown}: waiting-to-pause, 1 key"),
    );
    assert_output(balas(&format!("top {seed} --once -i 0.5")), 0, &shown);
    signal(child.id(), "INT");
    assert_output(text(child.wait_with_output().unwrap()), 1, "interrupted");
    assert_eq!(migration_states(source), ["cancelled"]);

    let child = reshard();
    cluster.nodes[0].kill();
    let ended = text(child.wait_with_output().unwrap());
    assert_output(ended.clone(), 0, "Waiting for the cluster to recover");
    assert_output(ended, 0, &format!("Moving slot 0 from {} to {seed}: .\n", cluster.nodes[3].address()));
    assert_eq!(cluster.nodes[1].ask(&["GET", "{3560}key"]), "kept");
}

#[test]
fn a_new_replica_has_its_data_and_limit_when_the_command_ends() {
    let mut cluster =
        Cluster::start(&[Kind::Balas; 2], &["enable-debug-command yes", "rdb-key-save-delay 10000"]);
    let new = cluster.nodes.pop().unwrap();
    cluster.form(1);
    cluster.nodes[0].ok(&["DEBUG", "POPULATE", "150"]);
    cluster.nodes[0].ok(&["CONFIG", "SET", "maxmemory", "75%"]);
    let line = format!("cluster add-node {} {} --replica", new.address(), cluster.nodes[0].address());
    assert_output(balas(&line), 0, "is a replica");
    assert_eq!(new.ask(&["DBSIZE"]), "150");
    assert!(new.ask(&["INFO", "setup"]).contains("maxmemory_percentage:75%"));
}

#[test]
fn a_new_replica_goes_to_a_master_without_one_rather_than_to_one_whose_replica_restarts() {
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &["cluster-node-timeout 60000"]);
    let new = cluster.nodes.pop().unwrap();
    cluster.form(2);
    cluster.nodes[2].kill();
    let [seed, alone] = [0, 1].map(|at| cluster.nodes[at].address());
    let plan = balas(&format!("cluster add-node {} {seed} --replica --dry-run", new.address()));
    assert_output(plan, 0, &format!("a replica of {alone}"));
}

#[test]
fn a_new_replica_goes_to_a_master_without_one_rather_than_to_one_whose_predecessor_restarts() {
    let directives = ["cluster-node-timeout 60000", "cluster-replica-no-failover yes"];
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &directives);
    let new = cluster.nodes.pop().unwrap();
    cluster.form(2);
    cluster.nodes[0].kill();
    let [alone, seed] = [1, 2].map(|at| cluster.nodes[at].address());
    let line = format!("cluster add-node {} {seed} --replica --dry-run", new.address());
    let mut tool = command(Kind::Balas, &line).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(tool.stdout.take().unwrap()).lines().map(Result::unwrap);
    let has_waited = lines.any(|line| line.contains("no replica has taken its slots"));
    cluster.nodes[2].ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    let rest: String = lines.collect();
    assert_output((tool.wait().unwrap().code(), rest), 0, &format!("a replica of {alone}"));
    assert!(has_waited);
}

#[test]
fn add_node_continues_with_a_node_that_has_forgotten_the_cluster() {
    let cluster = Cluster::start(&[Kind::Balas; 4], &[]);
    cluster.form(3);
    let (seed, new) = (&cluster.nodes[0], &cluster.nodes[3]);
    // As after a crash before nodes.conf was saved.
    new.ok(&["CLUSTER", "RESET", "SOFT"]);
    let line = format!("cluster add-node {} {} --no-slots", new.address(), seed.address());
    assert_output(balas(&line), 0, "is a master with 0 slots");
    assert_eq!(new.view().len(), 4);
}

/// With its old ID, gossip would make all nodes forget it again.
#[test]
fn a_replica_that_has_missed_its_removal_joins_with_a_new_id() {
    for (option, outcome, keys) in
        [("--replica", "is a replica of", "1"), ("--no-slots", "is a master with 0 slots", "0")]
    {
        let mut cluster =
            Cluster::start(&[Kind::Balas; 4], &["appendonly yes", "repl-diskless-sync-delay 0"]);
        cluster.form(3);
        let mut removed = cluster.nodes.pop().unwrap();
        let (seed, old_id) = (&cluster.nodes[0], removed.id());
        seed.ok(&["SET", "b", "1"]);
        removed.wait_until_in_sync(seed);
        removed.terminate();
        assert_output(balas(&format!("cluster remove-node {old_id} {}", seed.address())), 0, "has left");
        // It has missed the removal of another node, too.
        let path = removed.dir.join("nodes.conf");
        let gone = Server::new(Kind::Balas, &[]);
        let other =
            format!("{} {}@{} master - 0 0 0 disconnected\n", "f".repeat(40), gone.address(), gone.port);
        std::fs::write(&path, other + &std::fs::read_to_string(&path).unwrap()).unwrap();
        removed.restart();
        let line = format!("cluster add-node {} {} {option}", removed.address(), seed.address());
        assert_output(balas(&line), 0, outcome);
        assert_ne!(removed.id(), old_id);
        assert!(cluster.nodes.iter().all(|node| node.ask_line("CLUSTER NODES").contains(&removed.id())));
        assert_eq!(removed.ask_line("DBSIZE"), keys);
    }
}
