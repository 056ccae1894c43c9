//! Commands for operators: ACL, CLUSTER, CONFIG, DEBUG, INFO.

pub mod acl;
pub mod cluster;
pub mod commandlog;
pub mod config;
pub mod debug;
pub mod digest;
pub mod hotkeys;
pub mod info;
pub mod introspection;
pub mod latency;
pub mod memory;
pub mod persistence;
pub mod replication;
pub mod restore_state;
pub mod sentinel;
pub mod server;
pub mod slot_sync;
