//! Decides which lookups count as a *use* of a key, which resets its idle time or raises its LFU counter.
//!
//! | lookup | is a use |
//! |---|---|
//! | for reading (`get`), and before a write that may be refused (`find`) | always |
//! | write access (`get_mut`, `get_or_create`, `insert`) | unless the command has just used this argument |
//! | of metadata (`look`, `peek`, `exists`) | never |
//!
//! A handler can therefore access its key repeatedly without inflating the count. Under an LRM (least recently
//! modified) policy, only a recorded change is a use. A key's *access bits* hold its timestamp or LFU counter.

use super::{KeyspaceAccess, LookupRules};

/// The last two arguments that the running command used as keys, enough for a source and a destination. They are
/// identified by address, because a key passed twice counts as two uses.
#[derive(Default)]
pub(super) struct RecentKeyUses([usize; 2]);

impl RecentKeyUses {
    /// Returns the access bits of a key after a lookup.
    #[inline]
    pub(super) fn lookup(
        &mut self,
        key: &[u8],
        bits: u32,
        rules: &LookupRules,
        rng: &mut fastrand::Rng,
    ) -> u32 {
        self.note(key);
        if rules.touches { rules.access.read(bits, rng) } else { bits }
    }

    /// Returns the access bits of a key after write access.
    #[inline]
    pub(super) fn write(
        &mut self,
        key: &[u8],
        bits: u32,
        rules: &LookupRules,
        rng: &mut fastrand::Rng,
    ) -> u32 {
        if self.0.contains(&key.as_ptr().addr()) { bits } else { self.lookup(key, bits, rules, rng) }
    }

    /// Returns the access bits of a new key.
    #[inline]
    pub(super) fn creation(&mut self, key: &[u8], rules: &LookupRules) -> u32 {
        self.note(key);
        rules.access.created()
    }

    #[inline]
    fn note(&mut self, key: &[u8]) {
        self.0 = [key.as_ptr().addr(), self.0[0]];
    }
}

impl KeyspaceAccess<'_> {
    /// Makes the next write access count as a separate use. This lets a command that combines two other commands touch
    /// its key twice, as it does in Redis.
    #[inline]
    pub fn begin_next_use(&mut self) {
        self.uses = RecentKeyUses::default();
    }
}
