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
        if let Some(source) = &server.info.master
            && !group.servers().any(|member| cx.hosts.are_same(member, source))
        {
            return Err(format!(
                "The group forms once {address} stops replicating {source}, which is not in group-members"
            ));
        }
        members.push((address, &server.info));
    }
    let is_master = |info: &InfoReply| info.role == Some(ReportedRole::Master);
    // A master may be accepting writes, so no replica can take its place.
    let has_master = members.iter().any(|(_, info)| is_master(info));
    let contains = |(address, info): (&Address, &InfoReply),
                    (other_address, other): (&Address, &InfoReply)| {
        let follows = other.master.as_ref().is_some_and(|source| cx.hosts.are_same(source, address));
        address == other_address
            || !is_master(other)
                && (!other.has_keys || follows && other.master_link_up || continues(info, other))
    };
    let mut candidates = members.iter().filter(|(_, info)| is_master(info) || !has_master);
    let chosen = candidates.find(|candidate| members.iter().all(|other| contains(**candidate, *other)));
    chosen.map(|(address, _)| (*address).clone()).ok_or_else(|| {
        let rivals = members.iter().filter(|(_, info)| info.has_keys || is_master(info));
        format!(
            "The group does not form, because these members have unrelated data: {}. Keep the data of one, and start \
             the others with an empty directory",
            Address::list(rivals.map(|(address, _)| *address)).unwrap_or_default()
        )
    })
}

/// Returns whether the history of `info` includes all writes of `other`.
fn continues(info: &InfoReply, other: &InfoReply) -> bool {
    let reaches = |replid: &Option<String>, offset: u64| {
        *replid == other.replid && offset >= other.offset
            || *replid == other.previous_replid
                && other.offset == other.previous_offset
                && (1..=offset).contains(&other.offset)
    };
    reaches(&info.replid, info.offset) || reaches(&info.previous_replid, info.previous_offset)
}
