//! Changes a running cluster. `balas cluster …` and `balas cli --cluster …` are front ends of this crate.
//!
//! Start at [`cluster::ConnectedCluster`], which holds a connection to each node. [`plan`] decides what to do without IO, and
//! [`job`] runs slot transfers with a `SlotMover`. [`manager`] is the `redis-cli` front end.
//!
//! No state is stored outside the cluster, so any operation can pick up where another left off.

#![forbid(unsafe_code)]

pub mod plan;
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
