//! Sentinel-wide settings: SENTINEL CONFIG and simulated failures.

use super::event::{Cx, LogLevel, SentinelAction};
use super::{SentinelGlobals, SentinelMachine};
use crate::settings::GlobalOptions;

/// The points at which the process crashes, set by SENTINEL SIMULATE-FAILURE.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SimulatedFailures {
    /// Crash after this Sentinel is elected failover leader.
    pub after_election: bool,
    /// Crash after this Sentinel has promoted a replica.
    pub after_promotion: bool,
}

/// The error returned when `resolve-hostnames` cannot be disabled because a master's host name is unresolved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnresolvedMasterError;

impl SentinelMachine {
    pub fn options(&self) -> &GlobalOptions {
        &self.shared.options
    }

    /// SENTINEL CONFIG SET. Reconnects to the other Sentinels if the username or password has changed.
    pub fn set_options(
        &mut self,
        cx: &mut Cx<'_>,
        options: GlobalOptions,
    ) -> Result<(), UnresolvedMasterError> {
        let start = cx.out.len();
        if !options.resolve_hostnames && !self.replace_names(cx) {
            return Err(UnresolvedMasterError);
        }
        let credentials =
            |options: &GlobalOptions| (options.sentinel_user.clone(), options.sentinel_pass.clone());
        let has_new_credentials = credentials(&options) != credentials(&self.shared.options);
        self.shared.options = options;
        self.shared.save = true;
        if has_new_credentials {
            self.shared.peers.values_mut().for_each(|peer| peer.link.close(cx));
        }
        self.finish_call(cx, start);
        Ok(())
    }

    /// SENTINEL FLUSHCONFIG.
    pub fn save(&mut self, cx: &mut Cx<'_>) {
        cx.out.push(SentinelAction::SaveConfig);
    }

    /// SENTINEL SIMULATE-FAILURE.
    pub fn simulate_failures(&mut self, failures: SimulatedFailures) {
        self.shared.simulated = failures;
    }
}

impl SentinelGlobals {
    /// Requests a crash if the simulated failure that `is_moment` selects is enabled.
    pub(super) fn crash_if(&self, cx: &mut Cx<'_>, is_moment: impl Fn(&SimulatedFailures) -> bool) {
        if is_moment(&self.simulated) {
            let text = "Sentinel CRASH because of SENTINEL simulate-failure".to_owned();
            cx.out.extend([SentinelAction::Log { level: LogLevel::Warning, text }, SentinelAction::Crash]);
        }
    }
}
