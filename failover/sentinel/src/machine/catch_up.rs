//! A Sentinel that starts with saved peers asks them for their masters, so that it does not name one that was replaced
//! while it was down. Hello messages would take seconds.

use super::SentinelMachine;
use super::event::{Cx, InstanceReply};
use super::gossip::HelloRoute;
use super::link::ExpectedReply;
use crate::hello::HelloMessage;
use recovery::Address;

/// How long a Sentinel keeps its clients waiting for the first answer of a peer.
pub(super) const CATCH_UP_MS: i64 = 500;

impl SentinelMachine {
    /// Returns whether clients should wait, because this Sentinel has just started, and a peer may be about to answer.
    pub fn is_catching_up(&self, cx: &Cx<'_>) -> bool {
        let is_early = self.shared.catch_up_until_ms.is_some_and(|until_ms| cx.steady_ms < until_ms);
        is_early && self.shared.peers.values().any(|peer| !peer.link.has_failed())
    }

    /// Asks a peer that has just been connected, unless another one has answered.
    pub(super) fn ask_for_masters(&mut self, cx: &mut Cx<'_>, id: &str) {
        let is_due = self.is_catching_up(cx);
        let Some(peer) = self.shared.peers.get_mut(id).filter(|_| is_due) else { return };
        for (name, _) in self.masters.iter().filter(|(_, master)| master.sentinels.contains_key(id)) {
            peer.link.send(cx, ExpectedReply::CatchUp, &["SENTINEL", "MASTER", name]);
        }
    }

    /// Adopts a newer master from a peer's reply. Another process may have the peer's address, so the master must be known.
    pub(super) fn master_reported_by(&mut self, cx: &mut Cx<'_>, id: &str, reply: &InstanceReply) {
        self.shared.catch_up_until_ms = None;
        let hello = || {
            // During a failover, Redis shows the old master with the new epoch.
            reply.field("flags").filter(|flags| !flags.contains("failover_in_progress"))?;
            let config_epoch = reply.field("config-epoch")?.parse().ok()?;
            Some(HelloMessage {
                sentinel: self.shared.peers.get(id)?.address.clone(),
                id: id.to_owned(),
                current_epoch: config_epoch,
                master_name: reply.field("name")?.to_owned(),
                master: Address::new(reply.field("ip")?, reply.field("port")?.parse().ok()?),
                config_epoch,
            })
        };
        if let Some(hello) = hello() {
            self.adopt_hello(cx, &hello, HelloRoute::Relayed);
        }
    }
}
