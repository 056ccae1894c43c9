//! Attacks on the cluster bus: somebody who reaches its port speaks in the name of members.

use balas_tests::cluster::Cluster;
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use cluster_bus::wire::{HeartbeatKind, Message, MessageBody, MessageFlags, MessageHeader};
use cluster_bus::{Epoch, NodeFlags, NodeId, NodeIp, SLOT_BITMAP_LEN};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// What an attack could change, as a node sees it.
fn state(node: &Server) -> Vec<String> {
    let mut lines: Vec<String> = node
        .view()
        .into_iter()
        .map(|line| {
            format!(
                "{} {} {:?} {} {} {:?}",
                line.id, line.port, line.flags, line.master, line.epoch, line.slots
            )
        })
        .collect();
    lines.sort();
    lines.push(node.info("cluster_current_epoch"));
    lines
}

fn id(text: &str) -> NodeId {
    NodeId::parse(text.as_bytes()).expect("a node ID")
}

/// Sends each type of message in the name of each node, and of one that does not exist.
fn attack(target: &Server, members: &[NodeId]) {
    let stranger = NodeId::random(&mut fastrand::Rng::with_seed(1));
    let (all, none) = ([0xff; SLOT_BITMAP_LEN], [0; SLOT_BITMAP_LEN]);
    for &sender in members.iter().chain([&stranger]) {
        let heartbeat = |kind| MessageBody::Heartbeat { kind, gossip: Vec::new(), extensions: Vec::new() };
        let mut bodies =
            [HeartbeatKind::Meet, HeartbeatKind::Ping, HeartbeatKind::Pong].map(heartbeat).to_vec();
        bodies.extend(members.iter().map(|&node| MessageBody::Fail { node }));
        bodies.extend(members.iter().map(|&node| MessageBody::Update {
            config_epoch: Epoch(900),
            node,
            slots: &all,
        }));
        bodies.push(MessageBody::Publish { channel: b"news", message: b"forged", sharded: false });
        bodies.extend([MessageBody::AuthRequest, MessageBody::AuthAck, MessageBody::MfStart]);
        for body in bodies {
            let header = MessageHeader {
                sender,
                master: None,
                current_epoch: Epoch(1000),
                config_epoch: Epoch(1000),
                slots: if matches!(body, MessageBody::Heartbeat { .. }) { &all } else { &none },
                repl_offset: 1 << 40,
                ip: NodeIp::new("127.0.0.1").expect("an address"),
                port: 1,
                second_port: 0,
                grants_leases: true,
                balas: None,
                bus_port: 2,
                flags: NodeFlags::MASTER,
                state_ok: true,
                message_flags: MessageFlags { force_ack: true, ..Default::default() },
            };
            send(target, &Message { header, body }.encode());
        }
    }
}

/// Sends bytes to the bus port on a new connection, and waits until the node has answered or closed it.
fn send(target: &Server, bytes: &[u8]) {
    let mut stream =
        TcpStream::connect(("127.0.0.1", target.port + BUS_PORT_OFFSET)).expect("the bus listens");
    stream.set_read_timeout(Some(std::time::Duration::from_millis(20))).expect("a valid time");
    // Both fail if the node closes the connection at once.
    let _ = stream.write_all(bytes);
    let _ = stream.read(&mut [0; 4096]);
}

fn members(cluster: &Cluster) -> Vec<NodeId> {
    cluster.nodes.iter().map(|node| id(&node.id())).collect()
}

#[test]
fn forged_messages_change_nothing_in_a_cluster_with_a_secret() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-secret swordfish"]);
    let target = &cluster.nodes[0];
    let alone = state(target);
    attack(target, &members(&cluster));
    assert_eq!(state(target), alone, "before MEET");
    cluster.form(3);
    let (before, mut subscriber) = (state(target), target.client());
    subscriber.call(&["SUBSCRIBE", "news"]);
    attack(target, &members(&cluster));
    assert_eq!(target.ask(&["PUBLISH", "news", "genuine"]), "1");
    assert!(subscriber.receive().to_string().contains("genuine"), "a forged message was delivered");
    assert_eq!(state(target), before);
    assert!(target.log().contains("it does not authenticate, and cluster-auth requires it"));
}

/// Without a secret, the same attack succeeds, as in Redis. So the test above can fail.
#[test]
fn forged_messages_change_a_cluster_without_a_secret() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &[]);
    cluster.form(3);
    let before = state(&cluster.nodes[0]);
    let stranger = NodeId::random(&mut fastrand::Rng::with_seed(2));
    attack(&cluster.nodes[0], &[stranger]);
    wait_until("the node believes the attacker", SOON, || {
        attack(&cluster.nodes[0], &members(&cluster)[1..]);
        state(&cluster.nodes[0]) != before
    });
}

/// Otherwise, an attacker could fill the node's list of known keys.
#[test]
fn nobody_can_authenticate_without_a_secret() {
    let cluster = Cluster::start(&[Kind::Balas], &[]);
    send(&cluster.nodes[0], b"BALASBUS");
    let reason = "it authenticates, but this node has no cluster-secret";
    wait_until("the link is refused", SOON, || cluster.nodes[0].log().contains(reason));
}

/// The attacker makes one node connect to it, forwards everything to another node, and sends it again later.
#[test]
fn recorded_messages_cannot_be_sent_again() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-secret swordfish"]);
    cluster.form(3);
    let [sender, target, _] = &cluster.nodes[..] else { unreachable!("three nodes") };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let (record, bus_port) = (recorded.clone(), target.port + BUS_PORT_OFFSET);
    std::thread::spawn(move || {
        for from in listener.incoming().flatten() {
            let to = TcpStream::connect(("127.0.0.1", bus_port)).expect("the bus listens");
            let (mut back, mut answers) =
                (from.try_clone().expect("a handle"), to.try_clone().expect("a handle"));
            std::thread::spawn(move || std::io::copy(&mut answers, &mut back));
            let (mut from, mut to, record) = (from, to, record.clone());
            std::thread::spawn(move || {
                let mut piece = [0; 4096];
                while let Ok(n @ 1..) = from.read(&mut piece) {
                    record.lock().expect("no panic").extend_from_slice(&piece[..n]);
                    if to.write_all(&piece[..n]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    sender.ok(&["CLUSTER", "MEET", "127.0.0.1", "1", &port.to_string()]);
    wait_until("something was recorded", SOON, || recorded.lock().expect("no panic").len() > 2000);
    cluster.wait_ok();
    let (before, recorded) = (state(target), recorded.lock().expect("no panic").clone());
    for end in [recorded.len(), 100, 500] {
        send(target, &recorded[..end.min(recorded.len())]);
    }
    wait_until("the node has refused them", SOON, || target.log().contains("its messages were changed"));
    assert_eq!(state(target), before);
}

#[test]
fn a_node_that_crashes_right_after_its_first_handshake_is_accepted_again() {
    let [mut new, old] = [(); 2].map(|()| {
        Server::start(Kind::Balas, &["cluster-enabled yes", "cluster-secret a-secret-of-this-cluster"])
    });
    let id = new.id();
    let is_linked = || {
        old.ask_line("CLUSTER NODES").lines().any(|line| line.starts_with(&id) && line.contains(" connected"))
    };
    old.ok(&["CLUSTER", "MEET", "127.0.0.1", &new.port.to_string()]);
    wait_until("the nodes have met", SOON, is_linked);
    new.kill();
    assert!(new.dir.join("nodes.conf.keys").exists());
    wait_until("the link is lost", SOON, || !is_linked());
    new.restart();
    wait_until("the nodes are linked again", SOON, is_linked);
}
