//! Administrative commands, such as ACL, CLUSTER, CONFIG, DEBUG and INFO.

pub(crate) mod acl;
pub(crate) mod cluster;
pub(crate) mod commandlog;
pub(crate) mod config;
pub(crate) mod debug;
mod digest;
pub(crate) mod hotkeys;
mod info;
pub(crate) mod introspection;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod move_check;
pub(crate) mod persistence;
pub(crate) mod preserved_data;
pub(crate) mod replication;
pub(crate) mod restore_state;
pub(crate) mod sentinel;
pub(crate) mod server;
pub(crate) mod slot_sync;
