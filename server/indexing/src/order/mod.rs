//! Gives the changes of the catalog one order. A master changes it only during its *turn*, which the owners of slots grant.
//!
//! An owner grants only a version above all that it knows. So if a majority has stored a change and then confirms its turn, each
//! later turn sees the change, and each earlier one has a lower version.
//!
//! These are state machines without IO or clocks. [`turns`](crate::turns) runs them.

mod voter;
mod turn;
#[cfg(test)]
mod simulation;

pub(crate) use turn::{Action, Turn, Vote};
pub(crate) use voter::Voter;
