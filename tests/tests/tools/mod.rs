//! The tools of Balas: `backup`, `restore`, `cli`, `benchmark`, `cluster`, `sentinel` and `top`.

mod backup;
mod benchmark;
mod benchmark_cluster;
mod cli;
mod cluster;
mod local_cluster;
mod manager;
mod problems;
mod pty;
mod resizing;
mod restore;
mod restore_scope;
mod roles;
mod sentinel;
mod sync_replication;
mod top;
