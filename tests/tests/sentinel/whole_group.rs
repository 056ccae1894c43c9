//! All servers and Sentinels are stopped and started, and their configuration files may be written anew.

use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::process::Command;

/// Removes the lines with these beginnings from the configuration file, and adds others.
fn rewrite(node: &Server, removed: &str, added: &str) {
    let path = node.dir.join("redis.conf");
    let text = fs::read_to_string(&path).expect("its file");
    let kept = Vec::from_iter(text.lines().filter(|line| !line.starts_with(removed)));
    fs::write(path, format!("{}\n{added}\n", kept.join("\n"))).expect("its file");
}

/// Stops a group so slowly that the replica takes over, and accepts a write.
fn stopped_after_failover(has_new_servers: bool, has_new_sentinels: bool) -> Group {
    let settings = ["down-after-milliseconds 2000"];
    let mut group = Group::start_with(&[Kind::Balas; 2], &["appendonly yes"], &[Kind::Balas; 3], &settings);
    group.wait_for_fast_failover();
    let first = group.servers[0].port;
    let record = group.servers[0].dir.join(format!("replication-{first}.state"));
    wait_until("the master has recorded its replica", SOON, || {
        fs::read_to_string(&record).is_ok_and(|text| text.contains("replicas=1"))
    });
    group.servers[0].ok(&["SET", "key", "old"]);
    group.servers[0].terminate();
    assert_eq!(group.wait_for_master_after(first), 1);
    group.servers[1].ok(&["SET", "key", "new"]);
    group.sentinels.iter_mut().chain(&mut group.servers[1..]).for_each(|node| _ = node.terminate());
    if has_new_servers {
        rewrite(&group.servers[1], "replicaof", &format!("replicaof 127.0.0.1 {first}"));
    }
    for sentinel in group.sentinels.iter().filter(|_| has_new_sentinels) {
        let lines = format!(
            "sentinel monitor {MASTER} 127.0.0.1 {first} 2\nsentinel down-after-milliseconds {MASTER} 2000"
        );
        // Some templates list the replicas.
        let known = format!("sentinel known-replica {MASTER} 127.0.0.1 {}", group.servers[1].port);
        rewrite(sentinel, "sentinel", &if has_new_servers { lines + "\n" + &known } else { lines });
    }
    group
}

#[test]
fn the_last_master_wins_although_it_starts_last() {
    std::thread::scope(|scope| {
        for (has_new_servers, has_new_sentinels) in
            [(false, false), (true, false), (false, true), (true, true)]
        {
            scope.spawn(move || {
                let mut group = stopped_after_failover(has_new_servers, has_new_sentinels);
                group.sentinels.iter_mut().for_each(launch);
                group.sentinels.iter_mut().for_each(Server::wait_until_ready);
                group.servers[0].restart();
                wait_until("the timeouts have passed", SOON, || {
                    assert_ne!(group.servers[0].ask_line("SET key diverged"), "OK");
                    group.servers[0].info_number("uptime_in_seconds") > 6
                });
                assert_eq!(group.servers[0].ask_line("GET key"), "old");
                group.servers[1].restart();
                assert_eq!(group.wait_for_master_after(group.servers[0].port), 1);
                group.servers[0].wait_until_in_sync(&group.servers[1]);
                assert_eq!(group.servers[0].ask_line("GET key"), "new");
            });
        }
    });
}

/// Lets the replica of a group take over from an absent first master. Then the Sentinels forget all but that first master.
/// Returns the group, and the indexes of the successor and of its replica.
fn forgotten_successor() -> (Group, usize, usize) {
    let settings = ["down-after-milliseconds 2000"];
    let mut group = Group::start_with(&[Kind::Balas; 3], &["appendonly yes"], &[Kind::Balas; 3], &settings);
    group.wait_for_fast_failover();
    let first = group.servers[0].port;
    group.servers[0].kill();
    let successor = group.wait_for_master_after(first);
    let replica = 3 - successor;
    wait_until("the successor accepts writes", SOON, || {
        group.servers[successor].ask_line("SET key old") == "OK"
    });
    group.servers[replica].wait_until_in_sync(&group.servers[successor]);
    for sentinel in &mut group.sentinels {
        sentinel.terminate();
        rewrite(sentinel, "sentinel", &format!("sentinel monitor {MASTER} 127.0.0.1 {first} 2"));
    }
    group.sentinels.iter_mut().for_each(launch);
    group.sentinels.iter_mut().for_each(Server::wait_until_ready);
    (group, successor, replica)
}

#[test]
fn a_forgotten_master_that_returns_after_a_recovery_becomes_a_replica() {
    let (mut group, successor, replica) = forgotten_successor();
    let chosen = group.servers[replica].address();
    let recover = |sentinel: &Server, consent| {
        let args = ["sentinel", "recover", &sentinel.address(), "--data-from", &chosen, consent];
        text(Command::new(Kind::Balas.program()).args(args).output().expect("balas runs"))
    };
    let warning = format!("{}, which no Sentinel knows", group.servers[successor].address());
    assert_output(recover(&group.sentinels[0], "--dry-run"), 0, &warning);
    group.servers[successor].terminate();
    assert_output(recover(&group.sentinels[0], "--dry-run"), 0, &warning);
    // These Sentinels cannot find each other through the absent master.
    assert_output(
        recover(&group.sentinels[0], "--dry-run"),
        0,
        "knows only 1 Sentinel. Run this command for each",
    );
    for sentinel in &group.sentinels {
        assert_output(recover(sentinel, "--yes"), 0, "is the master");
    }
    group.servers[replica].ok(&["SET", "key", "new"]);
    group.servers[successor].restart();
    wait_until("it has copied the chosen data", SOON, || {
        // The Sentinels disconnect its clients when they demote it.
        group.servers[successor].try_call(&["GET", "key"]).is_ok_and(|reply| reply.to_string() == "new")
    });
    assert!(group.servers[replica].is_master());
    wait_until("it is a replica", SOON, || {
        group.servers[successor].try_call(&["ROLE"]).is_ok_and(|role| role.to_string().starts_with("slave"))
    });
}

#[test]
fn only_a_server_of_the_same_history_is_shown_to_sentinels() {
    let master = Server::start(Kind::Balas, &["appendonly yes"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.wait_until_in_sync(&master);
    let mut sentinel = replica.client();
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    for (replid, is_shown) in [("f".repeat(40), false), (master.info("master_replid"), true)] {
        replica.ok(&["REPLCONF", "listening-port", "1", "present", &replid]);
        assert_eq!(
            sentinel.ask(&["INFO", "replication"]).contains("waiting_replicas:127.0.0.1:1\r"),
            is_shown
        );
    }
}

#[test]
fn a_replica_that_has_just_left_is_not_found_again_after_a_reset() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[]);
    let (master, sentinel) = (&group.servers[0], &group.sentinels[0]);
    master.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    for is_killed in [true, false] {
        let mut replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
        replica.wait_until_in_sync(master);
        if is_killed {
            replica.kill();
        } else {
            replica.ok(&["REPLICAOF", "NO", "ONE"]);
        }
        wait_until("the master has lost it", SOON, || master.info("connected_slaves") == "1");
        assert_eq!(sentinel.ask(&["SENTINEL", "RESET", MASTER]), "1");
        let known = || sentinel.call(&["SENTINEL", "REPLICAS", MASTER]).items().len();
        wait_until("the Sentinel has the master's INFO", SOON, || known() > 0);
        assert_eq!(known(), 1);
    }
}

#[test]
fn a_sentinel_learns_of_a_new_replica_before_its_next_info() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[]);
    group.wait_for_fast_failover();
    group.sentinels[0].ok(&["SENTINEL", "DEBUG", "INFO-PERIOD", "3600000"]);
    let replica = Server::start(Kind::Balas, &[]);
    replica.ok(&["REPLICAOF", "127.0.0.1", &group.servers[0].port.to_string()]);
    wait_until("the Sentinel knows the replica", SOON, || {
        group.sentinels[0].call(&["SENTINEL", "REPLICAS", MASTER]).items().len() == 2
    });
}
