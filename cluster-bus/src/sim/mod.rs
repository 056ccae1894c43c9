//! The simulator: a cluster of state machines in one thread, with simulated time.
//!
//! All delays, faults and random numbers derive from the seed, so a seed always reproduces the same run. A run returns
//! an [`Outcome`], or a [`Violation`] that names the failed check.
//!
//! * [`World`] contains the state machines, disks, connections and the event queue.
//! * [`Checker`] checks every step.
//! * [`Plan`] describes a scenario, and [`run`] executes it: create a cluster, inject faults, repair them, and wait
//!   until all nodes agree.
//!
//! Connections behave like TCP: messages keep their order, and are only lost if the connection ends. If one direction
//! is blocked, messages are delayed until it is repaired or a node closes the connection.

mod check;
mod agreement;
mod data;
mod ledger;
mod middle;
mod moving;
mod net;
mod parcels;
mod placement;
mod restarts;
mod scenario;
mod second_faults;
mod stream;
mod synchronous;
mod transfers;
mod world;
mod writes;

pub use check::{Checker, Violation};
pub use net::{Delays, Network, Proxy};
pub use placement::{Placement, restart_in_order};
pub use scenario::{Outcome, Plan, run, run_many};
pub use world::{World, WorldConfig};
