//! Sentinels that are replaced by new ones at other addresses.

use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};

fn peers(sentinel: &Server) -> Vec<String> {
    sentinel.call(&["SENTINEL", "SENTINELS", MASTER]).items().iter().map(ToString::to_string).collect()
}

/// Replaces a Sentinel by one of Balas, and waits until all Balas Sentinels know only the running ones.
fn replace(group: &mut Group, index: usize) {
    let old_id = group.sentinels[index].ask(&["SENTINEL", "MYID"]);
    group.sentinels[index].kill();
    let monitor = format!("sentinel monitor {MASTER} 127.0.0.1 {} 2", group.servers[0].port);
    let timeout = format!("sentinel down-after-milliseconds {MASTER} 3000");
    group.sentinels[index] = Server::new(Kind::Balas, &["bind 127.0.0.1", &monitor, &timeout]);
    launch(&mut group.sentinels[index]);
    group.sentinels[index].wait_until_ready();
    wait_until("the old Sentinel is forgotten", SOON, || {
        let mut lists = group.sentinels.iter().filter(|sentinel| sentinel.kind == Kind::Balas).map(peers);
        lists.all(|list| list.len() == 2 && !list.concat().contains(&old_id))
    });
}

#[test]
fn writes_continue_if_a_machine_fails_after_all_sentinels_were_replaced() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas; 3], &["down-after-milliseconds 3000"]);
    (0..3).for_each(|index| replace(&mut group, index));
    wait_until("the master is protected", SOON, || group.servers[0].info("failover_protection") == "full");
    group.servers[1].kill();
    group.sentinels[2].kill();
    wait_until("the master acknowledges a write", SOON, || {
        group.servers[0].try_call(&["SET", "key", "value"]).is_ok_and(|reply| !reply.is_error())
    });
}

#[test]
fn a_stock_sentinel_can_agree_that_a_peer_is_gone() {
    for kind in both().filter(|kind| *kind != Kind::Balas) {
        let kinds = [Kind::Balas, Kind::Balas, kind];
        let mut group = Group::start(&[Kind::Balas; 2], &kinds, &["down-after-milliseconds 3000"]);
        replace(&mut group, 0);
        assert!(group.sentinels[1].log().contains("-sentinel sentinel "));
    }
}
