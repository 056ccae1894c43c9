//! Restores that load slowly, and recoveries that follow each other.

use super::shard::{
    NO_TIMEOUT_MS, SAVES, SHORT_TIMEOUT_MS, Shard, in_both, kept_keys, record, wait_until_writable,
};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::process::Command;

const AOF: &str = "appendonly yes";

fn recover_from(node: &Server, shard: &Shard) {
    let kind = if shard.is_in_cluster() { "cluster" } else { "sentinel" };
    let args = [kind, "recover", &shard.others[0].address(), "--data-from", &node.address(), "--yes"];
    let output = Command::new(Kind::Balas.program()).args(args).output().expect("balas runs");
    assert!(output.status.success(), "{output:?}");
}

/// Stops the first node, and gives it an RDB file with 1,000 keys. The file is large enough for LOADING replies.
fn stop_and_insert_dump(shard: &mut Shard) {
    let source = Server::start(Kind::Balas, &["enable-debug-command yes", "rdbcompression no"]);
    source.ok(&["DEBUG", "POPULATE", "1000", "{b}", "3000"]);
    source.ok(&["SAVE"]);
    shard.first.terminate();
    fs::copy(source.dir.join("dump.rdb"), shard.first.dir.join("dump.rdb")).expect("a dump");
}

/// Starts a node that keeps loading until [`finish_loading`].
fn begin_loading(node: &mut Server) {
    node.launch_with(&["key-load-delay 100000"]);
    wait_until("it loads", SOON, || node.try_call(&["PING"]).is_ok());
}

fn finish_loading(node: &mut Server) {
    node.ok(&["CONFIG", "SET", "key-load-delay", "0"]);
    node.wait_until_ready();
}

#[test]
fn a_master_keeps_its_role_while_it_loads_a_dump_for_longer_than_the_timeout() {
    in_both(SHORT_TIMEOUT_MS, SAVES, |mut shard| {
        stop_and_insert_dump(&mut shard);
        begin_loading(&mut shard.first);
        wait_until("the timeout has passed", SOON, || shard.first.info_number("uptime_in_seconds") > 4);
        finish_loading(&mut shard.first);
        wait_until("the replica has the dump", SOON, || shard.second.ask_line("DBSIZE") == "1000");
    });
}

#[test]
fn a_recovery_overrides_a_restore_that_is_still_loading() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    stop_and_insert_dump(&mut shard);
    fs::write(shard.first.dir.join("this-backup-is-right"), "").expect("the marker");
    begin_loading(&mut shard.first);
    shard.second.ok(&["CLUSTER", "FAILOVER", "RECOVER"]);
    wait_until_writable(&shard.second, "{b}old");
    finish_loading(&mut shard.first);
    shard.assert_keys(&["{b}old"]);
    assert_eq!(kept_keys(&shard.first, SAVES).len(), 1000);
}

#[test]
fn a_restore_overrides_an_earlier_recovery() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    stop_and_insert_dump(&mut shard);
    shard.second.ok(&["CLUSTER", "FAILOVER", "RECOVER"]);
    // File times can be rounded down.
    let uptime = || shard.second.info_number("uptime_in_seconds");
    let recovered_at = uptime();
    wait_until("a second has passed", SOON, || uptime() > recovered_at + 1);
    let marker = fs::File::create(shard.first.dir.join("this-backup-is-right")).expect("the marker");
    marker.set_modified(std::time::UNIX_EPOCH).expect("an old time, as after unpacking an archive");
    shard.first.restart();
    wait_until("the other node has the dump", SOON, || shard.second.ask_line("DBSIZE") == "1000");
}

#[test]
fn a_recovery_overrides_a_marker_that_a_rejected_configuration_has_left() {
    let mut shard = Shard::in_cluster(NO_TIMEOUT_MS, SAVES);
    stop_and_insert_dump(&mut shard);
    fs::write(shard.first.dir.join("this-backup-is-right"), "").expect("the marker");
    shard.first.launch_with(&["no-such-directive 1"]);
    assert_eq!(shard.first.wait_for_exit(), Some(1));
    shard.second.ok(&["CLUSTER", "FAILOVER", "RECOVER"]);
    wait_until_writable(&shard.second, "{b}old");
    shard.first.restart();
    shard.assert_keys(&["{b}old"]);
    assert_eq!(kept_keys(&shard.first, SAVES).len(), 1000);
}

#[test]
fn a_failover_overrides_a_restore_that_no_replica_has_copied() {
    in_both(SHORT_TIMEOUT_MS, SAVES, |mut shard| {
        stop_and_insert_dump(&mut shard);
        fs::write(shard.first.dir.join("this-backup-is-right"), "").expect("the marker");
        shard.first.restart_with(&["repl-diskless-sync-delay 1000"]);
        wait_until("it is confirmed", SOON, || shard.first.log().contains("with the restored dataset"));
        shard.first.pause();
        wait_until_writable(&shard.second, "{b}old");
        shard.first.resume();
        shard.assert_keys(&["{b}old"]);
        assert_eq!(kept_keys(&shard.first, SAVES).len(), 1000);
    });
}

#[test]
fn the_later_of_two_recoveries_wins() {
    in_both(NO_TIMEOUT_MS, AOF, |mut shard| {
        shard.first.terminate();
        recover_from(&shard.second, &shard);
        if shard.is_in_cluster() {
            wait_until("it has recorded the recovery", SOON, || record(&shard.second).contains("restored"));
        }
        shard.second.terminate();
        shard.first.restart();
        wait_until("it knows the epoch", SOON, || !shard.is_in_cluster() || !shard.first.is_master());
        recover_from(&shard.first, &shard);
        wait_until("it accepts a write", SOON, || {
            _ = shard.first.try_call(&["RENAME", "{b}old", "{b}new"]);
            shard.first.try_call(&["EXISTS", "{b}new"]).is_ok_and(|reply| reply.as_i64() == Some(1))
        });
        shard.second.restart();
        shard.assert_keys(&["{b}new"]);
    });
}
