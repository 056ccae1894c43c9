//! The operating system: clock, log file, memory, limits, random numbers, sockets, and signals to end the
//! process.

pub mod bus_memory;
pub mod ceiling;
pub mod clock;
pub mod connect;
pub mod crash;
pub mod files;
pub mod fragmentation;
pub mod identity;
pub mod limits;
pub mod listen;
pub mod http_listeners;
pub mod log;
pub mod memory;
pub mod oom;
pub mod random;
pub mod shutdown;
pub mod socket;
pub mod supervised;
pub mod surplus;
pub mod text;
pub mod title;
pub mod tls;
