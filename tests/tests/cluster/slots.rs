//! Clusters of Balas nodes: redirects, moving slots, coverage and failovers.

use balas_tests::cluster::{Cluster, NO_TIMEOUT, start_migration};
use balas_tests::dataset::{assert_same, assert_same_after_migrate, cluster_dataset, dataset, fill};
use balas_tests::load::{Acknowledged, Load, Router};
use balas_tests::replication::assert_resumes_with_expired_key;
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::time::Duration;

/// The `cluster-node-timeout` that `Cluster::start` sets.
const NODE_TIMEOUT: Duration = Duration::from_millis(2000);

/// Returns a key `name{n}` whose slot is served by this node.
fn key_of(cluster: &Cluster, owner: usize, name: &str) -> String {
    let mut keys = (0..).map(|n| format!("{name}{{{n}}}"));
    keys.find(|key| cluster.owner_of(key) == owner).expect("every node has slots")
}

/// Returns a key `name{n}` that is served by node 0, but has another slot than `key`.
fn key_of_other_slot(cluster: &Cluster, name: &str, key: &str) -> String {
    let mut keys = (0..).map(|n| format!("{name}{{{n}}}"));
    let fits = |other: &String| cluster.owner_of(other) == 0 && slot_of(other) != slot_of(key);
    keys.find(fits).expect("node 0 has several slots")
}

fn slot_of(key: &str) -> u16 {
    protocol::slot_of(key.as_bytes()).get()
}

#[test]
fn a_cluster_client_reads_all_keys_from_masters_and_replicas() {
    use redis::Commands;
    use redis::cluster::ClusterClient;
    let cluster = Cluster::of_six(&NO_TIMEOUT);
    let urls = || cluster.nodes.iter().map(|node| format!("redis://{}/", node.address()));
    let client = ClusterClient::new(urls()).expect("valid addresses");
    let mut connection = client.get_connection().expect("a cluster");
    for n in 0..1000 {
        let _: () = connection.set(format!("key:{n}"), n).expect("written");
    }
    for n in 0..1000 {
        assert_eq!(connection.get::<_, i64>(format!("key:{n}")), Ok(n));
    }
    assert_eq!(cluster_dataset(&cluster).len(), 1000);
    for n in 0..3 {
        assert!(
            cluster.nodes[n].call(&["DBSIZE"]).as_i64() > Some(250),
            "each master has a third of the keys"
        );
        wait_until("the replica has all keys of its master", SOON, || {
            cluster.nodes[n].call(&["DBSIZE"]) == cluster.nodes[n + 3].call(&["DBSIZE"])
        });
    }
    let reader = ClusterClient::builder(urls())
        .read_routing_strategy(redis::cluster_read_routing::RandomReplicaStrategy)
        .build()
        .expect("valid addresses");
    assert_eq!(reader.get_connection().expect("a cluster").get::<_, i64>("key:7"), Ok(7));
}

/// Redis' own tests use such a timeout. Leases would end before they can be renewed.
#[test]
fn a_node_timeout_of_one_millisecond_is_possible() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-node-timeout 1"]);
    cluster.form(3);
    let key = key_of(&cluster, 0, "key");
    wait_until("all nodes serve clients", SOON, || {
        let states = cluster.nodes.iter().map(|node| node.info("cluster_state"));
        states.eq(["ok"; 3]) && cluster.nodes[0].ask(&["SET", &key, "value"]) == "OK"
    });
}

#[test]
fn after_a_change_of_its_port_a_node_stays_in_the_cluster() {
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &[]);
    cluster.form(3);
    let (old, new) = (cluster.nodes[1].port, free_port());
    cluster.nodes[1].ok(&["CONFIG", "SET", "port", &new.to_string()]);
    cluster.nodes[1].port = new;
    // The port of the cluster bus does not change.
    let address = format!(" 127.0.0.1:{new}@{} ", old + 10_000);
    wait_until("all nodes know the new port", SOON, || {
        cluster.nodes.iter().all(|node| node.ask(&["CLUSTER", "NODES"]).contains(&address))
    });
    // A restarted node has to connect to the changed one.
    cluster.nodes[2].restart();
    cluster.wait_ok();
}

#[test]
fn commands_on_the_wrong_node_are_answered_with_moved() {
    let cluster = Cluster::of_six(&NO_TIMEOUT);
    let [here, there, replica] = [&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[3]];
    let (mine, theirs) = (key_of(&cluster, 0, "a"), key_of(&cluster, 1, "b"));
    let moved = |key: &str, to: &Server| format!("-MOVED {} {}", slot_of(key), to.address());

    here.ok(&["SET", &mine, "1"]);
    assert_eq!(here.ask(&["GET", &theirs]), moved(&theirs, there));
    assert_eq!(
        here.ask(&["MSET", &mine, "1", &theirs, "2"]),
        "-CROSSSLOT Keys in request don't hash to the same slot"
    );

    let mut client = here.client();
    client.ok(&["MULTI"]);
    assert_eq!(client.ask(&["SET", &theirs, "2"]), moved(&theirs, there));
    assert_eq!(client.ask(&["EXEC"]), "-EXECABORT Transaction discarded because of previous errors.");
    assert_eq!(client.ask(&["SELECT", "1"]), "-ERR SELECT is not allowed in cluster mode");
    let other = key_of_other_slot(&cluster, "other", &mine);
    for queued in [[["SET", &mine, "2"], ["SET", &other, "2"]], [["DEL", &mine, &mine], ["SET", &other, "2"]]]
    {
        client.ok(&["MULTI"]);
        queued.iter().for_each(|argv| assert_eq!(client.ask(argv), "QUEUED"));
        assert_eq!(client.ask(&["EXEC"]), "-CROSSSLOT Keys in request don't hash to the same slot");
        assert_eq!(client.ask(&["GET", &mine]), "1");
    }

    let mut client = here.client();
    for shard in ["SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE"] {
        let argv = [shard, &theirs, "x"];
        let argv = if shard == "SPUBLISH" { &argv[..] } else { &argv[..2] };
        assert_eq!(
            client.ask(argv),
            moved(&theirs, there),
            "{shard}: shard channels belong to slots, as keys do"
        );
    }
    assert_eq!(
        client.ask(&["SSUBSCRIBE", &mine, &theirs]),
        "-CROSSSLOT Keys in request don't hash to the same slot"
    );
    client.ok(&["MULTI"]);
    assert_eq!(client.ask(&["SPUBLISH", &theirs, "x"]), moved(&theirs, there));
    assert_eq!(client.ask(&["EXEC"]), "-EXECABORT Transaction discarded because of previous errors.");
    assert_eq!(client.ask(&["SPUBLISH", &mine, "x"]), "0");
    assert_eq!(client.ask(&["SSUBSCRIBE", &mine]), format!("ssubscribe\n{mine}\n1"));

    wait_until("the replica has the key", SOON, || replica.call(&["DBSIZE"]).as_i64() == Some(1));
    let mut client = replica.client();
    assert_eq!(client.ask(&["GET", &mine]), moved(&mine, here));
    client.ok(&["READONLY"]);
    assert_eq!(client.ask(&["GET", &mine]), "1");
    assert_eq!(client.ask(&["GET", &theirs]), moved(&theirs, there));
    assert_eq!(client.ask(&["SET", &mine, "2"]), moved(&mine, here));
    client.ok(&["READWRITE"]);
    assert_eq!(client.ask(&["GET", &mine]), moved(&mine, here));
}

#[test]
fn while_a_slot_is_migrated_commands_on_moved_keys_are_answered_with_ask() {
    let cluster = Cluster::of_six(&NO_TIMEOUT);
    let [from, to] = [&cluster.nodes[0], &cluster.nodes[1]];
    let key = key_of(&cluster, 0, "x");
    let tag = &key[1..];
    let [first, second, third] = ["first", "second", "third"].map(|name| format!("{name}{tag}"));
    let slot = slot_of(&key).to_string();
    from.ok(&["SET", &first, "1"]);
    from.ok(&["SET", &second, "2"]);
    from.ok(&["SET", &third, "3"]);
    start_migration(slot_of(&key), from, to);

    let ask = format!("-ASK {slot} {}", to.address());
    let moved = format!("-MOVED {slot} {}", from.address());
    const TRY_AGAIN: &str = "-TRYAGAIN Multiple keys request during rehashing of slot";
    assert_eq!(from.ask(&["GET", &first]), "1");
    assert_eq!(from.ask(&["GET", &key]), ask);
    assert_eq!(from.ask(&["SET", &key, "new"]), ask);
    assert_eq!(to.ask(&["SET", &key, "new"]), moved);

    let port = to.port.to_string();
    from.ok(&["MIGRATE", "127.0.0.1", &port, &first, "0", "1000"]);
    assert_eq!(from.ask(&["GET", &first]), ask);
    assert_eq!(from.ask(&["MGET", &first, &second]), TRY_AGAIN);
    let mut client = from.client();
    client.ok(&["MULTI"]);
    assert_eq!(client.ask(&["GET", &third]), "QUEUED");
    let mut of_two = from.client();
    for argv in [&["MULTI"][..], &["SET", &second, "new"], &["GET", &third]] {
        of_two.ask(argv);
    }
    assert_eq!(from.ask(&["DEL", &third]), "1");
    assert_eq!(client.ask(&["EXEC"]), ask, "a transaction is redirected like a command");
    assert_eq!(client.ask(&["EXEC"]), "-ERR EXEC without MULTI");
    assert_eq!(of_two.ask(&["EXEC"]), TRY_AGAIN, "one key is here, the other one has moved");
    assert_eq!(of_two.ask(&["GET", &second]), "2");
    for argv in [&["MULTI"][..], &["SET", &second, "new"]] {
        of_two.ask(argv);
    }
    let mut client = to.client();
    client.ok(&["ASKING"]);
    assert_eq!(client.ask(&["GET", &first]), "1");
    assert_eq!(client.ask(&["GET", &first]), moved, "ASKING is valid for one command");
    for command in ["no-such-command", "PING"] {
        client.ask(&["ASKING"]);
        client.ask(&[command]);
        assert_eq!(client.ask(&["GET", &first]), moved, "also after {command}");
    }
    for argv in [&["ASKING"][..], &["WATCH", &first], &["ASKING"], &["MULTI"]] {
        client.ok(argv);
    }
    for argv in [&["SET", &key, "new"][..], &["INCRBY", &key, "x"], &["GET", &key]] {
        assert_eq!(client.ask(argv), "QUEUED", "ASKING is valid for one transaction");
    }
    assert_eq!(client.ask(&["EXEC"]), "OK\n-ERR value is not an integer or out of range\nnew");
    assert_eq!(client.ask(&["GET", &key]), moved, "ASKING ends with the transaction");
    client.ok(&["ASKING"]);
    assert_eq!(client.ask(&["DEL", &key]), "1");
    client.ok(&["ASKING"]);
    assert_eq!(client.ask(&["EXISTS", &key, &key]), "0", "the same key twice needs no TRYAGAIN");
    client.ok(&["ASKING"]);
    assert_eq!(client.ask(&["MGET", &first, &second]), TRY_AGAIN);

    from.ok(&["MIGRATE", "127.0.0.1", &port, "", "0", "1000", "KEYS", &second]);
    for node in [to, from, &cluster.nodes[2]] {
        node.ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &to.id()]);
    }
    assert_eq!(
        of_two.ask(&["EXEC"]),
        format!("-MOVED {slot} {}", to.address()),
        "the slot has moved since the command was queued"
    );
    assert_eq!(to.ask(&["MGET", &first, &second]), "1\n2");
    assert_eq!(from.ask(&["GET", &first]), format!("-MOVED {slot} {}", to.address()));
    cluster.wait_ok();
}

#[test]
fn a_cluster_with_missing_slots_serves_the_commands_that_its_settings_allow() {
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &[]);
    cluster.form(3);
    let (mine, lost) = (key_of(&cluster, 0, "a"), key_of(&cluster, 1, "b"));
    cluster.nodes[0].ok(&["SET", &mine, "1"]);
    let gone = cluster.nodes[1].address();
    cluster.nodes[1].kill();
    let survivors = [0, 2];
    let state = |cluster: &Cluster, n: usize| cluster.nodes[n].info("cluster_state");
    wait_until("full coverage is required", SOON, || survivors.iter().all(|&n| state(&cluster, n) == "fail"));
    let node = &cluster.nodes[0];
    assert_eq!(node.ask(&["GET", &mine]), "-CLUSTERDOWN The cluster is down");
    node.ok(&["CONFIG", "SET", "cluster-allow-reads-when-down", "yes"]);
    assert_eq!(node.ask(&["GET", &mine]), "1");
    let only_reads = "-CLUSTERDOWN The cluster is down and only accepts read commands";
    assert_eq!(node.ask(&["SET", &mine, "2"]), only_reads);
    node.ok(&["CONFIG", "SET", "cluster-allow-reads-when-down", "no"]);

    for n in survivors {
        cluster.nodes[n].ok(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    }
    wait_until("the rest is served", SOON, || survivors.iter().all(|&n| state(&cluster, n) == "ok"));
    let node = &cluster.nodes[0];
    node.ok(&["SET", &mine, "2"]);
    assert_eq!(node.ask(&["GET", &lost]), format!("-MOVED {} {gone}", slot_of(&lost)));

    // One of three masters is a minority. It stops serving even if no full coverage is required.
    cluster.nodes[2].kill();
    wait_until("a minority does not serve", SOON, || state(&cluster, 0) == "fail");
    assert_eq!(cluster.nodes[0].ask(&["SET", &mine, "3"]), "-CLUSTERDOWN The cluster is down");
    cluster.nodes[1].restart();
    cluster.nodes[2].restart();
    for node in &cluster.nodes[1..3] {
        node.ok(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    }
    cluster.wait_ok();
    assert_eq!(cluster.nodes[0].ask(&["GET", &mine]), "2");
}

/// Moves a slot with all its keys, three at a time.
fn move_slot(slot: u16, from: &Server, to: &Server) {
    start_migration(slot, from, to);
    let (slot, port) = (slot.to_string(), to.port.to_string());
    loop {
        let keys = from.call(&["CLUSTER", "GETKEYSINSLOT", &slot, "3"]).texts();
        if keys.is_empty() {
            break;
        }
        let mut argv = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
        argv.extend(keys.iter().map(String::as_str));
        let reply = from.ask(&argv);
        assert!(reply == "OK" || reply == "NOKEY", "{reply}");
    }
    to.ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &to.id()]);
    from.ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &to.id()]);
}

#[test]
fn blocked_clients_are_unblocked_when_the_slot_of_their_key_has_moved() {
    let cluster = Cluster::of_six(&NO_TIMEOUT);
    let key = key_of(&cluster, 0, "queue");
    let kept = key_of_other_slot(&cluster, "kept", &key);
    let (from, to) = (&cluster.nodes[0], &cluster.nodes[1]);
    let wait_for_blocked = |count: i64| {
        wait_until("the clients are blocked", SOON, || from.info_number("blocked_clients") == count);
    };
    let (mut moved, mut stays) = (from.client(), from.client());
    moved.send(&["BLPOP", &key, "0"]);
    stays.send(&["BZPOPMIN", &kept, "0"]);
    wait_for_blocked(2);
    move_slot(slot_of(&key), from, to);
    assert_eq!(moved.receive().to_string(), format!("-MOVED {} {}", slot_of(&key), to.address()));
    wait_for_blocked(1);
    from.call(&["ZADD", &kept, "1", "m"]);
    assert_eq!(stays.receive().items().len(), 3);
    // A master that becomes a replica unblocks all clients.
    stays.send(&["BZPOPMIN", &kept, "0"]);
    wait_for_blocked(1);
    cluster.nodes[3].ok(&["CLUSTER", "FAILOVER"]);
    let reply = stays.receive().to_string();
    assert!(reply.starts_with("-MOVED "), "{reply}");
}

/// The script has locked slots when the next key is checked, which must not cause a deadlock.
#[test]
fn scripts_can_access_only_the_keys_of_a_migrating_slot_that_have_not_moved() {
    const NOT_HERE: &str = "-ERR Script attempted to access a non local key in a cluster node";
    let cluster = Cluster::of_six(&NO_TIMEOUT);
    let (from, to) = (&cluster.nodes[0], &cluster.nodes[1]);
    let key = key_of(&cluster, 0, "moving");
    let (absent, slot) = (format!("absent:{key}"), slot_of(&key).to_string());
    let other = key_of_other_slot(&cluster, "other", &key);
    from.ok(&["SET", &key, "here"]);
    start_migration(slot_of(&key), from, to);
    let twice = "redis.call('get',ARGV[1]) redis.call('get',ARGV[2]) return redis.call('get',ARGV[2])";
    for keys in [&["0"][..], &["1", &other], &["1", &key]] {
        for order in [[&other, &key], [&key, &key]] {
            let argv = [&["EVAL", twice], keys, &order.map(String::as_str)].concat();
            assert_eq!(from.ask(&argv), "here", "{argv:?}");
        }
    }
    for script in ["return redis.call('get',ARGV[1])", "return redis.call('set',ARGV[1],'value')"] {
        for keys in [&["0"][..], &["1", &other], &["1", &key]] {
            let reply = from.ask(&[&["EVAL", script], keys, &[absent.as_str()]].concat());
            assert!(reply.starts_with(NOT_HERE), "{reply}");
        }
    }
    assert_eq!(from.call(&["CLUSTER", "COUNTKEYSINSLOT", &slot]).as_i64(), Some(1));
    let mut client = to.client();
    client.ok(&["ASKING"]);
    client.ok(&["EVAL", "return redis.call('set',KEYS[1],'value')", "1", &absent]);
    // Shard channels belong to slots, as keys do.
    let channel = key_of(&cluster, 1, "channel");
    let reply = from.ask(&["EVAL", "return redis.call('spublish',ARGV[1],'x')", "0", &channel]);
    assert!(reply.starts_with(NOT_HERE), "{reply}");
}

#[test]
fn no_write_is_lost_while_slots_are_migrated_under_load() {
    let cluster = Cluster::of_six(&[]);
    let mut router = Router::new(cluster.ports());
    fill("kept", 5, |key, argv| router.call(key, argv));
    let before = cluster_dataset(&cluster);
    assert_eq!(before.len(), 5 * 14);

    let load = Load::start(cluster.ports(), "load", Acknowledged::ByReply);
    load.wait_for_more(500);
    // Slots with keys of the load, and those of the keys in `before`. One after the other, without waiting until all
    // nodes know the new owner.
    let of_load = (0..60).map(|n| format!("load:{n}"));
    for key in of_load.chain((0..5).map(|n| format!("{{kept{n}}}:int"))) {
        let from = cluster.owner_of(&key);
        move_slot(slot_of(&key), &cluster.nodes[from], &cluster.nodes[(from + 1) % 3]);
    }
    cluster.wait_ok();
    cluster.reshard("all", 2, 600);
    load.wait_for_more(200);
    let report = load.stop();
    report.assert_no_failure();
    report.assert_nothing_lost(&cluster);
    assert!(report.moved > 0, "the load was redirected");
    let mut after = cluster_dataset(&cluster);
    after.retain(|key, _| !key.starts_with("load:"));
    assert_same_after_migrate("moved keys", &before, &after);
    for n in 0..3 {
        wait_until("the replicas have all keys", SOON, || {
            cluster.nodes[n].call(&["DBSIZE"]) == cluster.nodes[n + 3].call(&["DBSIZE"])
        });
    }
}

#[test]
fn a_failover_after_a_crash_loses_no_write_that_the_replica_had() {
    let mut cluster = Cluster::of_six(&[]);
    let loads: Vec<Load> =
        (0..3).map(|n| Load::start(cluster.ports(), &format!("load{n}"), Acknowledged::ByReplica)).collect();
    loads.iter().for_each(|load| load.wait_for_more(300));
    cluster.nodes[0].kill();
    let took = cluster.wait_promoted(3, SOON);
    println!("promoted after {took:?}");
    wait_until("the cluster is ok again", SOON, || {
        cluster.running().all(|node| node.info("cluster_state") == "ok")
    });
    // Writes to this shard are not acknowledged now, because it has no replica.
    let reports: Vec<_> = loads.into_iter().map(Load::stop).collect();
    reports.iter().for_each(|report| report.assert_nothing_lost(&cluster));

    cluster.nodes[0].restart();
    cluster.wait_ok();
    assert!(!cluster.nodes[0].is_master(), "a restarted master becomes a replica");
    assert_eq!(cluster.nodes[0].myself().master, cluster.nodes[3].id());
    let [replica, master] = [0, 3].map(|n: usize| dataset(&mut cluster.nodes[n].client()));
    assert_same("the restarted node", &master, &replica);
    // Another failover back to the first master.
    let load = Load::start(cluster.ports(), "again", Acknowledged::ByReplica);
    load.wait_for_more(100);
    cluster.nodes[3].kill();
    cluster.wait_promoted(0, SOON);
    cluster.nodes[3].restart();
    cluster.wait_ok();
    load.wait_for_more(100);
    load.stop().assert_nothing_lost(&cluster);
}

#[test]
fn a_manual_failover_loses_no_write() {
    let cluster = Cluster::of_six(&[]);
    let full_syncs = || cluster.nodes.iter().map(|node| node.info_number("sync_full")).sum::<i64>();
    let before = full_syncs();
    let load = Load::start(cluster.ports(), "load", Acknowledged::ByReply);
    load.wait_for_more(300);
    // The old master hands over all writes, including those that no replica had acknowledged.
    for (replica, master) in [(3, 0), (0, 3), (4, 1)] {
        cluster.nodes[replica].ok(&["CLUSTER", "FAILOVER"]);
        cluster.wait_promoted(replica, Duration::from_secs(5));
        cluster.wait_ok();
        assert!(!cluster.nodes[master].is_master());
        load.wait_for_more(100);
    }
    load.stop().assert_nothing_lost(&cluster);

    assert_eq!(full_syncs(), before, "the old masters need only partial syncs");
    for (how, replica) in [("FORCE", 5), ("TAKEOVER", 2)] {
        let epoch = cluster.nodes[replica].info_number("cluster_current_epoch");
        cluster.nodes[replica].ok(&["CLUSTER", "FAILOVER", how]);
        cluster.wait_promoted(replica, Duration::from_secs(5));
        cluster.wait_ok();
        assert!(cluster.nodes[replica].info_number("cluster_my_epoch") > epoch, "{how}");
    }
    assert_eq!(
        cluster.nodes[2].ask(&["CLUSTER", "FAILOVER"]),
        "-ERR You should send CLUSTER FAILOVER to a replica"
    );
}

#[test]
fn failover_takeover_works_without_any_master() {
    let mut cluster = Cluster::of_six(&[]);
    let key = key_of(&cluster, 0, "a");
    cluster.nodes[0].ok(&["SET", &key, "1"]);
    assert_eq!(cluster.nodes[0].info_number("connected_slaves"), 1);
    wait_until("the replica has the key", SOON, || cluster.nodes[3].call(&["DBSIZE"]).as_i64() == Some(1));
    (0..3).for_each(|n| cluster.nodes[n].kill());
    // There is no majority that could vote.
    for node in &cluster.nodes[3..6] {
        node.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    }
    cluster.wait_ok();
    assert_eq!(cluster.nodes[3].ask(&["GET", &key]), "1");
    (0..3).for_each(|n| cluster.nodes[n].restart());
    cluster.wait_ok();
    assert!((0..3).all(|n| !cluster.nodes[n].is_master()), "a restarted master becomes a replica");
}

#[test]
fn a_paused_master_is_replaced_and_becomes_a_replica_when_it_continues() {
    let cluster = Cluster::of_six(&[]);
    let load = Load::start(cluster.ports(), "load", Acknowledged::ByReplica);
    load.wait_for_more(300);
    cluster.nodes[1].pause();
    // Connections to it are not refused, so only the timeout shows that it has failed.
    let took = cluster.wait_promoted(4, 2 * NODE_TIMEOUT + Duration::from_secs(4));
    assert!(took >= NODE_TIMEOUT / 2, "too early: {took:?}");
    cluster.nodes[1].resume();
    cluster.wait_ok();
    assert!(!cluster.nodes[1].is_master());
    assert_eq!(cluster.nodes[1].myself().master, cluster.nodes[4].id());
    load.wait_for_more(100);
    load.stop().assert_nothing_lost(&cluster);
}

/// While the master is paused, writes of its clients wait in the sockets. It reads them after its replica was promoted.
#[test]
fn a_master_that_continues_after_a_failover_redirects_waiting_writes() {
    let cluster = Cluster::of_six(&[]);
    let key = key_of(&cluster, 1, "late");
    let (old, new) = (&cluster.nodes[1], &cluster.nodes[4]);
    let mut clients: Vec<_> = (0..10).map(|_| old.accepted_client()).collect();
    old.pause();
    clients.iter_mut().for_each(|client| client.send(&["SET", &key, "late"]));
    cluster.wait_promoted(4, 2 * NODE_TIMEOUT + Duration::from_secs(4));
    new.ok(&["SET", &key, "new"]);
    old.resume();
    let moved = format!("-MOVED {} {}", slot_of(&key), new.address());
    for client in &mut clients {
        assert_eq!(client.receive().to_string(), moved);
    }
    assert_eq!(new.ask(&["GET", &key]), "new");
}

/// A master needs the support of a majority to accept writes. Masters that were reset have new IDs, so they grant nothing
/// under their old IDs, and no node finds that the old IDs fail.
#[test]
fn writes_do_not_wait_forever_when_most_masters_were_reset() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &[]);
    cluster.form(3);
    let left = &cluster.nodes[0];
    let key = key_of(&cluster, 0, "left");
    cluster.nodes[1..].iter().for_each(|node| node.ok(&["CLUSTER", "RESET", "HARD"]));
    wait_until("the node finds that the cluster is down", SOON, || {
        left.ok(&["FLUSHALL"]);
        left.info("cluster_state") == "fail"
    });
    assert_eq!(left.ask(&["SET", &key, "1"]), "-CLUSTERDOWN The cluster is down");
    left.ok(&["FLUSHALL"]);
}

/// WAIT writes a REPLCONF GETACK to the replication stream. This must not delay the end of the stream, for which the
/// replica waits.
#[test]
fn a_manual_failover_succeeds_while_clients_use_wait() {
    let directives =
        ["enable-debug-command yes", "cluster-node-timeout 15000", "cluster-manual-failover-timeout 60000"];
    let cluster = Cluster::start(&[Kind::Balas; 2], &directives);
    cluster.form(1);
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[1]);
    master.ok(&["SET", "a", "1"]);
    wait_until("the replica has the key", SOON, || replica.call(&["DBSIZE"]).as_i64() == Some(1));
    // The replica learns the master's final offset at once, and reaches it after the sleep.
    let mut client = replica.client();
    client.send_all(&[&["CLUSTER", "FAILOVER"][..], &["DEBUG", "SLEEP", "0.3"]]);
    // If the stream stalled, it would do so until the failover timeout, which is longer than this wait.
    wait_until("the replica has taken over", SOON, || {
        master.call(&["WAIT", "9", "5"]);
        !master.is_master()
    });
    cluster.wait_ok();
    assert!(replica.is_master());
}

#[test]
fn clients_are_notified_of_deleted_keys_when_a_node_loses_their_slot() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &NO_TIMEOUT);
    cluster.form(2);
    let (old, new) = (&cluster.nodes[0], &cluster.nodes[1]);
    let key = key_of(&cluster, 0, "cached");
    old.ok(&["SET", &key, "old"]);
    let [mut reader, mut listener, mut watcher] = [(); 3].map(|()| old.client());
    for (client, mode) in [(&mut reader, "NOLOOP"), (&mut listener, "BCAST")] {
        client.call(&["HELLO", "3"]);
        client.ok(&["CLIENT", "TRACKING", "ON", mode]);
    }
    assert_eq!(reader.ask(&["GET", &key]), "old");
    watcher.ok(&["WATCH", &key]);
    // The new owner claims the slot with a greater epoch, and the old one deletes the keys of the slot.
    let slot = slot_of(&key).to_string();
    new.ok(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &old.id()]);
    new.ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &new.id()]);
    new.ask(&["CLUSTER", "BUMPEPOCH"]);
    for client in [&mut reader, &mut listener] {
        assert_eq!(client.receive().to_string(), format!("invalidate\n{key}"));
    }
    for (command, reply) in [("MULTI", "OK"), ("PING", "QUEUED"), ("EXEC", "-1")] {
        assert_eq!(watcher.ask(&[command]), reply, "{command}");
    }
}

#[test]
fn a_failed_migrate_keeps_the_key() {
    let mut cluster = Cluster::of_six(&[]);
    let key = key_of(&cluster, 0, "a");
    cluster.nodes[0].ok(&["SET", &key, "1"]);
    let to = &cluster.nodes[1];
    let migrate = |to: u16, options: &[&str]| {
        let port = to.to_string();
        let mut argv = vec!["MIGRATE", "127.0.0.1", &port, &key, "0", "500"];
        argv.extend(options);
        cluster.nodes[0].ask(&argv)
    };
    let slot = slot_of(&key).to_string();
    // The target is not importing the slot.
    let refused = migrate(to.port, &[]);
    assert!(refused.starts_with("-ERR Target instance replied with error: MOVED"), "{refused}");
    to.ok(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &cluster.nodes[0].id()]);
    assert_eq!(migrate(to.port, &["COPY"]), "OK");
    assert_eq!(
        migrate(to.port, &[]),
        "-ERR Target instance replied with error: BUSYKEY Target key name already exists."
    );
    assert_eq!(cluster.nodes[0].ask(&["GET", &key]), "1");
    assert_eq!(migrate(to.port, &["REPLACE"]), "OK");
    assert_eq!(migrate(to.port, &[]), "NOKEY");
    cluster.nodes[0].ok(&["SET", &key, "2"]);
    cluster.nodes[1].pause();
    let error = "-IOERR error or timeout reading to target instance";
    assert_eq!(migrate(cluster.nodes[1].port, &[]), error);
    cluster.nodes[1].resume();
    let port = cluster.nodes[1].port.to_string();
    cluster.nodes[1].kill();
    let reply = cluster.nodes[0].ask(&["MIGRATE", "127.0.0.1", &port, &key, "0", "500"]);
    assert!(reply.starts_with("-IOERR error or timeout"), "{reply}");
    assert_eq!(cluster.nodes[0].ask(&["GET", &key]), "2");
}

#[test]
fn migrate_does_not_retry_after_a_timeout() {
    for kind in balas_tests::server::both() {
        let source = Server::start(kind, &[]);
        let target = Server::start(kind, &[]);
        let migrate =
            |timeout_ms| source.ask_line(&format!("MIGRATE 127.0.0.1 {} k 0 {timeout_ms} COPY", target.port));
        source.ok(&["SET", "k", "v"]);
        assert_eq!(migrate(60_000), "OK");
        target.ok(&["CLIENT", "PAUSE", "600000", "WRITE"]);
        let connections = || target.info_number("total_connections_received");
        let first = connections();
        let before = connections();
        assert_eq!(migrate(100), "-IOERR error or timeout reading to target instance");
        assert_eq!(connections() - before, before - first, "only INFO may have connected");
    }
}

/// -2 drops all messages, -1 none, and other numbers those of a type.
#[test]
fn debug_drop_cluster_packet_filter_drops_received_messages() {
    let cluster = Cluster::of_six(&["enable-debug-command yes", "cluster-replica-no-failover yes"]);
    cluster.wait_ok();
    let filtered = &cluster.nodes[5];
    // Both flags come from one reply, because `fail?` can turn into `fail` between two.
    let is_reported = || {
        let id = filtered.id();
        cluster.nodes[0]
            .view()
            .into_iter()
            .any(|line| line.id == id && (line.has("fail") || line.has("fail?")))
    };
    let received = || filtered.info_number("cluster_stats_messages_received");
    // Otherwise it connects again after each node timeout, and its first ping is a sign of life.
    filtered.ok(&["CONFIG", "SET", "cluster-node-timeout", "600000"]);
    filtered.ok(&["DEBUG", "DROP-CLUSTER-PACKET-FILTER", "-2"]);
    wait_until("another node reports a failure", SOON, is_reported);
    let before = received();
    wait_until("dropped messages are counted, as in stock", SOON, || received() > before);
    assert!(is_reported());
    filtered.ok(&["DEBUG", "DROP-CLUSTER-PACKET-FILTER", "-1"]);
    wait_until("no failure is reported", SOON, || !is_reported());
    cluster.wait_ok();
}

#[test]
fn a_restarted_replica_leaves_expired_keys_to_its_master() {
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &["enable-debug-command yes"]);
    cluster.form(1);
    let [master, replica] = &mut cluster.nodes[..] else { unreachable!("two nodes") };
    assert_resumes_with_expired_key(master, replica);
}
