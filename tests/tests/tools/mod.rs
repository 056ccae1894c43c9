//! The tools of Balas: `backup`, `restore`, `cli`, `benchmark`, `cluster`, `sentinel` and `top`.

mod backup;
mod backup_s3;
mod backup_series;
mod benchmark;
mod benchmark_cluster;
mod changes;
mod check_move;
mod cli;
mod cluster;
mod dry_runs;
mod local_cluster;
mod losses;
mod manager;
mod memory;
mod problems;
mod pty;
mod resizing;
mod restore;
mod restore_limits;
mod restore_scope;
mod roles;
mod secrets;
mod sentinel;
mod stock_nodes;
mod sync_replication;
mod top;
