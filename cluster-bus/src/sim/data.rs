//! The servers behind the state machines: their writes and their replication.

use super::net::Host;
use super::world::World;
use crate::{MasterLink, NodeId, NodeIp, ReplicationFacts};

/// The length of a write in the replication stream.
const WRITE_BYTES: u64 = 10;

/// The data and the replication state of a server.
#[derive(Default)]
pub(super) struct Server {
    /// Each write has a number of its own.
    pub writes: Vec<u64>,
    /// The master, and the address at which the server looks for it.
    pub follows: Option<(NodeId, NodeIp)>,
    /// The master from which the data came.
    synced_with: Option<NodeId>,
    pub link: MasterLink,
    pub is_paused: bool,
    /// The replication link is up, but nothing arrives.
    pub is_lagging: bool,
    /// This process has started without writes, and has not been a replica since.
    started_empty: bool,
    master_lost_data: bool,
}

impl Server {
    /// Keeps only what is on the disk.
    pub fn restart(&mut self) {
        let writes = std::mem::take(&mut self.writes);
        *self = Server {
            started_empty: writes.is_empty(),
            writes,
            synced_with: self.synced_with,
            ..Server::default()
        };
    }

    pub fn follow(&mut self, master: Option<(NodeId, NodeIp)>) {
        if self.follows.map(|(id, _)| id) != master.map(|(id, _)| id) {
            (self.link, self.master_lost_data) = (MasterLink::Never, false);
        }
        self.started_empty = false;
        self.synced_with = self.synced_with.filter(|_| master.is_some());
        self.follows = master;
    }

    pub fn offset(&self) -> u64 {
        self.writes.len() as u64 * WRITE_BYTES
    }

    pub fn is_linked(&self) -> bool {
        matches!(self.link, MasterLink::Up { .. })
    }

    fn has_history(&self) -> bool {
        self.follows.is_some_and(|(id, _)| self.synced_with == Some(id))
    }

    pub fn lose_link(&mut self) {
        if let MasterLink::Up { last_interaction_ms } = self.link {
            self.link = MasterLink::Down { since_ms: last_interaction_ms };
        }
    }
}

impl World {
    /// Returns what the server of a host tells its state machine.
    pub(super) fn facts(&self, host: Host) -> ReplicationFacts {
        let server = &self.nodes[host].server;
        ReplicationFacts {
            repl_offset: server.offset(),
            acknowledged_offset: server.offset(),
            master_link: server.link,
            connected_replicas: self.linked_replicas(host).len(),
            may_lack_data: server.started_empty,
            has_history: server.has_history(),
            master_lost_data: server.master_lost_data,
            ..ReplicationFacts::default()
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

    /// The work of a server at each tick: a master that accepts writes gets one, and a replica synchronizes.
    pub(super) fn serve(&mut self, host: Host) {
        if self.nodes[host].server.follows.is_some() {
            return self.synchronize(host);
        }
        if self.accepts_writes(host) {
            let write = self.next_serial();
            self.nodes[host].server.writes.push(write);
            for replica in self.linked_replicas(host) {
                self.synchronize(replica);
            }
        }
    }

    /// Gives a replica the writes of its master, if it reaches it. A Balas replica refuses those of an empty master.
    fn synchronize(&mut self, host: Host) {
        let Some((id, ip)) = self.nodes[host].server.follows else { return };
        let is_reached = |source: &Host| {
            self.is_running(*source) && self.ip(*source) == ip && self.network.can_talk(host, *source)
        };
        let Some(source) = self.host_of(&id).filter(is_reached) else {
            return self.nodes[host].server.lose_link();
        };
        if !self.is_awake(source) || !self.is_awake(host) || self.nodes[host].server.is_lagging {
            return;
        }
        let (replica, master) = (&self.nodes[host].server, &self.nodes[source].server);
        if master.follows.is_some() && !master.is_linked() {
            // NOMASTERLINK
            return self.nodes[host].server.lose_link();
        }
        let pairs = || replica.writes.iter().zip(&master.writes);
        let is_prefix =
            replica.writes.last() == replica.writes.len().checked_sub(1).and_then(|at| master.writes.get(at));
        let common =
            if is_prefix { replica.writes.len() } else { pairs().take_while(|(a, b)| a == b).count() };
        let dropped = replica.writes.len() - common;
        if dropped > 0 && master.started_empty && replica.has_history() && !self.config.stock[host] {
            self.nodes[host].server.master_lost_data = true;
            return;
        }
        let missing = master.writes[common..].to_vec();
        if dropped > 0 && self.expectations.keeps_data {
            self.fail(
                "data-is-kept",
                format!("node {host} drops {dropped} writes that its master, node {source}, lacks"),
            );
        }
        let server = &mut self.nodes[host].server;
        server.writes.truncate(common);
        server.writes.extend(missing);
        (server.synced_with, server.master_lost_data) = (Some(id), false);
        server.link = MasterLink::Up { last_interaction_ms: self.now_ms };
    }
}
