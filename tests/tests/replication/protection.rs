//! With default settings, a master acknowledges a write only once the replicas that could replace it have that write.

use super::waiting::{has_output, sending, wait_for};
use balas_tests::calls::{Stage, Way, sections};
use balas_tests::cluster::{Cluster, NO_TIMEOUT};
use balas_tests::ports::free_port;
use balas_tests::proxy::Proxy;
use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Longer than any wait of a test.
const NEVER_DOWN: &str = "down-after-milliseconds 600000";

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, directives)
}

fn replica_of(port: u16, directives: &[&str]) -> Server {
    let replica = start(directives);
    replica.replicate(port);
    replica
}

#[track_caller]
fn wait_for_protection(master: &Server, level: &str) {
    wait_for(master, "failover_protection", level);
}

/// Returns a master, its replica and three Sentinels, once the master is protected.
fn group(settings: &[&str]) -> Group {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas; 3], settings);
    wait_for_protection(&group.servers[0], "full");
    group
}

/// Returns three masters and a replica of the first, once that master is protected.
fn cluster(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas; 4], directives);
    cluster.form(3);
    wait_for_protection(&cluster.nodes[0], "full");
    cluster
}

#[test]
fn every_write_command_waits_and_no_read_does() {
    let mut stage = Stage::standalone(&[]);
    let replica = replica_of(stage.server.port, &[]);
    let monitor = format!("sentinel monitor {MASTER} 127.0.0.1 {} 1", stage.server.port);
    let mut sentinel =
        Server::new(Kind::Balas, &[&monitor, &format!("sentinel down-after-milliseconds {MASTER} 600000")]);
    launch(&mut sentinel);
    wait_for_protection(&stage.server, "full");
    sentinel.pause();
    replica.pause();
    let _writer = sending(&stage.server, &["SET k:s uncommitted"]);
    wait_for(&stage.server, "uncommitted_clients", "1");

    let calls = Vec::from_iter(sections(&["keys"]).into_iter().filter(|call| call.preparations.is_empty()));
    let mut walked = [0, 0];
    for (is_write, flag) in [(false, "readonly"), (true, "write")] {
        for call in &calls {
            let words = Vec::from_iter(call.line.split(' '));
            let names = [words[..words.len().min(2)].join("|"), words[0].to_owned()];
            let infos = stage.admin.call(&["COMMAND", "INFO", &names[0], &names[1]]);
            let flags = infos.items().iter().find_map(|info| info.items().get(2)).expect("a command").texts();
            let has = |flag: &str| flags.iter().any(|other| other == flag);
            if !has(flag) || call.error.is_some() {
                continue;
            }
            walked[usize::from(is_write)] += 1;
            for way in Way::ALL {
                let mut client = stage.server.client();
                if !is_write {
                    let mut commands = way.commands(&stage.arguments(call.line));
                    if way == Way::InScript {
                        commands[0][0] = b"EVAL_RO".to_vec();
                    }
                    commands.iter().for_each(|command| drop(client.call(command)));
                } else if way == Way::Directly || !has("noscript") && !has("no_multi") {
                    let id = client.ask(&["CLIENT", "ID"]);
                    let commands = way.commands(&stage.arguments(call.line));
                    let (last, before) = commands.split_last().expect("a command");
                    before.iter().for_each(|command| drop(client.call(command)));
                    client.send(last);
                    client.send(&["CLIENT", "SETNAME", "done"]);
                    wait_until(call.line, SOON, || {
                        let state = stage.admin.ask(&["CLIENT", "LIST", "ID", &id]);
                        state.contains(" name=done ") || state.contains(" flags=b ")
                    });
                    assert_eq!(stage.admin.ask(&["PING"]), "PONG");
                    assert!(!has_output(&mut client), "{way:?}: {}", call.line);
                    stage.admin.call(&["CLIENT", "KILL", "ID", &id]);
                }
            }
        }
    }
    assert!(walked.iter().all(|count| *count > 100), "{walked:?}");
}

/// A retried script finds the write of its first attempt, so its reply confirms that write.
#[test]
fn a_script_that_may_write_waits_even_if_it_only_reads() {
    let group = group(&[NEVER_DOWN]);
    let master = &group.servers[0];
    let read = "return(redis.call('GET','job'))";
    let library = format!(
        "#!lua name=l\nredis.register_function('may_write', function() {read} end)\n\
         redis.register_function{{function_name='reads', callback=function() {read} end, flags={{'no-writes'}}}}"
    );
    assert_eq!(master.ask(&["FUNCTION", "LOAD", &library]), "l");
    group.sentinels.iter().chain(&group.servers[1..]).for_each(Server::pause);
    let mut clients = vec![sending(master, &["SET job queued"])];
    wait_for(master, "uncommitted_clients", "1");

    let declared = format!("#!lua flags=no-writes\n{read}");
    for command in [["EVAL_RO", read, "0"], ["EVAL", &declared, "0"], ["FCALL", "reads", "0"]] {
        assert_eq!(master.ask(&command), "queued", "{command:?}");
    }
    let eval = format!("EVAL {read} 0");
    let failing = "EVAL error(redis.call('GET','job')) 0";
    for lines in [&[&*eval][..], &[failing], &["FCALL may_write 0"], &["MULTI", &eval, "EXEC"]] {
        clients.push(sending(master, lines));
        wait_for(master, "uncommitted_clients", &clients.len().to_string());
    }
    group.servers[1].resume();
    assert_eq!(clients[1].receive().to_string(), "queued");
}

#[test]
fn a_cluster_master_drops_a_replica_only_after_the_other_masters_confirm_it() {
    for threads in ["io-threads 1", "io-threads 3"] {
        let mut cluster = cluster(&[&NO_TIMEOUT[..], &[threads, "notify-keyspace-events E$"]].concat());
        let [master, voter, other, replica] = &mut cluster.nodes[..] else { unreachable!() };
        let mut events = master.client();
        events.call_line("SUBSCRIBE __keyevent@0__:set");
        let mut popper = sending(master, &["BLPOP {b}list 0"]);
        wait_for(master, "blocked_clients", "1");
        voter.pause();
        other.pause();
        replica.kill();
        let mut writer = sending(master, &["SET {b}key 1", "RPUSH {b}list a"]);
        wait_for(master, "protection_cause", "unconfirmed");
        assert!(events.receive().to_string().ends_with("{b}key"));
        assert_eq!(master.ask_line("GET {b}key"), "1");
        assert!(!has_output(&mut writer) && !has_output(&mut popper), "{threads}");

        voter.resume();
        assert_eq!([(); 2].map(|()| writer.receive().to_string()), ["OK", "1"]);
        assert_eq!(popper.receive().texts(), ["{b}list", "a"]);
        wait_for(master, "protection_cause", "disconnected");
        other.resume();
    }
}

#[test]
fn a_cluster_master_without_a_confirmation_fails_its_waiting_writes() {
    let cluster = cluster(&["cluster-node-timeout 5000"]);
    let master = &cluster.nodes[0];
    cluster.nodes[1..].iter().for_each(Server::pause);
    let reply = master.ask_line("SET {b}key 1");
    // On a slow host, the lease can expire before the write arrives.
    assert!(reply.starts_with("-UNCOMMITTED ") || master.info("uncommitted_errors") == "0", "{reply}");
    wait_until("the cluster is down", SOON, || master.ask_line("SET {b}key 2").starts_with("-CLUSTERDOWN "));
    cluster.nodes[1..].iter().for_each(Server::resume);
    wait_until("the shard serves", SOON, || {
        [master, &cluster.nodes[3]]
            .iter()
            .any(|node| node.try_call(&["SET", "{b}key", "3"]).is_ok_and(|reply| !reply.is_error()))
    });
}

#[test]
fn a_monitored_master_drops_a_replica_only_after_the_sentinels_confirm_it() {
    let mut group = group(&[NEVER_DOWN]);
    group.sentinels[1..].iter().for_each(Server::pause);
    group.servers[1].kill();
    let master = &group.servers[0];
    let mut writer = sending(master, &["SET k 1"]);
    wait_for(master, "protection_cause", "unconfirmed");
    assert!(!has_output(&mut writer));
    group.sentinels[1].resume();
    assert_eq!(writer.receive().to_string(), "OK");
}

#[test]
fn a_monitored_master_without_a_confirmation_refuses_writes_until_it_is_made_asynchronous() {
    let mut group = group(&["down-after-milliseconds 5000"]);
    group.sentinels.iter_mut().for_each(Server::kill);
    group.servers[1].pause();
    let master = &group.servers[0];
    assert!(master.ask_line("SET k 1").starts_with("-UNCOMMITTED "));
    assert!(master.ask_line("SET k 2").starts_with("-NOREPLICAS "));
    assert_eq!(master.ask_line("GET k"), "1");
    assert!(master.info("protection_warning").contains("CONFIG SET replication-mode async"));
    for mode in ["async", "auto"] {
        master.ok(&["CONFIG", "SET", "replication-mode", mode]);
        master.ok(&["SET", "k", "3"]);
    }
}

#[test]
fn a_replica_that_shuts_down_is_released_without_the_sentinels() {
    let mut group = group(&[NEVER_DOWN]);
    group.sentinels.iter_mut().for_each(Server::kill);
    assert_eq!(group.servers[1].terminate(), Some(0));
    group.servers[0].ok(&["SET", "k", "1"]);
}

#[test]
fn a_master_that_no_sentinel_can_confirm_drops_a_replica_by_itself() {
    let mut removed = group(&[NEVER_DOWN]);
    removed.sentinels.iter().for_each(|sentinel| sentinel.ok(&["SENTINEL", "REMOVE", MASTER]));
    wait_for_protection(&removed.servers[0], "crash");
    removed.servers[1].kill();
    removed.servers[0].ok(&["SET", "k", "1"]);
}

#[test]
fn a_rollback_to_stock_sentinels_ends_the_confirmations() {
    let mut group = group(&[NEVER_DOWN]);
    for sentinel in &mut group.sentinels {
        sentinel.kill();
        sentinel.kind = Kind::Stock;
        launch(sentinel);
    }
    wait_for_protection(&group.servers[0], "crash");
    group.servers[1].kill();
    group.servers[0].ok(&["SET", "k", "1"]);
}

#[test]
fn info_says_why_a_master_is_not_protected() {
    let master = start(&[]);
    let has_cause = |cause| wait_for(&master, "protection_cause", cause);
    assert_eq!([master.info("replication_mode"), master.info("failover_protection")], ["auto", "none"]);
    has_cause("no-replica");

    let replica = replica_of(master.port, &[]);
    has_cause("no-voters");
    assert_eq!([master.info("failover_protection"), master.info("in_sync_status")], ["crash", "off"]);
    assert!(!replica.ask_line("INFO replication").contains("protection"));

    replica.pause();
    master.ok(&["SET", "k", "1"]);
    assert_eq!(master.info("protection_warning"), format!("Replica {} is catching up", replica.address()));
    replica.resume();
    has_cause("no-voters");

    for (priority, cause) in [("0", "no-replica"), ("1", "no-voters")] {
        replica.ok(&["CONFIG", "SET", "replica-priority", priority]);
        has_cause(cause);
    }

    let proxy = Proxy::to(master.port);
    proxy.delay(20);
    let remote = replica_of(proxy.port, &[]);
    has_cause("distant");
    remote.ok(&["CONFIG", "SET", "replica-priority", "0"]);
    has_cause("no-voters");

    master.ok(&["CONFIG", "SET", "replication-mode", "async"]);
    has_cause("async");
}

#[test]
fn a_stock_replica_gets_no_requests_and_is_reported() {
    let master = start(&["repl-ping-replica-period 3600"]);
    let replica = Server::start_for_replication(Kind::Stock, &[]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    master.ok(&["SET", "k", "1"]);
    wait_until("the replica has acknowledged the write", SOON, || {
        master.info("slave0").contains(&format!(",offset={},", master.info("master_repl_offset")))
    });
    assert_eq!(master.info("protection_cause"), "not-balas");
    assert!(!replica.ask_line("INFO commandstats").contains("replconf"));
}

#[test]
fn a_handover_confirms_the_writes_that_only_its_target_has() {
    let group = Group::start(&[Kind::Balas; 3], &[Kind::Balas; 3], &[NEVER_DOWN]);
    let [master, target, other] = &group.servers[..] else { unreachable!() };
    wait_for_protection(master, "full");
    group.sentinels.iter().chain([other]).for_each(Server::pause);
    let mut writer = sending(master, &["SET k 1"]);
    wait_for(master, "uncommitted_clients", "1");
    master.ok(&["FAILOVER", "TO", "127.0.0.1", &target.port.to_string()]);
    assert_eq!([writer.receive().to_string(), target.ask_line("GET k")], ["OK", "1"]);
}

#[test]
fn a_cluster_handover_confirms_the_writes_that_only_its_target_has() {
    let directives = [&NO_TIMEOUT[..], &["cluster-manual-failover-timeout 600000"]].concat();
    let cluster = Cluster::start(&[Kind::Balas; 5], &directives);
    cluster.form(3);
    let [master, voter, other_voter, target, other] = &cluster.nodes[..] else { unreachable!() };
    other.ok(&["CLUSTER", "REPLICATE", &master.id()]);
    wait_for(master, "connected_slaves", "2");
    wait_until("the master knows both replicas", SOON, || {
        master.call(&["CLUSTER", "REPLICAS", &master.id()]).items().len() == 2
    });
    wait_for_protection(master, "full");
    [voter, other_voter, other].into_iter().for_each(Server::pause);
    let mut writer = sending(master, &["SET {b}key 1"]);
    wait_for(master, "uncommitted_clients", "1");
    wait_until("the target has acknowledged the write", SOON, || {
        let acked =
            format!("port={},state=online,offset={},", target.port, master.info("master_repl_offset"));
        master.ask_line("INFO replication").contains(&acked)
    });
    target.ok(&["CLUSTER", "FAILOVER"]);
    wait_until("the master has paused", SOON, || master.log().contains("Manual failover requested"));
    // This needs no votes. The voters would also let the master drop the other replica.
    target.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_eq!(writer.receive().to_string(), "OK");
    [voter, other_voter, other].into_iter().for_each(Server::resume);
}

#[test]
fn replicas_with_one_address_are_awaited_separately() {
    for (kind, mode) in [(Kind::Balas, "replication-mode auto"), (Kind::Stock, "replication-mode sync")] {
        let master = start(&[mode]);
        let port = free_port();
        let announce = format!("replica-announce-port {port}");
        let replicas = [(); 2].map(|()| Server::start_for_replication(kind, &[&announce]));
        replicas.iter().for_each(|replica| replica.replicate(master.port));
        replicas.iter().for_each(Server::wait_until_linked);
        for replica in &replicas {
            // Writes wait for both, but the master cannot call them.
            wait_for(&master, "protection_cause", "no-recovery");
            replica.pause();
            master.ok(&["SET", "k", "1"]);
            assert_eq!(master.info("protection_warning"), format!("Replica 127.0.0.1:{port} is catching up"));
            replica.resume();
        }
    }
}

#[test]
fn a_stalled_replica_reads_what_its_crashed_master_has_left_in_the_socket() {
    for mode in ["replication-mode async", "replication-mode auto"] {
        let mut master = start(&[mode]);
        let replica = replica_of(master.port, &[]);
        replica.wait_until_in_sync(&master);
        wait_for(&master, "protection_cause", if mode.ends_with("auto") { "no-voters" } else { "async" });
        replica.pause();
        let (mut writer, value) = (master.client(), "x".repeat(1000));
        (0..500).for_each(|key| writer.ok(&["SET", &key.to_string(), &value]));
        // The replica's periodic acknowledgment is due after a second.
        wait_until("an acknowledgment is overdue", SOON, || {
            !["lag=0", "lag=1"].iter().any(|lag| master.info("slave0").ends_with(lag))
        });
        master.kill();
        replica.resume();
        wait_until("the link is down", SOON, || !replica.is_linked());
        assert_eq!(replica.ask_line("DBSIZE"), "500", "{mode}");
    }
}
