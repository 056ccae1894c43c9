//! `status`: prints one Sentinel's view of the masters, their replicas and the other Sentinels.

use super::check::SUBJECT;
use super::report;
use client::{Address, InfoReply};
use common::table::{self, Align, Table, plural};
use common::{DeploymentCredentials, Error, print_line, problems};
use survey::sentinel::{MonitoredMasterView, address_of, has_flag, is_down};
use survey::{DeploymentSurvey, Needs, SentinelGroup, rules};

pub(super) fn run(seed: &Address, logins: &DeploymentCredentials, is_json: bool) -> Result<(), Error> {
    let group = DeploymentSurvey::read(seed, logins, Needs::FAILOVER)?.into_sentinels()?;
    let errors = group.servers.values().filter_map(|answer| answer.as_ref().err());
    let in_sync = rules::in_sync::SyncReplicationFindings::of_sentinels(&group);
    let mut outages = rules::sentinel::outages(&group);
    outages.extend(rules::restarts::of_sentinels(&group).into_iter().map(|problem| problem.text));
    if is_json {
        let notes = errors.map(ToString::to_string).chain(in_sync.summary().map(|finding| finding.text));
        return report::print(&group, &outages, &[], &Vec::from_iter(notes));
    }
    for error in errors {
        print_line!("  note: {error}");
    }
    for view in group.first.views.iter().filter(|view| !view.is_joining()) {
        let name = view.name();
        let master = view.master_address();
        let quorum = view.quorum();
        print_line!(
            "{name}: the master is {master}. Quorum {quorum} of {}\n",
            plural(view.sentinel_count(), "Sentinel")
        );
        print_line!("{}", view_table(view, &group));
    }
    in_sync.summary().for_each(|finding| print_line!("  note: {}", client::printable(finding.text)));
    problems::report(SUBJECT, &outages)
}

/// Returns a table of the master, its replicas and the Sentinels. The lag comes from the servers, and everything else
/// from the first Sentinel.
pub(super) fn view_table(view: &MonitoredMasterView, group: &SentinelGroup) -> Table {
    let mut table = Table::new(&[
        ("address", Align::Left),
        ("role", Align::Left),
        ("state", Align::Left),
        ("lag", Align::Right),
        ("priority", Align::Right),
        ("flags", Align::Left),
    ]);
    let row = |entry: &InfoReply, role: &str, lag: String| {
        [
            address_of(entry).to_string(),
            role.to_owned(),
            state(entry).to_owned(),
            lag,
            entry.text("slave-priority").to_owned(),
            entry.text("flags").to_owned(),
        ]
    };
    let info = |entry: &InfoReply| group.info(&address_of(entry));
    let master = info(&view.master);
    table.row(row(&view.master, "master", String::new()));
    for replica in sorted(&view.replicas) {
        let lag = info(replica).map_or("unknown".to_owned(), |info| table::lag(info, master));
        table.row(row(replica, "replica", lag));
    }
    table.row([group.seed.to_string(), "Sentinel".to_owned(), "ok".to_owned()]);
    for sentinel in sorted(&view.sentinels) {
        table.row(row(sentinel, "Sentinel", String::new()));
    }
    table
}

fn sorted(entries: &[InfoReply]) -> Vec<&InfoReply> {
    let mut entries: Vec<&InfoReply> = entries.iter().collect();
    entries.sort_by_key(|entry| address_of(entry));
    entries
}

/// Summarizes an instance's flags for the `state` column.
fn state(entry: &InfoReply) -> &'static str {
    if has_flag(entry, "failover_in_progress") {
        "failover"
    } else if has_flag(entry, "o_down") {
        "down, agreed"
    } else if is_down(entry) {
        "down"
    } else {
        "ok"
    }
}
