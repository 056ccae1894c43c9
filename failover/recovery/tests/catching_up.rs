//! A replica adopts its master's terms at a partial resync, before it has their writes.

use balas_recovery::sim::{SimulatedServer, StartAs};
use balas_recovery::{Event, Facts, FileFacts, Startup};

fn node(seed: usize, role: StartAs<'_>) -> SimulatedServer {
    let facts = Facts { has_aof: true, ..Facts::default() };
    let mut node = SimulatedServer::new(format!("node{seed}"), seed, true, facts);
    node.start(role, &Startup::default(), false);
    node
}

/// Restarts a node from its last record, and an AOF with all of its writes.
fn restart(node: &mut SimulatedServer, role: StartAs<'_>) {
    let files = node.aof_at(node.facts.offset);
    node.start(role, &Startup { files, ..Startup::default() }, true);
}

fn sync(replica: &mut SimulatedServer, master: &mut SimulatedServer, full_at: Option<u64>) {
    replica.step(Event::Followed { master: &master.name, is_successor: true, heard_ms: 0 });
    let lineage = replica.check(master).expect("the replica accepts its master");
    replica.sync(master, &lineage, full_at);
    replica.save_record(FileFacts::default());
}

/// Returns a replica at offset 5, which has resumed from a master that restarted at offset 9, and that master.
fn lagging_replica() -> (SimulatedServer, SimulatedServer) {
    let (mut master, mut replica) = (node(0, StartAs::Master), node(1, StartAs::ClusterReplica));
    master.write(5);
    sync(&mut replica, &mut master, Some(5));
    master.write(4);
    master.save_record(FileFacts::default());
    restart(&mut master, StartAs::Master);
    sync(&mut replica, &mut master, None);
    (replica, master)
}

/// Returns the offset at which the first term ends.
fn claim(node: &SimulatedServer) -> u64 {
    node.recovery.lineage(&node.facts).terms[0].end
}

#[test]
fn the_claim_follows_the_received_writes_also_after_a_crash_with_an_old_record() {
    for (received, expected) in [(0, 5), (2, 7), (4, 9), (7, 9)] {
        for role in [StartAs::ClusterReplica, StartAs::Master] {
            let (mut replica, _) = lagging_replica();
            replica.write(received);
            assert_eq!(claim(&replica), expected);
            restart(&mut replica, role);
            assert_eq!(claim(&replica), expected, "{role:?}");
            // Only a replica continues the term.
            replica.write(10);
            assert_eq!(claim(&replica), if let StartAs::Master = role { expected } else { 9 });
        }
    }
}

#[test]
fn a_second_resync_keeps_the_first_term_unfinished() {
    let (mut replica, mut master) = lagging_replica();
    replica.write(2);
    master.write(3);
    master.save_record(FileFacts::default());
    restart(&mut master, StartAs::Master);
    sync(&mut replica, &mut master, None);
    assert_eq!(claim(&replica), 7);
}

#[test]
fn own_writes_after_a_promotion_do_not_finish_the_term() {
    let (mut replica, _) = lagging_replica();
    replica.write(2);
    replica.step(Event::Promoted { heard_ms: 0, timeout_ms: 0 });
    replica.write(10);
    assert_eq!(claim(&replica), 7);
}
