//! Changes a running cluster. `balas cluster …` and `balas cli --cluster …` are front ends of this crate.
//!
//! Start at [`observed`], which holds what each node has answered, and [`cluster`], which reads it. [`steady`], [`losses`]
//! and [`plan`] decide from it without IO, and [`job`] runs slot transfers with a `SlotMover`. [`manager`] is the
//! `redis-cli` front end.
//!
//! No state is stored outside the cluster, so any operation can pick up where another left off.

#![forbid(unsafe_code)]

pub mod plan;
pub mod observed;
pub mod cluster;
pub mod event;
mod functions;
pub mod keys;
pub mod load;
pub mod losses;
pub mod slot_mover;
pub mod replicas;
pub mod restarted;
mod batches;
pub mod repairer;
pub mod target_memory;
pub mod steady;
mod atomic;
pub mod handover;
pub mod job;
pub mod membership;
pub mod creator;
pub mod takeover;
pub mod manager;
