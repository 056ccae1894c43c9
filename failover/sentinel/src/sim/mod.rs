//! The simulator: a master, its replicas, Sentinels and clients in one thread, with simulated time.
//!
//! All delays, faults and random numbers derive from the seed, so a seed always reproduces the same run. A run returns
//! an [`Outcome`], or a [`Violation`] that names the failed check.
//!
//! * [`World`] contains the hosts, their connections and the event queue.
//! * [`Checker`] checks every step of every Sentinel.
//! * [`Plan`] describes a scenario, and [`run`] executes it: run drills (scripted incidents), inject random faults,
//!   repair them, wait until all hosts agree on the master, and then crash the master.
//!
//! Connections behave like TCP: messages keep their order, and are only lost if the connection ends. If one direction
//! is blocked, messages are delayed until it is repaired or a side closes the connection.

mod check;
mod data;
mod drill;
mod group;
mod network;
mod replaced_sentinels;
mod replication;
mod server;
mod world;
mod scenario;
mod single_failure;
mod whole_restart;

pub use check::{Checker, Violation};
pub use group::{fail_members, wipe_all_but_one};
pub use replaced_sentinels::{partition_sentinels, replace_sentinels};
pub use scenario::{Outcome, Plan, run, run_many};
pub use single_failure::fail_once;
pub use whole_restart::restart_whole_group;
pub use world::{Host, World};
