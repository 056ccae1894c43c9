//! The invariants that are checked after each state machine step.

use super::net::Host;
use crate::wire::MessageType;
use crate::{BusAction, BusStateMachine, Epoch, NodeId};
use std::collections::{HashMap, HashSet};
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

/// The epochs of a node after its last step.
#[derive(Clone, Copy, Default)]
struct Epochs {
    current: Epoch,
    voted: Epoch,
    /// The config epoch, or `None` if the node is a replica.
    config: Option<Epoch>,
}

/// Checks these invariants after every step of every node:
///
/// * `epochs-never-fall`: `currentEpoch`, `lastVoteEpoch` and a master's `configEpoch` never decrease while a process
///   runs. `lastVoteEpoch` does not decrease after a crash either.
/// * `one-vote-per-epoch`: a node votes for at most one candidate per epoch, even after restarts.
/// * `vote-is-durable`: a vote is sent only after it has been saved and fsynced in the same step.
/// * `one-winner-per-epoch`: two nodes never win an election in the same epoch. As in Redis, there is one exception:
///   nodes of different shards can both win if a master and its successor both vote in that epoch.
/// * `action-order`: within a step, saves come first and messages last.
#[derive(Default)]
pub struct Checker {
    epochs: HashMap<Host, Epochs>,
    votes: HashMap<(NodeId, Epoch), Host>,
    winners: HashMap<Epoch, NodeId>,
    /// The number of elections that were won.
    pub elections_won: usize,
    /// The number of acknowledged writes that were checked for data loss.
    pub writes_checked: usize,
    /// The number of atomic migrations whose target has taken the slots.
    pub migrations_done: usize,
}

impl Checker {
    /// Forgets the epochs that a node may lose in a crash: all except `lastVoteEpoch`.
    pub(super) fn crashed(&mut self, host: Host) {
        if let Some(epochs) = self.epochs.get_mut(&host) {
            *epochs = Epochs { voted: epochs.voted, ..Epochs::default() };
        }
    }

    /// Forgets a node that has lost its files.
    pub(super) fn erased(&mut self, host: Host) {
        self.epochs.remove(&host);
    }

    /// Checks a state machine after a call, along with the actions it produced. `to` returns the recipient of a
    /// message.
    pub(super) fn check_step(
        &mut self,
        host: Host,
        machine: &BusStateMachine,
        actions: &[BusAction],
        to: impl Fn(&BusAction) -> Option<Host>,
    ) -> Result<(), (&'static str, String)> {
        self.check_epochs(host, machine)?;
        if !actions.is_sorted_by_key(BusAction::phase) {
            let phases: Vec<u8> = actions.iter().map(BusAction::phase).collect();
            return Err(("action-order", format!("node {host}: phases {phases:?}")));
        }
        let synced = actions.first() == Some(&BusAction::SaveConfig { fsync: true });
        for action in actions {
            match action {
                BusAction::Send { frame, .. } if frame[13] == MessageType::AuthAck as u8 => {
                    if !synced {
                        return Err(("vote-is-durable", format!("node {host} did not save its vote")));
                    }
                    if let Some(candidate) = to(action) {
                        self.check_vote(machine, candidate)?;
                    }
                }
                BusAction::Log { text, .. } if text.starts_with("Failover election won") => {
                    self.check_win(machine)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_epochs(&mut self, host: Host, machine: &BusStateMachine) -> Result<(), (&'static str, String)> {
        let now = Epochs {
            current: machine.current_epoch(),
            voted: machine.last_vote_epoch(),
            config: machine.is_master().then(|| machine.config_epoch()),
        };
        let before = self.epochs.insert(host, now).unwrap_or_default();
        let config_fell = matches!((before.config, now.config), (Some(old), Some(new)) if new < old);
        if now.current < before.current || now.voted < before.voted || config_fell {
            let detail = format!(
                "node {host}: current {:?} -> {:?}, voted {:?} -> {:?}, config {:?} -> {:?}",
                before.current, now.current, before.voted, now.voted, before.config, now.config
            );
            return Err(("epochs-never-fall", detail));
        }
        Ok(())
    }

    fn check_vote(
        &mut self,
        machine: &BusStateMachine,
        candidate: Host,
    ) -> Result<(), (&'static str, String)> {
        let key = (machine.my_id(), machine.last_vote_epoch());
        let first = *self.votes.entry(key).or_insert(candidate);
        if first != candidate {
            let detail = format!("{} voted for {first} and {candidate} in {:?}", key.0, key.1);
            return Err(("one-vote-per-epoch", detail));
        }
        Ok(())
    }

    fn check_win(&mut self, machine: &BusStateMachine) -> Result<(), (&'static str, String)> {
        self.elections_won += 1;
        let (epoch, id) = (machine.config_epoch(), machine.my_id());
        let first = *self.winners.entry(epoch).or_insert(id);
        let masters: HashSet<NodeId> = machine.slot_ranges().iter().map(|range| range.master.id).collect();
        let has_extra_voter = self.votes.keys().filter(|(_, voted)| *voted == epoch).count() > masters.len();
        let shard_of = |id| machine.node(id).map(|node| node.shard);
        if first != id && (!has_extra_voter || shard_of(&first) == shard_of(&id)) {
            return Err(("one-winner-per-epoch", format!("{first} and {id} both won {epoch:?}")));
        }
        Ok(())
    }
}
