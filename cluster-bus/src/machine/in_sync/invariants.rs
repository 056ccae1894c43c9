//! Invariants of the in-sync sets, checked after each call into the state machine. Only debug builds check them,
//! because a faulty peer could trigger some of the assertions.

use super::master::InSyncMasterState;
use crate::id::NodeId;
use crate::machine::BusStateMachine;

impl BusStateMachine {
    pub(crate) fn assert_in_sync(&self) {
        let state = &self.in_sync;
        debug_assert!(state.saved_changes <= state.changes, "a set is saved before it is known");
        match &state.as_master {
            Some(master) => self.assert_as_master(master),
            None => {
                debug_assert!(!self.me().is_master() || self.my_set().is_none(), "a master ignores its set")
            }
        }
    }

    fn assert_as_master(&self, master: &InSyncMasterState) {
        let state = &self.in_sync;
        let me = self.me();
        debug_assert!(me.is_master(), "a replica has a roster");
        let is_awaited = |id: &NodeId| {
            master.roster.electable().any(|other| other == id)
                && state.rule.as_ref().is_some_and(|rule| rule.awaited.contains(id))
        };
        debug_assert!(!is_awaited(&me.id), "a master waits for itself");
        if let Some(stored) = &master.stored {
            debug_assert!(state.is_intact, "a master commits although it is not intact");
            debug_assert!(stored.iter().all(is_awaited), "a member of the stored set is not awaited");
        } else {
            debug_assert_eq!(self.serves_until_ms(), i64::MIN, "a master serves without a stored set");
        }
        let Some(proposal) = master.proposal else { return };
        debug_assert!(proposal.stamp.epoch <= me.config_epoch, "a proposal has the epoch of another master");
        debug_assert!(
            proposal.open_since_ms.is_some() || proposal.changes <= state.saved_changes,
            "a set counts as stored before its master has saved it"
        );
        if let Some(set) = self.my_set().filter(|set| set.stamp == proposal.stamp) {
            let mut replicas = set.members.iter().filter(|id| **id != me.id);
            debug_assert!(replicas.all(is_awaited), "a member of the proposal {set} is not awaited");
        }
    }
}
