//! The simulated servers' data path: accepting client writes and replicating them.

use super::data::Data;
use super::server::{Dir, Link};
use super::world::{Host, HostState, MASTER_NAME, World};
use crate::Address;

/// How long a restarted master's new term (its history under a new replication ID) stays provisional, so that a replica
/// can still object that the master has lost writes. Measured from the first write, or from the last time a replica
/// refused to sync.
const OBJECTION_MS: i64 = 5000;

/// Two simulated clients and the record of their writes, used by the checkers in [`drill`](super::drill).
#[derive(Default)]
pub(super) struct Clients {
    /// The address that the first client writes to, as reported by a Sentinel.
    master: Option<Address>,
    /// The address that the second client writes to. This client ignores the Sentinels.
    pub fixed: Option<Address>,
    /// The dataset after each accepted write.
    pub accepted: Vec<Data>,
    /// The time of the first client's last successful write.
    pub written_ms: i64,
    /// The longest time that the first client has gone without a successful write.
    pub outage_ms: i64,
    /// The first time at which two servers were writable simultaneously.
    pub two_writers_ms: Option<i64>,
}

impl World {
    /// Attempts one write from each client. If the first client's write fails, that client asks a random Sentinel for
    /// the master's address.
    pub(super) fn clients_write(&mut self) {
        self.clients.outage_ms = self.clients.outage_ms.max(self.now_ms - self.clients.written_ms);
        self.note_writers();
        self.write(self.clients.fixed.clone());
        if self.write(self.clients.master.clone()) {
            self.clients.written_ms = self.now_ms;
            return;
        }
        let sentinels = self.sentinels();
        let asked = self.rng.usize(sentinels);
        if self.state(asked) == HostState::Running {
            self.clients.master =
                self.machine(asked).and_then(|machine| machine.master_address(MASTER_NAME)).cloned();
        }
    }

    pub(super) fn note_writers(&mut self) {
        let is_writable =
            |&host: &Host| self.is_running(host) && self.server(host).accepts_writes(self.now_ms);
        if self.servers().filter(is_writable).count() > 1 {
            self.clients.two_writers_ms.get_or_insert(self.now_ms);
        }
    }

    /// Sends a write to the server at `address`, and returns whether it was accepted.
    fn write(&mut self, address: Option<Address>) -> bool {
        let host = address.and_then(|address| self.host_of(&address));
        let is_writable =
            |&host: &Host| self.is_running(host) && self.server(host).accepts_writes(self.now_ms);
        let Some(host) = host.filter(is_writable) else { return false };
        let data = self.writes.append(self.server(host).data);
        let (now_ms, server) = (self.now_ms, self.server_mut(host));
        server.data = data;
        server.settle_ms.get_or_insert(now_ms + OBJECTION_MS);
        if server.dir == Dir::Intact {
            server.lineage.settle();
        }
        self.clients.accepted.push(data);
        // Replicate immediately, because a real master sends a write to its replicas before it replies.
        self.servers().for_each(|replica| self.receive(replica));
        true
    }

    /// Runs a server's periodic tasks.
    pub(super) fn server_tick(&mut self, host: Host) {
        if !self.is_running(host) {
            return;
        }
        let (now_ms, server) = (self.now_ms, self.server_mut(host));
        server.watch.note_service(now_ms, true);
        if server.master.is_some() {
            server.watch.role_was_set();
        }
        if server.master.is_some() && !server.is_linked() {
            server.watch.note_link_down(now_ms);
        }
        server.watch.tick(now_ms, server.master_lost_data);
        server.saved = server.watch.restart_rules();
        if server.watch.must_accept_master(now_ms) {
            server.has_history = false;
        }
        if server.settle_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            server.lineage.settle();
        }
        if server.is_linked() {
            self.receive(host)
        } else {
            self.connect_to_master(host)
        }
        self.report_to_masters(host);
    }

    /// Announces a disconnected replica's address to its master. A server that has lost its Sentinels also announces
    /// itself to its former masters.
    fn report_to_masters(&mut self, host: Host) {
        let (now_ms, address, server) = (self.now_ms, self.address(host), self.server(host));
        let has_lost_sentinels = server.watch.has_lost_sentinels(now_ms);
        let former = server.old_masters.iter().flatten().filter(|_| has_lost_sentinels);
        let masters = server.master.iter().filter(|_| !server.is_linked()).chain(former);
        let is_reached = |&other: &Host| {
            other != host
                && server.can_log_in
                && self.are_connected(host, other)
                && !self.network.barriers.contains_key(&other)
        };
        for master in Vec::from_iter(masters.filter_map(|master| self.host_of(master)).filter(is_reached)) {
            self.server_mut(master).watch.server_waits(now_ms, address.clone());
        }
    }

    /// Shuts a process down cleanly.
    pub(super) fn stop(&mut self, host: Host) {
        let (now_ms, link) = (self.now_ms, Link::Up { host, started: self.started(host) });
        for replica in Vec::from_iter(self.servers().filter(|&other| self.server(other).link == link)) {
            self.server_mut(replica).master_stopped_ms = Some(now_ms);
        }
        self.crash(host);
        if self.servers().contains(&host) {
            self.server_mut(host).was_stopped = true;
        }
    }

    /// Brings a connected replica up to date, or marks its link as down if the master has exited or changed its
    /// replication ID. While either host is paused or partitioned, the link stays up and the replica lags.
    pub(super) fn receive(&mut self, host: Host) {
        let Link::Up { host: source, started } = self.server(host).link else { return };
        if !self.is_running(host) || !self.are_connected(host, source) {
            return;
        }
        let (replica, master) = (self.server(host), self.server(source));
        if self.started(source) != started || master.replid != replica.replid {
            let was_in_sync = replica.data == self.last_sent[source];
            self.server_mut(host).link = Link::Down { since_ms: self.now_ms, was_in_sync };
        } else if self.is_running(source) {
            self.server_mut(host).data = master.data;
            self.show_up(host, source);
        }
    }

    /// Records that `master` has heard from its replica `host`.
    fn show_up(&mut self, host: Host, master: Host) {
        let (now_ms, address) = (self.now_ms, self.address(host));
        self.server_mut(master).watch.replica_follows(now_ms, address);
    }

    fn connect_to_master(&mut self, host: Host) {
        let replica = self.server(host);
        let source =
            replica.master.as_ref().filter(|_| replica.can_log_in).and_then(|address| self.host_of(address));
        let is_reachable =
            |&source: &Host| source != host && self.is_running(source) && self.are_connected(host, source);
        let Some(source) =
            source.filter(is_reachable).filter(|source| !self.network.barriers.contains_key(source))
        else {
            return;
        };
        let master = self.server(source);
        if master.master.is_some() && !master.is_linked() {
            return;
        }
        let ended_with =
            master.previous.as_ref().filter(|(replid, _)| *replid == replica.replid).map(|(_, data)| *data);
        let shared = if master.replid == replica.replid { Some(master.data) } else { ended_with };
        if !shared.is_some_and(|shared| self.writes.contains(shared, replica.data)) {
            let keeps_data =
                replica.watch.restart_rules().is_some_and(|rules| rules.keeps_data) && replica.has_history;
            let refuses =
                keeps_data && replica.lineage(&self.writes).outranks(&master.lineage(&self.writes), true);
            let is_held = self.now_ms < master.watch.holds_until_ms();
            if refuses || is_held {
                self.server_mut(host).master_lost_data = refuses;
                self.server_mut(host).was_master &= refuses;
                let until_ms = self.now_ms + OBJECTION_MS;
                self.server_mut(source)
                    .settle_ms
                    .iter_mut()
                    .filter(|_| refuses)
                    .for_each(|at_ms| *at_ms = until_ms);
                if !refuses {
                    self.show_up(host, source);
                }
                return;
            }
        }
        let (data, replid, started) = (master.data, master.replid.clone(), self.started(source));
        let mut lineage = master.lineage.clone();
        lineage.settle();
        let replica = self.server_mut(host);
        (replica.data, replica.replid, replica.previous) = (data, replid, None);
        (replica.lineage, replica.has_history, replica.master_lost_data) = (lineage, true, false);
        (replica.was_master, replica.master_stopped_ms) = (false, None);
        replica.link = Link::Up { host: source, started };
    }

    fn are_connected(&self, a: Host, b: Host) -> bool {
        self.can_reach(a, b) && self.can_reach(b, a)
    }
}
