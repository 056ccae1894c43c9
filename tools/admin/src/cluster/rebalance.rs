//! `rebalance`: distributes slots, keys, memory or CPU time evenly across the masters.

use super::change::ClusterOperation;
use crate::args::resize::{BalanceMetric, RebalanceArgs};
use common::approval::AllowedDataLoss;
use common::table::{self, Align, Table};
use common::{Error, InterruptCounter, print_line};
use operations::cluster::ConnectedCluster;
use operations::load as measured;
use operations::plan::load;
use operations::plan::transfers::{self, SlotTransfer};

/// The load of each slot.
struct SlotLoads {
    /// The name of the metric, such as `keys`.
    name: &'static str,
    by_slot: Vec<u64>,
    format: fn(u64) -> String,
    /// The fraction by which a master may deviate from its target share.
    tolerance: f64,
}

pub(super) fn run(args: &RebalanceArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let operation = &mut ClusterOperation::connect(&args.change, interrupt)?;
    if args.roles {
        return super::roles::run(operation);
    }
    let ids = args.weight.iter().map(|(name, weight)| Ok((operation.require(name)?.id.clone(), *weight)));
    let given: Vec<(String, f32)> = ids.collect::<Result<_, Error>>()?;
    operation.prepare()?;
    let cluster = &mut operation.cluster;
    let masters = cluster.masters();
    let weights: Vec<f32> = masters.iter().map(|&master| weight_of(cluster, master, &given)).collect();
    if weights.iter().all(|&weight| weight == 0.0) {
        return Err(Error::Usage("at least one master needs a weight above 0".into()));
    }
    let slots = cluster.slots_of(&masters);
    let loads = measure(cluster, args, interrupt)?;
    let plan = match &loads {
        Some(loads) => load::even_out(&slots, &loads.by_slot, &weights, loads.tolerance),
        None => {
            let transfers = transfers::reach(&slots, &transfers::even_shares(&slots, &weights));
            load::RebalancePlan { transfers, too_heavy: Vec::new(), is_even: true }
        }
    };
    print_line!("{}", comparison(cluster, &masters, &plan.transfers, loads.as_ref()));
    if let Some(SlotLoads { name, by_slot, format, .. }) = &loads {
        for &(slot, owner) in &plan.too_heavy {
            let load = format(by_slot[usize::from(slot)]);
            let owner = &cluster.node(masters[owner]).address;
            print_line!(
                "Slot {slot} alone exceeds the share of {owner} ({name}: {load}). A slot cannot be split."
            );
        }
    }
    let emptied = masters
        .iter()
        .zip(weights)
        .filter(|(master, weight)| *weight == 0.0 && !cluster.node(**master).slots.is_empty());
    let emptied: Vec<String> = emptied.map(|(&master, _)| cluster.node(master).id.clone()).collect();
    operation.plan_transfers(&masters, &plan.transfers)?;
    let Some(approval) = operation.approve(&AllowedDataLoss::default())? else { return Ok(()) };
    operation.transfer(&masters, &plan.transfers, &approval)?;
    for node in operation.cluster.nodes().filter(|node| emptied.contains(&node.id) && !node.is_master()) {
        print_line!("{} gave up its last slot and became a replica.", node.address);
    }
    let name = loads.map_or("slots", |loads| loads.name);
    if plan.is_even {
        print_line!("Each master has its share of the {name}.");
    } else {
        print_line!("The distribution of {name} is uneven because some slots are large.");
    }
    Ok(())
}

/// Returns a master's weight, which defaults to 1. A weight given for a replica applies to its master, because a
/// failover may have swapped their roles.
///
/// Weight 0 is an exception. A master that gives up its last slot becomes a replica of the slot's new owner, so
/// rerunning the same command would otherwise drain that owner too.
fn weight_of(cluster: &ConnectedCluster, master: usize, given: &[(String, f32)]) -> f32 {
    let applies = |(id, weight): &&(String, f32)| {
        cluster.node(master).id == *id || (*weight > 0.0 && cluster.successor(id) == Some(master))
    };
    given.iter().rfind(applies).map_or(1.0, |(_, weight)| *weight)
}

/// Measures the load of each slot. Returns `None` when balancing by slot count.
fn measure(
    cluster: &mut ConnectedCluster,
    args: &RebalanceArgs,
    interrupt: &InterruptCounter,
) -> Result<Option<SlotLoads>, Error> {
    Ok(Some(match args.by {
        BalanceMetric::Slots => return Ok(None),
        BalanceMetric::Keys => SlotLoads {
            name: "keys",
            by_slot: measured::keys(cluster)?,
            format: |keys| keys.to_string(),
            tolerance: 0.02,
        },
        BalanceMetric::Memory => {
            let by_slot = measured::memory_bytes(cluster, interrupt, |address| {
                let samples = measured::SAMPLES_PER_SLOT;
                print_line!(
                    "{address} does not report memory usage per slot: estimating it from {samples} keys per slot."
                );
            })?;
            SlotLoads { name: "memory", by_slot, format: table::bytes, tolerance: 0.02 }
        }
        BalanceMetric::Cpu => {
            let meter = measured::CpuMeter::start(cluster)?;
            print_line!("Measuring the CPU time of each slot for {} s.", args.measure_for);
            let by_slot = meter.nanos_per_s(cluster, args.measure_for * 1000, interrupt)?;
            // CPU measurements are noisy, so the tolerance is higher.
            SlotLoads {
                name: "CPU time",
                by_slot,
                format: |nanos| format!("{:.2} %", nanos as f64 / 1e7),
                tolerance: 0.05,
            }
        }
    }))
}

/// Returns a table with the slots and the load of each master, before and after the transfers.
fn comparison(
    cluster: &ConnectedCluster,
    masters: &[usize],
    plan: &[SlotTransfer],
    loads: Option<&SlotLoads>,
) -> Table {
    let mut columns = vec![("master", Align::Left), ("slots", Align::Right), ("after", Align::Right)];
    columns.extend(loads.iter().flat_map(|loads| [(loads.name, Align::Right), ("after", Align::Right)]));
    let mut table = Table::new(&columns);
    let before = cluster.slots_of(masters);
    for ((&master, before), after) in masters.iter().zip(&before).zip(&transfers::apply(&before, plan)) {
        let mut cells =
            vec![cluster.node(master).address.to_string(), before.len().to_string(), after.len().to_string()];
        if let Some(loads) = loads {
            cells.extend([before, after].map(|slots| (loads.format)(load::sum(slots, &loads.by_slot))));
        }
        table.row(cells);
    }
    table
}
