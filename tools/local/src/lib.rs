//! Local nodes: their redis.conf, folders and processes.

#![forbid(unsafe_code)]

mod certificates;
mod directives;
pub mod folder;
pub mod process;
pub mod ports;
pub mod options;
pub mod conf;
pub mod blueprint;
pub mod down;
pub mod up;
