//! Accessors for the running command's database, lookup rules, change count and log entries.

use super::{KeyspaceAccess, LookupRules};
use crate::CommandEffects;
use protocol::Argv;

impl KeyspaceAccess<'_> {
    #[inline]
    pub fn select(&mut self, db: usize) {
        self.db = db;
    }

    /// Applies `rules` to subsequent lookups, and returns the previous rules.
    #[inline]
    pub fn replace_rules(&mut self, rules: LookupRules) -> LookupRules {
        std::mem::replace(&mut self.rules, rules)
    }

    #[inline]
    pub fn rng(&mut self) -> &mut fastrand::Rng {
        self.rng
    }

    #[inline]
    pub fn effects(&mut self) -> &mut CommandEffects {
        self.effects
    }

    /// Returns the number of changes that the command or transaction has made so far.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.effects.dirty
    }

    #[inline]
    pub fn count_changes(&mut self, changes: u64) {
        self.effects.dirty += changes;
    }

    #[inline]
    pub fn is_logged(&self) -> bool {
        self.effects.logged
    }

    /// Propagates `args` to the AOF and replicas instead of the current command. Can be called several times.
    #[inline]
    pub fn rewrite(&mut self, args: &[&[u8]]) {
        self.effects.rewrite(self.db, args);
    }

    /// Like [`KeyspaceAccess::rewrite`], for a command that consists of `head` and then `tail`.
    pub fn rewrite_with(&mut self, head: &[&[u8]], tail: Argv<'_>) {
        let arg = |at: usize| if at < head.len() { head[at] } else { tail.get(at - head.len()) };
        self.effects.rewrite_from(self.db, (0..head.len() + tail.len()).map(arg));
    }

    /// Propagates the additional command `args` to the AOF and replicas, ahead of the current command.
    #[inline]
    pub fn log_also(&mut self, args: &[&[u8]]) {
        self.effects.also(self.db, args);
    }
}
