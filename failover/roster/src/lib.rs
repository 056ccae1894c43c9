//! Decides which replicas a master waits for, in a cluster and outside one.
//!
//! * [`ReplicaRoster`] lists and drops replicas. A synchronous cluster uses it directly, because its voters store the set.
//! * [`ConfirmedRoster`] wraps it for all other masters, which drop a replica only after a [`DropConfirmation`].
//!
//! **Invariant:** this crate opens no socket or file and reads no clock.

mod confirmation;
mod replicas;
mod confirmed;

pub use confirmation::DropConfirmation;
pub use confirmed::{ConfirmedRoster, ReplicaProgress};
pub use replicas::{
    DropReason, ReplicaObservation, ReplicaRoster, RosterChange, RosterReviewContext, STEP_MAX_MS,
};
