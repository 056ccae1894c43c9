//! The tools of Balas: `cli`, `benchmark`, `cluster`, `sentinel` and `top`.

mod benchmark;
mod benchmark_cluster;
mod cli;
mod cluster;
mod local_cluster;
mod manager;
mod problems;
mod pty;
mod resizing;
mod roles;
mod sentinel;
mod sync_replication;
mod top;
