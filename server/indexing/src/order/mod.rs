//! Serializes changes to the index catalog across the cluster. A master changes the catalog only during its *turn*: a
//! versioned, temporary lock granted by a majority of the slot owners.
//!
//! An owner grants a turn only if the turn's version exceeds every version the owner has seen. Therefore, once a
//! majority has stored a change and confirmed its turn, every later turn sees the change, and every earlier turn has a
//! lower version.
//!
//! This module contains only state machines, without IO or clocks. The [`turns`](crate::turns) module drives them.

mod voter;
mod turn;
#[cfg(test)]
mod simulation;

pub(crate) use turn::{CatalogChange, CatalogChangeAction, Vote};
pub(crate) use voter::Voter;
