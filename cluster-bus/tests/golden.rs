//! Decodes and encodes messages that Redis 7.0.15 has sent: a PING and a PONG with gossip and a host name. To record
//! them again, run `BALAS_CAPTURE=<path> cargo test -p balas-cluster-bus --test stock mixed_cluster`.

use balas_cluster_bus::NodeFlags;
use balas_cluster_bus::wire::{Deframer, HeartbeatKind, Message, MessageBody, PingExtension};

const CAPTURED: &[u8] = include_bytes!("fixtures/heartbeats-7.0.15.bin");

fn frames() -> Vec<Vec<u8>> {
    let mut deframer = Deframer::default();
    deframer.push(CAPTURED);
    std::iter::from_fn(|| deframer.next_frame().unwrap().map(<[u8]>::to_vec)).collect()
}

#[test]
fn decodes_messages_of_redis() {
    let frames = frames();
    assert_eq!(frames.len(), 2);
    for (frame, expected_kind) in frames.iter().zip([HeartbeatKind::Ping, HeartbeatKind::Pong]) {
        let message = Message::decode(frame).unwrap();
        let header = &message.header;
        assert!(header.flags.any(NodeFlags::MASTER.with(NodeFlags::MYSELF)));
        assert!(header.ip.is_empty() && header.master.is_none() && header.state_ok);
        assert_eq!(header.bus_port, header.port + 10_000);
        let MessageBody::Heartbeat { kind, gossip, extensions } = &message.body else {
            panic!("{message:?}")
        };
        assert_eq!(*kind, expected_kind);
        assert_eq!(extensions, &[PingExtension::Hostname(b"stock.example")]);
        assert!(!gossip.is_empty());
        assert!(gossip.iter().all(|entry| entry.ip.as_str() == "127.0.0.1" && entry.pong_received_s > 0));
    }
}

#[test]
fn encodes_the_same_bytes_as_redis() {
    for frame in frames() {
        assert_eq!(Message::decode(&frame).unwrap().encode(), frame);
    }
}
