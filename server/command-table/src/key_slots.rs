//! The slots that a command uses.

use crate::table::Command;
use protocol::{Argv, Slot};

/// A database index and a hash slot. Slots are locked in the sort order of these pairs.
pub type DbSlot = (usize, Slot);

/// The slots of a command's keys.
#[derive(Clone, Copy)]
pub enum CommandSlots {
    None,
    One(Slot),
    /// The slots must be determined key by key.
    Keys,
}

impl CommandSlots {
    /// Returns the slot that all of the command's keys share, if it is known.
    #[inline]
    pub fn slot(self) -> Option<Slot> {
        match self {
            CommandSlots::One(slot) => Some(slot),
            CommandSlots::None | CommandSlots::Keys => None,
        }
    }
}

/// Appends the slots of a command's keys to `places`. Invalid arguments can leave the list incomplete, which is
/// harmless because the handler then returns an error.
pub fn collect_slots(command: &Command, argv: Argv<'_>, db: usize, places: &mut Vec<DbSlot>) {
    let _ = command.spec.each_key(argv, |pos, _| places.push((db, Slot::of(argv.get(pos)))));
}
