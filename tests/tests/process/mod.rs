//! The server as a process: its configuration, start, log and end.

mod configuration;
mod daemon;
mod log;
mod nesting;
mod parameters;
mod saved_files;
mod shutdown;
mod source_address;
mod start;
