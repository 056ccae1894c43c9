//! Masters whose process runs, but cannot serve: who replaces them, and what their clients see.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::http::{get, open_port};
use balas_tests::operate::{preload, wait_for};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::net::TcpListener;

/// A library for LD_PRELOAD: writes to regular files wait while the file `hung` exists, and fail while `full` does.
const BAD_DISK: &str = r#"
    #define _GNU_SOURCE
    #include <dlfcn.h>
    #include <errno.h>
    #include <sys/stat.h>
    #include <unistd.h>
    ssize_t write(int file, const void *bytes, size_t len) {
        ssize_t (*real)(int, const void *, size_t) = dlsym(RTLD_NEXT, "write");
        struct stat status;
        if (file <= 2 || fstat(file, &status) || !S_ISREG(status.st_mode)) return real(file, bytes, len);
        while (!access("hung", F_OK)) usleep(10000);
        if (access("full", F_OK)) return real(file, bytes, len);
        errno = ENOSPC;
        return -1;
    }
"#;
const ALWAYS: [&str; 3] = ["appendonly yes", "appendfsync always", "enable-debug-command yes"];
/// The argument of DEBUG AOF-FLUSH-SLEEP that keeps syncs from ending.
const STUCK: &str = "600000000";

/// Starts three masters, and node 3 as the replica of node 0, which has the slot of `b`. All can get a bad disk.
fn cluster(directives: &[&str]) -> Cluster {
    let common =
        ["bind 127.0.0.1", "cluster-enabled yes", "cluster-node-timeout 1500", "repl-diskless-sync-delay 0"];
    let dir = TempDir::new();
    let (library, directives) = (preload(&dir, BAD_DISK), [&common, directives].concat());
    let nodes = (0..4).map(|_| Server::start_after(&library, Kind::Balas, &directives)).collect();
    let cluster = Cluster { nodes };
    cluster.form(3);
    cluster
}

fn set_disk(server: &Server, state: &str, is_on: bool) {
    let flag = server.dir.join(state);
    if is_on { fs::write(flag, "") } else { fs::remove_file(flag) }.expect("the flag can be changed");
}

#[track_caller]
fn wait_until_unhealthy(port: u16, reason: &str) {
    for path in ["/healthz", "/readyz"] {
        wait_until(reason, SOON, || {
            let response = get(port, path);
            response.status == 503 && response.body.starts_with(reason)
        });
    }
}

#[test]
fn a_master_with_a_hung_disk_is_replaced_and_returns_as_a_replica() {
    let cluster = cluster(&["appendonly yes"]);
    let (master, port) = (&cluster.nodes[0], open_port(&cluster.nodes[0]));
    set_disk(master, "hung", true);
    let mut writer = master.client();
    writer.send(&["SET", "b", "held"]);
    cluster.wait_promoted(3, SOON);
    wait_until_unhealthy(port, "");
    assert_eq!(cluster.nodes[3].ask(&["GET", "b"]), "held");

    set_disk(master, "hung", false);
    assert_eq!(writer.receive().to_string(), "OK");
    wait_for(master, "master_link_status", "up");
    wait_until("the node is healthy", SOON, || get(port, "/healthz").status == 200);
}

#[test]
fn a_replica_with_a_hung_disk_serves_after_its_promotion_and_stores_its_role_later() {
    let (dir, master) = (TempDir::new(), Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]));
    let follows = format!("replicaof 127.0.0.1 {}", master.port);
    let replica = Server::start_after(&preload(&dir, BAD_DISK), Kind::Balas, &[&follows]);
    wait_for(&replica, "master_link_status", "up");
    set_disk(&replica, "hung", true);
    let mut sentinel = replica.client();
    for line in ["CLIENT SETNAME sentinel-5e1f5e1f-cmd", "MULTI", "SLAVEOF NO ONE", "CONFIG REWRITE", "EXEC"]
    {
        sentinel.call(&line.split(' ').collect::<Vec<_>>());
    }
    replica.ok(&["SET", "key", "value"]);
    let is_stored =
        || !fs::read_to_string(replica.dir.join("redis.conf")).expect("its file").contains("replicaof");
    assert!(!is_stored());
    set_disk(&replica, "hung", false);
    wait_until("the role is stored", SOON, is_stored);
}

#[test]
fn a_master_with_a_full_disk_and_always_is_replaced_and_disconnects_its_clients() {
    let cluster = cluster(&ALWAYS);
    let (master, port) = (&cluster.nodes[0], open_port(&cluster.nodes[0]));
    let (mut writer, mut blocked) = (master.client(), master.client());
    blocked.send(&["BLPOP", "{b}list", "0"]);
    wait_for(master, "blocked_clients", "1");
    set_disk(master, "full", true);
    assert!(writer.try_call(&["SET", "b", "1"]).is_err(), "the write is not acknowledged");
    assert!(blocked.try_receive().is_err());
    wait_until_unhealthy(port, "the AOF cannot be written");
    cluster.wait_promoted(3, SOON);
    assert!(master.ask(&["GET", "b"]).starts_with("-MISCONF"), "no outdated value is read");

    set_disk(master, "full", false);
    wait_for(master, "master_link_status", "up");
}

#[test]
fn a_master_with_one_blocked_thread_is_replaced() {
    let cluster = cluster(&["io-threads 2"]);
    let target = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let target_port = target.local_addr().expect("an address").port().to_string();
    let mut client = cluster.nodes[0].client();
    client.ok(&["SET", "b", "1"]);
    client.send(&["MIGRATE", "127.0.0.1", &target_port, "b", "0", "600000"]);
    cluster.wait_promoted(3, SOON);
    drop(target);
    wait_for(&cluster.nodes[0], "master_link_status", "up");
}

/// The time is that in which another node, which is stopped, gets the flag FAIL.
#[test]
fn a_busy_script_or_a_stall_without_a_replica_does_not_silence_a_master() {
    let cluster = cluster(&[&ALWAYS[..], &["busy-reply-threshold 10"]].concat());
    let (busy, alone) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (mut script, mut writer) = (busy.client(), alone.client());
    script.send(&["EVAL", "while true do end", "0"]);
    alone.ok(&["DEBUG", "AOF-FLUSH-SLEEP", STUCK]);
    writer.send(&["SET", "c", "1"]);
    wait_until("the script is busy", SOON, || busy.ask(&["PING"]).starts_with("-BUSY"));
    wait_until("the reply is held", SOON, || alone.ask(&["CLIENT", "LIST"]).contains(" omem=5 "));
    // A node that falls silent does so within this time, and so would fail first.
    std::thread::sleep(std::time::Duration::from_secs(1));
    cluster.nodes[3].pause();
    let has_failed =
        |node: &Server| cluster.nodes[2].view().iter().any(|line| line.port == node.port && line.has("fail"));
    wait_until("the stopped node has failed", SOON, || has_failed(&cluster.nodes[3]));
    assert!(!has_failed(busy) && !has_failed(alone));
}

#[test]
fn sentinels_replace_a_master_with_a_hung_disk_and_its_clients_wait() {
    let group =
        Group::start_with(&[Kind::Balas; 2], &ALWAYS, &[Kind::Balas], &["down-after-milliseconds 1500"]);
    let (master, port) = (&group.servers[0], open_port(&group.servers[0]));
    master.ok(&["DEBUG", "AOF-FLUSH-SLEEP", STUCK]);
    let (mut writer, mut other) = (master.client(), master.client());
    writer.send(&["SET", "key", "1"]);
    wait_until("the replica is named", SOON, || Group::named_port(&group.sentinels[0]) != master.port);
    wait_until_unhealthy(port, "the AOF has been waiting for the disk");
    other.send(&["PING"]);
    wait_until("the client waits", SOON, || {
        master
            .ask(&["CLIENT", "LIST", "TYPE", "normal"])
            .lines()
            .any(|line| line.contains(" name= ") && line.contains(" flags=b ") && line.contains(" cmd=ping "))
    });

    master.ok(&["DEBUG", "AOF-FLUSH-SLEEP", "0"]);
    // The Sentinel may disconnect all clients when it makes the server a replica.
    wait_until("clients are served again", SOON, || {
        master.try_call(&["PING"]).is_ok_and(|reply| reply.to_string() == "PONG")
    });
}

#[test]
fn clients_that_give_up_on_a_hung_disk_leave_room_for_others() {
    let server = Server::start(Kind::Balas, &ALWAYS);
    let mut observer = server.client();
    observer.call(&["DEBUG", "AOF-FLUSH-SLEEP", STUCK]);
    let mut wait_for_line = |line: &str| {
        wait_until(line, SOON, || observer.call(&["INFO", "all"]).to_string().contains(line));
    };
    let mut writers = [(); 3].map(|()| server.client());
    for writer in &mut writers {
        writer.call(&["PING"]);
    }
    writers[0].call(&["CONFIG", "SET", "maxclients", "1"]);
    for writer in &mut writers {
        writer.send(&["SET", "key", "held"]);
    }
    wait_for_line("cmdstat_set:calls=3");
    drop(writers);
    wait_for_line("connected_clients:1");
}
