//! Simulated rolling restarts of three masters and three replicas.

use balas_cluster_bus::sim::{Placement, restart_in_order};

/// The number of orders of six nodes that begin with node 0.
const CYCLES: u64 = 120;

/// Restarts the nodes twice in the order with this number, which is also the seed. The sequence contains each rotation
/// of that order, so all numbers together cover all 720 orders.
fn restart(placement: Placement, number: u64) {
    let (mut hosts, mut rest) = (Vec::from_iter(1..6), number as usize);
    let mut order = vec![0];
    while !hosts.is_empty() {
        let count = hosts.len();
        order.push(hosts.remove(rest % count));
        rest /= count;
    }
    restart_in_order(number, placement, &order.repeat(2)[..11])
        .unwrap_or_else(|violation| panic!("{placement:?}, seed {number}, {order:?}: {violation}"));
}

#[test]
fn three_machines_keep_one_master_each_in_every_order_of_restarts() {
    (0..CYCLES).for_each(|number| restart(Placement::Ring, number));
}

#[test]
fn no_role_returns_if_all_nodes_share_a_machine_or_each_has_its_own() {
    for placement in [Placement::OneMachine, Placement::Separate] {
        (0..CYCLES).step_by(13).for_each(|number| restart(placement, number));
    }
}
