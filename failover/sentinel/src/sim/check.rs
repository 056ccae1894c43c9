//! The invariants that are checked after each state machine step.

use super::world::{Host, MASTER_NAME};
use crate::{Address, Epoch, SentinelAction, SentinelId, SentinelMachine};
use std::collections::BTreeMap;
use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    pub at_ms: i64,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms: {}", self.checker, self.at_ms, self.detail)
    }
}

/// Checks these invariants after every step of every Sentinel:
///
/// * `one-vote-per-epoch`: a Sentinel votes for at most one candidate per epoch, even after restarts.
/// * `vote-is-saved`: a vote is saved in the step that casts it, before any other action.
/// * `one-leader-per-epoch`: two Sentinels never win an election in the same epoch.
/// * `majority`: the winner has votes from a majority of all Sentinels, including those it has not discovered.
/// * `one-master-per-epoch`: Sentinels with the same config epoch report the same master, and a Sentinel's config epoch
///   never decreases while its process runs. Two majorities therefore cannot report different masters for long.
#[derive(Default)]
pub struct Checker {
    sentinels: usize,
    votes: BTreeMap<(Host, Epoch), SentinelId>,
    leaders: BTreeMap<Epoch, SentinelId>,
    masters: BTreeMap<Epoch, Address>,
    config_epochs: BTreeMap<Host, Epoch>,
    /// The number of elections that were won.
    pub elections_won: usize,
}

impl Checker {
    pub(super) fn new(sentinels: usize) -> Checker {
        Checker { sentinels, ..Checker::default() }
    }

    /// Forgets the config epoch of a Sentinel whose process has exited.
    pub(super) fn ended(&mut self, host: Host) {
        self.config_epochs.remove(&host);
    }

    pub(super) fn check_step(
        &mut self,
        host: Host,
        machine: &SentinelMachine,
        actions: &[SentinelAction],
    ) -> Result<(), (&'static str, String)> {
        for action in actions {
            let SentinelAction::Emit { channel, text, .. } = action else { continue };
            match *channel {
                "+vote-for-leader" => {
                    if actions.first() != Some(&SentinelAction::SaveConfig) {
                        return Err(("vote-is-saved", format!("host {host} did not save its vote")));
                    }
                    self.check_vote(host, text)?;
                }
                "+elected-leader" => self.check_leader(machine)?,
                _ => {}
            }
        }
        self.check_master(host, machine)
    }

    fn check_vote(&mut self, host: Host, text: &str) -> Result<(), (&'static str, String)> {
        let (candidate, epoch) = text.split_once(' ').expect("a candidate and an epoch");
        let epoch = epoch.parse().expect("a number");
        let first = self.votes.entry((host, epoch)).or_insert_with(|| candidate.to_owned());
        if first != candidate {
            let detail = format!("host {host} voted for {first} and {candidate} in epoch {epoch}");
            return Err(("one-vote-per-epoch", detail));
        }
        Ok(())
    }

    fn check_leader(&mut self, machine: &SentinelMachine) -> Result<(), (&'static str, String)> {
        // Fall back to the current epoch if the failover is already over. A failover that reinstates the old master
        // finishes in the same step as its election.
        let (epoch, forced) =
            machine.failover_epoch(MASTER_NAME).unwrap_or_else(|| (machine.conf().current_epoch, false));
        let id = machine.my_id();
        let votes = self.votes.iter().filter(|((_, e), candidate)| *e == epoch && *candidate == id).count();
        if !forced && votes <= self.sentinels / 2 {
            return Err(("majority", format!("{id} has {votes} votes in epoch {epoch}")));
        }
        self.elections_won += usize::from(!forced);
        let first = self.leaders.entry(epoch).or_insert_with(|| id.to_owned());
        if first != id {
            return Err(("one-leader-per-epoch", format!("{first} and {id} both lead epoch {epoch}")));
        }
        Ok(())
    }

    fn check_master(&mut self, host: Host, machine: &SentinelMachine) -> Result<(), (&'static str, String)> {
        let (Some(address), Some(epoch)) =
            (machine.master_address(MASTER_NAME), machine.config_epoch(MASTER_NAME))
        else {
            return Ok(());
        };
        let before = self.config_epochs.insert(host, epoch).unwrap_or_default();
        if epoch < before {
            let detail = format!("host {host} returned from config epoch {before} to {epoch}");
            return Err(("one-master-per-epoch", detail));
        }
        let first = self.masters.entry(epoch).or_insert_with(|| address.clone());
        if first != address {
            let detail = format!("{first} and {address} are both the master of config epoch {epoch}");
            return Err(("one-master-per-epoch", detail));
        }
        Ok(())
    }
}
