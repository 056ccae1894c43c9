//! The deployments in which the rows run.

use super::super::dry_runs::state;
use super::super::manager::command;
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// The user of the tools, who can lose a permission.
pub(super) const USER: &str = "tool";
const USER_LINE: &str = "user tool on nopass ~* &* +@all";

pub(super) struct World {
    /// The working directory of the commands.
    pub dir: TempDir,
    pub nodes: Vec<Server>,
    /// The positions of the nodes behind the load balancer.
    pub entrances: std::ops::Range<usize>,
    /// Differs for each run of a command.
    pub round: u64,
}

impl World {
    pub(super) fn empty() -> World {
        World { dir: TempDir::new(), nodes: Vec::new(), entrances: 0..0, round: 0 }
    }

    /// Three masters, and a replica of the first.
    pub(super) fn cluster() -> World {
        let mut world = World::empty();
        world.start_cluster(&[]);
        world
    }

    /// A master, its replica, and three Sentinels, which are the entrances.
    pub(super) fn sentinels() -> World {
        let Group { servers, sentinels } =
            Group::start_with(&[Kind::Balas; 2], &[USER_LINE], &[Kind::Balas; 3], &[]);
        sentinels
            .iter()
            .for_each(|sentinel| sentinel.ok(&["ACL", "SETUSER", USER, "on", "nopass", "&*", "+@all"]));
        let mut world = World::empty();
        (world.nodes, world.entrances) = (servers.into_iter().chain(sentinels).collect(), 2..5);
        world
    }

    pub(super) fn new_nodes(count: usize, directives: &[&str]) -> Cluster {
        // A busy machine must cause no failover.
        let own = [USER_LINE, "cluster-node-timeout 10000", "cluster-allow-replica-migration no"];
        Cluster::start(&vec![Kind::Balas; count], &[&own, directives].concat())
    }

    /// Replaces all nodes.
    pub(super) fn start_cluster(&mut self, directives: &[&str]) {
        let cluster = World::new_nodes(4, &[&["user shop on >old"], directives].concat());
        cluster.form(3);
        (self.nodes, self.entrances) = (cluster.nodes, 0..4);
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    pub(super) fn entrances(&self) -> Vec<u16> {
        self.nodes[self.entrances.clone()]
            .iter()
            .filter(|node| node.is_running())
            .map(|node| node.port)
            .collect()
    }

    /// Runs a command of a preparation.
    pub(super) fn try_tool(&self, line: &str) -> (Option<i32>, String) {
        text(command(Kind::Balas, line).current_dir(&self.dir).output().unwrap())
    }

    #[track_caller]
    pub(super) fn tool(&self, line: &str) {
        assert_output(self.try_tool(line), 0, "");
    }

    /// Repeats a command until it succeeds.
    pub(super) fn wait_for_tool(&self, line: &str) {
        wait_until(line, SOON, || self.try_tool(line).0 == Some(0));
    }

    /// Restarts each node for which a command has created the file `restart-PORT`.
    pub(super) fn restart_if_asked(&mut self) {
        for node in &mut self.nodes {
            if fs::remove_file(self.dir.join(format!("restart-{}", node.port))).is_ok() {
                node.restart();
            }
        }
    }

    /// Returns the users, settings, roles, slots and configuration files of all nodes, and the files of the commands.
    pub(super) fn state(&self) -> Vec<Vec<String>> {
        let of_node = |node: &Server| {
            let conf = fs::read_to_string(node.dir.join("redis.conf")).unwrap();
            [state(node.port), vec![conf, node.ask_line("FT._LIST")]].concat()
        };
        let mut files = Vec::new();
        for entry in self.dir.read_dir().unwrap().flatten().filter(|entry| entry.path().is_dir()) {
            files.extend(
                entry.path().read_dir().unwrap().flatten().map(|inner| inner.path().display().to_string()),
            );
        }
        // A restore that a signal ends leaves its lease, which protects the backup from pruning for a day.
        files.retain(|path| !path.contains("/in-use-"));
        files.sort();
        self.running().map(of_node).chain([files]).collect()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.try_tool("cluster down");
        self.try_tool("sentinel down");
    }
}

pub(super) fn is_zombie(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains("State:\tZ"))
}
