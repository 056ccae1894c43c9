//! The HTTP port of Balas: metrics, health and the dashboard. Each module uses only modules above it.
//!
//! ```text
//!  port: accepts ──▶ connection: TLS, hyper, limits ──▶ router ──┬─▶ health     /healthz, /readyz, /primary, /replica
//!     └─ peers: connections and requests by address              ├─▶ metrics    /metrics, /figures
//!                                                                └─▶ dashboard  all other paths
//! ```
//!
//! **Invariant:** the `http` thread never waits for the gate or for a slot. So it delays no command, and it answers while
//! the dataset is loaded and while a script is running.

mod message;
mod gzip;
mod hosts;
pub mod access;
mod health;
mod prometheus;
mod metrics;
mod dashboard;
mod router;
mod peers;
mod deadline;
mod connection;
mod port;

pub use port::start_if_needed;
pub use prometheus::OMITTED_METRIC;
