//! Host name handling. An instance identified by name is added only once the name resolves, because it may already be
//! known under another name. Without `resolve-hostnames`, it is never added, so sentinel.conf contains only IP
//! addresses.

use super::event::{Cx, SentinelAction};
use super::instance::MonitoredMaster;
use super::{SentinelGlobals, SentinelMachine};
use crate::settings::MasterConf;
use recovery::Address;

impl SentinelGlobals {
    /// Returns whether a host's IP address is known. For a host name, also requests a lookup if `resolve-hostnames` is
    /// enabled.
    pub(super) fn knows_host(&self, cx: &mut Cx<'_>, address: &Address) -> bool {
        if !address.has_name() {
            return true;
        }
        if !self.options.resolve_hostnames || !address.is_well_formed() {
            return false;
        }
        cx.out.push(SentinelAction::Resolve { name: address.host.clone() });
        cx.hosts.ip(&address.host).is_some()
    }
}

impl SentinelMachine {
    /// Retries the replica additions and hello messages that were waiting for a name lookup.
    pub(super) fn name_resolved(&mut self, cx: &mut Cx<'_>) {
        for master in self.masters.values_mut() {
            master.add_replicas(cx, &mut self.shared);
        }
        for (hello, route) in std::mem::take(&mut self.shared.unresolved_hellos) {
            self.process_hello(cx, &hello, route);
        }
    }

    /// Returns the host names of all instances, and of the masters that replicas report. The caller looks them up regularly.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let peers = self.shared.peers.values().map(|peer| &peer.address);
        let addresses = self.masters.values().flat_map(MonitoredMaster::addresses).chain(peers);
        let is_name = |address: &&Address| self.shared.options.resolve_hostnames && address.has_name();
        addresses.filter(is_name).map(|address| address.host.as_str())
    }

    /// Replaces every instance's host name with its IP address, and forgets instances whose names are unresolved.
    /// Returns false, and changes nothing, if a master's name is unresolved.
    pub(super) fn replace_names(&mut self, cx: &mut Cx<'_>) -> bool {
        let hosts = cx.hosts;
        let by_ip = |address: &Address| match address.has_name() {
            true => Some(Address::new(hosts.ip(&address.host)?.to_string(), address.port)),
            false => Some(address.clone()),
        };
        let mut changed = Vec::new();
        for old in self.conf().masters {
            let Some(address) = by_ip(&old.address) else { return false };
            let replicas = old.replicas.iter().filter_map(by_ip).collect();
            let sentinels =
                old.sentinels.iter().filter_map(|(id, at)| Some((id.clone(), by_ip(at)?))).collect();
            let new = MasterConf { address, replicas, sentinels, ..old.clone() };
            changed.extend((new != old).then_some(new));
        }
        for conf in &changed {
            if let Some(mut master) = self.masters.remove(&conf.name) {
                master.reset(cx);
            }
        }
        self.forget_unused_peers(cx);
        for conf in changed {
            self.add_master(cx, conf);
        }
        true
    }
}

impl MonitoredMaster {
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        let reported = self.replicas.values().filter_map(|replica| replica.reported_master.as_ref());
        std::iter::once(&self.profile.address).chain(self.replicas.keys()).chain(reported)
    }
}
