//! Tests of whole server processes over real sockets, often with stock Redis beside Balas.
//!
//! This library has what the tests share. [`server`] starts processes, [`cluster`] forms clusters of them, and
//! [`resp`] is a client. The differential tests send the same commands to Balas and to stock Redis and compare the
//! replies:
//!
//! ```text
//!  generate ─▶ Step: a random command, and how its replies must agree
//!                 │
//!        ┌────────┴────────┐
//!      stock             Balas
//!        └────────┬────────┘
//!              compare ─▶ known: the accepted differences
//! ```
//!
//! `docs/internals/contributing.md` lists the environment variables.

pub mod calls;
pub mod certificates;
pub mod cluster;
pub mod compare;
pub mod dataset;
pub mod differential;
pub mod dir;
pub mod generate;
pub mod group;
pub mod haproxy;
pub mod http;
pub mod known;
pub mod languages;
mod last_replies;
pub mod linearizable;
pub mod load;
pub mod missing;
pub mod faulty_link;
pub mod mutate;
pub mod operate;
pub mod output;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod replication;
pub mod resp;
pub mod runner;
pub mod scenario;
pub mod server;
pub mod sentinel;
mod test_clock;
pub mod wait;
pub mod unsupported_type;

pub use test_attribute::test;
