//! Changes a running cluster. `balas cluster …` and `balas cli --cluster …` are front ends of this crate.
//!
//! Nothing is stored outside the cluster, so every operation can begin in the state that another one has left.

#![forbid(unsafe_code)]

pub mod plan;
pub mod cluster;
pub mod event;
mod functions;
pub mod keys;
pub mod load;
pub mod losses;
pub mod mover;
pub mod replicas;
pub mod restarted;
mod batches;
pub mod repairer;
pub mod room;
pub mod steady;
mod atomic;
pub mod handover;
pub mod job;
pub mod membership;
pub mod creator;
pub mod takeover;
pub mod manager;
