//! Local nodes: their redis.conf, folders and processes.

#![forbid(unsafe_code)]

pub mod certificates;
pub mod conf;
pub mod folder;
pub mod process;
pub mod ports;
pub mod up;
