//! Models the data in migrating slots and the clients that write to it. Checks `one-shard-writes` and
//! `moved-data-is-kept`.
//!
//! A *parcel* is a group of slots that always migrate together. Its contents are represented by a version number. A
//! client write derives a new version from the current one, and an import copies an existing version. Both append a
//! write to the server's log.

use super::net::Host;
use super::world::World;
use crate::{ShardId, SlotSet};
use protocol::Slot;
use std::collections::BTreeMap;

pub(super) const PARCELS: usize = 3;
/// The bits of a write ID from this position up hold the parcel index plus one.
const PARCEL_SHIFT: u32 = 56;

/// A version of a parcel's contents: a one-based index into [`Parcels::parents`], or `EMPTY`.
pub(super) type Version = usize;
pub(super) const EMPTY: Version = 0;

pub(super) fn slots_of(parcel: usize) -> impl Iterator<Item = Slot> {
    (0..2).filter_map(move |nth| Slot::new(2 * parcel as u16 + nth))
}

pub(super) fn parcels_in(slots: &SlotSet) -> impl Iterator<Item = usize> {
    (0..PARCELS).filter(|parcel| slots_of(*parcel).any(|slot| slots.contains(slot)))
}

/// A parcel's state in a master's routing table.
#[derive(Clone, Copy, Default)]
pub(super) struct Route {
    pub is_mine: bool,
    pub is_held: bool,
}

/// A client reply that is deferred until the first `writes` writes in the log are committed.
pub(super) struct Reply {
    writes: usize,
    parcel: usize,
    version: Version,
}

#[derive(Default)]
pub(super) struct Parcels {
    /// The parent of each version, starting with version 1.
    parents: Vec<Version>,
    /// Maps each write ID to the version written and the shard that wrote it.
    stored: BTreeMap<u64, (Version, ShardId)>,
    acknowledged: [Version; PARCELS],
    /// The members of each synchronous shard's last stored in-sync set (the nodes that have all acknowledged writes).
    members: BTreeMap<ShardId, Vec<Host>>,
    /// Whether the durability guarantee is suspended: since the cluster last converged, a node has been asynchronous,
    /// or all members of an in-sync set may have lost data.
    is_void: bool,
}

impl Parcels {
    fn contains(&self, mut version: Version, earlier: Version) -> bool {
        while version > earlier {
            version = self.parents[version - 1];
        }
        version == earlier
    }

    /// Resumes checking the durability guarantee of synchronous shards.
    pub(super) fn renew(&mut self) {
        (self.members, self.is_void) = (BTreeMap::new(), false);
    }
}

fn is_about(write: u64, parcel: usize) -> bool {
    write >> PARCEL_SHIFT == parcel as u64 + 1
}

impl World {
    fn shard_of(&self, host: Host) -> Option<ShardId> {
        Some(self.machine(host)?.node(&self.nodes[host].id)?.shard)
    }

    pub(super) fn version_at(&self, host: Host, parcel: usize) -> Version {
        let last = self.nodes[host].server.writes.iter().rfind(|write| is_about(**write, parcel));
        last.map_or(EMPTY, |write| self.parcels.stored[write].0)
    }

    pub(super) fn store(&mut self, host: Host, parcel: usize, version: Version) {
        let Some(shard) = self.shard_of(host).filter(|_| self.version_at(host, parcel) != version) else {
            return;
        };
        self.write(host);
        if let Some(write) = self.nodes[host].server.writes.last_mut() {
            *write |= (parcel as u64 + 1) << PARCEL_SHIFT;
            self.parcels.stored.insert(*write, (version, shard));
        }
    }

    pub(super) fn delete_keys(&mut self, host: Host, slots: &SlotSet) {
        parcels_in(slots).for_each(|parcel| self.store(host, parcel, EMPTY));
    }

    /// Updates a server's routes from its state machine's routing table.
    pub(super) fn update_routes(&mut self, host: Host) {
        let Some(machine) = self.machine(host).filter(|_| self.config.moves_atomically) else { return };
        let table = machine.routing();
        self.nodes[host].server.routes = std::array::from_fn(|parcel| Route {
            is_mine: slots_of(parcel).any(|slot| table.is_mine(slot)),
            is_held: slots_of(parcel).any(|slot| table.held.contains(slot) || table.stranded.contains(slot)),
        });
    }

    pub(super) fn serves_parcel(&self, host: Host, parcel: usize) -> bool {
        let route = self.nodes[host].server.routes[parcel];
        route.is_mine && (!route.is_held || self.has_resumed(host, parcel)) && self.accepts_writes(host)
    }

    /// Checks that each parcel is served by at most one shard and has its acknowledged writes, then simulates client
    /// writes.
    pub(super) fn serve_parcels(&mut self) {
        self.note_lost_sets();
        for parcel in 0..PARCELS {
            let hosts: Vec<Host> =
                (0..self.nodes.len()).filter(|host| self.serves_parcel(*host, parcel)).collect();
            if hosts.iter().any(|host| self.shard_of(*host) != self.shard_of(hosts[0])) {
                return self.fail("one-shard-writes", format!("the nodes {hosts:?} serve parcel {parcel}"));
            }
            for host in hosts {
                let version = self.version_at(host, parcel);
                self.check_version(host, parcel, version);
                if self.rng.u8(..4) == 0 && self.has_enough_replicas(host) {
                    self.parcels.parents.push(version);
                    let version = self.parcels.parents.len();
                    self.store(host, parcel, version);
                    let server = &mut self.nodes[host].server;
                    server.streams.replies.push_back(Reply { writes: server.writes.len(), parcel, version });
                    self.send_replies(host);
                }
            }
        }
    }

    pub(super) fn send_replies(&mut self, host: Host) {
        while let Some(&Reply { writes, parcel, version }) = self.nodes[host].server.streams.replies.front() {
            if !self.is_committed(host, writes) {
                return;
            }
            self.nodes[host].server.streams.replies.pop_front();
            let is_news = !self.parcels.contains(self.parcels.acknowledged[parcel], version);
            if is_news && self.has_enough_replicas(host) {
                self.check_version(host, parcel, version);
                self.parcels.acknowledged[parcel] = version;
                self.checker.writes_checked += 1;
            }
        }
    }

    /// Reports a violation if a master serves a version that lacks an acknowledged write. The loss is tolerated only if
    /// the migration did not cause it: the master's own shard had the write, then lost that part of its log while the
    /// durability guarantee did not apply.
    fn check_version(&mut self, host: Host, parcel: usize, version: Version) {
        let (parcels, acknowledged) = (&self.parcels, self.parcels.acknowledged[parcel]);
        if parcels.contains(version, acknowledged) {
            return;
        }
        let is_lost_here = |(write, (stored, shard)): (&u64, &(Version, ShardId))| {
            is_about(*write, parcel)
                && Some(*shard) == self.shard_of(host)
                && parcels.contains(*stored, acknowledged)
                && !self.nodes[host].server.writes.contains(write)
        };
        let may_lose = parcels.is_void || self.config.synchronous.contains(&false);
        if may_lose && parcels.stored.iter().rev().any(is_lost_here) {
            self.trace(host, &format!("has lost writes to parcel {parcel}"));
            self.parcels.acknowledged[parcel] = version;
        } else {
            let detail = format!("node {host} has version {version} of parcel {parcel}, not {acknowledged}");
            self.fail("moved-data-is-kept", detail);
        }
    }

    /// Sets `is_void` if the durability guarantee of synchronous replication does not cover every shard.
    fn note_lost_sets(&mut self) {
        if self.config.synchronous.contains(&false) {
            self.parcels.is_void = true;
            return;
        }
        for host in 0..self.nodes.len() {
            let serves =
                |it: &&crate::BusStateMachine| it.is_intact() && self.steady_ms(host) < it.serves_until_ms();
            let Some(machine) = self.machine(host).filter(|it| it.is_master()).filter(serves) else {
                continue;
            };
            let replicas = machine.in_sync_view(0).replicas;
            let members = replicas.iter().filter_map(|id| self.host_of(id)).chain([host]).collect();
            let shard = self.shard_of(host);
            self.parcels.members.extend(shard.zip(Some(members)));
        }
        let is_lost = |members: &Vec<Host>| !members.iter().any(|member| self.is_intact(*member));
        self.parcels.is_void |= self.parcels.members.values().any(is_lost);
    }
}
