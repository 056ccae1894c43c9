//! Decides whether this node may evict keys.

use crate::Dataset;
use config::Settings;
use keyspace::evict::EvictionPolicy;
use std::sync::atomic::Ordering::Relaxed;

/// Whether `bytes` exceeds `limit_bytes`. As with `maxmemory`, a limit of 0 means no limit.
#[inline]
pub fn exceeds(bytes: u64, limit_bytes: u64) -> bool {
    limit_bytes > 0 && bytes > limit_bytes
}

/// What a node does when its memory reaches the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MemoryLimitAction {
    Evict,
    /// Commands that need memory fail.
    #[default]
    Refuse,
    /// The limit is not enforced, because the node's master enforces it or the dataset is loading.
    Exempt,
}

impl MemoryLimitAction {
    pub fn of(data: &Dataset, settings: &Settings) -> MemoryLimitAction {
        MemoryLimitAction::decide(settings, data.is_replica(), data.loading.is_alone())
    }

    fn decide(settings: &Settings, is_replica: bool, is_loading: bool) -> MemoryLimitAction {
        if is_loading || is_replica && settings.replica_ignore_maxmemory {
            MemoryLimitAction::Exempt
        } else if settings.maxmemory_policy == EvictionPolicy::NoEviction
            || settings.import_mode && !is_replica
        {
            MemoryLimitAction::Refuse
        } else {
            MemoryLimitAction::Evict
        }
    }
}

impl Dataset {
    /// Returns the memory usage at which [`MemoryLimitAction`] applies, or 0 if there is no limit. The result exceeds
    /// `maxmemory` while a backup is being restored, or this master has keys in other masters' slots.
    pub(crate) fn limit_bytes(&self, settings: &Settings) -> u64 {
        match settings.maxmemory_bytes {
            0 => 0,
            limit => {
                limit.saturating_add(self.restore.spare_bytes() + self.limits.foreign_bytes.load(Relaxed))
            }
        }
    }

    /// Whether there is enough memory to continue restoring a backup. A restore never evicts keys, and its writes are
    /// rejected before they would force other clients' commands to evict.
    pub fn has_room_for_restore(&self, settings: &Settings) -> bool {
        let counted_bytes = self.certainly_counted_bytes().saturating_sub(self.restore.own_spare_bytes());
        !exceeds(counted_bytes, settings.maxmemory_bytes) && !self.lacks_room_for(0)
    }
}

/// Returns how far a slot import may exceed `maxmemory` once all other keys are evicted. Imported keys cannot be
/// evicted until this node owns their slots.
pub fn import_overshoot_bytes(settings: &Settings) -> u64 {
    settings.maxmemory_bytes / 16
}

#[cfg(test)]
mod tests {
    use super::MemoryLimitAction::{Evict, Exempt, Refuse};
    use super::*;

    #[test]
    fn policy_role_and_import_mode_decide() {
        let mut settings = Settings::from_values(&config::ParamValues::default());
        for (policy, import_mode, on_master, on_replica_with_limit) in [
            (EvictionPolicy::AllkeysLru, false, Evict, Evict),
            (EvictionPolicy::AllkeysLru, true, Refuse, Evict),
            (EvictionPolicy::NoEviction, false, Refuse, Refuse),
            (EvictionPolicy::NoEviction, true, Refuse, Refuse),
        ] {
            (settings.maxmemory_policy, settings.import_mode) = (policy, import_mode);
            for (ignores_limit, on_replica) in [(false, on_replica_with_limit), (true, Exempt)] {
                settings.replica_ignore_maxmemory = ignores_limit;
                let by_role = |is_loading| {
                    [false, true]
                        .map(|is_replica| MemoryLimitAction::decide(&settings, is_replica, is_loading))
                };
                assert_eq!(by_role(false), [on_master, on_replica]);
                assert_eq!(by_role(true), [Exempt; 2]);
            }
        }
    }
}
