//! Chooses the master of a new group, so that no member loses data by replicating it.

use super::event::Cx;
use super::instance::MonitoredMaster;
use crate::group::Group;
use crate::info::{InfoReply, ReportedRole};
use recovery::Address;

/// Returns the member whose data the others lack or replicate, or else the first one. The error says what to wait for.
pub(super) fn choose_first_master(
    cx: &Cx<'_>,
    group: &Group,
    monitored: &MonitoredMaster,
) -> Result<Address, String> {
    let mut members = Vec::new();
    for address in group.servers() {
        let server = monitored.replicas.get(address).map_or(&monitored.server, |replica| &replica.server);
        if !server.is_current() || server.info.is_loading {
            return Err(format!("The group forms once {address} has loaded its data, and answers INFO"));
        }
        members.push((address, &server.info));
    }
    let is_master = |info: &InfoReply| info.role == Some(ReportedRole::Master);
    // A master may be accepting writes, so no replica can take its place.
    let has_master = members.iter().any(|(_, info)| is_master(info));
    for (address, info) in members.iter().filter(|_| !has_master) {
        if let Some(source) = &info.master
            && !group.servers().any(|member| cx.hosts.are_same(member, source))
        {
            return Err(format!(
                "The group forms once a member takes over from {source}, which {address} replicates, and which is not in \
                 group-members"
            ));
        }
    }
    let contains = |(address, info): (&Address, &InfoReply),
                    (other_address, other): (&Address, &InfoReply)| {
        let follows = other.master.as_ref().is_some_and(|source| cx.hosts.are_same(source, address));
        // The offset of a running master may be outdated.
        let is_in_sync = follows && other.master_link_up || is_master(info) && info.replid == other.replid;
        let includes =
            info.lineage.as_ref().zip(other.lineage.as_ref()).is_some_and(|(own, its)| own.includes(its));
        address == other_address || !is_master(other) && (!has_data(other) || is_in_sync || includes)
    };
    let mut candidates = members.iter().filter(|(_, info)| is_master(info) || !has_master);
    let chosen = candidates.find(|candidate| members.iter().all(|other| contains(**candidate, *other)));
    chosen.map(|(address, _)| (*address).clone()).ok_or_else(|| {
        let rivals = members.iter().filter(|(_, info)| has_data(info) || is_master(info));
        format!(
            "The group does not form, because these members have unrelated data: {}. Keep the data of one, and start \
             the others with an empty directory",
            Address::list(rivals.map(|(address, _)| *address)).unwrap_or_default()
        )
    })
}

/// Returns whether a server has keys or functions.
fn has_data(info: &InfoReply) -> bool {
    info.has_keys || info.lineage.as_ref().is_some_and(|lineage| lineage.has_keys)
}
