//! A replica wins a manual failover, and crashes before it can announce that.

use balas_tests::cluster::Cluster;
use balas_tests::server::Kind;
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const AUTH_ACK: &str = "6";

/// Node 3 is the winner. Its master has accepted a write since.
fn after_lost_election() -> Cluster {
    let directives = [
        "appendonly yes",
        "enable-debug-command yes",
        "cluster-node-timeout 3000",
        "cluster-manual-failover-timeout 3000",
    ];
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &directives);
    cluster.form(3);
    let [master, .., replica] = &mut cluster.nodes[..] else { unreachable!() };
    let mut client = master.client();
    client.ok(&["SET", "b", "old"]);
    assert_eq!(client.call_line("WAITAOF 0 1 0").texts()[1], "1");
    replica.ok(&["DEBUG", "DROP-CLUSTER-PACKET-FILTER", AUTH_ACK]);
    replica.ok(&["CLUSTER", "FAILOVER"]);
    wait_until("the master votes", SOON, || master.log().contains("Failover auth granted"));
    replica.kill();

    // This is what it would have saved after the votes.
    let path = replica.folder.join("nodes.conf");
    let text = fs::read_to_string(&path).unwrap();
    let epoch = text.split_whitespace().skip_while(|word| *word != "currentEpoch").nth(1).unwrap();
    let mut lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
    let slots = lines.iter_mut().find(|words| words[0] == master.id()).unwrap().pop().unwrap();
    let myself = lines.iter_mut().find(|words| words[2].starts_with("myself")).unwrap();
    (myself[2], myself[3], myself[6]) = ("myself,master", "-", epoch);
    myself.push(slots);
    fs::write(path, lines.iter().map(|words| words.join(" ") + "\n").collect::<String>()).unwrap();

    master.ok(&["SET", "b", "new"]);
    cluster
}

#[test]
fn its_return_undoes_no_write() {
    let mut cluster = after_lost_election();
    cluster.nodes[3].restart();
    wait_until("one steps down", SOON, || !cluster.nodes[0].is_master() || !cluster.nodes[3].is_master());
    assert_eq!(cluster.nodes[0].ask_line("GET b"), "new");
}

#[test]
fn it_can_still_replace_its_master() {
    let mut cluster = after_lost_election();
    cluster.nodes[0].kill();
    cluster.nodes[3].restart();
    wait_until("it serves", 2 * SOON, || cluster.nodes[3].ask_line("SET b newer GET") == "old");
}
