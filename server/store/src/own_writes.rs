//! Writes initiated by the server. All changes outside commands go through this module; commands use
//! [`Keys`](crate::Keys).
//!
//! | change | function |
//! |---|---|
//! | keys of one slot: expiry, eviction, the loss of the slot | [`Dataset::write_slot`] |
//! | anything else: a flush, functions, definitions of indexes | [`Dataset::log_own`], with sole access |

use crate::Dataset;
use crate::effects::Effects;
use crate::tracking::Invalidations;
use keyspace::SlotGuard;
use protocol::Slot;
use session::{Mail, Ticket};
use threads::SoleAccess;

impl Dataset {
    /// Calls `change` after preparing the slot for running snapshots. Then logs the recorded effects and sends all
    /// notifications.
    pub(crate) fn write_slot<T>(
        &self,
        slot: &mut SlotGuard<'_>,
        effects: &mut Effects,
        change: impl FnOnce(&mut SlotGuard<'_>, &mut Effects) -> T,
    ) -> T {
        // The log of a replica contains only the stream of its master.
        effects.logged = self.log.is_active() && !self.is_replica();
        slot.ensure_saved();
        let result = change(slot, effects);
        let ticket = self.append_own(Some(slot.slot()), effects);
        for delivery in &mut effects.deliveries {
            delivery.ticket = ticket;
            delivery.charge();
        }
        self.mailboxes.deliver(std::mem::take(&mut effects.deliveries));
        self.send_invalidations(&mut effects.tracked);
        for (db, key) in effects.ready.drain(..) {
            // Only notify the blocked clients, because this thread cannot run their commands.
            slot.side().inspect(|side| self.notify_waiters(side, db, &key));
        }
        result
    }

    /// Logs (database, command) pairs that reproduce changes that the caller has made while no command could run.
    pub fn log_own<'a>(
        &self,
        _: &SoleAccess<'_>,
        commands: impl IntoIterator<Item = (usize, impl AsRef<[&'a [u8]]>)>,
    ) {
        let mut effects = Effects::default();
        effects.begin(self.log.is_active());
        for (db, words) in commands {
            effects.also(db, words.as_ref());
            self.append_own(None, &mut effects);
        }
        self.mailboxes.post_all(|| Mail::LogMoved);
    }

    /// Appends to the log. On a synchronous master, readers of the slot, or of all slots, then wait for the commit.
    fn append_own(&self, slot: Option<Slot>, effects: &mut Effects) -> Ticket {
        let has_appended = effects.append_to(&self.log).is_some();
        let ticket = self.commits.ticket_for_all(&self.log);
        if has_appended && !ticket.is_none() {
            self.commits.note_write(slot, ticket.offset);
        }
        ticket
    }

    /// Sends invalidations to clients with client-side caching. For threads that serve no client.
    pub fn send_invalidations(&self, changes: &mut Invalidations) {
        if !changes.is_empty() {
            self.tracking.post(&self.mailboxes, changes, None);
        }
    }
}
