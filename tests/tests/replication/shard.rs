//! A master and its replica, in a cluster or under Sentinel.

use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::process::Command;

pub(super) const SAVES: &str = "save 3600 1";
/// No test waits for so long.
pub(super) const NO_TIMEOUT_MS: u32 = 120_000;
/// For tests that wait until a stopped master is replaced.
pub(super) const SHORT_TIMEOUT_MS: u32 = 4000;

/// A master with the key `{b}old` and its replica.
pub(super) struct Shard {
    pub first: Server,
    pub second: Server,
    /// The other masters, or the Sentinels.
    pub others: Vec<Server>,
}

impl Shard {
    pub(super) fn in_cluster(timeout_ms: u32, directive: &str) -> Shard {
        Shard::blank_in_cluster(timeout_ms, directive).filled()
    }

    pub(super) fn under_sentinel(timeout_ms: u32, directive: &str) -> Shard {
        Shard::blank_under_sentinel(timeout_ms, directive).filled()
    }

    /// Returns a shard that has never had a key.
    pub(super) fn blank_in_cluster(timeout_ms: u32, directive: &str) -> Shard {
        let timeout = format!("cluster-node-timeout {timeout_ms}");
        let mut cluster =
            Cluster::start(&[Kind::Balas; 4], &[&timeout, "cluster-ping-interval 200", directive]);
        cluster.form(3);
        let (second, first) = (cluster.nodes.remove(3), cluster.nodes.remove(0));
        wait_until("the master has recorded that it serves", SOON, || record(&first).contains("served"));
        Shard { first, second, others: cluster.nodes }
    }

    pub(super) fn blank_under_sentinel(timeout_ms: u32, directive: &str) -> Shard {
        let timeout = format!("down-after-milliseconds {timeout_ms}");
        let mut group = Group::start_with(&[Kind::Balas; 2], &[directive], &[Kind::Balas; 3], &[&timeout]);
        group.wait_for_fast_failover();
        let (second, first) = (group.servers.remove(1), group.servers.remove(0));
        Shard { first, second, others: group.sentinels }
    }

    fn filled(self) -> Shard {
        self.first.ok(&["SET", "{b}old", "1"]);
        self.second.wait_until_in_sync(&self.first);
        self
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        self.first.dir.join("nodes.conf").exists()
    }

    /// Saves the master's data, kills it, and waits for the fast failover.
    pub(super) fn save_and_crash_master(&mut self) {
        balas_tests::missing::needs_linux_build("fast failover");
        wait_until("the master saves", SOON, || self.first.ask_line("SAVE") == "OK");
        if self.is_in_cluster() {
            self.first.kill_in_view_of(self.others.iter());
        } else {
            self.first.kill();
        }
        wait_until("the replica takes over", SOON, || self.second.is_master());
    }

    /// Waits until one node follows the other, and both have exactly these keys.
    pub(super) fn assert_keys(&self, keys: &[&str]) {
        wait_until("one node follows the other", SOON, || self.first.is_linked() || self.second.is_linked());
        let (replica, master) =
            if self.first.is_linked() { (&self.first, &self.second) } else { (&self.second, &self.first) };
        replica.wait_until_in_sync(master);
        assert_eq!([replica, master].map(|node| node.call(&["KEYS", "*"]).texts()), [keys, keys]);
    }
}

/// Runs a test in a cluster and under Sentinel.
pub(super) fn in_both(timeout_ms: u32, directive: &str, test: impl Fn(Shard) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| test(Shard::in_cluster(timeout_ms, directive)));
        scope.spawn(|| test(Shard::under_sentinel(timeout_ms, directive)));
    });
}

pub(super) fn record(node: &Server) -> String {
    fs::read_to_string(node.dir.join(format!("replication-{}.state", node.port))).unwrap_or_default()
}

pub(super) fn wait_until_writable(node: &Server, key: &str) {
    wait_until("the node accepts a write", SOON, || {
        node.try_call(&["SET", key, "1"]).is_ok_and(|reply| !reply.is_error())
    });
}

/// Returns the keys in the files that a node has kept.
pub(super) fn kept_keys(node: &Server, directive: &str) -> Vec<String> {
    let kept = node.dir.join(format!("replaced-data-{}", node.port));
    assert!(node.log().contains(&format!("Its old files are kept in {}", kept.display())), "{}", node.log());
    let mut reader = Server::new(Kind::Balas, &[directive]);
    reader.restart_with(&[&format!("dir {}", kept.display())]);
    let mut keys = reader.call(&["KEYS", "*"]).texts();
    keys.sort();
    keys
}

/// Runs the shell command that follows the last occurrence of `lead` in a node's log, with `options` appended.
pub(super) fn follow_advice(node: &Server, lead: &str, options: &str) {
    let log = node.log();
    let command = log.lines().rev().find_map(|line| line.split_once(lead)).expect(&log).1;
    let script = format!("balas() {{ \"$0\" \"$@\"; }}; {command}{options}");
    let output = Command::new("sh").args(["-c", &script]).arg(Kind::Balas.program()).output();
    assert_output(text(output.unwrap()), 0, "");
}
