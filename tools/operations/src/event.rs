//! What operations tell their front end while they run.

use client::Address;
use survey::Error;

pub enum Event<'a> {
    /// `keys` keys are about to move in one way, and `later_keys` afterwards in another. Keys that have been sent for
    /// slots which have not moved are among them.
    Begins {
        keys: u64,
        later_keys: u64,
    },
    /// A slot has a new owner, which has got `keys` keys.
    SlotMoved {
        slot: u16,
        keys: u64,
        source: &'a Address,
        target: &'a Address,
    },
    KeysMoved(usize),
    /// A sentence for the user, about something that does not stop the operation.
    Notice(String),
    /// Keys exist on both sides of a migration. If `compares`, their values are compared next.
    KeysExist {
        compares: bool,
    },
    Replacing,
    /// The value of a key that clients do not see is given up.
    Discarded {
        key: &'a [u8],
        node: &'a Address,
    },
    /// The operation continues when the cluster has recovered from this error.
    Recovering(&'a Error),
}

pub type Observer<'a> = &'a mut dyn FnMut(Event<'_>);
