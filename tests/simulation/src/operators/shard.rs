//! One shard with its voters, in a cluster or under Sentinel: starting and stopping its processes, and what they show.

use super::files::{self, CONFIGURATION, Keys};
use crate::kernel::{Filter, ProcessState};
use crate::plan::operators::MAX_STARTS;
use crate::plan::{Cause, Kind, Plan};
use crate::report::{self, lock, note, violation};
use crate::servers::{Info, Servers, call, fail, wait_at_most, wait_for};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Mutex;
use std::thread::{Scope, sleep};
use std::time::Duration;
use std::{fs, io};

pub(super) const MASTER_NAME: &str = "m";
/// A write that changes nothing.
pub(super) const PROBE: [&str; 2] = ["DEL", "{b}absent"];
/// No write to a node that has restarted waits longer for its reply.
const LONGEST_WRITE: Duration = Duration::from_millis(7500);
const FAILOVER_TIMEOUT_MS: u64 = 10_000;

/// The processes that run, each with the number of its start.
pub(crate) type Running = Mutex<BTreeMap<usize, usize>>;

pub(crate) struct Shard<'s, 'e> {
    pub plan: &'e Plan,
    pub servers: &'e Servers,
    running: &'e Running,
    scope: &'s Scope<'s, 'e>,
    /// The nodes that are not retired.
    pub nodes: Vec<usize>,
    pub voters: Range<usize>,
    /// The nodes that Sentinels with new files may not have found in time. As in Redis, they can return as replicas of a replica.
    forgotten: BTreeSet<usize>,
    starts: usize,
    keys_made: usize,
}

impl<'s, 'e> Shard<'s, 'e> {
    /// Starts all processes, and makes node 0 the master.
    pub(crate) fn form(
        plan: &'e Plan,
        servers: &'e Servers,
        running: &'e Running,
        scope: &'s Scope<'s, 'e>,
    ) -> Self {
        let spare = servers.all().end - 1;
        let voters = spare - plan.voters..spare;
        let nodes = Vec::from_iter(0..voters.start);
        let mut shard = Shard {
            plan,
            servers,
            running,
            scope,
            nodes,
            voters,
            forgotten: BTreeSet::new(),
            starts: 0,
            keys_made: 0,
        };
        for node in shard.all() {
            shard.write_first_configuration(node);
            files::sync(servers.dir(node));
            shard.start(node);
        }
        if shard.is_cluster() {
            shard.form_cluster();
        }
        shard.heal("the shard does not form");
        shard
    }

    fn form_cluster(&self) {
        // Node 0 has the first third of the slots, and the voters share the rest.
        let first_slot = |voter: usize| 5461 + (10923 * voter).div_ceil(self.voters.len());
        let of_voters = (0..self.voters.len()).map(|voter| [first_slot(voter), first_slot(voter + 1) - 1]);
        let (first, mut ranges) = (self.servers.address(0), [[0, 5460]].into_iter().chain(of_voters));
        for node in self.all() {
            let mut client = self.servers.connect_when_ready(node);
            client.ok(&["CLUSTER", "SET-CONFIG-EPOCH", &(node + 1).to_string()]);
            if let Some([from, to]) =
                (node == 0 || self.voters.contains(&node)).then(|| ranges.next()).flatten()
            {
                client.ok(&["CLUSTER", "ADDSLOTSRANGE", &from.to_string(), &to.to_string()]);
            }
            client.ok(&["CLUSTER", "MEET", &first.ip().to_string(), &first.port().to_string()]);
        }
        let id = self.servers.connect_when_ready(0).ask(&["CLUSTER", "MYID"]);
        for &replica in &self.nodes[1..] {
            wait_for("a node does not become a replica", || {
                self.servers.call(replica, &["CLUSTER", "REPLICATE", &id])
            });
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.plan.kind == Kind::Cluster
    }

    pub(super) fn setting(&self, name: &str) -> &str {
        self.plan.servers[0].get(name).copied().unwrap_or_default()
    }

    pub(crate) fn has_aof(&self) -> bool {
        self.setting("appendonly") == "yes"
    }

    pub(crate) fn persists(&self) -> bool {
        self.has_aof() || !self.setting("save").is_empty()
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.setting("cluster-node-timeout").parse().expect("a number"))
    }

    /// Returns the nodes and the voters.
    pub(super) fn all(&self) -> Vec<usize> {
        self.nodes.iter().copied().chain(self.voters.clone()).collect()
    }

    pub(super) fn node(&self, number: usize) -> usize {
        self.nodes[number % self.nodes.len()]
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        lock(self.running).contains_key(&node)
    }

    pub(super) fn running_nodes(&self) -> Vec<usize> {
        self.nodes.iter().copied().filter(|node| self.is_running(*node)).collect()
    }

    pub(super) fn starts_left(&self) -> usize {
        MAX_STARTS - self.starts
    }

    pub(super) fn new_keys(&mut self) -> Keys {
        self.keys_made += 2;
        (self.keys_made - 2..self.keys_made).map(files::key).collect()
    }

    /// Writes the file that a template would give this process. It names node 0 as the master.
    pub(super) fn write_first_configuration(&self, node: usize) {
        let (ip, port) = (*self.servers.address(0).ip(), self.servers.address(0).port());
        let text = match () {
            () if self.is_cluster() || node == 0 || node >= self.voters.end => String::new(),
            () if node < self.voters.start => format!("replicaof {ip} {port}\n"),
            () => format!(
                "port {port}\nsentinel monitor {MASTER_NAME} {ip} {port} 2\nsentinel down-after-milliseconds {MASTER_NAME} {}\n\
                 sentinel failover-timeout {MASTER_NAME} {FAILOVER_TIMEOUT_MS}\n",
                self.timeout().as_millis()
            ),
        };
        fs::write(self.servers.dir(node).join(CONFIGURATION), text).expect("own files");
    }

    /// Whether the files of a node make it a master at its next start.
    pub(super) fn starts_as_master(&self, node: usize) -> bool {
        let read = |name| fs::read_to_string(self.servers.dir(node).join(name)).unwrap_or_default();
        if self.is_cluster() {
            read("nodes.conf").contains("myself,master")
        } else {
            !read(CONFIGURATION).contains("replicaof")
        }
    }

    pub(crate) fn start(&mut self, node: usize) {
        self.start_slowly(node, Duration::ZERO);
    }

    /// Starts a process that needs `key_delay` to load each key of an RDB file.
    pub(super) fn start_slowly(&mut self, node: usize, key_delay: Duration) {
        if !self.try_start(node, key_delay) {
            violation(&format!("server {node} has ended: {:?}", self.servers.host(node).state()));
        }
    }

    /// Starts a process, and waits until it has loaded its data. Returns false if it exits instead.
    pub(super) fn try_start(&mut self, node: usize, key_delay: Duration) -> bool {
        let is_sentinel = !self.is_cluster() && self.voters.contains(&node);
        note(&format!("server {node} starts"));
        let micros = key_delay.as_micros().to_string();
        let slow = ["--key-load-delay", &micros, "--loading-process-events-interval-bytes", "1024"]
            .map(str::to_owned);
        // A delay of 0 overrides one that CONFIG REWRITE has saved.
        let more_args: &[String] = if key_delay.is_zero() { &slow[..2] } else { &slow };
        self.servers.start_with_file(
            node,
            &self.servers.dir(node).join(CONFIGURATION),
            is_sentinel,
            more_args,
        );
        self.starts += 1;
        let (servers, running, start) = (self.servers, self.running, self.starts);
        let has_loaded =
            wait_for(&format!("server {node} does not reply to PING"), || match servers.host(node).state() {
                ProcessState::Running => servers.call(node, &["PING"]).map(|_| true),
                _ => Ok(false),
            });
        if !has_loaded {
            return false;
        }
        if !key_delay.is_zero() {
            wait_for("a server does not obey", || {
                servers.call(node, &["CONFIG", "SET", "key-load-delay", "0"])
            });
        }
        lock(running).insert(node, start);
        if !self.voters.contains(&node) {
            self.scope
                .spawn(move || expect_replies(servers, node, || lock(running).get(&node) == Some(&start)));
        }
        true
    }

    /// Partitions a running node from all other processes, or reconnects it. In between, it counts as not running.
    pub(super) fn set_partitioned(&self, node: usize, is_partitioned: bool) {
        note(&format!("server {node} is partitioned: {is_partitioned}"));
        let others = self.all().into_iter().filter(|other| *other != node);
        for (from, to) in others.flat_map(|other| [(node, other), (other, node)]) {
            let (host, ip) = (self.servers.host(to), *self.servers.address(from).ip());
            if is_partitioned {
                host.add_filter(ip, Filter::Drop)
            } else {
                host.remove_filter(ip, Filter::Drop)
            }
        }
        if is_partitioned {
            lock(self.running).remove(&node);
        } else {
            lock(self.running).insert(node, self.starts);
        }
    }

    pub(crate) fn stop(&self, node: usize, cause: Cause) {
        if lock(self.running).remove(&node).is_some() {
            if cause == Cause::Shutdown {
                // The reply is the end of the connection.
                let _ = self.servers.call(node, &["SHUTDOWN"]);
            }
            note(&format!("server {node} ends: {cause:?}"));
            self.servers.host(node).kill();
            if cause == Cause::PowerFailure {
                self.servers.host(node).lose_unsynced_data();
            }
        }
    }

    /// Ends a process as a loss of power does: its peers keep their connections, and its unsynced data is lost.
    pub(crate) fn cut_power(&self, node: usize) {
        lock(self.running).remove(&node);
        note(&format!("server {node} loses its power"));
        self.servers.host(node).cut_power();
        self.servers.host(node).lose_unsynced_data();
    }

    /// Ends all processes, and so the threads that watch them. Checks their logs.
    pub(crate) fn end(&self) {
        self.servers.all().for_each(|node| self.stop(node, Cause::Crash));
        if let Some(line) = ["panicked", "== CRITICAL =="].into_iter().find_map(report::find_in_logs) {
            violation(&format!("a server has logged: {line}"));
        }
    }

    pub(super) fn keys_of(&self, node: usize) -> io::Result<Keys> {
        match self.servers.call(node, &["KEYS", "*"]) {
            Err(error) if error.to_string().contains("has not synced with its master") => Ok(Keys::new()),
            reply => Ok(reply?.texts().into_iter().collect()),
        }
    }

    pub(super) fn is_master(&self, node: usize) -> bool {
        self.servers.info(node, "replication").is_ok_and(|info| info.text("role") == "master")
    }

    /// Whether a node is a synchronous master that waits after its restart.
    pub(super) fn is_in_doubt(&self, node: usize) -> bool {
        self.setting("replication-mode") == "sync"
            && self.is_master(node)
            && self.info(node).text("in_sync_warning").contains("may lack acknowledged writes")
    }

    /// Writes new keys to each node that accepts them at once. Returns those that were acknowledged.
    pub(super) fn write(&mut self) -> Keys {
        let mut written = Keys::new();
        for node in self.running_nodes() {
            let is_held = self
                .servers
                .info(node, "replication")
                .is_ok_and(|info| !info.text("restart_wait").is_empty());
            let keys = self.new_keys().into_iter().filter(|_| !is_held);
            written.extend(keys.filter(|key| self.servers.call(node, &["SET", key, "1"]).is_ok()));
        }
        written
    }

    /// Returns the master if it serves, all running nodes have its keys, and the voters agree.
    pub(crate) fn check_health(&self) -> io::Result<usize> {
        let nodes = self.running_nodes();
        let masters = Vec::from_iter(nodes.iter().copied().filter(|node| self.is_master(*node)));
        let [master] = masters[..] else { return fail(format!("the masters are {masters:?}")) };
        self.servers.call(master, &PROBE)?;
        let (ip, keys) = (self.servers.address(master).ip().to_string(), self.keys_of(master)?);
        for &replica in nodes.iter().filter(|node| **node != master) {
            let info = self.servers.info(replica, "replication")?;
            let is_member =
                self.setting("replication-mode") != "sync" || info.text("in_sync_status") == "member";
            if info.text("master_link_status") != "up"
                || info.text("master_host") != ip && !self.is_unknown(replica)?
                || !is_member
                || self.keys_of(replica)? != keys
            {
                return fail(format!("server {replica} is not in sync with server {master}"));
            }
        }
        for voter in self.voters.clone() {
            let view = match self.is_cluster() {
                true => self
                    .servers
                    .call(voter, &["GET", PROBE[1]])
                    .map_or_else(|error| error.to_string(), |reply| reply.to_string()),
                false => self.servers.info(voter, "sentinel")?.text("master0").to_owned(),
            };
            let sentinels = format!("sentinels={}", self.voters.len());
            let knows_all = self.is_cluster() || view.contains("status=ok") && view.contains(&sentinels);
            if !view.contains(&self.servers.address(master).to_string()) || !knows_all {
                return fail(format!("server {master} is the master, but server {voter} says {view}"));
            }
        }
        Ok(master)
    }

    /// Notes the nodes that are away. Requires: the Sentinels have lost their files.
    pub(super) fn note_absent_nodes(&mut self) {
        let running = self.running_nodes();
        self.forgotten.extend(self.nodes.iter().filter(|node| !running.contains(node)));
    }

    /// Whether the Sentinels have forgotten a node, and none has found it again.
    pub(super) fn is_unknown(&self, node: usize) -> io::Result<bool> {
        let (address, mut is_unknown) =
            (self.servers.address(node).to_string(), self.forgotten.contains(&node));
        for voter in self.voters.clone().filter(|_| !self.is_cluster()) {
            let replicas = self.servers.call(voter, &["SENTINEL", "REPLICAS", MASTER_NAME])?;
            is_unknown &= !replicas.to_string().contains(&address);
        }
        Ok(is_unknown)
    }

    /// Waits until the shard is healthy and stays so. Returns its master and its keys.
    pub(crate) fn heal(&self, what: &str) -> (usize, Keys) {
        // A failover, and a replica that follows the wrong master.
        let limit = self.timeout() + Duration::from_millis(15_000 + FAILOVER_TIMEOUT_MS);
        wait_at_most(limit, what, || {
            let master = self.check_health()?;
            // By then, the voters know all nodes, and the nodes have recorded that.
            sleep(Duration::from_secs(3));
            if self.check_health()? != master {
                return fail("the master has changed");
            }
            Ok((master, self.keys_of(master)?))
        })
    }

    /// Hands the master's role to a replica.
    pub(super) fn fail_over(&self) {
        let old = self.heal("the shard is not ready for a failover").0;
        let Some(replica) = self.running_nodes().into_iter().find(|node| *node != old) else { return };
        wait_for("the failover does not begin", || match self.is_cluster() {
            true => self.servers.call(replica, &["CLUSTER", "FAILOVER"]),
            false => {
                self.servers.call(self.voters.start, &["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"])
            }
        });
        wait_for(
            "the failover does not end",
            || if self.is_master(old) { fail("no change") } else { Ok(()) },
        );
        self.heal("the shard does not serve after a failover");
    }

    /// Sends the commands of `balas cluster recover` or `balas sentinel recover` with `--data-from`.
    pub(super) fn recover(&self, winner: usize) {
        let address = self.servers.address(winner);
        let (ip, port) = (address.ip().to_string(), address.port().to_string());
        if self.is_cluster() {
            return self.servers.connect_when_ready(winner).ok(&["CLUSTER", "FAILOVER", "RECOVER"]);
        }
        for sentinel in self.voters.clone() {
            self.servers.connect_when_ready(sentinel).ok(&[
                "SENTINEL",
                "FAILOVER",
                MASTER_NAME,
                "TO",
                &ip,
                &port,
            ]);
        }
        self.set_role(winner, &["FAILOVER", "RECOVER"]);
        for node in self.running_nodes().into_iter().filter(|node| *node != winner) {
            // No Sentinel may know this server.
            self.repoint(node, winner);
        }
    }

    pub(super) fn repoint(&self, node: usize, master: usize) {
        let address = self.servers.address(master);
        self.set_role(node, &["REPLICAOF", &address.ip().to_string(), &address.port().to_string()]);
    }

    fn set_role(&self, node: usize, command: &[&str]) {
        for words in [command, &["CONFIG", "REWRITE"]] {
            // The Sentinels disconnect the clients of a server whose role they set.
            wait_for("a server does not obey", || self.servers.call(node, words));
        }
    }

    /// Returns the IP addresses of the nodes that a voter of a cluster knows.
    pub(super) fn known_ips(&self, voter: usize) -> io::Result<BTreeSet<String>> {
        let view = self.servers.call(voter, &["CLUSTER", "NODES"])?.to_string();
        Ok(view.lines().filter_map(|line| Some(line.split([' ', ':']).nth(1)?.to_owned())).collect())
    }

    pub(crate) fn info(&self, node: usize) -> Info {
        wait_for("a node does not answer", || self.servers.info(node, "replication"))
    }
}

/// Writes to a node that has started until it serves or redirects. No write may go without a reply for long.
fn expect_replies(servers: &Servers, node: usize, is_running: impl Fn() -> bool) {
    while is_running() {
        let began = report::elapsed();
        let reply = servers.connect(node).and_then(|mut client| call(&mut client, &PROBE));
        let took = report::elapsed() - began;
        if took > LONGEST_WRITE && is_running() {
            violation(&format!("a write to server {node} has waited for {took:?}: {reply:?}"));
        }
        if !reply.is_err_and(|error| {
            !["-READONLY", "-MOVED"].iter().any(|code| error.to_string().starts_with(code))
        }) {
            return;
        }
        sleep(Duration::from_millis(500));
    }
}
