//! The simulated servers' data path: accepting client writes and replicating them.

use super::data::Data;
use super::server::Link;
use super::world::{Host, HostState, MASTER_NAME, World};
use crate::Address;
use recovery::Event;

/// Two simulated clients and the record of their writes, used by the checkers in [`drill`](super::drill).
#[derive(Default)]
pub(super) struct Clients {
    /// The address that the first client writes to, as reported by a Sentinel.
    master: Option<Address>,
    /// The address that the second client writes to. This client ignores the Sentinels.
    pub fixed: Option<Address>,
    /// The dataset after each accepted write.
    pub accepted: Vec<Data>,
    /// The accepted writes that have reached all awaited replicas, with the time that this took.
    pub acknowledged: Vec<(Data, i64)>,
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
                self.call(asked, |machine, cx| machine.named_master(cx, MASTER_NAME).cloned());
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
        server.roster.pending.push_back((data, now_ms));
        server.process.facts.is_logging = true;
        server.at(now_ms).write(1);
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
        let synced_replicas = self.linked_replicas(host).len();
        let (now_ms, server) = (self.now_ms, self.server_mut(host));
        server.process.facts.synced_replicas = synced_replicas;
        server.watch.note_service(now_ms, true);
        if server.master.is_some() {
            server.watch.role_was_set();
        }
        if server.master.is_some() && !server.is_linked() {
            server.watch.note_link_down(now_ms);
        }
        server.watch.tick(now_ms, server.master_lost_data());
        if server.watch.must_accept_master(now_ms) {
            server.at(now_ms).step(Event::Accepted);
        }
        server.save_record(now_ms);
        if server.is_linked() {
            self.receive(host)
        } else {
            self.connect_to_master(host)
        }
        self.report_to_masters(host);
        self.acknowledge(host);
    }

    /// Announces a disconnected replica's address to its master. A server that has lost its Sentinels also announces
    /// itself to its former peers.
    fn report_to_masters(&mut self, host: Host) {
        let (now_ms, address, server) = (self.now_ms, self.address(host), self.server(host));
        let has_lost_sentinels = server.watch.has_lost_sentinels(now_ms);
        let recovery = &server.process.recovery;
        let is_expected = |&peer: &Host| {
            let replids = recovery.known_replids(&server.process.facts).join(",");
            let peer = &self.server(peer).process;
            peer.recovery.expects(&peer.facts, &address, &replids)
        };
        let former = recovery.peers().former.iter().filter(|_| has_lost_sentinels);
        let former = former.filter_map(|peer| self.host_of(peer)).filter(is_expected);
        let own =
            server.master.iter().filter(|_| !server.is_linked()).filter_map(|master| self.host_of(master));
        let is_reached = |&other: &Host| {
            other != host
                && server.can_log_in
                && self.are_connected(host, other)
                && !self.network.barriers.contains_key(&other)
        };
        for master in Vec::from_iter(own.chain(former).filter(is_reached)) {
            self.server_mut(master).watch.server_waits(now_ms, address.clone());
        }
    }

    pub(super) fn linked_replicas(&self, host: Host) -> Vec<Host> {
        let link = Link::Up { host, started: self.started(host) };
        Vec::from_iter(
            self.servers()
                .filter(|&other| self.state(other) != HostState::Crashed && self.server(other).link == link),
        )
    }

    /// Shuts a process down cleanly.
    pub(super) fn stop(&mut self, host: Host) {
        let (now_ms, replicas) = (self.now_ms, self.linked_replicas(host));
        replicas.iter().for_each(|&replica| self.server_mut(replica).master_stopped_ms = Some(now_ms));
        self.crash(host);
        if self.servers().contains(&host) {
            let replicas = Vec::from_iter(replicas.into_iter().map(|replica| self.address(replica)));
            self.server_mut(host).at(now_ms).stop(true, replicas);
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
        if self.started(source) != started || master.replid() != replica.replid() {
            let was_in_sync = replica.data == self.last_sent[source];
            self.server_mut(host).link = Link::Down { since_ms: self.now_ms, was_in_sync };
        } else if self.is_running(source) {
            let (data, missing) = (master.data, master.process.facts.offset - replica.process.facts.offset);
            self.server_mut(host).data = data;
            self.server_mut(host).process.write(missing);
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
        let (data, started, is_held) =
            (master.data, self.started(source), self.now_ms < master.watch.holds_until_ms());
        let [replica, master] = self.pair(host, source);
        let Some(lineage) = replica.check(master) else { return };
        let full_at = (!replica.can_continue(master)).then_some(master.facts.offset);
        if full_at.is_some() && is_held {
            return self.show_up(host, source);
        }
        replica.sync(master, &lineage, full_at);
        replica.write(master.facts.offset - replica.facts.offset);
        let replica = self.server_mut(host);
        (replica.data, replica.master_stopped_ms) = (data, None);
        replica.link = Link::Up { host: source, started };
    }

    fn are_connected(&self, a: Host, b: Host) -> bool {
        self.can_reach(a, b) && self.can_reach(b, a)
    }
}
