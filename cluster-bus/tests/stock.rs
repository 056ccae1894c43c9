//! Balas and Redis nodes in one cluster, with real sockets. The tests do nothing if no Redis server is installed.

#[macro_use]
extern crate balas_tests;

mod common;

use balas_cluster_bus::{BusAction, Epoch, FailoverMode, NodesConf};
use balas_tests::resp::split_line;
use balas_tests::runner::main;
use balas_tests::server::Server;
use common::{SocketNode, drive_until, start_stock, stock_node};
use protocol::Slot;
use std::ops::Range;

fn slots(range: Range<u16>) -> Vec<Slot> {
    range.filter_map(Slot::new).collect()
}

fn ok(stock: &Server, command: &str) {
    stock.ok(&split_line(command));
}

fn meet(node: &mut SocketNode, port: u16) {
    let bus_port = i64::from(port) + 10_000;
    node.call(|machine, cx| machine.meet(cx, "127.0.0.1", i64::from(port), bus_port)).unwrap();
}

/// Returns the line of a node in the reply to CLUSTER NODES.
fn line<'a>(text: &'a str, id: &str) -> Option<&'a str> {
    text.lines().find(|line| line.starts_with(id))
}

/// Returns whether a node has exactly these flags and is connected.
fn lists(text: &str, id: &str, flags: &str) -> bool {
    line(text, id).is_some_and(|line| line.contains(&format!(" {flags} ")) && line.contains(" connected"))
}

/// Creates a cluster of two Redis masters and two Balas masters. The second Balas master has no slots.
fn mixed_cluster(extra: &[&str]) -> (Server, Server, Vec<SocketNode>) {
    let (first, second) = (start_stock(extra), start_stock(extra));
    let mut nodes = vec![SocketNode::start(1), SocketNode::start(2)];
    ok(&first, "CLUSTER ADDSLOTSRANGE 0 5460");
    ok(&second, "CLUSTER ADDSLOTSRANGE 5461 10922");
    nodes[0].call(|machine, cx| machine.add_slots(cx, &slots(10923..16384))).unwrap();
    ok(&first, &format!("CLUSTER MEET 127.0.0.1 {}", second.port));
    ok(&first, &format!("CLUSTER MEET 127.0.0.1 {}", nodes[1].port));
    meet(&mut nodes[0], first.port);
    drive_until("all nodes know each other", &mut nodes, |nodes| {
        let ids = [first.id(), second.id(), nodes[0].id(), nodes[1].id()];
        let flags = |me: usize, other: usize| if me == other { "myself,master" } else { "master" };
        let mut views = vec![first.ask_line("CLUSTER NODES"), second.ask_line("CLUSTER NODES")];
        views.extend(nodes.iter().map(|node| node.machine.nodes_text(Default::default())));
        let all_listed = views.iter().enumerate().all(|(me, view)| {
            view.lines().count() == 4
                && ids.iter().enumerate().all(|(other, id)| lists(view, id, flags(me, other)))
        });
        let up = |stock: &Server| stock.ask_line("CLUSTER INFO").contains("cluster_state:ok");
        all_listed && up(&first) && up(&second) && nodes.iter().all(|node| node.machine.is_state_ok())
    });
    (first, second, nodes)
}

#[test]
fn a_mixed_cluster_forms() {
    let (first, second, mut nodes) = mixed_cluster(&["cluster-announce-hostname stock.example"]);
    let name = |nodes: &[SocketNode], id: &str| {
        nodes[0]
            .machine
            .nodes_text(Default::default())
            .lines()
            .any(|l| l.starts_with(id) && l.contains(",stock.example "))
    };
    drive_until("the host name has arrived", &mut nodes, |nodes| name(nodes, &first.id()));
    // All epochs are 0 at first, and must become different.
    drive_until("all epochs are different", &mut nodes, |nodes| {
        let epoch = |id: &str| {
            let text = first.ask_line("CLUSTER NODES");
            line(&text, id).and_then(|line| line.split(' ').nth(6)).map(str::to_owned)
        };
        let mut epochs =
            vec![epoch(&first.id()), epoch(&second.id()), epoch(&nodes[0].id()), epoch(&nodes[1].id())];
        epochs.sort();
        epochs.dedup();
        epochs.len() == 4
    });
    // Redis 7.0 logs a warning for each unknown extension. It may get them once per link.
    let log = first.log();
    let warnings = log.lines().filter(|line| line.contains("Received unknown")).count();
    assert!(warnings <= 4, "{log}");
    let conf = std::fs::read(first.dir.join("nodes.conf")).unwrap();
    let conf = NodesConf::parse(&conf, false).unwrap();
    assert_eq!((conf.nodes.len(), conf.saw_vars), (4, true));
    if let Ok(path) = std::env::var("BALAS_CAPTURE") {
        let frames = &nodes[0].frames;
        let of_type = |n: u8| frames.iter().rev().find(|frame| frame[13] == n).unwrap().clone();
        std::fs::write(path, [of_type(0), of_type(1)].concat()).unwrap();
    }
}

#[test]
fn a_balas_replica_replaces_a_redis_master() {
    let (mut first, second, mut nodes) = mixed_cluster(&[]);
    let (master, replica) = (first.id(), nodes[1].id());
    nodes[1].call(|machine, cx| machine.replicate(cx, master.as_bytes(), true)).unwrap();
    drive_until("the replica is known", &mut nodes, |_| {
        lists(&second.ask_line("CLUSTER NODES"), &replica, "slave")
    });
    first.kill();
    drive_until("the replica is a master", &mut nodes, |nodes| {
        let view = second.ask_line("CLUSTER NODES");
        lists(&view, &replica, "master")
            && line(&view, &replica).is_some_and(|line| line.ends_with(" 0-5460"))
            && second.ask_line("CLUSTER INFO").contains("cluster_state:ok")
            && nodes[0].machine.is_state_ok()
    });
    assert!(nodes[1].actions.contains(&BusAction::BecomeMaster));
}

#[test]
fn a_redis_replica_replaces_a_balas_master() {
    let (first, second, mut nodes) = mixed_cluster(&[]);
    let stock = start_stock(&[]);
    ok(&first, &format!("CLUSTER MEET 127.0.0.1 {}", stock.port));
    let (master, replica) = (nodes[0].id(), stock.id());
    drive_until("the new node knows its master", &mut nodes, |_| {
        stock.ask_line(&format!("CLUSTER REPLICATE {master}")) == "OK"
    });
    drive_until("the replica is known", &mut nodes, |nodes| {
        lists(&second.ask_line("CLUSTER NODES"), &replica, "slave")
            && lists(&nodes[1].machine.nodes_text(Default::default()), &replica, "slave")
    });
    // Gossip names no slots, and nobody replaces a master without slots.
    drive_until("the replica has heard from each master", &mut nodes, |_| {
        stock.ask_line("CLUSTER INFO").contains("cluster_slots_assigned:16384")
    });
    let dead = nodes.remove(0);
    drop(dead);
    drive_until("the Redis replica is a master", &mut nodes, |nodes| {
        let view = nodes[0].machine.nodes_text(Default::default());
        lists(&view, &replica, "master")
            && line(&view, &replica).is_some_and(|line| line.ends_with(" 10923-16383"))
    });
}

#[test]
fn manual_failover_in_both_directions() {
    let (first, second, mut nodes) = mixed_cluster(&[]);
    // A Balas replica replaces a Redis master.
    let (master, replica) = (first.id(), nodes[1].id());
    nodes[1].call(|machine, cx| machine.replicate(cx, master.as_bytes(), true)).unwrap();
    drive_until("the replica is known", &mut nodes, |_| {
        lists(&first.ask_line("CLUSTER NODES"), &replica, "slave")
            && lists(&second.ask_line("CLUSTER NODES"), &replica, "slave")
    });
    nodes[1].call(|machine, cx| machine.failover(cx, FailoverMode::Graceful)).unwrap();
    drive_until("the Balas node is the master, and the Redis node its replica", &mut nodes, |nodes| {
        lists(&second.ask_line("CLUSTER NODES"), &replica, "master")
            && lists(&first.ask_line("CLUSTER NODES"), &master, "myself,slave")
            && nodes.iter().all(|node| lists(&node.machine.nodes_text(Default::default()), &master, "slave"))
    });
    // The Redis node becomes the master again. It sends MFSTART once, which is lost if there is no link at that time,
    // so the command is repeated.
    const CHECKS_PER_ATTEMPT: u32 = 120;
    let mut checks = 0..;
    drive_until("the Redis node is the master again", &mut nodes, |nodes| {
        if checks.next().is_some_and(|check: u32| check.is_multiple_of(CHECKS_PER_ATTEMPT)) {
            first.ask_line("CLUSTER FAILOVER");
        }
        lists(&second.ask_line("CLUSTER NODES"), &master, "master") && !nodes[1].machine.is_master()
    });
    assert!(nodes[1].actions.contains(&BusAction::ResumeWrites));
}

#[test]
fn slots_migrate_in_both_directions() {
    let (first, second, mut nodes) = mixed_cluster(&[]);
    let (stock, ours) = (first.id(), nodes[0].id());
    let (to_ours, to_stock) = (Slot::new(7).unwrap(), Slot::new(16000).unwrap());
    // The commands of redis-cli: IMPORTING and MIGRATING, then NODE on the new owner and on the old one.
    nodes[0].call(|machine, cx| machine.set_slot_importing(cx, to_ours, stock.as_bytes())).unwrap();
    ok(&first, &format!("CLUSTER SETSLOT 7 MIGRATING {ours}"));
    nodes[0].call(|machine, cx| machine.set_slot_node(cx, to_ours, ours.as_bytes(), 0)).unwrap();
    ok(&first, &format!("CLUSTER SETSLOT 7 NODE {ours}"));
    // Redis takes an epoch above those that it knows, and its claim loses against any greater one.
    drive_until("Redis knows the new epoch", &mut nodes, |nodes| {
        let epoch = |view: &str| Some(line(view, &ours)?.split(' ').nth(6)?.to_owned());
        epoch(&first.ask_line("CLUSTER NODES")) == epoch(&nodes[0].machine.nodes_text(Default::default()))
    });
    ok(&first, &format!("CLUSTER SETSLOT 16000 IMPORTING {ours}"));
    nodes[0].call(|machine, cx| machine.set_slot_migrating(cx, to_stock, stock.as_bytes())).unwrap();
    ok(&first, &format!("CLUSTER SETSLOT 16000 NODE {stock}"));
    nodes[0].call(|machine, cx| machine.set_slot_node(cx, to_stock, stock.as_bytes(), 0)).unwrap();
    drive_until("all nodes agree", &mut nodes, |nodes| {
        let agrees = |view: &str| {
            line(view, &stock).is_some_and(|line| line.ends_with("0-6 8-5460 16000"))
                && line(view, &ours).is_some_and(|line| line.ends_with(" 7 10923-15999 16001-16383"))
        };
        agrees(&first.ask_line("CLUSTER NODES"))
            && agrees(&second.ask_line("CLUSTER NODES"))
            && nodes.iter().all(|node| agrees(&node.machine.nodes_text(Default::default())))
    });
}

#[test]
fn redis_reads_our_nodes_conf() {
    let (first, _second, mut nodes) = mixed_cluster(&[]);
    let mut stock = stock_node(&[]);
    std::fs::write(stock.dir.join("nodes.conf"), nodes[0].machine.nodes_conf_text()).unwrap();
    let ours = nodes.remove(0);
    let (id, port) = (ours.id(), ours.port);
    drop(ours);
    stock.port = port;
    stock.restart_with(&[&format!("port {port}")]);
    assert_eq!(stock.id(), id);
    drive_until("the Redis node has replaced the Balas node", &mut nodes, |nodes| {
        let view = stock.ask_line("CLUSTER NODES");
        // Redis 7.0 takes the aux fields for a host name, and removes them after the first heartbeats.
        view.lines().count() == 4
            && !view.contains("shard-id")
            && lists(&view, &first.id(), "master")
            && lists(&first.ask_line("CLUSTER NODES"), &id, "master")
            && lists(&nodes[0].machine.nodes_text(Default::default()), &id, "master")
    });
}

/// Returns the result of a command as RESP.
fn reply<T, E: std::fmt::Display>(result: Result<T, E>) -> String {
    match result {
        Ok(_) => "OK".to_owned(),
        Err(error) => format!("-ERR {error}"),
    }
}

#[test]
fn command_errors_are_those_of_redis() {
    let (stock, mut ours) = (start_stock(&[]), SocketNode::start(3));
    let unknown_id = "a".repeat(40);
    let one = |n: u16| vec![Slot::new(n).unwrap()];
    let check = |command: &str, expected: String| assert_eq!(stock.ask_line(command), expected, "{command}");
    macro_rules! same {
        ($command:expr, |$machine:ident, $cx:ident| $call:expr) => {
            check(&$command, ours.call(|$machine, $cx| reply($call)))
        };
    }
    same!("CLUSTER ADDSLOTS 1", |m, cx| m.add_slots(cx, &one(1)));
    same!("CLUSTER ADDSLOTS 1", |m, cx| m.add_slots(cx, &one(1)));
    same!("CLUSTER ADDSLOTS 2 2", |m, cx| m.add_slots(cx, &[one(2), one(2)].concat()));
    same!("CLUSTER DELSLOTS 3", |m, cx| m.del_slots(cx, &one(3)));
    same!("CLUSTER DELSLOTS 1 1", |m, cx| m.del_slots(cx, &[one(1), one(1)].concat()));
    let (first, second) = (one(1)[0], one(2)[0]);
    same!(format!("CLUSTER SETSLOT 1 MIGRATING {unknown_id}"), |m, cx| {
        m.set_slot_migrating(cx, first, unknown_id.as_bytes())
    });
    same!(format!("CLUSTER SETSLOT 2 MIGRATING {unknown_id}"), |m, cx| {
        m.set_slot_migrating(cx, second, unknown_id.as_bytes())
    });
    same!(format!("CLUSTER SETSLOT 1 IMPORTING {unknown_id}"), |m, cx| {
        m.set_slot_importing(cx, first, unknown_id.as_bytes())
    });
    same!(format!("CLUSTER SETSLOT 2 IMPORTING {unknown_id}"), |m, cx| {
        m.set_slot_importing(cx, second, unknown_id.as_bytes())
    });
    same!(format!("CLUSTER SETSLOT 1 NODE {unknown_id}"), |m, cx| {
        m.set_slot_node(cx, first, unknown_id.as_bytes(), 0)
    });
    same!("CLUSTER SETSLOT 1 STABLE", |m, cx| m.set_slot_stable(cx, first));
    same!(format!("CLUSTER FORGET {unknown_id}"), |m, cx| m.forget(cx, unknown_id.as_bytes()));
    same!("CLUSTER REPLICATE short", |m, cx| m.replicate(cx, b"short", true));
    same!("CLUSTER MEET nowhere 7000", |m, cx| m.meet(cx, "nowhere", 7000, 17000));
    same!("CLUSTER MEET 127.0.0.1 99999", |m, cx| m.meet(cx, "127.0.0.1", 99999, 109_999));
    same!("CLUSTER FAILOVER", |m, cx| m.failover(cx, FailoverMode::Graceful));
    same!("CLUSTER SET-CONFIG-EPOCH 5", |m, cx| m.set_config_epoch(cx, Epoch(5)));
    same!("CLUSTER SET-CONFIG-EPOCH 6", |m, cx| m.set_config_epoch(cx, Epoch(6)));
    same!(format!("CLUSTER REPLICAS {unknown_id}"), |m, _cx| m
        .replica_lines(unknown_id.as_bytes(), Default::default()));
    same!(format!("CLUSTER COUNT-FAILURE-REPORTS {unknown_id}"), |m, cx| {
        m.count_failure_reports(cx.now_ms, unknown_id.as_bytes())
    });
    check("CLUSTER BUMPEPOCH", ours.call(|m, cx| m.bump_epoch(cx).to_string()));
    let own = |ours: &SocketNode| ours.id();
    check(&format!("CLUSTER FORGET {}", stock.id()), {
        let id = own(&ours);
        ours.call(|m, cx| reply(m.forget(cx, id.as_bytes())))
    });
    check(&format!("CLUSTER REPLICATE {}", stock.id()), {
        let id = own(&ours);
        ours.call(|m, cx| reply(m.replicate(cx, id.as_bytes(), true)))
    });
    // Without other nodes, CLUSTER NODES only differs in the ID and the port.
    let lone = ours.machine.nodes_text(Default::default()).replace(&ours.id(), &stock.id());
    let endpoint = |port: u16| format!(":{port}@{}", port + 10_000);
    let lone = lone.replace(&endpoint(ours.port), &endpoint(stock.port));
    assert_eq!(stock.ask_line("CLUSTER NODES"), lone);
    // Redis computes the cluster size only after two seconds.
    let info = |text: &str| text.lines().filter(|line| !line.contains("_size")).collect::<Vec<_>>().join(";");
    assert_eq!(info(&stock.ask_line("CLUSTER INFO")), info(&ours.machine.info_text()));
}
