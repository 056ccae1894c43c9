//! The progress events that operations report to their front end.

use client::Address;
use survey::Error;

pub enum Event<'a> {
    /// A phase begins that will move `keys` keys. Another `later_keys` will be moved key by key afterward. After a
    /// retry, the counts again include keys that were already sent for unfinished slots.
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
    /// A duplicate of a key, invisible to clients, has been discarded.
    Discarded {
        key: &'a [u8],
        node: &'a Address,
    },
    /// The operation hit this error, and will resume once the cluster has recovered.
    Recovering(&'a Error),
}

pub type Observer<'a> = &'a mut dyn FnMut(Event<'_>);
