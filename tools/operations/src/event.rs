//! The progress events that operations report to their front end.

use client::Address;
use common::Error;

pub enum OperationEvent<'a> {
    /// A migration phase begins that will move `keys` keys. Atomic migrations run first, and `later_keys` counts the
    /// keys left for the key-by-key phase that follows. A retry reports this event again, and its counts may include
    /// keys that the failed attempt had already sent.
    Begins {
        keys: u64,
        later_keys: u64,
    },
    /// A slot has moved to `target`, along with `keys` keys.
    SlotMoved {
        slot: u16,
        keys: u64,
        source: &'a Address,
        target: &'a Address,
    },
    KeysMoved(usize),
    /// A non-fatal message for the user.
    Notice(String),
    /// Keys exist on both sides of a migration. If `compares`, their values are compared next.
    KeysExist {
        compares: bool,
    },
    Replacing,
    /// A key had different values on two nodes. The copy on `node`, which does not own the slot, is being discarded.
    Discarded {
        key: &'a [u8],
        node: &'a Address,
    },
    /// The operation hit this error, and will resume once the cluster has recovered.
    Recovering(&'a Error),
}

pub type EventCallback<'a> = &'a mut dyn FnMut(OperationEvent<'_>);
