//! A model of the server around each state machine: its dataset and its replication state.

use super::net::Host;
use super::parcels::{PARCELS, Route};
use super::stream::Streams;
use super::world::World;
use crate::{DatasetOrigin, MasterLinkState, NodeId, NodeIp, ReplicationStatus};
use protocol::lineage::{Lineage, LineageTerm};
use std::ops::Range;

/// The size of one write in the replication stream.
const WRITE_BYTES: u64 = 10;

pub(super) fn offset_of(writes: usize) -> u64 {
    writes as u64 * WRITE_BYTES
}

/// The data and the replication state of a server.
#[derive(Default)]
pub(super) struct Server {
    /// The dataset, as a log of unique write IDs.
    pub writes: Vec<u64>,
    /// On a replica: the master's ID, and the address used to connect to it.
    pub follows: Option<(NodeId, NodeIp)>,
    lineage: Lineage,
    /// On a replica: the master that the dataset was copied from. On a master: the master that it replaced.
    source: Option<NodeId>,
    provenance: DatasetOrigin,
    /// When this master last heard from the master that it replaced.
    replaced_ms: Option<i64>,
    /// When this server last accepted a write as a master.
    served_ms: Option<i64>,
    /// The replication offset at which this server was promoted.
    promoted_at: u64,
    pub link: MasterLinkState,
    pub is_paused: bool,
    /// Whether replication is stalled: the link is up, but no writes arrive.
    pub is_lagging: bool,
    master_lost_data: bool,
    pub streams: Streams,
    pub routes: [Route; PARCELS],
    /// The number of writes on disk when the previous process exited, or `None` if the files may lack acknowledged
    /// writes.
    intact_writes: Option<usize>,
    has_written: bool,
}

impl Server {
    /// Simulates a restart, keeping only the state that is stored on disk.
    pub(super) fn restart(&mut self, replid: String, node_timeout_ms: i64) {
        let old = std::mem::take(self);
        let (is_master, is_empty) = (old.follows.is_none(), old.writes.is_empty());
        let mut lineage = if is_empty { Lineage::default() } else { old.lineage() };
        if is_master || is_empty {
            lineage.push(LineageTerm::provisional(replid, 0));
        }
        let is_new =
            |replaced_ms| old.served_ms.is_none_or(|served_ms| served_ms - replaced_ms < node_timeout_ms);
        let keeps_source =
            if is_master { is_empty && old.replaced_ms.is_some_and(is_new) } else { !is_empty };
        let served_ms = old.served_ms;
        let provenance = served_ms.map_or(DatasetOrigin::Copy, |until_ms| DatasetOrigin::Master { until_ms });
        let (source, replaced_ms) = (old.source.filter(|_| keeps_source), old.replaced_ms);
        *self = Server {
            lineage,
            source,
            provenance,
            replaced_ms,
            served_ms,
            promoted_at: old.promoted_at,
            intact_writes: old.intact_writes.filter(|count| *count == old.writes.len()),
            writes: old.writes,
            ..Server::default()
        };
    }

    /// Determines what remains on disk when the process exits. Without `appendfsync always`, the latest writes may be
    /// lost.
    pub(super) fn close_files(&mut self, syncs_each_write: bool, is_intact: bool, rng: &mut fastrand::Rng) {
        self.intact_writes = (syncs_each_write && is_intact).then_some(self.writes.len());
        if !syncs_each_write && rng.bool() {
            self.writes.truncate(self.writes.len().saturating_sub(rng.usize(..20)));
            let earlier = self.lineage.terms.split_last().map_or(&[][..], |(_, earlier)| earlier);
            let kept = earlier.iter().take_while(|term| term.end <= self.offset()).count();
            self.lineage.terms.truncate(kept + 1);
        }
    }

    pub(super) fn has_intact_files(&self) -> bool {
        self.intact_writes == Some(self.writes.len())
    }

    pub(super) fn follow(&mut self, master: NodeId, ip: NodeIp, is_successor: bool) {
        if self.follows.is_none_or(|(id, _)| id != master) {
            if is_successor && (self.follows.is_none() || self.has_history()) {
                self.source = Some(master);
            }
            self.provenance = match (self.last_linked_ms(), self.served_ms) {
                (Some(until_ms), _) => DatasetOrigin::Replica { until_ms },
                (None, Some(until_ms)) => DatasetOrigin::Master { until_ms },
                (None, None) => self.provenance,
            };
            (self.link, self.master_lost_data) = (MasterLinkState::Never, false);
        }
        self.follows = Some((master, ip));
    }

    pub(super) fn promote(&mut self, replid: String) {
        self.lineage = self.lineage();
        self.lineage.push(LineageTerm::new(replid, 0));
        self.lineage.settle();
        self.promoted_at = self.offset();
        (self.replaced_ms, self.served_ms) = (self.last_linked_ms(), None);
        self.provenance =
            self.replaced_ms.map_or(self.provenance, |until_ms| DatasetOrigin::Replica { until_ms });
        (self.follows, self.link, self.master_lost_data) = (None, MasterLinkState::Never, false);
    }

    fn last_linked_ms(&self) -> Option<i64> {
        match self.link {
            MasterLinkState::Never => None,
            MasterLinkState::Up { last_interaction_ms: at_ms }
            | MasterLinkState::Down { since_ms: at_ms } => Some(at_ms),
        }
    }

    fn lineage(&self) -> Lineage {
        let mut lineage = Lineage { has_keys: !self.writes.is_empty(), ..self.lineage.clone() };
        lineage.terms.last_mut().into_iter().for_each(|term| term.end = self.offset());
        lineage
    }

    pub(super) fn offset(&self) -> u64 {
        offset_of(self.writes.len())
    }

    pub(super) fn is_linked(&self) -> bool {
        matches!(self.link, MasterLinkState::Up { .. })
    }

    fn has_history(&self) -> bool {
        self.follows.is_some_and(|(id, _)| self.source == Some(id))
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
        let may_lack_data =
            server.follows.is_none() && server.lineage.is_provisional() && server.writes.is_empty();
        let is_replacing_data = server.streams.full_sync_ms.is_some();
        ReplicationStatus {
            repl_offset: if is_replacing_data { 0 } else { server.offset() },
            acknowledged_offset: server.offset(),
            master_link: server.link,
            connected_replicas: self.linked_replicas(host).len(),
            may_lack_data,
            predecessor: server.source.filter(|_| may_lack_data).map(|id| (id, server.promoted_at)),
            provenance: if server.has_history() { server.provenance } else { DatasetOrigin::Foreign },
            master_lost_data: server.master_lost_data,
            syncs_each_write: self.config.syncs_each_write,
            is_replacing_data,
            is_applying: self.is_busy(host),
            has_intact_files: server.has_intact_files(),
            has_written: server.has_written,
            ..ReplicationStatus::default()
        }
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
        server.lineage.settle();
        (server.served_ms, server.has_written) = (Some(self.now_ms), true);
    }

    pub(super) fn reachable_master(&self, host: Host) -> Option<Host> {
        let (id, ip) = self.nodes[host].server.follows?;
        let is_reached = |source: &Host| {
            self.is_running(*source) && self.ip(*source) == ip && self.network.can_talk(host, *source)
        };
        self.host_of(&id).filter(is_reached)
    }

    /// Decides whether the replica `host` refuses to sync from `source`, and records the result. A Balas replica
    /// refuses if the replication histories show that the master has lost data.
    pub(super) fn refuses_master(&mut self, host: Host, source: Host) -> bool {
        let lineage = self.nodes[source].server.lineage();
        let replica = &mut self.nodes[host].server;
        replica.master_lost_data =
            replica.has_history() && !self.config.stock[host] && replica.lineage().outranks(&lineage, true);
        replica.master_lost_data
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
        if self.refuses_master(host, source) {
            return;
        }
        if dropped > 0 && self.expectations.keeps_data {
            self.fail(
                "data-is-kept",
                format!("node {host} drops {dropped} writes that its master, node {source}, lacks"),
            );
        }
        self.copy(host, source, missing);
    }

    /// Truncates the log of the replica `host` at `writes.start`, then appends the range `writes` from the log of
    /// `source`.
    pub(super) fn copy(&mut self, host: Host, source: Host, writes: Range<usize>) {
        let (id, master) = (self.nodes[source].id, &self.nodes[source].server);
        let (mut lineage, missing) = (master.lineage(), master.writes[writes.clone()].to_vec());
        let server = &mut self.nodes[host].server;
        server.has_written |= !missing.is_empty();
        server.writes.truncate(writes.start);
        server.writes.extend(missing);
        lineage.settle();
        (server.lineage, server.provenance, server.served_ms) = (lineage, DatasetOrigin::Copy, None);
        (server.source, server.master_lost_data) = (Some(id), false);
        server.link = MasterLinkState::Up { last_interaction_ms: self.now_ms };
    }
}
