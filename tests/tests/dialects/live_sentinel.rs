//! A Sentinel group moves to Balas and back, in the order of `docs/tasks/migrating.md`, while a client writes.

use super::dirs::rewrite_aof;
use super::live_writer::{LIVE, Writer};
use super::sample::{Contents, assert_follows, fill_all};
use balas_tests::load::Router;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::sentinel::{Group, MASTER, restart_as};
use balas_tests::server::{Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};

/// Asks the first Sentinel that answers for the master.
fn connect(sentinel_ports: &[u16]) -> Router {
    let ask = |&port: &u16| {
        let address =
            Client::connect(port).ok()?.try_call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER]).ok()?;
        address.texts().get(1)?.parse().ok()
    };
    Router::new(vec![sentinel_ports.iter().find_map(ask).expect("a Sentinel names the master")])
}

fn wait_until_ok(group: &Group) {
    group.wait_until_known();
    wait_until("`balas sentinel check` succeeds", SOON, || {
        run_ours(&["sentinel", "check", &group.sentinels[0].address()]).status.success()
    });
}

fn replace_sentinels(group: &mut Group, kind: Kind) {
    for at in 0..group.sentinels.len() {
        restart_as(&mut group.sentinels[at], kind);
        wait_until_ok(group);
    }
}

/// Starts another program in the directory of a replica.
fn replace(server: &mut Server, kind: Kind) {
    if server.kind == Kind::Balas {
        wait_until("no rewrite runs", SOON, || server.info("aof_rewrite_in_progress") == "0");
        rewrite_aof(server);
    }
    server.ok(&["CONFIG", "REWRITE"]);
    server.restart_as(kind);
    server.wait_until_linked();
}

/// Replaces the replicas, promotes one, and replaces the former master. Returns the position of the new master.
fn replace_servers(group: &mut Group, old: usize, kind: Kind, writer: &Writer) -> usize {
    for at in (0..group.servers.len()).filter(|&at| at != old) {
        replace(&mut group.servers[at], kind);
        wait_until_ok(group);
        writer.wait_for_more();
        writer.assert_no_diff(&group.servers[old], &group.servers[at]);
    }
    writer.wait_for_more();
    assert_output(text(run_ours(&["sentinel", "failover", &group.sentinels[0].address(), "--yes"])), 0, "");
    let new = group.wait_for_master_after(group.servers[old].port);
    writer.wait_for_more();
    writer.assert_no_diff(&group.servers[new], &group.servers[old]);
    replace(&mut group.servers[old], kind);
    wait_until_ok(group);
    new
}

fn move_and_roll_back(kind: Kind) {
    // No server may be taken for dead while it is replaced.
    let mut group =
        Group::start_with(&[kind; 3], &["appendonly yes"], &[kind; 3], &["down-after-milliseconds 10000"]);
    fill_all(&group.servers[0]);
    let (expected, writer) = (Contents::of(&group.servers[0]), Writer::for_newest(&group.servers[0]));
    let check = |group: &Group, master: usize| {
        let (_held, master) = (writer.hold(), &group.servers[master]);
        expected.assert_same(&format!("the group of {:?}", master.kind), &Contents::of(master).without(LIVE));
        let replicas = group.servers.iter().filter(|server| server.port != master.port);
        replicas.for_each(|replica| assert_follows(master, replica));
    };
    let ports = Vec::from_iter(group.sentinels.iter().map(|sentinel| sentinel.port));
    let steps = || {
        replace_sentinels(&mut group, Kind::Balas);
        let master = replace_servers(&mut group, 0, Kind::Balas, &writer);
        check(&group, master);
        let master = replace_servers(&mut group, master, kind, &writer);
        replace_sentinels(&mut group, kind);
        check(&group, master);
    };
    writer.assert_nothing_lost_in(|| connect(&ports), steps);
}

#[test]
fn newest_group_of_redis_8_12_moves_and_rolls_back() {
    move_and_roll_back(Kind::Redis812);
}

#[test]
fn newest_group_of_valkey_9_2_moves_and_rolls_back() {
    move_and_roll_back(Kind::Valkey92);
}
