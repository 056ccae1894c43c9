//! Decides about writes that not every replica can apply. Redis and Valkey skip a command that they lack, together with the
//! rest of its transaction, and still acknowledge its offset.
//!
//! | the replica | a write from a client or a slot migration | a write from this node's master |
//! |---|---|---|
//! | lacks the type or feature | is refused | disconnects the replica, which cannot sync while such a key exists |
//! | may lack it, because it [gave no answer](crate::inquiry) | runs, and the replica's later acknowledgments do not count | the same |
//!
//! Only a write that introduces a type or feature needs the check. A replica that has loaded such a key supports it.

use crate::{ConnectedReplica, Replication};
use os::log;
use persistence::rdb::DialectFeature;
use protocol::{DataType, TypeSet};
use std::fmt;

/// What a write needs from the replicas.
#[derive(Clone, Copy, Debug)]
pub enum Requirement {
    Type(DataType),
    Feature(&'static DialectFeature),
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Requirement::Type(of) => f.write_str(of.info().title),
            Requirement::Feature(feature) => f.write_str(feature.what()),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Support {
    Present,
    Missing,
    Unknown,
}

impl ConnectedReplica {
    fn support(&self, requirement: Requirement) -> Support {
        let (is_present, is_missing) = match requirement {
            Requirement::Type(of) => (self.types.contains(of), !self.possible_types.contains(of)),
            Requirement::Feature(feature) if !self.capabilities.covers(feature) => (false, true),
            Requirement::Feature(feature) => {
                (self.dialect.is_none_or(|dialect| feature.fits(dialect)), self.has_exact_dialect)
            }
        };
        match (is_present, is_missing) {
            (true, _) => Support::Present,
            (false, true) => Support::Missing,
            (false, false) => Support::Unknown,
        }
    }
}

impl Replication {
    /// Called before a write that has a requirement. Fails with the address of a replica that lacks it, unless the write
    /// comes from the master or the AOF, as `must_run` says.
    #[inline]
    pub fn admit(&self, key: &[u8], requirement: Requirement, must_run: bool) -> Result<(), String> {
        let is_common = match requirement {
            Requirement::Type(of) => !self.dialects.uncommon_types().contains(of),
            Requirement::Feature(feature) => {
                self.dialects.all_present().all(|dialect| feature.fits(dialect))
                    && self.dialects.are_capable_of(feature)
            }
        };
        if !is_common {
            self.admit_uncommon(key, requirement, must_run)?;
        }
        if self.data.log().is_active() {
            match requirement {
                Requirement::Type(of) => self.dialects.note_created(of, self.data.log().end()),
                Requirement::Feature(feature) => self.dialects.note_used(feature, self.data.log().end()),
            }
        }
        Ok(())
    }

    #[cold]
    fn admit_uncommon(&self, key: &[u8], requirement: Requirement, must_run: bool) -> Result<(), String> {
        let mut replicas = self.replicas.lock();
        let lacking = replicas.values().find(|replica| replica.support(requirement) == Support::Missing);
        if let Some(replica) = lacking.filter(|_| !must_run) {
            return Err(replica.address());
        }
        for feed in self.feeds.load().iter() {
            let Some(replica) = replicas.get_mut(&feed.client()) else { continue };
            let consequence = match replica.support(requirement) {
                Support::Missing => {
                    feed.close();
                    "lacks them, and is disconnected"
                }
                Support::Unknown if replica.doubted_from.is_none() => {
                    replica.doubted_from = Some(self.data.log().end());
                    "may lack them, so WAIT and FAILOVER do not count it until it has reconnected with a full sync"
                }
                Support::Present | Support::Unknown => continue,
            };
            let (key, replica) = (log::key(key), replica.address());
            log::warning(&format!("The key '{key}' needs {requirement}. Replica {replica} {consequence}"));
        }
        Ok(())
    }

    /// Returns the optional types that this node and all of its replicas are known to have.
    pub fn common_types(&self) -> TypeSet {
        TypeSet::supported().without(self.dialects.uncommon_types())
    }

    /// Returns the names of the types that clients cannot create, because a connected replica lacks them.
    pub fn refused_types(&self) -> Vec<String> {
        let replicas = self.replicas.lock();
        let is_refused =
            |requirement| replicas.values().any(|it| it.support(requirement) == Support::Missing);
        let optional = DataType::ALL.iter().filter(|&&of| TypeSet::supported().contains(of));
        let types =
            optional.filter(|&&of| is_refused(Requirement::Type(of))).map(|of| of.info().name.to_owned());
        let features = DialectFeature::all().filter(|&feature| is_refused(Requirement::Feature(feature)));
        types.chain(features.map(DialectFeature::type_name)).collect()
    }

    /// Whether RESTORE-PARTS can be propagated as it is.
    pub fn replicas_restore_parts(&self) -> bool {
        self.dialects.all_present().next().is_none()
            && self.replicas.lock().values().all(|replica| replica.restores_parts || replica.snapshot_only)
    }
}
