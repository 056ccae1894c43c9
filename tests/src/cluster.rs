//! Clusters of server processes, and `redis-cli --cluster`.

use crate::certificates::Authority;
use crate::server::{Kind, Server};
use crate::wait::{SOON, now, wait_until};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Output, Stdio};
use std::time::Duration;

/// The number of slots of a cluster.
const SLOTS: usize = 16384;

/// A node timeout longer than any test waits, so that a slow machine cannot cause a failover.
pub const NO_TIMEOUT: [&str; 2] = ["cluster-node-timeout 120000", "cluster-ping-interval 200"];

impl Server {
    pub fn id(&self) -> String {
        self.ask(&["CLUSTER", "MYID"])
    }

    pub fn is_master(&self) -> bool {
        self.info("role") == "master"
    }

    /// The nodes that this node knows, itself included.
    pub fn view(&self) -> Vec<NodeLine> {
        let nodes = self.try_call(&["CLUSTER", "NODES"]).map(|reply| reply.to_string()).unwrap_or_default();
        // Valkey shows the random secret of a Redis 8 node as its address, which can contain spaces and line breaks.
        let mut lines: Vec<String> = Vec::new();
        for part in nodes.lines() {
            let is_id = |word: &str| word.len() == 40 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
            if part.split(' ').next().is_some_and(is_id) {
                lines.push(part.to_owned());
            } else if let Some(line) = lines.last_mut() {
                line.push_str(part);
            }
        }
        lines.iter().map(|line| NodeLine::parse(line)).collect()
    }

    /// This node's own line of CLUSTER NODES.
    pub fn myself(&self) -> NodeLine {
        self.view().into_iter().find(|line| line.has("myself")).expect("a node lists itself")
    }
}

/// A line of CLUSTER NODES.
#[derive(Clone, Debug)]
pub struct NodeLine {
    pub id: String,
    pub port: u16,
    pub flags: Vec<String>,
    pub master: String,
    pub epoch: u64,
    pub link: String,
    pub slots: Vec<String>,
}

impl NodeLine {
    fn parse(line: &str) -> NodeLine {
        let (id, rest) = line.split_once(' ').expect("an ID");
        let (address, rest) = rest.rsplit_once('@').expect("an address");
        let words: Vec<&str> = std::iter::once(id).chain(rest.split(' ')).collect();
        let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
        NodeLine {
            id: words[0].to_owned(),
            port: port.unwrap_or(0),
            flags: words[2].split(',').map(str::to_owned).collect(),
            master: words[3].to_owned(),
            epoch: words[6].parse().unwrap_or(0),
            link: words[7].to_owned(),
            slots: words[8..].iter().map(|&slots| slots.to_owned()).collect(),
        }
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|f| f == flag)
    }
}

pub struct Cluster {
    pub nodes: Vec<Server>,
}

impl Cluster {
    /// Starts nodes that do not know each other yet.
    pub fn start(kinds: &[Kind], directives: &[&str]) -> Cluster {
        Cluster::start_with(kinds, directives, |node| {
            if node.kind == Kind::Redis812 {
                node.add_directives(&["cluster-bus-port-protected-mode no"]);
            }
        })
    }

    /// As [`Cluster::start`], with TLS between the nodes.
    pub fn start_with_tls(kinds: &[Kind], directives: &[&str], authority: &Authority) -> Cluster {
        Cluster::start_with(kinds, directives, |node| node.use_tls(authority))
    }

    fn start_with(kinds: &[Kind], directives: &[&str], prepare: impl Fn(&mut Server)) -> Cluster {
        let common = [
            "bind 127.0.0.1",
            "cluster-enabled yes",
            "cluster-node-timeout 2000",
            "repl-diskless-sync-delay 0",
        ];
        Cluster { nodes: Server::start_all_with(kinds, &[&common, directives].concat(), prepare) }
    }

    /// Starts and forms a cluster of six Balas nodes. Nodes 0 to 2 are masters, and node `n + 3` is the replica of
    /// node `n`.
    pub fn of_six(directives: &[&str]) -> Cluster {
        let cluster = Cluster::start(&[Kind::Balas; 6], directives);
        cluster.form(3);
        cluster
    }

    /// Forms the cluster with CLUSTER commands. The first `masters` nodes share the slots; the other nodes become their
    /// replicas in turn.
    pub fn form(&self, masters: usize) {
        let per_master = SLOTS.div_ceil(masters);
        for (n, node) in self.nodes.iter().enumerate() {
            node.ok(&["CLUSTER", "SET-CONFIG-EPOCH", &(n + 1).to_string()]);
            if n < masters {
                let (first, last) = (n * per_master, ((n + 1) * per_master).min(SLOTS) - 1);
                node.ok(&["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]);
            }
            if n > 0 {
                self.nodes[0].ok(&["CLUSTER", "MEET", "127.0.0.1", &node.peer_port().to_string()]);
            }
        }
        self.wait_until_all_have_met();
        for (n, node) in self.nodes.iter().enumerate().skip(masters) {
            node.ok(&["CLUSTER", "REPLICATE", &self.nodes[(n - masters) % masters].id()]);
        }
        self.wait_ok();
        self.wait_settled();
    }

    /// Waits until each node knows both of its links to each other node, and each replica counts as in sync. Its bus
    /// learns that in a tick, in which it also sends its pings.
    fn wait_settled(&self) {
        let pings = |node: &Server| node.info("cluster_stats_messages_ping_sent");
        let replicas: Vec<(&Server, String)> =
            self.running().filter(|node| !node.is_master()).map(|node| (node, pings(node))).collect();
        wait_until("each replica has sent a ping", SOON, || {
            replicas.iter().all(|(node, before)| pings(node) != *before)
        });
        let links = 2 * (self.nodes.len() - 1);
        wait_until("each node knows its links", SOON, || {
            self.nodes.iter().all(|node| node.call(&["CLUSTER", "LINKS"]).items().len() == links)
        });
    }

    /// Kills a master with [`Server::kill_in_view_of`].
    pub fn kill_in_view_of_all(&mut self, master: usize) {
        // A replica that has stalled within the last second waits for the node timeout. On a busy disk, syncing
        // nodes.conf is such a stall.
        wait_until("no node has just saved its configuration", SOON, || {
            self.running().all(|node| {
                let saved = std::fs::metadata(node.dir.join("nodes.conf")).and_then(|file| file.modified());
                saved.expect("nodes.conf").elapsed().is_ok_and(|age| age > Duration::from_secs(3))
            })
        });
        let (before, [killed, after @ ..]) = self.nodes.split_at_mut(master) else {
            panic!("no node {master}")
        };
        killed.kill_in_view_of(
            before.iter().chain(&*after).filter(|node| node.is_running() && node.is_master()),
        );
    }

    /// Waits until each node knows exactly the nodes of this cluster.
    pub fn wait_until_all_have_met(&self) {
        wait_until("all nodes know each other", SOON, || {
            self.nodes.iter().all(|node| {
                let view = node.view();
                view.len() == self.nodes.len() && !view.iter().any(|line| line.has("handshake"))
            })
        });
    }

    /// Forms the cluster with `redis-cli --cluster create`, with so many replicas per master.
    pub fn create(&self, replicas: usize) {
        let addresses: Vec<String> = self.nodes.iter().map(Server::address).collect();
        let mut args = vec!["--cluster", "create"];
        args.extend(addresses.iter().map(String::as_str));
        let replicas = replicas.to_string();
        args.extend(["--cluster-replicas", &replicas, "--cluster-yes"]);
        redis_cli(&args);
        self.wait_ok();
        self.wait_settled();
    }

    /// Moves so many slots to the node with the index `to`, with `redis-cli --cluster reshard`. `from` is the ID of a
    /// node, or `all`.
    pub fn reshard(&self, from: &str, to: usize, slots: usize) {
        let (address, to, slots) = (self.nodes[0].address(), self.nodes[to].id(), slots.to_string());
        let nodes = ["--cluster-from", from, "--cluster-to", &to];
        let options = ["--cluster-slots", &slots, "--cluster-yes", "--cluster-pipeline", "20"];
        redis_cli(&[&["--cluster", "reshard", &address], &nodes[..], &options].concat());
        self.wait_ok();
    }

    /// The nodes whose processes are running.
    pub fn running(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Waits until all running nodes report the state `ok` and the same roles and slots, and all replicas are connected
    /// to their masters.
    pub fn wait_ok(&self) {
        let begun = now();
        while let Err(problem) = self.check() {
            assert!(begun.elapsed() < SOON, "the cluster is not ok: {problem}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn check(&self) -> Result<(), String> {
        let mut views = BTreeSet::new();
        for node in self.running() {
            let state = node.info("cluster_state");
            if state != "ok" || node.info("cluster_slots_ok") != "16384" {
                return Err(format!("{} reports the state {state}", node.port));
            }
            let view = node.view();
            if let Some(line) =
                view.iter().find(|line| self.of_port(line.port).is_some() && line.link != "connected")
            {
                return Err(format!("{} has no link to {}", node.port, line.port));
            }
            let mut roles: Vec<_> =
                view.iter().map(|line| (line.port, line.master.clone(), line.slots.join(" "))).collect();
            roles.sort();
            views.insert(format!("{roles:?}"));
            if !node.is_master() && node.info("master_link_status") != "up" {
                return Err(format!("{} has no link to its master", node.port));
            }
            if node.is_master() != node.myself().has("master") {
                return Err(format!("{} has different roles in INFO and CLUSTER NODES", node.port));
            }
        }
        if views.len() == 1 { Ok(()) } else { Err(format!("the views differ: {views:#?}")) }
    }

    fn of_port(&self, port: u16) -> Option<&Server> {
        self.running().find(|node| node.port == port)
    }

    /// The index of the running node that serves the slot of `key`.
    pub fn owner_of(&self, key: &str) -> usize {
        let slot = protocol::slot_of(key.as_bytes()).get();
        let holds = |node: &Server| {
            node.is_running() && node.myself().slots.iter().any(|range| holds_slot(range, slot))
        };
        self.nodes.iter().position(holds).expect("the slot is served")
    }

    /// Leaves a slot without an owner in every view. A message that the owner sent earlier can assign it again.
    pub fn unassign(&self, slot: u16) {
        let has_slot = |line: &NodeLine| line.slots.iter().any(|range| holds_slot(range, slot));
        let delete = |node: &Server| drop(node.ask_line(&format!("CLUSTER DELSLOTS {slot}")));
        self.running().filter(|node| has_slot(&node.myself())).for_each(delete);
        wait_until("no view has an owner for the slot", SOON, || {
            self.running().for_each(delete);
            self.running().all(|node| !node.view().iter().any(has_slot))
        });
    }

    /// The ports of all nodes, including those that are not running.
    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    /// Waits until the node with the index `replica` is a master with slots. Returns how long that took.
    pub fn wait_promoted(&self, replica: usize, at_most: Duration) -> Duration {
        wait_until("the replica is promoted", at_most, || {
            let node = &self.nodes[replica];
            node.is_master() && node.myself().has("master") && !node.myself().slots.is_empty()
        })
    }
}

/// Marks a slot as migrating in `from` and as importing in `to`. Its keys are not moved yet.
pub fn start_migration(slot: u16, from: &Server, to: &Server) {
    to.ok(&["CLUSTER", "SETSLOT", &slot.to_string(), "IMPORTING", &from.id()]);
    from.ok(&["CLUSTER", "SETSLOT", &slot.to_string(), "MIGRATING", &to.id()]);
}

fn holds_slot(range: &str, slot: u16) -> bool {
    if range.starts_with('[') {
        return false;
    }
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let number = |text: &str| text.parse::<u16>().expect("a slot");
    (number(first)..=number(last)).contains(&slot)
}

/// Runs redis-cli, which must succeed, and returns its output.
pub fn redis_cli(args: &[&str]) -> String {
    let result = try_redis_cli(args);
    let [output, errors] =
        [result.stdout, result.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(result.status.success(), "redis-cli {}\n{output}{errors}", args.join(" "));
    output
}

/// Runs redis-cli. `--cluster fix` asks one question that `--cluster-yes` does not answer; the answer is yes.
pub fn try_redis_cli(args: &[&str]) -> Output {
    let mut child = crate::missing::tool("redis-cli")
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("redis-cli is installed");
    if let Some(mut stdin) = child.stdin.take().filter(|_| args.contains(&"fix")) {
        let _ = stdin.write_all(b"yes\n");
    }
    child.wait_with_output().expect("redis-cli ends")
}
