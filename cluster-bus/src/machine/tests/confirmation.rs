//! The confirmation that a master needs before it stops waiting for a replica.

use super::*;
use roster::DropConfirmation::{self, Confirmed, NotNeeded, Pending};

impl Cluster {
    fn confirmation(&self) -> DropConfirmation {
        self.machines[0].drop_confirmation(self.now_ms)
    }

    fn ask_for_confirmation(&mut self) -> DropConfirmation {
        self.now_ms += 1;
        self.call(0, |m, cx| m.request_confirmation(cx));
        self.confirmation()
    }
}

#[test]
fn only_fresh_grants_of_a_majority_confirm() {
    let mut cluster = elections::with_replica();
    cluster.remove(2, |link| BusEvent::LinkDown { link });
    assert_eq!(cluster.ask_for_confirmation(), Confirmed);
    cluster.deaf = Some(0);
    assert_eq!(cluster.ask_for_confirmation(), Pending, "the master still has its lease");
    cluster.deaf = None;
    cluster.tick(2);
    assert_eq!(cluster.confirmation(), Confirmed);
    cluster.now_ms += 2000;
    assert_eq!(cluster.confirmation(), Pending, "the grants have expired");
}

#[test]
fn voters_that_have_flagged_the_master_do_not_confirm_it() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.remove(0, |link| BusEvent::LinkDown { link });
    let id = cluster.machines[0].my_id();
    let is_flagged = |m: &BusStateMachine| m.node(&id).unwrap().flags.any(NodeFlags::FAIL);
    while !cluster.machines[1..].iter().all(is_flagged) {
        cluster.tick(1);
    }
    cluster.absent.clear();
    cluster.tick(5);
    assert!(cluster.machines[0].writes_until_ms() > cluster.now_ms);
    assert_eq!(cluster.ask_for_confirmation(), Pending);
    cluster.tick(30);
    assert_eq!(cluster.confirmation(), Confirmed);
}

#[test]
fn a_demoted_master_is_never_confirmed() {
    let mut cluster = elections::with_replica();
    cluster.crash_master(|link| BusEvent::LinkClosed { link });
    cluster.tick(4);
    cluster.absent.clear();
    cluster.tick(20);
    assert!(!cluster.machines[0].is_master());
    assert_eq!(cluster.ask_for_confirmation(), Pending);
}

#[test]
fn capabilities_make_it_unnecessary_but_silence_does_not() {
    assert_eq!(Cluster::connected(2, 2).ask_for_confirmation(), NotNeeded);
    for (stock_voters, expected) in [(0, Pending), (1, Pending), (2, NotNeeded)] {
        let mut cluster = Cluster::new(3);
        cluster.machines[1..=stock_voters].iter_mut().for_each(|m| m.config.speaks_like_redis = true);
        cluster.form(3);
        (1..3).for_each(|voter| cluster.remove(voter, |link| BusEvent::LinkDown { link }));
        cluster.tick(1000);
        assert_eq!(cluster.ask_for_confirmation(), expected, "{stock_voters}");
    }
}

#[test]
fn a_restarted_master_serves_without_its_running_replica_only_once_it_is_confirmed() {
    let mut cluster = elections::with_replica();
    cluster.machines[3].config.replica_no_failover = true;
    cluster.machines.iter_mut().for_each(|m| m.config.node_timeout_ms = 5000);
    let conf = NodesConf::parse(cluster.machines[0].nodes_conf_text().as_bytes(), false).unwrap();
    let id = cluster.machines[0].my_id();
    let is_flagged = |cluster: &Cluster| cluster.machines[1].node(&id).unwrap().flags.any(NodeFlags::FAIL);
    cluster.crash_master(|link| BusEvent::LinkDown { link });
    while !is_flagged(&cluster) {
        cluster.tick(1);
    }
    cluster.absent.clear();
    cluster.call(0, |m, cx| *m = BusStateMachine::restore(cx, m.config.clone(), &conf));
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Replication(ReplicationStatus::default())));
    cluster.tick(60);
    assert!(is_flagged(&cluster) && !cluster.machines[0].is_state_ok());
    cluster.tick(100);
    assert!(cluster.machines[0].is_state_ok());
}
