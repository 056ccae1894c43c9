//! Two faults in a row, and restores: the newest data survives, in a cluster and under Sentinel.

use super::shard::{
    NO_TIMEOUT_MS, SAVES, SHORT_TIMEOUT_MS, Shard, in_both, kept_keys, record, wait_until_writable,
};
use balas_tests::server::Server;
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::time::{Duration, UNIX_EPOCH};

#[test]
fn a_successor_that_restarts_empty_waits_for_its_predecessor() {
    in_both(NO_TIMEOUT_MS, SAVES, |mut shard| {
        shard.save_and_crash_master();
        shard.second.kill();
        shard.second.restart();
        // This saves the empty dataset.
        shard.second.restart();
        wait_until("it could have begun to serve", SOON, || {
            shard.second.info_number("uptime_in_seconds") > 4
        });
        shard.first.restart();
        shard.assert_keys(&["{b}old"]);
    });
}

#[test]
fn a_successor_does_not_wait_for_a_predecessor_that_has_lost_its_id() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    shard.first.kill_in_view_of(shard.others.iter());
    wait_until("the replica takes over", SOON, || shard.second.is_master());
    shard.second.kill();
    shard.second.restart_with(&["cluster-node-timeout 2000"]);
    shard.first.restart_with(&["cluster-config-file other.conf"]);
    wait_until_writable(&shard.second, "{b}new");
}

#[test]
fn a_master_takes_its_role_back_after_all_nodes_were_stopped_one_by_one() {
    let mut shard = Shard::in_cluster(2000, SAVES);
    shard.first.terminate();
    wait_until("the replica takes over", SOON, || shard.second.is_master());
    shard.second.terminate();
    let witness = &shard.others[0];
    let began = witness.info_number("uptime_in_seconds");
    wait_until("it is too late without the old times", SOON, || {
        witness.info_number("uptime_in_seconds") > began + 6
    });
    shard.others.iter_mut().for_each(Server::restart);
    shard.first.restart();
    let advice = format!("newest data of their slots: {}", shard.second.address());
    wait_until("the log names the successor", SOON, || shard.first.log().contains(&advice));
    wait_until("it gives the successor up", SOON + Duration::from_secs(60), || {
        shard.first.ask_line("SET {b}new 1") == "OK"
    });
    assert!(shard.first.info_number("uptime_in_seconds") >= 59, "the successor had a minute to start");
}

#[test]
fn a_master_that_was_replaced_while_it_hung_holds_writes() {
    let shard = Shard::under_sentinel(2000, SAVES);
    shard.first.pause();
    wait_until("the replica takes over", SOON, || shard.second.is_master());
    shard.others.iter().for_each(Server::pause);
    shard.first.resume();
    // The leader may have sent its REPLICAOF before it was stopped.
    wait_until("it waits for the Sentinels, or obeys them", SOON, || {
        shard.first.log().contains("Writes wait until the Sentinels") || !shard.first.is_master()
    });
    shard.others.iter().for_each(Server::resume);
    shard.assert_keys(&["{b}old"]);
}

#[test]
fn a_replica_that_was_reset_gets_all_keys_again() {
    let shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    shard.second.ok(&["CLUSTER", "RESET", "SOFT"]);
    shard.second.ok(&["CLUSTER", "MEET", "127.0.0.1", &shard.first.port.to_string()]);
    let id = shard.first.id();
    wait_until("it knows its master", SOON, || shard.second.ask(&["CLUSTER", "REPLICATE", &id]) == "OK");
    shard.assert_keys(&["{b}old"]);
}

#[test]
fn a_restore_survives_a_crash_before_the_replica_has_copied_it() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    let (backup, dump) = (shard.first.dir.join("backup"), shard.first.dir.join("dump.rdb"));
    shard.first.ok(&["SAVE"]);
    fs::copy(&dump, &backup).expect("a dump");
    shard.first.call(&["RENAME", "{b}old", "{b}wrong"]);
    shard.second.wait_until_in_sync(&shard.first);
    shard.second.terminate();
    shard.first.terminate();
    fs::rename(&backup, &dump).expect("the backup");
    fs::write(shard.first.dir.join("this-backup-is-right"), "").expect("the mark");
    shard.first.restart();
    wait_until_writable(&shard.first, "{b}old");
    wait_until("it has saved", SOON, || shard.first.info("rdb_saves") == "1");
    shard.first.kill();
    shard.first.restart();
    shard.second.restart();
    shard.assert_keys(&["{b}old"]);
}

#[test]
fn a_successor_whose_keys_were_deleted_does_not_get_the_old_ones_back() {
    for saves in [true, false] {
        in_both(NO_TIMEOUT_MS, SAVES, |mut shard| {
            shard.save_and_crash_master();
            wait_until_writable(&shard.second, "{b}new");
            if !saves {
                shard.second.ok(&["CONFIG", "SET", "save", ""]);
            }
            shard.second.ok(&["FLUSHALL"]);
            wait_until("the record has it", SOON, || record(&shard.second).contains("empty-at"));
            shard.second.kill();
            shard.second.restart();
            shard.first.restart();
            shard.assert_keys(&[]);
        });
    }
}

#[test]
fn a_master_takes_its_role_back_from_a_dead_successor_which_then_keeps_its_files() {
    in_both(5000, "appendonly yes", |mut shard| {
        shard.first.kill();
        wait_until_writable(&shard.second, "{b}given-up");
        shard.second.kill();
        shard.first.restart();
        wait_until_writable(&shard.first, "{b}old");
        shard.second.restart();
        shard.assert_keys(&["{b}old"]);
        assert_eq!(kept_keys(&shard.second, "appendonly yes"), ["{b}given-up", "{b}old"]);
    });
}

#[test]
fn a_master_does_not_take_its_role_back_from_a_successor_that_has_served_for_long() {
    let mut shard = Shard::in_cluster(1000, "appendonly yes");
    shard.first.kill();
    wait_until_writable(&shard.second, "{b}old");
    let began = shard.second.info_number("uptime_in_seconds");
    wait_until("five timeouts have passed", SOON, || {
        shard.second.info_number("uptime_in_seconds") > began + 5
    });
    shard.second.call(&["RENAME", "{b}old", "{b}new"]);
    shard.second.kill();
    shard.first.restart();
    wait_until("it explains why", SOON, || shard.first.log().contains("for longer than allowed"));
    shard.second.restart();
    shard.assert_keys(&["{b}new"]);
}

#[test]
fn a_backup_on_a_replaced_master_is_kept_aside_unless_it_is_marked_as_right() {
    balas_tests::missing::needs_linux_build("fast failover");
    in_both(SHORT_TIMEOUT_MS, SAVES, |mut shard| {
        let (backup, dump) = (shard.first.dir.join("backup"), shard.first.dir.join("dump.rdb"));
        shard.first.ok(&["SAVE"]);
        fs::copy(&dump, &backup).expect("a dump");
        shard.first.call(&["RENAME", "{b}old", "{b}wrong"]);
        for (is_marked, key) in [(false, "{b}wrong"), (true, "{b}old")] {
            shard.first.terminate();
            wait_until("the replica takes over", SOON, || shard.second.is_master());
            fs::remove_file(&dump).and_then(|()| fs::copy(&backup, &dump)).expect("the backup");
            let mark = shard.first.dir.join("this-backup-is-right");
            if is_marked {
                fs::write(&mark, "").expect("the mark");
            }
            shard.first.restart();
            shard.assert_keys(&[key]);
            assert_eq!((shard.first.is_master(), mark.exists()), (is_marked, false));
        }
        assert!(shard.first.log().contains("with a file named this-backup-is-right"));
        assert_eq!(kept_keys(&shard.first, SAVES), ["{b}old"]);
        assert_eq!(kept_keys(&shard.second, SAVES), ["{b}wrong"]);
    });
}

#[test]
fn a_replica_keeps_its_files_when_it_copies_a_master_with_unrelated_keys() {
    let mut shard = Shard::under_sentinel(NO_TIMEOUT_MS, "appendonly yes");
    shard.others.iter().for_each(Server::pause);
    shard.first.kill();
    fs::remove_dir_all(shard.first.dir.join("appendonlydir")).expect("the AOF");
    fs::remove_file(shard.first.dir.join(format!("replication-{}.state", shard.first.port)))
        .expect("the record");
    shard.second.pause();
    shard.first.restart();
    shard.first.ok(&["SET", "{b}new", "1"]);
    shard.first.kill();
    shard.first.restart();
    shard.second.resume();
    shard.others.iter().for_each(Server::resume);
    wait_until("the replica has the new key", SOON, || shard.second.ask_line("GET {b}new") == "1");
    shard.assert_keys(&["{b}new"]);
    assert_eq!(kept_keys(&shard.second, "appendonly yes"), ["{b}old"]);
}

#[test]
fn a_shard_that_restarts_as_a_whole_keeps_its_roles_if_the_replica_is_ahead_by_messages_only() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, "appendonly yes\nrepl-ping-replica-period 3600");
    wait_until("the replica has an AOF", SOON, || shard.second.info("aof_rewrites") == "1");
    let increment = |node: &Server| {
        let files = fs::read_dir(node.dir.join("appendonlydir")).expect("the AOF").flatten();
        files.filter_map(|file| fs::read_to_string(file.path()).ok()).collect::<String>()
    };
    shard.first.ok(&["SET", "{b}old", "last"]);
    wait_until("it has the last write", SOON, || increment(&shard.second).contains("last"));
    let written = shard.first.info_number("master_repl_offset");
    shard.first.ok(&["CONFIG", "SET", "repl-ping-replica-period", "1"]);
    wait_until("it has a ping after it", SOON, || shard.second.info_number("slave_repl_offset") > written);
    // Its last seal includes the ping.
    shard.second.terminate();
    shard.first.kill();
    shard.first.restart();
    shard.second.restart();
    shard.assert_keys(&["{b}old"]);
    assert_eq!((shard.first.is_master(), shard.first.syncs()), (true, (0, 1)));
}

#[test]
fn with_appendfsync_always_a_single_replica_waits_for_its_master() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, "appendonly yes\nappendfsync always");
    shard.first.kill_in_view_of(shard.others.iter());
    let began = shard.second.info_number("uptime_in_seconds");
    wait_until("two seconds have passed", SOON, || shard.second.info_number("uptime_in_seconds") > began + 2);
    assert!(!shard.second.is_master());
    shard.first.restart_with(&["cluster-config-file other.conf"]);
    wait_until("it takes over, because another node has the address", SOON, || shard.second.is_master());
}

#[test]
fn a_master_that_shuts_down_keeps_its_role_for_nearly_the_whole_timeout() {
    balas_tests::missing::needs_linux_build("fast failover");
    in_both(6000, SAVES, |mut shard| {
        let began = shard.second.info_number("uptime_in_seconds");
        shard.first.terminate();
        wait_until("the replica takes over", SOON, || shard.second.is_master());
        assert!(shard.second.info_number("uptime_in_seconds") >= began + 5);
    });
}

#[test]
fn the_file_of_a_full_sync_brings_no_keys_back_into_a_cache() {
    for has_taken_over in [false, true] {
        in_both(NO_TIMEOUT_MS, "enable-debug-command yes", |mut shard| {
            shard.second.ok(&["CONFIG", "REWRITE"]);
            shard.second.terminate();
            shard.first.ok(&["DEBUG", "CHANGE-REPL-ID"]);
            shard.second.restart();
            shard.assert_keys(&["{b}old"]);
            shard.first.call(&["RENAME", "{b}old", "{b}new"]);
            shard.assert_keys(&["{b}new"]);
            if has_taken_over {
                let command = if shard.first.dir.join("nodes.conf").exists() {
                    (&shard.second, "CLUSTER FAILOVER")
                } else {
                    (&shard.others[0], "SENTINEL FAILOVER m")
                };
                wait_until("the failover begins", SOON, || command.0.ask_line(command.1) == "OK");
                wait_until("the roles have changed", SOON, || shard.first.is_linked());
            }
            shard.second.terminate();
            shard.first.restart();
            shard.second.restart();
            shard.assert_keys(&[]);
        });
    }
}

#[test]
fn a_cache_loads_the_file_of_a_full_sync_only_after_touch() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, "enable-debug-command yes");
    shard.second.terminate();
    shard.first.ok(&["DEBUG", "CHANGE-REPL-ID"]);
    shard.second.restart();
    shard.assert_keys(&["{b}old"]);
    wait_until("the failover begins", SOON, || shard.second.ask_line("CLUSTER FAILOVER") == "OK");
    wait_until("the roles have changed", SOON, || shard.first.is_linked());
    shard.first.terminate();
    // The second start relies on the record of a process that has received no file.
    for _ in 0..2 {
        shard.second.restart();
        assert_eq!(shard.second.info("rdb_last_load_keys_loaded"), "0");
    }
    assert!(shard.second.log().contains("run `touch dump.rdb`"));
    shard.second.terminate();
    let dump = fs::File::open(shard.second.dir.join("dump.rdb")).expect("a dump");
    dump.set_modified(UNIX_EPOCH + Duration::from_secs(1)).expect("a time");
    shard.second.restart();
    assert_eq!(shard.second.info("rdb_last_load_keys_loaded"), "1");
}

#[test]
fn a_stopped_cache_does_not_wait_for_its_replica() {
    in_both(NO_TIMEOUT_MS, "", |mut shard| {
        shard.second.terminate();
        shard.first.restart();
        wait_until_writable(&shard.first, "{b}new");
    });
}

#[test]
fn an_emptied_master_waits_for_a_replica_that_loads_for_longer_than_the_timeout() {
    in_both(3000, SAVES, |mut shard| {
        for number in 0..100 {
            let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(1024).collect();
            shard.first.ok(&["SET", &format!("{{b}}{number}"), &value]);
        }
        shard.second.wait_until_in_sync(&shard.first);
        shard.second.ok(&["CONFIG", "REWRITE"]);
        shard.second.terminate();
        shard.first.terminate();
        fs::remove_file(shard.first.dir.join("dump.rdb")).expect("its dump");
        shard.second.launch_with(&["key-load-delay 120000", "loading-process-events-interval-bytes 1024"]);
        wait_until("the replica loads", SOON, || shard.second.try_call(&["PING"]).is_ok());
        shard.first.restart();
        wait_until("the replica takes over", SOON, || {
            let reply = shard.first.try_call(&["SET", "{b}new", "1"]);
            assert!(!reply.is_ok_and(|reply| !reply.is_error()), "the empty master has accepted a write");
            shard.first.is_linked()
        });
        assert_eq!(shard.second.ask_line("DBSIZE"), "101");
    });
}
