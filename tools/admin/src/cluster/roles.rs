//! `rebalance --roles`: spreads the masters over the machines, with one handover after the other.

use super::change::Changer;
use client::topology::{Node, View};
use common::approval::{Permit, Plan};
use common::print_line;
use operations::{handover, steady};
use survey::table::{Align, Table};
use survey::{Error, machines};

pub fn run(changer: &mut Changer<'_>) -> Result<(), Error> {
    changer.wait(handover::obstacle)?;
    let view = known_view(changer);
    let shards = machines::shards(&view);
    let (old, new) = (shards.iter().map(|shard| shard.master).collect::<Vec<_>>(), machines::spread(&shards));
    let mut table =
        Table::new(&[("machine", Align::Left), ("masters", Align::Right), ("after", Align::Right)]);
    let after = machines::masters_per_machine(&shards, &new);
    for (host, before) in machines::masters_per_machine(&shards, &old) {
        table.row([host.to_owned(), before.to_string(), after[host].to_string()]);
    }
    print_line!("{table}");
    let handovers = || old.iter().zip(&new).filter(|(old, new)| old.id != new.id);
    let step =
        |old: &Node, new: &Node| format!("Make {} the master in place of {}.", new.address, old.address);
    let plan = Plan::of_steps(handovers().map(|(old, new)| step(old, new)));
    let Some(_) = plan.approve_briefly(&Permit::default(), changer.consent)? else { return Ok(()) };
    for (old, new) in handovers() {
        print_line!("{}", step(old, new));
        replace(changer, old, new)?;
    }
    print_line!("The masters are spread as evenly as failovers can do it.");
    machines::warnings(&known_view(changer)).iter().for_each(|warning| print_line!("  WARNING: {warning}"));
    Ok(())
}

/// Returns the nodes with the addresses at which they know each other.
fn known_view(changer: &Changer<'_>) -> View {
    let cluster = &changer.cluster;
    let mut nodes: Vec<Node> =
        (0..cluster.members.len()).map(|member| cluster.as_known(member).clone()).collect();
    nodes.sort_by(|a, b| a.address.cmp(&b.address));
    View { nodes }
}

fn replace(changer: &mut Changer<'_>, old: &Node, new: &Node) -> Result<(), Error> {
    changer.interrupt.check()?;
    let cluster = &mut changer.cluster;
    let replica =
        cluster.find(&new.id).filter(|&replica| cluster.node(replica).master.as_ref() == Some(&old.id));
    let replica = replica
        .ok_or_else(|| Error::refused(&new.address, "has another role by now: run the command again"))?;
    handover::promote(cluster, replica, steady::PATIENCE_MS, changer.interrupt)?;
    changer.wait(handover::obstacle)
}
