//! Serializes changes to the index catalog across the cluster. A master changes the catalog only during its *turn*: a
//! versioned, temporary lock granted by a majority of the slot owners.
//!
//! An owner grants only versions higher than any that it knows. So once a majority has stored a change and confirmed
//! its turn, every later turn sees the change, and every earlier turn has a lower version.
//!
//! These are state machines without IO or clocks. [`turns`](crate::turns) runs them.

mod voter;
mod turn;
#[cfg(test)]
mod simulation;

pub(crate) use turn::{Action, CatalogChange, Vote};
pub(crate) use voter::Voter;
