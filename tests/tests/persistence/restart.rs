//! Servers that are killed or shut down and started again must have all data that they promised to have on disk.

use balas_tests::cluster::Cluster;
use balas_tests::dataset::{assert_same, dataset, fill_server};
use balas_tests::dir::TempDir;
use balas_tests::load::{Acknowledged, Load, LoadReport, Write, missing};
use balas_tests::replication::assert_replicates;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, now, wait_until};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The writes of so much time may be lost with `appendfsync everysec`.
const EVERYSEC: Duration = Duration::from_secs(1);

const AOF: [&str; 2] = ["appendonly yes", "appendfsync everysec"];

#[test]
fn a_cluster_recovers_after_all_nodes_were_killed_under_load() {
    let mut cluster = Cluster::of_six(&AOF);
    let loads: Vec<Load> =
        (0..2).map(|n| Load::start(cluster.ports(), &format!("load{n}"), Acknowledged::ByReply)).collect();
    loads.iter().for_each(|load| load.wait_for_more(500));
    let begun = now();
    wait_until("many writes are older than a second", SOON, || begun.elapsed() > 2 * EVERYSEC);
    let killed = now();
    cluster.nodes.iter_mut().for_each(Server::kill);
    let reports: Vec<LoadReport> = loads.into_iter().map(Load::stop).collect();
    cluster.nodes.iter_mut().for_each(Server::restart);
    cluster.wait_ok();
    for report in reports {
        let synced = report.writes.into_iter().filter(|write| write.at + EVERYSEC < killed);
        let synced: Vec<Write> = synced.collect();
        assert!(synced.len() > 500);
        assert_eq!(missing(&cluster, &synced), Vec::<String>::new());
    }
    // The cluster accepts writes again, and replicates them.
    let load = Load::start(cluster.ports(), "after", Acknowledged::ByReplica);
    load.wait_for_more(100);
    load.stop().assert_no_failure();
}

/// The nodes.conf of the later ones says that the earlier ones have failed.
#[test]
fn masters_that_were_stopped_one_after_the_other_serve_soon_after_the_restart() {
    const NODE_TIMEOUT: &str = "cluster-node-timeout 10000";
    let mut cluster = Cluster::start(&[Kind::Balas; 3], &[NODE_TIMEOUT]);
    cluster.form(3);
    let first = cluster.nodes[0].id();
    cluster.nodes[0].terminate();
    wait_until("the other nodes report the failure", SOON, || {
        cluster.running().all(|node| node.view().iter().any(|line| line.id == first && line.has("fail")))
    });
    for node in &mut cluster.nodes[1..] {
        node.terminate();
    }
    let started = now();
    cluster.nodes.iter_mut().for_each(Server::launch);
    cluster.nodes.iter_mut().for_each(Server::wait_until_ready);
    cluster.wait_ok();
    assert!(started.elapsed() < Duration::from_secs(8), "{:?}", started.elapsed());
}

#[test]
fn a_node_continues_while_nodes_conf_cannot_be_saved() {
    let dir = TempDir::new();
    let [conf, away] = ["conf", "away"].map(|name| dir.join(name));
    fs::create_dir(&conf).expect("a new folder");
    let directive = format!("cluster-config-file {}/nodes.conf", conf.display());
    let mut node = Server::start(Kind::Balas, &["cluster-enabled yes", &directive]);
    fs::rename(&conf, &away).expect("renamed");
    node.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    node.ok(&["CLUSTER", "SET-CONFIG-EPOCH", "7"]);
    wait_until("the node serves its slots", SOON, || node.ask(&["SET", "a", "1"]) == "OK");
    wait_until("the save has failed", SOON, || node.log().contains("Can't update cluster config file."));
    fs::rename(&away, &conf).expect("renamed back");
    wait_until("the file is saved", SOON, || {
        fs::read_to_string(conf.join("nodes.conf")).is_ok_and(|text| text.contains(" 7 connected 0-16383"))
    });
    node.kill();
    node.restart();
    assert_eq!(node.myself().epoch, 7);
}

#[test]
fn the_files_of_bgsave_save_and_a_shutdown_are_loaded() {
    let mut node = Server::start(Kind::Balas, &[]);
    fill_server(&mut node.client(), "kept", 30);
    let kept = dataset(&mut node.client());
    assert_eq!(node.ask(&["BGSAVE"]), "Background saving started");
    wait_until("the RDB file is saved", SOON, || {
        node.info("rdb_bgsave_in_progress") == "0" && node.dir.join("dump.rdb").exists()
    });
    assert_eq!(node.info("rdb_last_bgsave_status"), "ok");
    node.ok(&["SET", "after the snapshot", "1"]);
    node.kill();
    node.restart();
    assert_same("loaded", &kept, &dataset(&mut node.client()));

    node.ok(&["SET", "more", "1"]);
    node.ok(&["SAVE"]);
    node.kill();
    node.restart();
    assert_eq!(node.ask(&["GET", "more"]), "1");
    node.ok(&["CONFIG", "SET", "save", "3600 1"]);
    node.ok(&["SET", "more", "2"]);
    node.restart();
    assert_eq!(node.ask(&["GET", "more"]), "2");
}

#[test]
fn a_snapshot_contains_large_values_as_they_were_when_it_began() {
    const FILL: &str = "redis.call('SETBIT', 'string', 3e7, 1) \
        for i = 1, 20000 do \
            redis.call('HSET', 'hash', 'field' .. i, i) redis.call('SADD', 'set', 'member' .. i) \
            redis.call('ZADD', 'zset', i, 'member' .. i) redis.call('RPUSH', 'list', 'element' .. i) \
            redis.call('XADD', 'stream', i, 'field', i) \
        end";
    let mut node = Server::start(Kind::Balas, &["enable-debug-command yes", "rdb-key-save-delay 10000000"]);
    node.ask(&["EVAL", FILL, "0"]);
    let digests = |node: &Server| -> Vec<String> {
        let of = |key: &str| format!("{key}: {}", node.ask(&["DEBUG", "DIGEST-VALUE", key]));
        ["string", "hash", "set", "zset", "list", "stream"].map(of).to_vec()
    };
    let at_begin = digests(&node);
    node.ask(&["BGSAVE"]);
    let changes = [
        "SETBIT string 7 1",
        "APPEND string end",
        "HSET hash field7 changed new 1",
        "SREM set member7",
        "ZINCRBY zset 0.5 member7",
        "LSET list 7 changed",
        "XDEL stream 7-0",
        "XADD stream * field changed",
    ];
    for command in changes {
        let reply = node.ask_line(command);
        assert!(!reply.contains("ERR"), "{command}: {reply}");
    }
    let changed = digests(&node);
    assert_eq!(node.info("rdb_bgsave_in_progress"), "1");
    node.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    wait_until("the RDB file is saved", SOON, || node.info("rdb_bgsave_in_progress") == "0");
    assert_eq!(digests(&node), changed);
    node.kill();
    node.restart();
    assert_eq!(digests(&node), at_begin);
}

/// Stock Redis accepts no connections while it loads the first megabytes. Some scripts wait only until the port is
/// open.
#[test]
fn a_client_that_connects_while_a_small_dataset_is_loaded_gets_no_error() {
    let mut node = Server::start(Kind::Balas, &["save 3600 1"]);
    for round in 0..20 {
        node.ok(&["SET", "round", &round.to_string()]);
        node.ok(&["SAVE"]);
        node.kill();
        node.launch();
        let begun = now();
        let mut client = loop {
            match Client::connect(node.port) {
                Ok(client) => break client,
                Err(error) => assert!(begun.elapsed() < SOON, "{error}"),
            }
        };
        assert_eq!(client.ask(&["GET", "round"]), round.to_string());
    }
}

#[test]
fn balas_loads_the_data_folder_of_a_stock_server() {
    for directives in [&["appendonly no"][..], &AOF, &["appendonly yes", "aof-use-rdb-preamble no"]] {
        let mut node = Server::start(Kind::Stock, directives);
        fill_server(&mut node.client(), "old", 10);
        if directives[0] == "appendonly no" {
            node.ok(&["SAVE"]);
        } else {
            rewrite_aof(&node);
            fill_server(&mut node.client(), "new", 10);
        }
        let kept = dataset(&mut node.client());
        node.restart_as(Kind::Balas);
        assert_same(directives[0], &kept, &dataset(&mut node.client()));
    }
}

/// The path of the incremental AOF file that is being written.
fn newest_increment(node: &Server) -> PathBuf {
    let dir = node.dir.join("appendonlydir");
    let files = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let increments = files.flatten().map(|file| file.path());
    let mut increments: Vec<PathBuf> =
        increments.filter(|path| path.extension().is_some_and(|extension| extension == "aof")).collect();
    increments.retain(|path| path.to_string_lossy().contains(".incr."));
    increments.sort();
    increments.pop().expect("an incremental file")
}

/// Waits until the last command in the AOF ends with this argument.
fn wait_until_written(node: &Server, end: &str) {
    wait_until("the command is written", SOON, || {
        let bytes = fs::read(newest_increment(node)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).lines().rfind(|line| !line.starts_with('#')) == Some(end)
    });
}

fn rewrite_aof(node: &Server) {
    start_rewrite(node);
    wait_until("the AOF is rewritten", SOON, || node.info("aof_rewrite_in_progress") == "0");
}

fn start_rewrite(node: &Server) {
    assert_eq!(node.ask(&["BGREWRITEAOF"]), "Background append only file rewriting started");
}

#[test]
fn an_incomplete_command_at_the_end_of_the_aof_is_ignored() {
    let mut node = Server::start(Kind::Balas, &AOF);
    fill_server(&mut node.client(), "kept", 5);
    let kept = dataset(&mut node.client());
    let long = "x".repeat(500);
    node.ok(&["SET", "last", &long]);
    wait_until_written(&node, &long);
    node.kill();
    let path = newest_increment(&node);
    let whole = fs::read(&path).expect("the AOF");
    let key = whole.windows(4).rposition(|window| window == b"last").expect("the last command");
    assert!(whole.len() - key > 500);
    for cut in [1, 2, 300, 503, 520] {
        fs::write(&path, &whole[..whole.len() - cut]).expect("written");
        node.restart();
        assert_same("without the incomplete command", &kept, &dataset(&mut node.client()));
        node.kill();
        fs::write(&path, &whole).expect("written");
    }
    node.restart();
    assert_eq!(node.ask(&["STRLEN", "last"]), "500");
    // The incomplete command is cut off, so that commands after it can be loaded.
    node.kill();
    fs::write(&path, &whole[..whole.len() - 300]).expect("written");
    node.restart();
    node.ok(&["SET", "after", "the restart"]);
    wait_until_written(&node, "the restart");
    node.kill();
    node.restart();
    assert_eq!(node.ask(&["GET", "after"]), "the restart");
    assert_eq!(node.ask(&["EXISTS", "last"]), "0");
}

#[test]
fn an_aof_rewrite_under_load_loses_no_write() {
    let mut node = Server::start(Kind::Balas, &AOF);
    fill_server(&mut node.client(), "kept", 20);
    let kept = dataset(&mut node.client());
    let load = Load::start(vec![node.port], "load", Acknowledged::ByReply);
    load.wait_for_more(200);
    for _ in 0..3 {
        start_rewrite(&node);
        load.wait_for_more(100);
        wait_until("the AOF is rewritten", SOON, || node.info("aof_rewrite_in_progress") == "0");
        assert_eq!(node.info("aof_last_bgrewrite_status"), "ok");
    }
    let report = load.stop();
    report.assert_no_failure();
    wait_until_written(&node, &report.writes.last().expect("there were writes").value);
    node.kill();
    node.restart();
    let mut all = dataset(&mut node.client());
    for write in &report.writes {
        let entry = all.remove(&write.key).unwrap_or_else(|| panic!("{} is missing", write.key));
        assert_eq!(entry.value.to_string(), write.value);
    }
    assert_same("keys from before the load", &kept, &all);
}

#[test]
fn after_a_full_sync_the_aof_of_a_replica_has_the_dataset_of_the_master() {
    let master = Server::start_for_replication(Kind::Stock, &[]);
    fill_server(&mut master.client(), "kept", 10);
    let mut replica = Server::start_for_replication(Kind::Balas, &AOF);
    fill_server(&mut replica.client(), "stale", 2);
    replica.replicate(master.port);
    replica.wait_until_linked();
    master.ok(&["SET", "last", "of the stream"]);
    wait_until("there is a new AOF", SOON, || {
        replica.info("aof_rewrite_in_progress") == "0" && replica.info_number("aof_rewrites") > 0
    });
    master.ok(&["SET", "very last", "of the stream"]);
    wait_until_written(&replica, "of the stream");
    wait_until("the replica has the write", SOON, || replica.ask(&["GET", "very last"]) == "of the stream");
    // An AOF that is created while another database is selected in the replication stream.
    let mut other = master.client();
    other.call(&["SELECT", "3"]);
    other.call(&["SET", "in three", "before"]);
    wait_until_written(&replica, "before");
    let rewrites = replica.info_number("aof_rewrites");
    start_rewrite(&replica);
    wait_until("the AOF is rewritten", SOON, || replica.info_number("aof_rewrites") > rewrites);
    other.call(&["SET", "in three", "and after"]);
    wait_until_written(&replica, "and after");
    let digest = master.ask(&["DEBUG", "DIGEST"]);
    // After the restart, it is a master with the dataset from its AOF.
    replica.kill();
    replica.restart();
    assert!(replica.is_master(), "redis.conf has no replicaof");
    assert_same("the AOF of the replica", &dataset(&mut master.client()), &dataset(&mut replica.client()));
    assert_eq!(replica.ask(&["DEBUG", "DIGEST"]), digest);
}

/// At a shutdown, a server saves its replication ID and offset in its RDB file or AOF.
#[test]
fn after_a_shutdown_masters_and_replicas_continue_with_a_partial_sync() {
    for directives in ["appendonly yes", "save 3600 1"] {
        let [mut master, mut replica] =
            [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[directives]));
        fill_server(&mut master.client(), "kept", 10);
        replica.replicate(master.port);
        replica.ok(&["CONFIG", "REWRITE"]);
        replica.wait_until_in_sync(&master);
        wait_until("the replica has a new AOF", SOON, || {
            replica.info("aof_rewrite_in_progress") == "0" && replica.info("aof_rewrite_scheduled") == "0"
        });
        let mut other = master.client();
        other.call(&["SELECT", "3"]);
        other.call(&["SET", "in three", "1"]);
        replica.wait_until_in_sync(&master);

        replica.terminate();
        other.call(&["SET", "in three", "2"]);
        replica.restart();
        replica.wait_until_in_sync(&master);
        assert_eq!(master.syncs().0, 1, "{directives}");
        assert_replicates(&master, &replica);

        // A key that expires while the master is down is deleted on the replica too.
        master.ok(&["SET", "short", "1", "PX", "100"]);
        replica.wait_until_in_sync(&master);
        master.restart();
        fill_server(&mut master.client(), "after", 3);
        wait_until("the key has expired", SOON, || master.call(&["EXISTS", "short"]).as_i64() == Some(0));
        replica.wait_until_in_sync(&master);
        assert_eq!(master.syncs().0, 0, "{directives}");
        assert_replicates(&master, &replica);

        // A killed replica does not know its offset, and needs a full sync.
        replica.kill();
        replica.restart();
        assert_replicates(&master, &replica);
    }
}

#[test]
fn after_a_shutdown_a_replica_in_a_cluster_continues_with_a_partial_sync() {
    for directives in [&["appendonly yes"][..], &["save 3600 1"]] {
        let mut cluster = Cluster::of_six(directives);
        let load = Load::start(cluster.ports(), "before", Acknowledged::ByReplica);
        load.wait_for_more(100);
        load.stop().assert_no_failure();
        let (master, replica) = (0, 3);
        wait_until("the replica has a new AOF", SOON, || {
            cluster.nodes[replica].info("aof_rewrite_in_progress") == "0"
        });
        let full_syncs = cluster.nodes[master].syncs().0;
        cluster.nodes[replica].restart();
        cluster.nodes[replica].wait_until_linked();
        assert_eq!(cluster.nodes[master].syncs().0, full_syncs, "{directives:?}");
    }
}

/// The base file has the key with a time in the past. Expiring it while loading would lose it, because PERSIST
/// follows in the incremental file.
#[test]
fn a_key_that_persist_has_kept_after_an_aof_rewrite_survives_a_late_restart() {
    let mut node = Server::start_with_test_clock(&AOF);
    node.ok(&["SET", "kept", "1", "EX", "3600"]);
    node.ok(&["SET", "expired", "1", "EX", "3600"]);
    rewrite_aof(&node);
    assert_eq!(node.call(&["PERSIST", "kept"]).as_i64(), Some(1), "the key has not expired");
    node.terminate();
    node.advance_time(Duration::from_secs(7200));
    node.restart();
    assert_eq!(node.ask(&["EXISTS", "expired"]), "0");
    assert_eq!(node.ask(&["GET", "kept"]), "1");
}

#[test]
fn with_aof_timestamp_enabled_the_aof_has_timestamps() {
    let mut node = Server::start(Kind::Balas, &[AOF[0], AOF[1], "aof-timestamp-enabled yes"]);
    let load = Load::start(vec![node.port], "load", Acknowledged::ByReply);
    let second = || node.call(&["TIME"]).texts()[0].parse::<u64>().expect("seconds");
    let mut last_second = 0;
    for _ in 0..3 {
        wait_until("another second has begun", SOON, || second() > last_second);
        load.wait_for_more(10);
        last_second = second();
    }
    let report = load.stop();
    wait_until_written(&node, &report.writes.last().expect("there were writes").value);
    let text = String::from_utf8_lossy(&fs::read(newest_increment(&node)).expect("the AOF")).into_owned();
    assert!(text.starts_with("#TS:"), "{}", &text[..40]);
    let stamps = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("#TS:")));
    assert!(stamps.len() >= 3 && stamps.is_sorted_by(|a, b| a < b), "one per second: {stamps:?}");
    let kept = dataset(&mut node.client());
    node.kill();
    node.restart();
    assert_same("loaded with timestamps", &kept, &dataset(&mut node.client()));
}

#[test]
fn both_servers_load_an_aof_without_rdb_preamble() {
    let mut node =
        Server::start(Kind::Balas, &[AOF[0], AOF[1], "aof-use-rdb-preamble no", "enable-debug-command yes"]);
    fill_server(&mut node.client(), "kept", 10);
    node.call(&["DEL", "a key"]);
    for argv in [
        &["XADD", "stream", "5-1", "field", "value", "other", "1"][..],
        &["XADD", "stream", "6-1", "field", "value"],
        &["XADD", "stream", "7-1", "field", "value"],
        &["XDEL", "stream", "7-1"],
        &["XGROUP", "CREATE", "stream", "group", "0"],
        &["XGROUP", "CREATECONSUMER", "stream", "group", "idle"],
        &["XREADGROUP", "GROUP", "group", "busy", "COUNT", "2", "STREAMS", "stream", ">"],
        &["XGROUP", "CREATE", "empty stream", "group", "$", "MKSTREAM"],
        &["ZADD", "scores", "inf", "a", "-inf", "b", "0.25", "c", "1048576", "d"],
        &["SET", "binary", "\r\n\0*1"],
        &["PEXPIREAT", "binary", "99999999999999"],
    ] {
        assert!(!node.call(argv).is_error(), "{argv:?}");
    }
    let functions = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    assert_eq!(node.ask(&["FUNCTION", "LOAD", functions]), "l");
    let mut other = node.client();
    other.call(&["SELECT", "3"]);
    other.call(&["SET", "in three", "1"]);
    rewrite_aof(&node);
    assert!(node.dir.join("appendonlydir/appendonly.aof.2.base.aof").exists());
    fill_server(&mut node.client(), "after", 2);
    let (kept, digest) = (dataset(&mut node.client()), node.ask(&["DEBUG", "DIGEST"]));
    let pending = node.ask(&["XPENDING", "stream", "group"]);
    for kind in [Kind::Balas, Kind::Stock, Kind::Balas] {
        node.restart_as(kind);
        assert_same("loaded from commands", &kept, &dataset(&mut node.client()));
        assert_eq!(node.ask(&["DEBUG", "DIGEST"]), digest, "{kind:?}");
        assert_eq!(node.ask(&["XPENDING", "stream", "group"]), pending);
        assert_eq!(node.call(&["FCALL", "f", "0"]).as_i64(), Some(7));
    }
    // Back to a base file in the RDB format.
    node.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", "yes"]);
    rewrite_aof(&node);
    assert!(node.dir.join("appendonlydir/appendonly.aof.3.base.rdb").exists());
    node.kill();
    node.restart();
    assert_eq!(node.ask(&["DEBUG", "DIGEST"]), digest);
}
