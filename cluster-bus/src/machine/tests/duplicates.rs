use super::*;

const REJECTED: &str = "Ignoring a second process";

/// Lets a process with the ID of node 1, but another run ID, connect to node 0 and send a PING.
fn ping_from_another_process(cluster: &mut Cluster) {
    let last_ping = cluster.actions.iter().rev().find_map(|action| match action {
        (1, BusAction::Send { frame, .. }) => {
            let mut message = Message::decode(frame).ok()?;
            let fields = message.header.balas.as_mut().filter(|fields| !fields.is_on_idle_link)?;
            fields.run_id ^= 1;
            (message.body.message_type() == MessageType::Ping).then(|| message.encode_shared())
        }
        _ => None,
    });
    cluster.incoming += 1;
    let (link, frame) = (LinkId::incoming(cluster.incoming), &last_ping.unwrap());
    let (ip, endpoints) = (NodeIp::new("127.0.0.1").unwrap(), EndpointsDigest::from_bits(1).unwrap());
    cluster
        .call(0, |m, cx| m.step(cx, BusEvent::IncomingOpened { link, peer_ip: ip, local_ip: ip, endpoints }));
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Packet { link, frame }));
}

#[test]
fn a_copy_is_rejected_when_the_original_answers() {
    let mut cluster = Cluster::connected(3, 3);
    ping_from_another_process(&mut cluster);
    ping_from_another_process(&mut cluster);
    assert!(cluster.logged(0, REJECTED));
}

#[test]
fn a_late_pong_of_a_crashed_process_does_not_make_its_successor_a_copy() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.deaf = Some(1);
    ping_from_another_process(&mut cluster);
    // A synchronous master sends its proposals on both links, in PONGs.
    let peer = cluster.machines[0].my_id();
    cluster.call(1, |m, cx| {
        for link in m.answered_links(m.nodes.find(&peer).unwrap()) {
            m.send_heartbeat(cx, link, HeartbeatKind::Pong);
        }
    });
    ping_from_another_process(&mut cluster);
    assert!(!cluster.logged(0, REJECTED));
}

#[test]
fn a_reply_to_a_probe_restarts_the_node_timeout() {
    let mut cluster = Cluster::connected(3, 3);
    let peer = cluster.machines[0].nodes.find(&cluster.machines[1].my_id()).unwrap();
    // Node 1 also answers at a second address, while its link at the known address still looks good.
    let ip = NodeIp::new("127.0.0.2").unwrap();
    cluster.now_ms += 50;
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Resolved { ip, bus_port: 17001 }));
    assert_eq!(cluster.machines[0].nodes[peer].data_received_ms, cluster.now_ms);
    assert!(!cluster.logged(0, "Address updated"));
}
