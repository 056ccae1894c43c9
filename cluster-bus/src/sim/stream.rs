//! Models replication in a synchronous cluster. Writes and acknowledgments take time to arrive, and client replies wait
//! for the acknowledgments.
//!
//! ```text
//!  replica ── connects, at its tick ──▶ master
//!          ◀─ Copy: all writes so far ─ at each tick
//!          ── Ack ────────────────────▶ commits what the awaited replicas have
//! ```

use super::net::Host;
use super::parcels::Reply;
use super::world::World;
use roster::RosterReviewContext;
use std::collections::{BTreeMap, VecDeque};

/// The maximum duration of a full sync.
const FULL_SYNC_MS: i64 = 600;

/// A server's replication connections and deferred client replies.
#[derive(Default)]
pub(super) struct Streams {
    /// On a replica: its master and the connection ID.
    upstream: Option<(Host, u64)>,
    /// On a replica: when the full sync in progress will complete.
    pub full_sync_ms: Option<i64>,
    /// When the current slow write finishes. The cluster bus keeps running in the meantime.
    busy_until_ms: i64,
    /// On a replica: how long the next write takes.
    next_write_ms: i64,
    /// For each replica: the connection ID, and the number of writes acknowledged on that connection.
    replicas: BTreeMap<Host, (u64, Option<usize>)>,
    /// The deferred client replies. Each has the number of writes that must be committed first, and an index into
    /// `World::ledgers`, where acknowledged writes are recorded.
    waiting: VecDeque<(usize, usize)>,
    /// The deferred replies to writes in the slots used for atomic migrations.
    pub replies: VecDeque<Reply>,
}

/// A message on a replication link: either the master's first `writes` writes, or a replica's acknowledgment of them.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    from: Host,
    pub to: Host,
    connection: u64,
    writes: usize,
}

impl World {
    /// Starts a slow write that takes `takes_ms` on the master, and then the same time on each replica.
    pub(super) fn write_slowly(&mut self, master: Host, takes_ms: i64) {
        if self.accepts_writes(master) {
            self.nodes[master].server.streams.busy_until_ms = self.now_ms + takes_ms;
            for replica in self.linked_replicas(master) {
                self.nodes[replica].server.streams.next_write_ms = takes_ms;
            }
        }
    }

    pub(super) fn is_busy(&self, host: Host) -> bool {
        self.now_ms < self.nodes[host].server.streams.busy_until_ms
    }

    /// Runs one server tick. A replica connects to its master. A master executes a client write, sends its log to its
    /// replicas, and reports their progress to the state machine.
    pub(super) fn serve_synchronously(&mut self, host: Host) {
        if self.nodes[host].server.follows.is_some() {
            self.connect_to_master(host);
        } else if self.accepts_writes(host) && self.has_enough_replicas(host) && !self.is_busy(host) {
            self.write(host);
            let ledger = self.ledger_of(host);
            let server = &mut self.nodes[host].server;
            server.streams.waiting.extend(ledger.map(|ledger| (server.writes.len(), ledger)));
        }
        let server = &self.nodes[host].server;
        let (writes, offset, replicas) =
            (server.writes.len(), server.offset(), server.streams.replicas.clone());
        for (to, (connection, _)) in &replicas {
            self.deliver_later(Delivery { from: host, to: *to, connection: *connection, writes });
        }
        if self.machine(host).is_some_and(|machine| machine.commit_rule().is_some()) {
            let acked: Vec<_> = replicas
                .iter()
                .filter_map(|(replica, (_, acked))| {
                    Some((self.nodes[*replica].id, super::data::offset_of((*acked)?)))
                })
                .collect();
            let round = RosterReviewContext {
                now_ms: self.steady_ms(host),
                log_end: offset,
                asked_offset: offset,
                min_replicas: self.config.min_sync_replicas,
                is_busy: self.is_busy(host),
            };
            self.call(host, |machine, cx| machine.review_replicas(cx, round, &acked));
        }
    }

    pub(super) fn has_enough_replicas(&self, host: Host) -> bool {
        let rule = self.machine(host).and_then(|machine| machine.commit_rule());
        rule.is_none_or(|rule| rule.awaited.len() >= self.config.min_sync_replicas)
    }

    /// Connects a replica to its master if necessary. An existing connection survives a partition, and is replaced only
    /// when the replica can see that the master has dropped it.
    fn connect_to_master(&mut self, host: Host) {
        if let Some((master, connection)) = self.nodes[host].server.streams.upstream {
            let is_known =
                self.nodes[master].server.streams.replicas.get(&host).is_some_and(|it| it.0 == connection);
            if is_known || !self.network.can_talk(host, master) || !self.is_running(master) {
                return;
            }
            self.leave_master(host);
        }
        let Some(source) = self.reachable_master(host).filter(|source| self.is_awake(*source)) else {
            return;
        };
        let master = &self.nodes[source].server;
        if master.follows.is_some() && !master.is_linked() || self.refuses_master(host, source) {
            return;
        }
        let (replica_id, replica, master) =
            (self.nodes[host].id, &self.nodes[host].server, &self.nodes[source].server);
        let can_continue = master.writes.starts_with(&replica.writes)
            && (!replica.writes.is_empty() || master.writes.is_empty())
            // Occasionally force a full sync, as if the backlog were too short.
            && self.rng.u8(..8) > 0;
        if can_continue {
            self.finish_sync(host, source, self.nodes[host].server.writes.len());
        } else if self.machine(source).is_some_and(|machine| machine.must_refuse_full_sync(&replica_id))
            || self.machine(host).is_some_and(|machine| machine.must_keep_data())
        {
            return;
        } else {
            let end_ms = self.now_ms + self.rng.i64(0..FULL_SYNC_MS);
            self.trace(host, &format!("full sync until {end_ms}"));
            self.nodes[host].server.streams.full_sync_ms = Some(end_ms);
            self.allow_for_full_sync(source, end_ms);
        }
        let connection = self.next_serial();
        self.nodes[host].server.streams.upstream = Some((source, connection));
        self.nodes[source].server.streams.replicas.insert(host, (connection, None));
    }

    /// Closes a replica's connection to its master. The master notices only if it is reachable.
    fn leave_master(&mut self, host: Host) {
        let server = &mut self.nodes[host].server;
        server.streams.full_sync_ms = None;
        let Some((master, _)) = server.streams.upstream.take() else { return };
        server.lose_link();
        if self.network.can_talk(host, master) {
            self.nodes[master].server.streams.replicas.remove(&host);
        }
    }

    /// Closes all replication links of a host.
    pub(super) fn close_streams(&mut self, host: Host) {
        self.leave_master(host);
        self.close_to_replicas(host);
    }

    fn close_to_replicas(&mut self, host: Host) {
        for (replica, (connection, _)) in std::mem::take(&mut self.nodes[host].server.streams.replicas) {
            let is_current = self.nodes[replica].server.streams.upstream == Some((host, connection));
            if is_current && self.network.can_talk(host, replica) {
                self.leave_master(replica);
            }
        }
    }

    /// Closes a server's connections and discards its deferred replies. Called when its role changes or its process
    /// exits.
    pub(super) fn end_role(&mut self, host: Host) {
        self.close_streams(host);
        self.nodes[host].server.streams.waiting.clear();
        self.nodes[host].server.streams.replies.clear();
        self.close_jobs(host, true);
    }

    /// Delivers a replication message. A message that cannot be delivered now is dropped: messages are cumulative, so
    /// the next one supersedes it.
    pub(super) fn deliver(&mut self, Delivery { from, to, connection, writes }: Delivery) {
        if self.network.is_blocked(from, to) || !self.is_running(to) || self.is_busy(from) || self.is_busy(to)
        {
            return;
        }
        let streams = &mut self.nodes[to].server.streams;
        if let Some((_, acked)) = streams.replicas.get_mut(&from).filter(|it| it.0 == connection) {
            *acked = (*acked).max(Some(writes));
            return self.commit(to);
        }
        let is_ready = streams.upstream == Some((from, connection))
            && streams.full_sync_ms.is_none_or(|ms| ms <= self.now_ms);
        let is_open = self.nodes[from].server.streams.replicas.get(&to).is_some_and(|it| it.0 == connection);
        if !is_ready || !is_open {
            return;
        }
        let streams = &mut self.nodes[to].server.streams;
        if streams.next_write_ms > 0 {
            streams.busy_until_ms = self.now_ms + std::mem::take(&mut streams.next_write_ms);
            return;
        }
        if streams.full_sync_ms.take().is_some() {
            self.finish_sync(to, from, 0);
            self.close_to_replicas(to);
        }
        let have = self.nodes[to].server.writes.len();
        self.copy(to, from, have..writes.max(have));
        self.deliver_later(Delivery { from: to, to: from, connection, writes: writes.max(have) });
    }

    /// Whether the first `writes` writes are committed, so that a reply that depends on them may be sent.
    pub(super) fn is_committed(&self, host: Host, writes: usize) -> bool {
        let replicas = &self.nodes[host].server.streams.replicas;
        let has_it = |id| self.host_of(id).and_then(|replica| replicas.get(&replica)?.1) >= Some(writes);
        let rule = self.machine(host).and_then(|machine| machine.commit_rule());
        rule.is_none_or(|rule| rule.is_stored && rule.awaited.iter().all(has_it))
    }

    /// Whether all connected replicas have acknowledged the first `writes` writes.
    pub(super) fn is_replicated(&self, host: Host, writes: usize) -> bool {
        self.nodes[host].server.streams.replicas.values().all(|(_, acked)| *acked >= Some(writes))
    }

    /// Sends the deferred replies whose writes are committed.
    pub(super) fn commit(&mut self, host: Host) {
        self.send_replies(host);
        while let Some(&(writes, ledger)) = self.nodes[host].server.streams.waiting.front() {
            if !self.is_committed(host, writes) {
                return;
            }
            self.nodes[host].server.streams.waiting.pop_front();
            if self.has_enough_replicas(host) {
                self.acknowledge(host, ledger, writes);
            }
        }
    }
}
