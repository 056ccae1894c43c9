//! Hosts that lose their power. Such a host closes no connection, and has forgotten all of them when it is back. A peer notices that
//! only when one of its packets gets through, and TCP waits twice as long after each attempt.

use super::{CLIENTS, Kernel, MS, Object, ProcessId, ProcessState, SECOND};
use std::net::Ipv4Addr;

/// The first and the longest pause before unacknowledged data is sent again, as in Linux.
pub(super) const RETRANSMIT_NS: (u64, u64) = (200 * MS, 120 * SECOND);

impl Kernel {
    /// Ends a process without a word to the other servers. Its host stays offline until [`Kernel::set_online`].
    pub(crate) fn cut_power(&mut self, process: ProcessId) {
        self.offline.insert(self.processes[process].ip);
        let streams = self.objects.iter().filter_map(|(&id, entry)| match &entry.object {
            Object::Stream(stream) if entry.process == process => Some((id, *stream.remote.ip())),
            _ => None,
        });
        for (id, remote) in Vec::from_iter(streams) {
            if self.is_offline(self.processes[process].ip, remote) {
                self.abandon(id);
            }
        }
        self.end_process(process, ProcessState::Killed);
    }

    pub(crate) fn set_online(&mut self, ip: Ipv4Addr) {
        self.offline.remove(&ip);
    }

    /// Whether packets between two hosts are lost because one is offline. The clients reach every host, like local ones.
    pub(super) fn is_offline(&self, from: Ipv4Addr, to: Ipv4Addr) -> bool {
        let ends = [from, to];
        !ends.contains(&self.processes[CLIENTS].ip) && ends.iter().any(|ip| self.offline.contains(ip))
    }
}
