//! The Sentinel's side of [drop confirmation](roster::DropConfirmation).
//!
//! A master that waits for its replicas acknowledges writes without one of them once enough Sentinels confirm its role.
//! That replica must not replace it, so two rules keep a Sentinel from both confirming a master and helping to replace
//! it:
//!
//! * A Sentinel confirms a master only if it considers that master up, and is not bound by a vote.
//! * A leader promotes a replica only while its voters *agree*: within [`ELECTION_MS`](super::fast_failover::ELECTION_MS),
//!   each has repeated its vote and reported the master down, which binds it for twice as long.

use super::SentinelGlobals;
use super::event::Cx;
use super::failover::FailoverKind;
use super::instance::{MonitoredMaster, MonitoredServer};
use super::link::ExpectedReply;
use super::profile::MasterProfile;
use crate::hello::HelloMessage;
use crate::notice::{AssignedRole, SentinelCapability};

impl MonitoredServer {
    /// Returns the server's last known drop counter, or `None` if the server does not wait for replicas.
    pub(super) fn drops(&self) -> Option<u64> {
        self.info.watch_state?.drops
    }

    /// Returns the drop counter to echo in a notice with this verdict. SDOWN is not updated in TILT mode, and is not
    /// reported to candidates either.
    pub(super) fn echo(&self, verdict: AssignedRole, shared: &SentinelGlobals) -> Option<u64> {
        self.drops().filter(|_| verdict == AssignedRole::Master && (!self.down.is_down || shared.is_tilted()))
    }

    /// Returns whether the server has requested a confirmation since this Sentinel last confirmed it.
    pub(super) fn has_new_request(&self) -> bool {
        let echoed = self.notice.as_ref().and_then(|(notice, _)| notice.confirmed_drops);
        echoed.is_some() && echoed != self.drops()
    }

    /// Tells the server whether this Sentinel confirms drops, unless the server is known not to be a Balas server.
    pub(super) fn send_capability(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        id: &str,
        can_confirm: bool,
    ) {
        if self.info_ms.is_none() || self.info.watch_state.is_some() {
            let message = SentinelCapability { sentinel: id.to_owned(), can_confirm }.to_string();
            let command = [profile.options.command("PUBLISH"), HelloMessage::CHANNEL, &message];
            self.link.send(cx, ExpectedReply::Logged("PUBLISH"), &command);
        }
    }
}

impl MonitoredMaster {
    /// Returns whether the master waits for its replicas. If it has never answered, its replicas' setting applies.
    pub(super) fn waits_for_replicas(&self) -> bool {
        match self.server.info_ms {
            Some(_) => self.server.drops().is_some(),
            None => self.replicas.values().any(|replica| replica.server.drops().is_some()),
        }
    }

    /// Returns whether this Sentinel runs a regular failover in which only voters that see the master down count.
    pub(super) fn needs_agreement(&self) -> bool {
        self.failover.as_ref().is_some_and(|failover| failover.kind == FailoverKind::Automatic)
            && self.waits_for_replicas()
    }

    /// Tells all servers that this Sentinel stops monitoring them, so that they do not wait for its confirmation.
    pub(super) fn stop_confirming(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        for server in self.replicas.values_mut().map(|replica| &mut replica.server).chain([&mut self.server])
        {
            server.send_capability(cx, &self.profile, &shared.my_id, false);
        }
    }
}
