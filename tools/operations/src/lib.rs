//! Changes a running cluster. `balas cluster …` and `balas cli --cluster …` are front ends of this crate.
//!
//! Nothing is stored outside the cluster, so every operation can begin in the state that another one has left.

#![forbid(unsafe_code)]

pub mod plan;
mod atomic;
mod batches;
pub mod cluster;
pub mod creator;
pub mod event;
mod functions;
pub mod handover;
pub mod job;
pub mod keys;
pub mod load;
pub mod losses;
pub mod membership;
pub mod mover;
pub mod repairer;
pub mod replicas;
pub mod restarted;
pub mod room;
pub mod steady;
pub mod takeover;
pub mod manager;
