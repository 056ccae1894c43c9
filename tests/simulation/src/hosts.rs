//! The machines on which servers run: simulated ones, or network namespaces with real processes.

pub(crate) mod namespace;
pub(crate) mod simulated;

use crate::kernel::{Defect, Filter, ProcessState};
use std::net::Ipv4Addr;
use std::time::Duration;

/// A machine with one server.
pub(crate) trait Host: Send + Sync {
    /// Starts the server in a new process.
    fn start(&self, args: &[String]);

    /// Ends the process as `kill -9` does.
    fn kill(&self);

    /// Ends the process without closing its connections, and disconnects the host. Only a simulation can do this.
    fn cut_power(&self) {
        self.kill();
    }

    /// Connects a host whose power was cut.
    fn set_online(&self) {}

    fn state(&self) -> ProcessState;

    /// Lets the process stand still. Returns when it continues.
    fn stop_for(&self, duration: Duration);

    /// Adds a firewall rule for the packets of another host.
    fn add_filter(&self, from: Ipv4Addr, filter: Filter);

    fn remove_filter(&self, from: Ipv4Addr, filter: Filter);

    /// The number of sockets and files that the process has open.
    fn open_files(&self) -> usize;

    /// Removes from the files what a power failure may remove. Only a simulation can do this.
    fn lose_unsynced_data(&self) {}

    /// Sets the address for the next start. Only a simulation can do this.
    fn set_ip(&self, _ip: Ipv4Addr) {}

    /// Sets the wall clock. Only a simulation can do this.
    fn move_clock(&self, _ms: i64) {}

    /// Lets system calls fail for some time. Only a simulation can do this.
    fn add_defect(&self, _defect: Defect, _duration: Duration) {}
}

/// The address of the host with this number.
pub(crate) fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, 10 + node as u8)
}
