//! `balas record`: what it saves, and when it stops.

use super::diff::run;
use super::manager::{balas, command};
use super::reading::Service;
use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::assert_output;
use balas_tests::ports::free_port;
use balas_tests::process::{Process, signal};
use balas_tests::resp::Value;
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

pub(super) const NO_DELAY: &str = "repl-diskless-sync-delay 0";

pub(super) struct Recording {
    dir: TempDir,
    recorder: Process,
}

impl Recording {
    /// Starts the recorder, and waits until it receives commands or has ended.
    pub(super) fn start(source: &str) -> Recording {
        let dir = TempDir::new();
        let mut tool = command(Kind::Balas, &format!("record {source} {} --for 1h", dir.file("recording")));
        let mut recording =
            Recording { recorder: Process::with_log(&mut tool, &dir.join("log")).unwrap(), dir };
        wait_until("the recording begins", SOON, || {
            recording.recorder.status().is_some() || recording.log().contains("Ctrl-C stops")
        });
        recording
    }

    /// Records the commands of one client.
    pub(super) fn of(server: &Server, lines: &[&str]) -> Recording {
        let mut recording = Recording::start(&server.address());
        let mut client = server.client();
        lines.iter().for_each(|line| drop(client.call_line(line)));
        recording.stop("INT");
        recording
    }

    #[track_caller]
    pub(super) fn stop(&mut self, signal_name: &str) {
        signal(self.recorder.pid(), signal_name);
        assert_output(self.finish(), 0, "Recorded ");
    }

    fn finish(&mut self) -> (Option<i32>, String) {
        (self.recorder.wait().code(), self.log())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap()
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.join("recording")
    }

    /// Returns the lines of all nodes that have reached the disk.
    pub(super) fn commands(&self) -> String {
        let files =
            (1..).map_while(|node| fs::File::open(self.path().join(format!("commands-{node}.lz4"))).ok());
        let mut text = Vec::new();
        files.for_each(|file| drop(lz4_flex::frame::FrameDecoder::new(file).read_to_end(&mut text)));
        String::from_utf8(text).unwrap()
    }

    #[track_caller]
    fn assert_replays(&self, expected: &str) {
        let line = format!("replay {} --against {}", self.path().display(), Kind::Balas.program().display());
        assert_output(balas(&line), 0, expected);
    }
}

#[test]
fn a_recording_is_private_and_has_no_passwords() {
    for kind in [Kind::Balas, Kind::Stock] {
        let server = Server::start(kind, &[NO_DELAY]);
        let mut client = server.accepted_client();
        client.ok(&["CONFIG", "SET", "requirepass", "secret-1"]);
        let mut recording = Recording::start(&format!("redis://:secret-1@{}", server.address()));
        for line in [
            "AUTH secret-1",
            "HELLO 2 AUTH default secret-1",
            "MIGRATE 127.0.0.1 1 no-key 0 1 AUTH secret-2",
            "COMMAND GETKEYS MIGRATE 127.0.0.1 1 key 0 1 AUTH secret-3",
            "EVAL return'auth'..ARGV[1] 0 secret-4",
            "SET key value",
        ] {
            client.call_line(line);
        }
        recording.stop("TERM");
        let manifest = fs::read_to_string(recording.path().join("recording.json")).unwrap();
        let all = [recording.commands(), manifest, recording.log()].concat();
        assert!(all.contains(r#""SET" "key" "value""#) && !all.contains("secret-"), "{all}");
        assert!(all.contains("Recorded 6 commands"), "{all}");
        for name in ["", "recording.json", "commands-1.lz4", "data"] {
            assert_eq!(
                fs::metadata(recording.path().join(name)).unwrap().permissions().mode() & 0o77,
                0,
                "{name}"
            );
        }
        assert!(!client.ask(&["INFO", "everything"]).contains("last_backup_time"));
    }
}

#[test]
fn a_source_that_cannot_be_recorded_safely_is_not_read() {
    for (directive, reason) in [
        ("rename-command MONITOR watch-all", "under their own names"),
        ("user default on nopass ~* &* +@all -monitor", "+monitor"),
        ("user default on nopass ~* &* +@all -client|list", "+client|list"),
        ("maxmemory 1000", "--allow-eviction"),
    ] {
        let server = Server::start(Kind::Balas, &[directive]);
        let mut recording = Recording::start(&server.address());
        assert_output(recording.finish(), 1, reason);
        assert!(!recording.path().exists());
        assert_eq!(server.info_number("sync_full"), 0);
    }
}

#[test]
fn a_recording_ends_before_it_harms_the_source() {
    let server = Server::start(Kind::Balas, &[NO_DELAY]);
    let mut recording = Recording::start(&server.address());
    run(&server, &["SET key value", "CONFIG SET maxmemory 1000"]);
    assert_output(recording.finish(), 1, "ended early, but can be replayed");
    Recording::start(&format!("{} --allow-eviction", server.address())).stop("INT");
    // Ctrl-Z would leave the buffer to grow.
    server.ok(&["CONFIG", "SET", "maxmemory", "0"]);
    Recording::start(&server.address()).stop("TSTP");

    let service = Service::start(&server, |words, server| match words {
        [client, list, id, _] if [client, list, id] == ["CLIENT", "LIST", "ID"] => {
            Value::Blob(b'$', b"id=1 omem=2000000".to_vec())
        }
        _ => server.call(words),
    });
    let mut recording = Recording::start(&format!("{} --max-buffer 1", service.address));
    assert_output(recording.finish(), 1, "more than --max-buffer");
}

#[test]
fn a_recording_is_usable_after_the_source_or_the_recorder_is_killed() {
    let mut server = Server::start(Kind::Balas, &[NO_DELAY]);
    let [mut killed, mut disconnected] = [(); 2].map(|()| Recording::start(&server.address()));
    run(&server, &["SET key value"]);
    for recording in [&killed, &disconnected] {
        wait_until("the command is on disk", SOON, || recording.commands().contains(r#""SET""#));
    }
    signal(killed.recorder.pid(), "KILL");
    killed.finish();
    killed.assert_replays("The recorder did not finish");
    server.kill();
    assert_output(disconnected.finish(), 1, "connection lost");
    disconnected.assert_replays("The recording ended early");
}

#[test]
fn the_master_of_a_sentinel_is_recorded_until_it_is_replaced() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[]);
    let mut recording = Recording::start(&group.sentinels[0].address());
    run(&group.servers[0], &["SET key value"]);
    wait_until("the command is on disk", SOON, || recording.commands().contains(r#""SET""#));
    // A Sentinel is no client.
    let hellos = || group.servers[0].info("cmdstat_publish");
    let before = hellos();
    wait_until("the Sentinel publishes", SOON, || hellos() != before);
    group.servers[0].ok(&["REPLICAOF", "127.0.0.1", &group.servers[1].port.to_string()]);
    assert_output(recording.finish(), 1, "ended early");
    assert!(!recording.commands().contains("__sentinel__"), "{}", recording.commands());
}

#[test]
fn a_recording_continues_without_a_replica_and_says_so() {
    let master = Server::start(Kind::Balas, &[NO_DELAY]);
    let follow = format!("replicaof 127.0.0.1 {}", master.port);
    let mut replica = Server::start(Kind::Balas, &[&follow]);
    let _closed = Server::start(Kind::Balas, &[&follow, "user default on nopass ~* &* +@all -monitor"]);
    wait_until("the replicas are online", SOON, || {
        ["slave0", "slave1"].iter().all(|name| master.info(name).contains("state=online"))
    });
    assert_output(Recording::start(&format!("{} --replicas", master.address())).finish(), 1, "+monitor");
    let mut recording = Recording::start(&master.address());
    replica.kill();
    wait_until("both are missed", SOON, || {
        recording.log().matches("reads on a replica are missing").count() == 2
    });
    run(&master, &["SET key value"]);
    recording.stop("INT");
    recording.assert_replays("The reads on a replica are missing");
}

#[test]
fn a_cluster_is_recorded_with_the_reads_on_its_replicas() {
    let cluster = Cluster::of_six(&[NO_DELAY]);
    let owner = |key| &cluster.nodes[cluster.owner_of(key)];
    ["a", "b", "c"].iter().for_each(|key| owner(key).ok(&["SET", key, "1"]));
    for master in cluster.nodes.iter().filter(|node| node.is_master()) {
        wait_until("the replica is online", SOON, || master.info("slave0").contains("state=online"));
    }
    let mut recording = Recording::start(&cluster.nodes[0].address());
    ["a", "b", "c"].iter().for_each(|key| drop(owner(key).call(&["INCR", key])));
    for replica in cluster.nodes.iter().filter(|node| !node.is_master()) {
        let mut client = replica.client();
        client.ok(&["READONLY"]);
        wait_until("it has the write", SOON, || {
            ["a", "b", "c"].iter().any(|key| client.ask(&["GET", key]) == "2")
        });
    }
    recording.stop("INT");
    let commands = recording.commands();
    assert!(
        commands.matches(r#""INCR""#).count() == 3 && commands.matches(r#""GET""#).count() >= 3,
        "{commands}"
    );
    recording.assert_replays("Keys: 3 equal");
}

#[test]
fn a_source_with_tls_is_recorded() {
    let (authority, port) = (Authority::new(), free_port());
    let server = Server::start(
        Kind::Balas,
        &[&authority.directives().join("\n"), &format!("tls-port {port}"), NO_DELAY],
    );
    let mut recording = Recording::start(&format!("{port} {}", authority.cli_options("node").join(" ")));
    server.ok(&["SET", "key", &"x".repeat(300_000)]);
    recording.stop("INT");
    recording.assert_replays("Covered 1 of 1 command");
}
