//! The HTTP port: metrics, health probes and the dashboard. Start with [`start_if_needed`], which spawns the `http`
//! thread. Each module depends only on those declared before it.
//!
//! ```text
//!  port: accepts ──▶ connection: TLS, hyper, limits ──▶ router ──┬─▶ health     /healthz, /readyz, /primary, /replica
//!     └─ peers: connections and requests by address              ├─▶ metrics    /metrics, /figures
//!                                                                └─▶ dashboard  all other paths
//! ```
//!
//! **Invariant:** the `http` thread never waits for exclusive access to the dataset or for a slot lock. It therefore
//! never delays a command, and keeps responding while the dataset is loading or a script is running.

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
