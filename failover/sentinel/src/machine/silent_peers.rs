//! Forgets Sentinels that no longer exist, which would otherwise count toward the majority forever.
//!
//! A shorter list lets fewer Sentinels confirm the master. The forgotten ones must therefore be unable to win an
//! election with the help of one that remains, so a peer is forgotten only if all of these hold:
//!
//! * The master is up, and this Sentinel is not involved in a failover.
//! * Every remaining Sentinel reports, in SENTINEL SENTINELS, that it has not heard the peer either.
//! * At least [`REMAINING_MIN`] Sentinels remain, at least half of the list, and at least twice the quorum minus one.
//!
//! A hello message adds the peer again.

use super::SentinelGlobals;
use super::event::{Cx, InstanceReply};
use super::instance::MonitoredMaster;
use super::link::ExpectedReply;
use super::profile::EventSubject;
use crate::notice::AssignedRole;
use crate::settings::SentinelId;
use std::collections::BTreeSet;

/// The smallest group that survives the loss of a Sentinel.
const REMAINING_MIN: usize = 3;

/// The peers that another Sentinel has recently heard, according to its reply to SENTINEL SENTINELS.
#[derive(Debug)]
pub(super) struct HeardPeers {
    asked_ms: i64,
    ids: BTreeSet<SentinelId>,
}

impl MonitoredMaster {
    /// Returns how long a peer must have sent no hello message to count as silent.
    fn silence_limit_ms(&self, cx: &Cx<'_>) -> i64 {
        self.profile.options.down_after_ms.max(cx.timing.hello_ms.saturating_mul(2))
    }

    /// Returns the silent peers, or none if they may not be forgotten regardless of what the others have heard.
    fn forgettable_peers(&self, cx: &Cx<'_>) -> BTreeSet<SentinelId> {
        let limit_ms = self.silence_limit_ms(cx);
        let silent = self.sentinels.iter().filter(|(_, watcher)| cx.steady_ms - watcher.hello_ms > limit_ms);
        let known = self.sentinels.len() + 1;
        let remaining = known - silent.clone().count();
        let may_forget = remaining < known
            && remaining >= REMAINING_MIN
            && remaining >= known.div_ceil(2)
            && remaining.div_ceil(2) >= self.profile.options.quorum
            && self.is_serving(cx);
        silent.filter(|_| may_forget).map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether the master answers pings, and this Sentinel has no reason to doubt its role.
    fn is_serving(&self, cx: &Cx<'_>) -> bool {
        self.looks_sane(cx)
            && self.server.is_current()
            && self.server.link.silence_ms(cx.steady_ms) <= cx.timing.ping_ms
            && self.verdict(cx) == Some(AssignedRole::Master)
    }

    /// Asks the remaining Sentinels about the silent ones, and forgets those once all agree. Returns whether it has.
    pub(super) fn forget_silent_peers(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) -> bool {
        let silent = self.forgettable_peers(cx);
        if silent.is_empty() || shared.voter.is_some() {
            return false;
        }
        let (now_ms, ask_ms) = (cx.steady_ms, cx.timing.ask_ms);
        let agrees = |heard: &HeardPeers| now_ms - heard.asked_ms <= ask_ms && heard.ids.is_disjoint(&silent);
        let mut remaining = self.sentinels.iter().filter(|(id, _)| !silent.contains(*id));
        if !remaining.all(|(_, watcher)| watcher.heard_peers.as_ref().is_some_and(agrees)) {
            self.ask_about_peers(cx, shared, &silent);
            return false;
        }
        for (id, peer) in shared.peers.iter().filter(|(id, _)| silent.contains(*id)) {
            self.profile.warn(cx, "-sentinel", EventSubject::Sentinel(id, &peer.address));
        }
        self.sentinels.retain(|id, _| !silent.contains(id));
        self.is_full = false;
        shared.save = true;
        true
    }

    fn ask_about_peers(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        silent: &BTreeSet<SentinelId>,
    ) {
        if self.asked_about_peers_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < cx.timing.ask_ms) {
            return;
        }
        self.asked_about_peers_ms = Some(cx.steady_ms);
        let name = &self.profile.name;
        for id in self.sentinels.keys().filter(|id| !silent.contains(*id)) {
            if let Some(peer) = shared.peers.get_mut(id).filter(|peer| !peer.link.is_congested()) {
                let expected = ExpectedReply::Peers { master: name.clone(), asked_ms: cx.steady_ms };
                peer.link.send(cx, expected, &["SENTINEL", "SENTINELS", name]);
            }
        }
    }

    /// Records the reply of the Sentinel `id` to SENTINEL SENTINELS. An error or a malformed reply is no agreement.
    pub(super) fn peers_reported(&mut self, cx: &Cx<'_>, id: &str, asked_ms: i64, reply: &InstanceReply) {
        let ids = heard_within(reply, self.silence_limit_ms(cx));
        if let Some(watcher) = self.sentinels.get_mut(id) {
            watcher.heard_peers = ids.map(|ids| HeardPeers { asked_ms, ids });
        }
    }
}

/// Returns the Sentinels in a reply to SENTINEL SENTINELS whose last hello message is at most `limit_ms` old.
fn heard_within(reply: &InstanceReply, limit_ms: i64) -> Option<BTreeSet<SentinelId>> {
    let InstanceReply::Array(entries) = reply else { return None };
    let mut heard = BTreeSet::new();
    for entry in entries {
        if entry.field("last-hello-message")?.parse::<i64>().ok()? <= limit_ms {
            heard.insert(entry.field("runid")?.to_owned());
        }
    }
    Some(heard)
}
