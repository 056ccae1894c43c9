//! Other nodes wait for a node that loads its files only while the load makes progress.

use super::shard::{SAVES, Shard, in_both, wait_until_writable};
use balas_tests::missing::needs_linux_build;
use balas_tests::server::Server;
use balas_tests::wait::{SOON, wait_until};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TIMEOUT_MS: u32 = 3000;
const FEATURE: &str = "the detection of a hung load";

/// Adds a key that makes the RDB file large enough for LOADING replies, and saves it on both nodes.
fn save_large_key(shard: &Shard) {
    let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(20_000).collect();
    shard.first.ok(&["SET", "{b}old", &value]);
    shard.second.wait_until_in_sync(&shard.first);
    for node in [&shard.first, &shard.second] {
        wait_until("it saves", SOON, || node.ask_line("SAVE") == "OK");
    }
}

fn launch_hanging(node: &mut Server) {
    node.launch_with(&["key-load-delay 600000000", "loading-process-events-interval-bytes 1024"]);
}

/// Replaces a file with a FIFO. Returns the file's contents, and a handle that feeds the FIFO.
fn replace_with_fifo(path: &Path) -> (Vec<u8>, File) {
    let contents = fs::read(path).expect("a data file");
    fs::remove_file(path).expect("a data file");
    assert!(Command::new("mkfifo").arg(path).status().expect("mkfifo runs").success());
    (contents, File::options().read(true).write(true).open(path).expect("the FIFO"))
}

#[test]
fn a_master_whose_load_hangs_is_replaced() {
    needs_linux_build(FEATURE);
    in_both(TIMEOUT_MS, SAVES, |mut shard| {
        save_large_key(&shard);
        shard.first.terminate();
        launch_hanging(&mut shard.first);
        wait_until_writable(&shard.second, "{b}new");
        wait_until("the master says why", SOON, || {
            _ = shard.first.try_call(&["INFO", "persistence"]);
            shard.first.log().contains("loading the dataset has made no progress")
        });
    });
}

#[test]
fn a_master_whose_aof_cannot_be_read_is_replaced() {
    needs_linux_build(FEATURE);
    let mut shard = Shard::in_cluster(TIMEOUT_MS, "appendonly yes");
    shard.first.terminate();
    let _fifo = replace_with_fifo(&shard.first.dir.join("appendonlydir/appendonly.aof.1.incr.aof"));
    shard.first.launch();
    wait_until_writable(&shard.second, "{b}new");
}

#[test]
fn a_master_keeps_its_role_while_one_key_loads_slowly_and_follows_its_successor_after_a_hang() {
    needs_linux_build(FEATURE);
    let mut shard = Shard::in_cluster(TIMEOUT_MS, SAVES);
    save_large_key(&shard);
    shard.first.terminate();
    let (dump, mut fifo) = replace_with_fifo(&shard.first.dir.join("dump.rdb"));
    shard.first.launch();
    let (start, rest) = dump.split_at(15_000);
    // This slow disk needs twice the timeout for a part of the key.
    for piece in start.chunks(250) {
        fifo.write_all(piece).expect("the FIFO has room");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(!shard.second.is_master(), "{}", shard.second.log());
    wait_until_writable(&shard.second, "{b}new");
    fs::remove_file(shard.first.dir.join("dump.rdb")).expect("the FIFO");
    fifo.write_all(rest).expect("the FIFO has room");
    drop(fifo);
    shard.first.wait_until_ready();
    wait_until("it follows its successor", SOON, || shard.first.is_linked());
    shard.first.wait_until_in_sync(&shard.second);
    assert_eq!(shard.first.ask_line("DBSIZE"), "2");
}

#[test]
fn an_emptied_master_stops_waiting_for_a_replica_whose_load_hangs() {
    needs_linux_build(FEATURE);
    in_both(TIMEOUT_MS, SAVES, |mut shard| {
        save_large_key(&shard);
        shard.second.ok(&["CONFIG", "REWRITE"]);
        shard.second.terminate();
        shard.first.terminate();
        fs::remove_file(shard.first.dir.join("dump.rdb")).expect("its dump");
        launch_hanging(&mut shard.second);
        shard.first.restart();
        wait_until_writable(&shard.first, "{b}new");
    });
}
