//! Keeps a server that has lost its data from being promoted while another server may still have that data.

use super::event::Cx;
use super::instance::{MonitoredMaster, MonitoredServer};

impl MonitoredMaster {
    /// Returns whether `candidate` is empty, and its promotion could erase the keys of a server that is absent or that
    /// is not eligible itself. A cache that was stopped cleanly has nothing to lose.
    pub(super) fn would_erase_data(&self, cx: &Cx<'_>, candidate: &MonitoredServer) -> bool {
        let info = &candidate.info;
        // A dataset in the master's own history is empty because its keys were deleted.
        let is_foreign = self.has_foreign_data() && candidate.is_same_process(&self.server);
        let has_data = info.has_keys && !is_foreign || self.histories.contains(info.replid.as_ref());
        if has_data || info.watch_state.is_some_and(|state| state.is_stopped_cache) {
            return false;
        }
        let is_known_empty = |server: &MonitoredServer| {
            let is_empty = !server.info.has_keys || is_foreign && server.is_same_process(candidate);
            server.is_current() && !server.info.is_loading && is_empty
        };
        let mut servers = self.replicas.values().map(|replica| &replica.server).chain([&self.server]);
        !servers.all(is_known_empty) || self.awaits_unknown_source(cx, candidate)
    }

    /// Returns whether a server waits to sync from an address that this Sentinel does not monitor. After sentinel.conf
    /// was regenerated, that may be the only trace of the server with the data.
    fn awaits_unknown_source(&self, cx: &Cx<'_>, server: &MonitoredServer) -> bool {
        let mut known = self.replicas.keys().chain([&self.profile.address]);
        let source = server.info.master.as_ref().filter(|_| !server.info.master_link_up);
        source.is_some_and(|source| !known.any(|address| cx.hosts.are_same(address, source)))
    }
}
