//! A model of the server around each state machine: its dataset, which is kept in an AOF, and its link to a master.

use super::net::Host;
use super::parcels::{PARCELS, Route};
use super::stream::Streams;
use super::world::World;
use crate::{MasterLinkState, NodeId, NodeIp, ReplicationStatus};
use recovery::sim::{SimulatedServer, StartAs};
use recovery::{Event, Facts, FileFacts, Lineage, Startup, StartupFiles};
use std::ops::Range;

/// The size of one write in the replication stream.
const WRITE_BYTES: u64 = 10;

pub(super) fn offset_of(writes: usize) -> u64 {
    writes as u64 * WRITE_BYTES
}

/// The data and the replication state of a server.
pub(super) struct Server {
    /// The dataset, as a log of unique write IDs.
    pub writes: Vec<u64>,
    /// On a replica: the master's ID, and the address used to connect to it.
    pub follows: Option<(NodeId, NodeIp)>,
    process: SimulatedServer,
    /// The master's lineage, from the last check that accepted it.
    accepted: Lineage,
    pub link: MasterLinkState,
    pub is_paused: bool,
    /// Whether replication is stalled: the link is up, but no writes arrive.
    pub is_lagging: bool,
    pub streams: Streams,
    pub routes: [Route; PARCELS],
    /// The dataset has every acknowledged write, and each write was synced to disk.
    is_intact: bool,
}

impl Server {
    /// Creates a server without files. `seed` must be unique.
    pub(super) fn new(seed: usize) -> Server {
        let facts = Facts { has_aof: true, ..Facts::default() };
        Server::with(SimulatedServer::new(String::new(), seed, true, facts), Vec::new())
    }

    fn with(process: SimulatedServer, writes: Vec<u64>) -> Server {
        Server {
            writes,
            follows: None,
            process,
            accepted: Lineage::default(),
            link: MasterLinkState::Never,
            is_paused: false,
            is_lagging: false,
            streams: Streams::default(),
            routes: Default::default(),
            is_intact: false,
        }
    }

    /// Starts a process from the files. A dataset that the scenario has cleared stands for a missing AOF.
    pub(super) fn start(&mut self, id: NodeId, is_master: bool, now_ms: i64) {
        let is_lost =
            self.writes.is_empty() && (self.process.facts.has_data || self.process.record.is_none());
        let files = if is_lost { StartupFiles::Missing } else { self.process.aof_at(self.offset()) };
        *self = Server::with(self.process.clone(), std::mem::take(&mut self.writes));
        self.process.name = id.to_string();
        let role = if is_master { StartAs::Master } else { StartAs::ClusterReplica };
        let has_data = !self.writes.is_empty();
        self.at(now_ms).start(role, &Startup { files, ..Startup::default() }, has_data);
        // Without a position, the log begins at 0. The ledgers still count the writes from the first.
        self.process.facts.offset = self.offset();
    }

    fn at(&mut self, now_ms: i64) -> &mut SimulatedServer {
        (self.process.facts.now_ms, self.process.facts.wall_ms) = (now_ms, now_ms);
        &mut self.process
    }

    /// Saves the record of a process that exits. `failover/recovery/tests/sequences.rs` covers records that are out of date.
    pub(super) fn close_record(&mut self) {
        self.process.save_record(FileFacts { is_intact: self.is_intact, ..FileFacts::default() });
    }

    /// Determines what remains on disk when the process exits. Without `appendfsync always`, the latest writes may be
    /// lost.
    pub(super) fn close_files(&mut self, syncs_each_write: bool, is_intact: bool, rng: &mut fastrand::Rng) {
        self.is_intact = syncs_each_write && is_intact;
        if !syncs_each_write && rng.bool() {
            self.writes.truncate(self.writes.len().saturating_sub(rng.usize(..20)));
        }
    }

    /// Whether the files of a process that has exited contain every acknowledged write.
    pub(super) fn has_intact_files(&self) -> bool {
        self.is_intact && self.offset() == self.process.facts.offset
    }

    pub(super) fn follow(&mut self, master: NodeId, ip: NodeIp, is_successor: bool, now_ms: i64) {
        if self.follows.is_none_or(|(id, _)| id != master) {
            let heard_ms = self.heard_ms();
            self.at(now_ms).step(Event::Followed { master: &master.to_string(), is_successor, heard_ms });
            self.link = MasterLinkState::Never;
        }
        self.follows = Some((master, ip));
    }

    pub(super) fn promote(&mut self, is_rollback: bool, node_timeout_ms: i64, now_ms: i64) {
        let heard_ms = self.heard_ms();
        let timeout_ms = if self.is_linked() { 0 } else { heard_ms + node_timeout_ms };
        self.at(now_ms).step(Event::Promoted { heard_ms, timeout_ms });
        if is_rollback {
            self.process.step(Event::RolledBack);
        }
        (self.follows, self.link) = (None, MasterLinkState::Never);
    }

    fn heard_ms(&self) -> i64 {
        match self.link {
            MasterLinkState::Never => 0,
            MasterLinkState::Up { last_interaction_ms: at_ms }
            | MasterLinkState::Down { since_ms: at_ms } => at_ms,
        }
    }

    pub(super) fn offset(&self) -> u64 {
        offset_of(self.writes.len())
    }

    pub(super) fn is_linked(&self) -> bool {
        matches!(self.link, MasterLinkState::Up { .. })
    }

    pub(super) fn lose_link(&mut self) {
        if let MasterLinkState::Up { last_interaction_ms } = self.link {
            self.link = MasterLinkState::Down { since_ms: last_interaction_ms };
        }
    }
}

impl World {
    /// Returns the replication status that a host's server reports to its state machine.
    pub(super) fn facts(&self, host: Host) -> ReplicationStatus {
        let server = &self.nodes[host].server;
        let is_replacing_data = server.streams.full_sync_ms.is_some();
        let linked = self.linked_replicas(host);
        let status = ReplicationStatus {
            repl_offset: if is_replacing_data { 0 } else { server.offset() },
            acknowledged_offset: server.offset(),
            master_link: server.link,
            connected_replicas: linked.len(),
            syncs_each_write: self.config.syncs_each_write,
            is_replacing_data,
            is_applying: self.is_busy(host),
            ..ReplicationStatus::of(&server.process.recovery, self.now_ms, server.process.facts.changes)
        };
        status.with_replicas(|id| linked.iter().any(|replica| self.nodes[*replica].id == id))
    }

    pub(super) fn linked_replicas(&self, master: Host) -> Vec<Host> {
        let follows = |server: &Server| {
            server.is_linked() && server.follows.is_some_and(|(id, _)| id == self.nodes[master].id)
        };
        (0..self.nodes.len())
            .filter(|host| self.is_running(*host) && follows(&self.nodes[*host].server))
            .collect()
    }

    /// Runs one server tick: a writable master executes one client write, and a replica syncs with its master.
    pub(super) fn serve(&mut self, host: Host) {
        if self.config.has_streams {
            return self.serve_synchronously(host);
        }
        if self.nodes[host].server.follows.is_some() {
            return self.synchronize(host);
        }
        if self.accepts_writes(host) {
            self.write(host);
            for replica in self.linked_replicas(host) {
                self.synchronize(replica);
            }
        }
    }

    pub(super) fn write(&mut self, host: Host) {
        let write = self.next_serial();
        let server = &mut self.nodes[host].server;
        server.writes.push(write);
        let process = server.at(self.now_ms);
        process.step(Event::Serving);
        process.write(WRITE_BYTES);
        process.facts.has_lease = true;
        process.step(Event::Tick);
        process.facts.has_lease = false;
    }

    pub(super) fn reachable_master(&self, host: Host) -> Option<Host> {
        let (id, ip) = self.nodes[host].server.follows?;
        let is_reached = |source: &Host| {
            self.is_running(*source) && self.ip(*source) == ip && self.network.can_talk(host, *source)
        };
        self.host_of(&id).filter(is_reached)
    }

    /// Returns the servers of a replica and its master.
    fn pair(&mut self, host: Host, source: Host) -> [&mut Server; 2] {
        let mut servers =
            self.nodes.get_disjoint_mut([host, source]).expect("two hosts").map(|node| &mut node.server);
        servers.iter_mut().for_each(|server| _ = server.at(self.now_ms));
        servers
    }

    /// Whether the replica `host` refuses to sync from `source`. A stock replica never does.
    pub(super) fn refuses_master(&mut self, host: Host, source: Host) -> bool {
        let is_stock = self.config.stock[host];
        let [replica, master] = self.pair(host, source);
        if is_stock {
            replica.process.step(Event::Accepted);
        }
        replica.process.check(&mut master.process).map(|lineage| replica.accepted = lineage).is_none()
    }

    /// Completes the sync of the replica `host`, which keeps its first `kept` writes.
    pub(super) fn finish_sync(&mut self, host: Host, source: Host, kept: usize) {
        let now_ms = self.now_ms;
        let [replica, master] = self.pair(host, source);
        let is_partial = kept == replica.writes.len() && replica.process.can_continue(&master.process);
        replica.writes.truncate(kept);
        let full_at = (!is_partial).then(|| replica.offset());
        replica.process.sync(&mut master.process, &replica.accepted, full_at);
        replica.link = MasterLinkState::Up { last_interaction_ms: now_ms };
    }

    /// Brings a replica up to date with its master, if the master is reachable.
    fn synchronize(&mut self, host: Host) {
        let Some(source) = self.reachable_master(host) else {
            return self.nodes[host].server.lose_link();
        };
        if !self.is_awake(source) || !self.is_awake(host) || self.nodes[host].server.is_lagging {
            return;
        }
        let (replica, master) = (&self.nodes[host].server, &self.nodes[source].server);
        if master.follows.is_some() && !master.is_linked() {
            // The master is itself a disconnected replica, so it would reply with NOMASTERLINK.
            return self.nodes[host].server.lose_link();
        }
        let pairs = || replica.writes.iter().zip(&master.writes);
        let is_prefix =
            replica.writes.last() == replica.writes.len().checked_sub(1).and_then(|at| master.writes.get(at));
        let common =
            if is_prefix { replica.writes.len() } else { pairs().take_while(|(a, b)| a == b).count() };
        let dropped = replica.writes.len() - common;
        let missing = common..master.writes.len();
        let replid = |server: &Server| server.process.recovery.history().ids.replid.clone();
        if replica.is_linked() && dropped == 0 && replid(replica) == replid(master) {
            return self.copy(host, source, missing);
        }
        if self.refuses_master(host, source) {
            return;
        }
        if dropped > 0 && self.expectations.keeps_data {
            self.fail(
                "data-is-kept",
                format!("node {host} drops {dropped} writes that its master, node {source}, lacks"),
            );
        }
        self.finish_sync(host, source, common);
        self.copy(host, source, missing);
    }

    /// Appends the range `writes` from the log of `source` to that of its replica `host`.
    pub(super) fn copy(&mut self, host: Host, source: Host, writes: Range<usize>) {
        let now_ms = self.now_ms;
        let [replica, master] = self.pair(host, source);
        replica.process.write(offset_of(writes.len()));
        replica.writes.extend(&master.writes[writes]);
        replica.link = MasterLinkState::Up { last_interaction_ms: now_ms };
    }
}
