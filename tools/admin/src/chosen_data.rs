//! Implements `--data-from` for `cluster recover` and `sentinel recover`. The option names the node whose data replaces
//! the data on the other nodes of its shard.

use client::{Address, InfoReply};
use common::approval::{
    AffectedData, AllowedDataLoss, ChangePlan, ConfirmArgs, DataLoss, KeySelection, PlanApproval,
};
use common::table::{Align, Table, plural};
use common::{Error, print_line};

/// How long the other nodes may take to copy the data.
pub(crate) const COPY_TIMEOUT_MS: u64 = 600_000;
pub(crate) const POLL_MAX_MS: u64 = 500;

/// A node's address and INFO reply. The reply is `None` if the node is unreachable.
pub(crate) type ShardNodeInfo = (Address, Option<InfoReply>);

/// Shows which data each node keeps or loses, and asks for confirmation. Returns `None` for a dry run.
pub(crate) fn approve(
    (address, info): (&Address, &InfoReply),
    others: &[ShardNodeInfo],
    consent: ConfirmArgs,
) -> Result<Option<PlanApproval>, Error> {
    if info.is_loading() || info.is_syncing() {
        return Err(Error::refused(
            address,
            "is loading or receiving data. Run the command again when it has finished",
        ));
    }
    let mut table = Table::new(&[
        ("node", Align::Left),
        ("role", Align::Left),
        ("keys", Align::Right),
        ("data", Align::Left),
    ]);
    let role = |info: &InfoReply| if info.is_master() { "master" } else { "replica" }.to_owned();
    table.row([address.to_string(), role(info), info.keys().to_string(), "wins".to_owned()]);
    let mut plan =
        ChangePlan::of_steps([format!("Make {address} the master, without waiting for other nodes.")]);
    for (other, info) in others {
        table.row(match info {
            Some(info) => [other.to_string(), role(info), info.keys().to_string(), "is replaced".to_owned()],
            None => [
                other.to_string(),
                "no answer".to_owned(),
                "-".to_owned(),
                "is replaced when it returns".to_owned(),
            ],
        });
        plan.losses.push(DataLoss::deletion(
            other,
            AffectedData::Keys(KeySelection::all()),
            info.as_ref().map(InfoReply::keys),
        ));
    }
    print_line!("{table}");
    if !others.is_empty() {
        plan.steps.push(
            "The other nodes resync from it. A Balas node with diverging writes sets its data files aside first.".to_owned(),
        );
    }
    if others.iter().any(|(_, info)| info.is_none()) {
        plan.steps.push(
            "Make sure that the unreachable nodes are stopped, or two masters may accept writes.".to_owned(),
        );
    }
    let permit = AllowedDataLoss::of(&plan.losses);
    plan.approve_asking(Some(&format!("Use the data on {address}?")), &permit, consent)
}

/// Returns a message if the node has not finished syncing from `master`.
pub(crate) fn lacks_copy(address: &Address, info: &InfoReply, master: &InfoReply) -> Option<String> {
    (!info.follows(master)).then(|| format!("{address} has not finished syncing"))
}

pub(crate) fn report(address: &Address, info: &InfoReply, others: &[ShardNodeInfo]) {
    let copies = others.iter().filter(|(_, info)| info.is_some()).count();
    print_line!(
        "{address} is the master, with {}. {copies} of {} synced from it.",
        plural(info.keys(), "key"),
        plural(others.len(), "other node")
    );
}
