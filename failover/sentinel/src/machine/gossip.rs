//! Processes hello messages, from which this Sentinel learns of other Sentinels, newer epochs and new masters.

use super::event::{Cx, LogLevel, SentinelAction};
use super::instance::{MonitoredMaster, MonitoredReplica, MonitoredServer, PeerMasterView};
use super::link::InstanceLink;
use super::profile::EventSubject;
use super::{PeerSentinel, SentinelGlobals, SentinelMachine};
use crate::hello::HelloMessage;
use crate::info::ReportedRole;
use recovery::Address;

/// The maximum number of other Sentinels per master. A limit is needed because any client that can publish on a
/// Redis or Valkey server could announce fake Sentinels.
const MAX_SENTINELS: usize = 100;
/// A peer with the same address as this Sentinel is considered gone after missing this many hello messages.
const SILENT_HELLOS: i64 = 3;

/// How a hello message has reached this Sentinel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HelloRoute {
    /// From a client of this Sentinel that may request votes.
    Direct,
    /// Through a server's Pub/Sub channel. On Redis and Valkey, any application may be the publisher.
    Relayed,
}

impl SentinelMachine {
    pub(super) fn process_hello(&mut self, cx: &mut Cx<'_>, hello: &HelloMessage, route: HelloRoute) {
        let is_foreign = self.shared.voter.as_ref().is_some_and(|voter| !voter.accepts(hello, route));
        if is_foreign || !self.masters.contains_key(&hello.master_name) {
            return;
        }
        if self.shared.voter.is_some() {
            return self.adopt_hello(cx, hello, route);
        }
        if hello.id == self.shared.my_id {
            // This is our own hello, so it shows our announced address. A peer with that address may be an earlier
            // Sentinel that ran here: hellos are replicated, so a partial resync can replay its old ones. Remove such a
            // peer once it is silent. A peer that keeps sending is a different process behind the same NAT.
            return self.remove_peers_at(cx, hello, cx.steady_ms - SILENT_HELLOS * cx.timing.hello_ms);
        }
        let [knows_sentinel, knows_master] =
            [&hello.sentinel, &hello.master].map(|at| self.shared.knows_host(cx, at));
        let is_news = self.masters[&hello.master_name].config_epoch < hello.config_epoch;
        let is_peer = self.shared.peers.get(&hello.id).is_some_and(|peer| peer.address == hello.sentinel);
        if !knows_sentinel && !is_peer || is_news && !knows_master {
            return self.postpone(hello, route);
        }
        if !self.meet(cx, hello) {
            return;
        }
        self.discard_postponed(hello, route);
        self.adopt_hello(cx, hello, route);
    }

    /// Adopts the epochs and the master in the hello message of a known Sentinel, if they are newer.
    pub(super) fn adopt_hello(&mut self, cx: &mut Cx<'_>, hello: &HelloMessage, route: HelloRoute) {
        let Some(master) = self.masters.get_mut(&hello.master_name) else { return };
        if let Some(watcher) = master.sentinels.get_mut(&hello.id) {
            watcher.hello_ms = cx.steady_ms;
        }
        let is_news = master.config_epoch < hello.config_epoch;
        // A new master is sent the servers' password. If it is genuine, the sender also announces it directly.
        if is_news && route == HelloRoute::Relayed && !master.knows_server(cx, &hello.master) {
            let text = format!(
                "Ignoring a hello message from a server's channel that names the unknown master {} for {}",
                hello.master, hello.master_name
            );
            return cx.out.push(SentinelAction::Log { level: LogLevel::Verbose, text });
        }
        self.shared.adopt_epoch(cx, &master.profile, hello.current_epoch.max(hello.config_epoch));
        if is_news {
            master.config_epoch = hello.config_epoch;
            self.shared.save = true;
            if !cx.hosts.are_same(&hello.master, master.current_address()) {
                let sender = EventSubject::Sentinel(&hello.id, &hello.sentinel);
                master.profile.warn(cx, "+config-update-from", sender);
                // The new master may already be known under another name. If so, keep using that name.
                let known = master.replicas.keys().find(|known| cx.hosts.are_same(known, &hello.master));
                let known = known
                    .or(Some(&master.profile.address).filter(|old| cx.hosts.are_same(old, &hello.master)));
                let new = known.unwrap_or(&hello.master).clone();
                let old = master.switch_to(cx, &mut self.shared, new.clone());
                master.profile.run_reconfig_script(cx, "observer", &old, &new);
            } else {
                master.abort_outdated_failover(cx);
            }
        }
    }

    /// Queues a hello message until its host names are resolved.
    fn postpone(&mut self, hello: &HelloMessage, route: HelloRoute) {
        self.discard_postponed(hello, route);
        let waiting = &mut self.shared.unresolved_hellos;
        if waiting.len() == MAX_SENTINELS {
            waiting.remove(0);
        }
        waiting.push((hello.clone(), route));
    }

    /// Discards the queued message that `hello` supersedes.
    fn discard_postponed(&mut self, hello: &HelloMessage, route: HelloRoute) {
        self.shared.unresolved_hellos.retain(|(other, other_route)| {
            other.id != hello.id || other.master_name != hello.master_name || *other_route != route
        });
    }

    /// Adds the sender of a hello message, or updates its address. Returns false if there are too many Sentinels.
    fn meet(&mut self, cx: &mut Cx<'_>, hello: &HelloMessage) -> bool {
        let id = &hello.id;
        let address = &hello.sentinel;
        let Some(master) = self.masters.get_mut(&hello.master_name) else { return false };
        let known = master.sentinels.contains_key(id);
        let old_address = self.shared.peers.get(id).map(|peer| &peer.address);
        if known && old_address == Some(address) {
            return true;
        }
        if !known && master.sentinels.len() >= MAX_SENTINELS {
            if !std::mem::replace(&mut master.is_full, true) {
                let text = format!(
                    "{MAX_SENTINELS} other Sentinels monitor {}, so additional ones are ignored. If they do not \
                     exist, use SENTINEL RESET",
                    hello.master_name
                );
                cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
            }
            return false;
        }
        self.shared.save = true;
        if known {
            let details = format!("ip {} port {} for {id}", cx.hosts.shown(&address.host), address.port);
            master.profile.emit(
                cx,
                LogLevel::Notice,
                "+sentinel-address-switch",
                EventSubject::Master,
                &details,
            );
        } else {
            self.remove_peers_at(cx, hello, i64::MAX);
        }
        let now_ms = cx.steady_ms;
        let new_peer = || PeerSentinel { address: address.clone(), link: InstanceLink::new(now_ms, false) };
        let peer = self.shared.peers.entry(id.clone()).or_insert_with(new_peer);
        if peer.address != *address {
            peer.link.close(cx);
            *peer = new_peer();
        }
        let others = self.masters.values().filter(|master| master.sentinels.contains_key(id)).count();
        let Some(master) = self.masters.get_mut(&hello.master_name) else { return false };
        let subject = EventSubject::Sentinel(id, address);
        if !known {
            master.sentinels.insert(id.clone(), PeerMasterView::new(now_ms));
            master.profile.notice(cx, "+sentinel", subject);
        } else if others > 1 {
            let details = format!("{} additional matching instances", others - 1);
            master.profile.emit(cx, LogLevel::Notice, "+sentinel-address-update", subject, &details);
        }
        true
    }

    /// Removes an obsolete Sentinel that has the sender's address but a different ID, unless it has sent a hello since
    /// `silent_since_ms`.
    fn remove_peers_at(&mut self, cx: &mut Cx<'_>, hello: &HelloMessage, silent_since_ms: i64) {
        let Some(master) = self.masters.get(&hello.master_name) else { return };
        let same_address = |id: &&String| {
            **id != hello.id
                && master.sentinels[*id].hello_ms < silent_since_ms
                && self
                    .shared
                    .peers
                    .get(*id)
                    .is_some_and(|peer| cx.hosts.are_same(&peer.address, &hello.sentinel))
        };
        let Some(obsolete) = master.sentinels.keys().find(same_address).cloned() else { return };
        let subject = EventSubject::Sentinel(&obsolete, &hello.sentinel);
        master.profile.notice(cx, "+sentinel-invalid-addr", subject);
        for master in self.masters.values_mut() {
            master.sentinels.remove(&obsolete);
        }
        self.forget_unused_peers(cx);
    }

    /// Disconnects from and forgets the Sentinels that share no monitored master with this Sentinel.
    pub(super) fn forget_unused_peers(&mut self, cx: &mut Cx<'_>) {
        let masters = &self.masters;
        self.shared.peers.retain(|id, peer| {
            let used = masters.values().any(|master| master.sentinels.contains_key(id));
            if !used {
                peer.link.close(cx);
            }
            used
        });
    }
}

impl MonitoredMaster {
    /// Returns whether an address belongs to the master, a replica, or a server that one of them replicates from.
    fn knows_server(&self, cx: &Cx<'_>, address: &Address) -> bool {
        self.addresses().chain(&self.server.info.master).any(|known| cx.hosts.are_same(known, address))
    }

    /// Switches to a new master address, and returns the address previously given to clients. The old master becomes a
    /// replica.
    ///
    /// `new` can be the old master's own address, if a later election has reversed a promotion by this Sentinel.
    pub(super) fn switch_to(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        new: Address,
    ) -> Address {
        let monitored = self.profile.address.clone();
        let old = self.current_address().clone();
        // The addresses are equal if this Sentinel led the failover, in which case it announced the switch right after
        // the promotion.
        if old != new {
            self.profile.announce_switch(cx, &old, &new);
        }
        let now_ms = cx.steady_ms;
        self.failovers.add(now_ms - self.server.link.available_ms, cx.unix_ms);
        let mut replicas = Vec::new();
        for (address, old) in self.replicas.iter().filter(|(address, _)| **address != new) {
            let mut replica = MonitoredReplica { synced_ms: old.synced_ms, ..MonitoredReplica::new(now_ms) };
            replica.served_ms = old.served_ms;
            replica.server.run_id.clone_from(&old.server.run_id);
            replicas.push((address.clone(), replica));
        }
        if monitored != new {
            let served_ms = self.run.as_ref().map(|_| self.server.link.available_ms);
            replicas.push((
                monitored,
                MonitoredReplica { served_ms, synced_ms: served_ms, ..MonitoredReplica::new(now_ms) },
            ));
        }
        self.reset(cx);
        self.profile.address = new;
        self.voted_ms = self.voted_ms.filter(|_| self.vote.epoch > self.config_epoch);
        for (address, replica) in replicas {
            self.profile.notice(cx, "+slave", EventSubject::Replica(&address));
            self.replicas.insert(address, replica);
        }
        shared.save = true;
        old
    }

    /// Clears this master's replicas and observed state, but keeps the list of other Sentinels.
    pub(super) fn reset(&mut self, cx: &mut Cx<'_>) {
        self.server.link.close(cx);
        for replica in self.replicas.values_mut() {
            replica.server.link.close(cx);
        }
        self.replicas.clear();
        self.server = MonitoredServer::new(cx.steady_ms, ReportedRole::Master);
        self.objectively_down = Default::default();
        self.restarted_ms = None;
        self.run = None;
        self.allows_fast_failover = false;
        self.histories = Default::default();
        self.early_reason = None;
        self.is_overdue = false;
        self.lacks_replica = false;
        self.vote.leader = None;
        self.failover = None;
        self.appointed_ms = None;
        self.failover_started_ms = None;
        self.next_election_ms = None;
        self.sentinels.values_mut().for_each(PeerMasterView::forget_opinion);
    }
}
