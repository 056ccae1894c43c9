//! A master that loses the unsynced end of its AOF, as in a power failure. `tests/compare --machines` and the simulator also
//! take its connections away.

use super::shard::{NO_TIMEOUT_MS, SAVES, in_both, record, wait_until_writable};
use super::waiting::wait_for;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

const AOF: &str = "appendonly yes";

/// Returns the increments of a server's AOF, with their sizes.
fn increments(server: &Server) -> Vec<(PathBuf, u64)> {
    let files =
        fs::read_dir(server.dir.join("appendonlydir")).into_iter().flatten().map(|file| file.unwrap());
    let increments = files.filter(|file| file.file_name().to_string_lossy().ends_with("incr.aof"));
    Vec::from_iter(increments.map(|file| (file.path(), file.metadata().unwrap().len())))
}

/// Writes `{b}new` to both servers. Then pauses the replica, and kills the master, whose files lose that write.
fn cut_power(master: &mut Server, replica: &Server) {
    let synced = increments(master);
    master.ok(&["SET", "{b}new", "1"]);
    replica.wait_until_in_sync(master);
    replica.pause();
    master.kill();
    for (path, size) in synced {
        fs::File::options().write(true).open(path).unwrap().set_len(size).unwrap();
    }
}

/// Returns a master with the key `{b}old` and its replica, once the master is protected against a crash.
fn pair(directives: &[&str]) -> (Server, Server) {
    let [master, replica] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, directives));
    replica.replicate(master.port);
    master.ok(&["SET", "{b}old", "1"]);
    wait_for(&master, "failover_protection", "crash");
    (master, replica)
}

#[test]
fn a_crashed_master_accepts_no_write_before_its_replica_has_compared() {
    in_both(NO_TIMEOUT_MS, AOF, |mut shard| {
        cut_power(&mut shard.first, &shard.second);
        shard.first.restart();
        let refusal = shard.first.ask_line("SET {b}late 1");
        assert!(refusal.contains("CLUSTERDOWN") || refusal.contains("TRYAGAIN"), "{refusal}");
        wait_for(&shard.first, "restart_wait", if shard.is_in_cluster() { "replicas" } else { "successor" });
        shard.second.resume();
        wait_until("the replica takes over", SOON, || shard.first.is_linked());
        assert_eq!(shard.second.ask_line("EXISTS {b}old {b}new {b}late"), "2");
    });
}

#[test]
fn a_crashed_master_without_voters_copies_its_writes_back() {
    for persistence in [AOF, SAVES, "save \"\""] {
        let (mut master, replica) = pair(&[persistence, "replica-serve-stale-data no"]);
        cut_power(&mut master, &replica);
        replica.resume();
        master.restart();
        assert_eq!(master.ask_line("EXISTS {b}old {b}new"), "2", "{}", master.log());
        assert!(!master.log().contains("Background append only file rewriting"), "{}", master.log());
        wait_until_writable(&master, "{b}later");
        replica.wait_until_in_sync(&master);
        assert_eq!((master.info("role"), master.info("sync_full")), ("master".to_owned(), "0".to_owned()));
        assert_eq!(replica.ask_line("DBSIZE"), "3");

        wait_for(&master, "failover_protection", "crash");
        drop(replica);
        master.kill();
        master.restart();
        let saved = [(AOF, "3"), (SAVES, "2")].into_iter().find(|(directive, _)| *directive == persistence);
        assert_eq!(master.ask_line("DBSIZE"), saved.map_or("0", |(_, keys)| keys), "{}", master.log());
    }
}

/// Saves `{b}old`, deletes it by mistake, and kills the master.
fn kill_after_a_mistake(persistence: &str) -> (Server, Server) {
    let (mut master, replica) = pair(&[persistence]);
    master.ok(&["SAVE"]);
    master.ok(&["FLUSHDB"]);
    master.ok(&["SET", "{b}new", "1"]);
    replica.wait_until_in_sync(&master);
    master.kill();
    (master, replica)
}

#[test]
fn a_marker_brings_back_the_files_that_a_copy_has_replaced() {
    let (mut master, replica) = kill_after_a_mistake(SAVES);
    master.restart();
    assert_eq!(master.ask_line("EXISTS {b}old"), "0");
    fs::write(master.dir.join(format!("replaced-data-{}/this-backup-is-right", master.port)), "").unwrap();
    master.terminate();
    master.restart();
    wait_until("the replica has the saved key", SOON, || replica.ask_line("EXISTS {b}old") == "1");
}

#[test]
fn a_crashed_master_keeps_a_dump_whose_aof_was_removed() {
    let (mut master, replica) = kill_after_a_mistake(AOF);
    fs::remove_dir_all(master.dir.join("appendonlydir")).unwrap();
    master.restart();
    wait_until("the replica has the saved key", SOON, || replica.ask_line("EXISTS {b}old") == "1");
}

#[test]
fn a_crashed_master_without_any_data_file_copies_everything_back() {
    let (mut master, _replica) = kill_after_a_mistake(SAVES);
    fs::remove_file(master.dir.join("dump.rdb")).unwrap();
    master.restart();
    assert_eq!(master.ask_line("EXISTS {b}new"), "1", "{}", master.log());
}

#[test]
fn a_replica_that_cannot_provide_an_exact_copy_is_no_protection() {
    let setups: [(&[&str], &str); 3] = [
        (&["replica-read-only no"], "may differ"),
        (&["maxmemory 100mb", "replica-ignore-maxmemory no"], "may differ"),
        (&["user default on nopass ~* &* +@all -psync"], "PSYNC"),
    ];
    for (directives, warning) in setups {
        let master = Server::start_for_replication(Kind::Balas, &[]);
        let replica = Server::start_for_replication(Kind::Balas, directives);
        replica.replicate(master.port);
        wait_for(&master, "protection_cause", "no-recovery");
        assert!(master.info("protection_warning").contains(warning), "{directives:?}");
    }
}

#[test]
fn a_second_crash_before_the_replica_has_reconnected_loses_nothing() {
    let (mut master, replica) = pair(&["save \"\""]);
    master.kill();
    replica.ok(&["CONFIG", "SET", "masterauth", "wrong"]);
    for _ in 0..2 {
        master.restart();
        assert_eq!(master.ask_line("EXISTS {b}old"), "1", "{}", master.log());
        wait_until("the replica has tried to reconnect", SOON, || {
            master.info("acl_access_denied_auth") != "0" || master.info("total_error_replies") != "0"
        });
        master.kill();
    }
}

#[test]
fn a_master_that_has_lost_only_messages_copies_nothing() {
    let (mut master, replica) = pair(&[AOF]);
    master.call(&["PUBLISH", "channel", "message"]);
    replica.wait_until_in_sync(&master);
    master.kill();
    master.restart();
    replica.wait_until_in_sync(&master);
    assert_eq!([&master, &replica].map(|server| server.info("sync_full")), ["0", "0"]);
}

#[test]
fn after_a_clean_stop_the_directory_of_a_master_without_voters_decides() {
    let (mut master, replica) = pair(&[SAVES]);
    assert!(record(&master).contains(&replica.address()), "{}", record(&master));
    master.terminate();
    assert_eq!(record(&master), "");
    fs::remove_file(master.dir.join("dump.rdb")).unwrap();
    master.restart();
    wait_until("the replica is emptied", SOON, || replica.ask_line("DBSIZE") == "0");
}

#[test]
fn a_master_that_cannot_call_its_replica_reports_no_protection() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica =
        Server::start_for_replication(Kind::Balas, &[&format!("replica-announce-port {}", master.port)]);
    replica.replicate(master.port);
    wait_for(&master, "protection_cause", "no-recovery");
    assert_eq!(master.info("failover_protection"), "none");
    assert!(master.info("protection_warning").ends_with("another server answers at its address"));
}

#[test]
fn a_replica_cannot_obtain_a_password_by_being_called() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let master =
        Server::start_for_replication(Kind::Balas, &["masterauth secret", "user copy on >copy +@all"]);
    let port = format!("replica-announce-port {}", listener.local_addr().unwrap().port());
    let replica = Server::start_for_replication(Kind::Balas, &["masteruser copy", "masterauth copy", &port]);
    replica.replicate(master.port);
    wait_for(&master, "protection_cause", "no-recovery");
    assert!(master.info("protection_warning").contains("another password"));
    assert!(listener.accept().is_err());
}
