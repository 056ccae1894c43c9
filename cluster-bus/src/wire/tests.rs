use super::*;
use crate::flags::NodeFlags;
use crate::id::{Epoch, NodeId, NodeIp, ShardId};
use crate::in_sync::{InSyncSet, InSyncSetVersion, VotePledge};
use proptest::prelude::*;
use protocol::Slot;
use protocol::slot_set::SlotSet;

/// A message with a static lifetime, for proptest.
#[derive(Clone, Debug)]
struct StaticMessage {
    header: MessageHeader<'static>,
    body: MessageBody<'static>,
}

fn leak<T: ?Sized>(value: Box<T>) -> &'static T {
    Box::leak(value)
}

fn node_id() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(|seed| NodeId::random(&mut fastrand::Rng::with_seed(seed)))
}

fn slots() -> impl Strategy<Value = &'static protocol::slot_set::SlotBitmap> {
    proptest::collection::vec(0u16..16384, 0..20).prop_map(|slots| {
        leak(Box::new(*slots.into_iter().filter_map(Slot::new).collect::<SlotSet>().bitmap()))
    })
}

fn ip() -> impl Strategy<Value = NodeIp> {
    any::<[u8; 4]>().prop_map(|octets| NodeIp::from(std::net::IpAddr::from(octets)))
}

fn bytes(max: usize) -> impl Strategy<Value = &'static [u8]> {
    proptest::collection::vec(any::<u8>(), 0..max).prop_map(|v| leak(v.into_boxed_slice()))
}

fn text() -> impl Strategy<Value = &'static [u8]> {
    proptest::collection::vec(b'a'..=b'z', 1..30).prop_map(|v| leak(v.into_boxed_slice()))
}

prop_compose! {
    fn header()(
        ids in (node_id(), proptest::option::of(node_id())),
        epochs in any::<(u64, u64, u64)>(),
        slots in slots(), ip in ip(),
        ports in any::<(u16, u16, u16)>(),
        flags in any::<u16>(), bools in any::<(bool, bool, bool, bool)>(),
        balas in proptest::option::of(any::<(u64, u64, bool, bool)>()),
    ) -> MessageHeader<'static> {
        MessageHeader {
            sender: ids.0, master: ids.1,
            current_epoch: Epoch(epochs.0), config_epoch: Epoch(epochs.1), repl_offset: epochs.2,
            slots, ip, port: ports.0, second_port: ports.1, bus_port: ports.2,
            flags: NodeFlags::from_bits(flags), state_ok: bools.0, grants_leases: bools.3,
            message_flags: MessageFlags { paused: bools.1, force_ack: bools.2, ext_data: true },
            balas: balas.map(|(run_id, bits, is_candidate, is_early)| {
                BalasHeaderFields { run_id, priority: bits as u32, endpoints: protocol::link::EndpointsDigest::from_bits(bits), is_candidate, is_early, is_on_idle_link: run_id & 32 == 0, is_rescuer: run_id & 2 == 0, is_starting: run_id & 64 == 0, knows_imports: run_id & 256 == 0, is_unsolicited: run_id & 512 == 0 }
            }),
        }
    }
}

prop_compose! {
    fn gossip()(node in node_id(), times in any::<(u32, u32)>(), ip in ip(),
                ports in any::<(u16, u16, u16)>(), flags in any::<u16>()) -> GossipEntry {
        GossipEntry {
            node, ping_sent_s: times.0, pong_received_s: times.1, ip, port: ports.0, bus_port: ports.1,
            flags: NodeFlags::from_bits(flags), second_port: ports.2,
        }
    }
}

fn shard_id() -> impl Strategy<Value = ShardId> {
    any::<u64>().prop_map(|seed| ShardId::random(&mut fastrand::Rng::with_seed(seed)))
}

/// Versions begin with 1.
fn stamp() -> impl Strategy<Value = InSyncSetVersion> {
    (any::<u64>(), 1..=u64::MAX)
        .prop_map(|(epoch, version)| InSyncSetVersion { epoch: Epoch(epoch), version })
}

prop_compose! {
    fn in_sync_set()(shard in shard_id(), stamp in stamp(), false_failovers in any::<u8>(),
                     members in proptest::collection::vec(node_id(), 0..4)) -> InSyncSet {
        InSyncSet { shard, stamp, false_failovers, members }
    }
}

prop_compose! {
    fn transfer()(seed in any::<u64>(), stage in 0..9u8, peer in node_id(), has_stock_peer in any::<bool>(),
                  slots in proptest::collection::vec(prop_oneof![0..70u16, 16370..16384u16], 1..60)) -> crate::SlotTransfer {
        crate::SlotTransfer {
            name: crate::MigrationId::random(&mut fastrand::Rng::with_seed(seed)),
            stage: crate::TransferStage::from_number(stage).unwrap(),
            peer, has_stock_peer,
            slots: slots.into_iter().filter_map(protocol::Slot::new).collect(),
        }
    }
}

fn extension() -> impl Strategy<Value = PingExtension<'static>> {
    prop_oneof![
        transfer().prop_map(PingExtension::Transfer),
        transfer().prop_map(PingExtension::Handover),
        text().prop_map(PingExtension::Hostname),
        text().prop_map(PingExtension::HumanNodename),
        (node_id(), any::<u64>()).prop_map(|(node, ttl_s)| PingExtension::ForgottenNode { node, ttl_s }),
        shard_id().prop_map(PingExtension::ShardId),
        in_sync_set().prop_map(PingExtension::Proposal),
        in_sync_set().prop_map(PingExtension::KnownSet),
        (shard_id(), node_id(), any::<u64>().prop_map(Epoch)).prop_map(|(shard, candidate, epoch)| {
            PingExtension::VotePledge(VotePledge { shard, candidate, epoch })
        }),
        (
            proptest::option::of(stamp()),
            proptest::collection::vec((node_id(), any::<u64>().prop_map(Epoch)), 0..5)
        )
            .prop_map(|(stored, backs)| PingExtension::Answer { stored, backs }),
        (any::<bool>(), node_id(), proptest::collection::vec(0..16384u16, 0..9)).prop_map(
            |(is_source, node, slots)| {
                let direction =
                    if is_source { MigrationDirection::Migrating } else { MigrationDirection::Importing };
                PingExtension::OpenSlots {
                    direction,
                    node,
                    slots: slots.into_iter().filter_map(protocol::Slot::new).collect(),
                }
            }
        ),
    ]
}

fn body() -> impl Strategy<Value = MessageBody<'static>> {
    let kind = prop_oneof![Just(HeartbeatKind::Ping), Just(HeartbeatKind::Pong), Just(HeartbeatKind::Meet)];
    prop_oneof![
        (kind, proptest::collection::vec(gossip(), 0..8), proptest::collection::vec(extension(), 0..5))
            .prop_map(|(kind, gossip, extensions)| MessageBody::Heartbeat { kind, gossip, extensions }),
        node_id().prop_map(|node| MessageBody::Fail { node }),
        (bytes(50), bytes(200), any::<bool>()).prop_map(|(channel, message, sharded)| MessageBody::Publish {
            channel,
            message,
            sharded
        }),
        Just(MessageBody::AuthRequest),
        Just(MessageBody::AuthAck),
        Just(MessageBody::MfStart),
        (any::<u64>(), node_id(), slots()).prop_map(|(e, node, slots)| MessageBody::Update {
            config_epoch: Epoch(e),
            node,
            slots
        }),
        (any::<[u8; 8]>(), any::<u8>(), bytes(100)).prop_map(|(module, kind, payload)| MessageBody::Module {
            module,
            kind,
            payload
        }),
    ]
}

fn message() -> impl Strategy<Value = StaticMessage> {
    (header(), body()).prop_map(|(header, body)| StaticMessage { header, body })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_priority_has_the_form_of_valkey_and_is_not_read_from_redis(header in header()) {
        let heartbeat = |extension| MessageBody::Heartbeat { kind: HeartbeatKind::Ping, gossip: Vec::new(), extensions: vec![extension] };
        let priority = PingExtension::ReplicaPriority(0x0102_0304);
        let expected = if header.has_valkey_extensions() { priority.clone() } else { PingExtension::Unknown { extension_type: 9 } };
        let frame = Message { header, body: heartbeat(priority) }.encode();
        prop_assert!(frame.ends_with(&[0, 0, 0, 16, 0, 9, 0, 0, 1, 2, 3, 4, 0, 0, 0, 0]));
        prop_assert_eq!(Message::decode(&frame).map(|message| message.body), Ok(heartbeat(expected)));
    }

    #[test]
    fn decoding_reverses_encoding(message in message()) {
        let message = Message { header: message.header, body: message.body };
        let frame = message.encode();
        prop_assert_eq!(frame_len(&frame, usize::MAX), Ok(Some(frame.len())));
        prop_assert_eq!(Message::decode(&frame), Ok(message));
    }

    #[test]
    fn mutated_frames_do_not_panic(message in message(), flips in proptest::collection::vec((any::<usize>(), any::<u8>()), 1..12), cut in any::<usize>()) {
        let mut frame = Message { header: message.header, body: message.body }.encode();
        for (at, byte) in flips {
            // Half of the changes affect the fields that determine the length.
            let len = frame.len();
            let at = match at % 4 { 0 => at % 16, 1 => 2214 + at % (len - 2214), _ => at % len };
            frame[at] = byte;
        }
        let _ = Message::decode(&frame);
        frame.truncate(cut % (frame.len() + 1));
        let len = frame.len() as u32;
        if frame.len() >= 8 {
            frame[4..8].copy_from_slice(&len.to_be_bytes());
        }
        let _ = Message::decode(&frame);
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..6000)) {
        let _ = Message::decode(&bytes);
        let mut deframer = Deframer::new(1 << 20);
        deframer.push(&bytes);
        let _ = deframer.next_frame();
    }
}

#[test]
fn the_length_is_checked_after_eight_bytes() {
    let mut head = *b"RCmb\0\0\0\0";
    assert_eq!(frame_len(&head, 1 << 20), Err(WireError::TooShort { len: 0 }));
    head[4..].copy_from_slice(&u32::MAX.to_be_bytes());
    assert_eq!(frame_len(&head, 1 << 20), Err(WireError::TooLong { len: u32::MAX, max: 1 << 20 }));
    assert_eq!(frame_len(b"RC", 1 << 20), Ok(None));
    assert_eq!(frame_len(b"GET /", 1 << 20), Err(WireError::BadSignature));
}

#[test]
fn only_short_messages_are_shorter_than_a_header() {
    for message in [
        ShortMessage::LeaseRequest { sent_ms: 7, limit_ms: 70_000 },
        ShortMessage::LeaseGrant { sent_ms: i64::MAX, promise_ms: 130_000 },
        ShortMessage::Offset { repl_offset: u64::MAX },
        ShortMessage::HandOver { repl_offset: 9 },
        ShortMessage::Echo { beat_ms: Some(0), is_intact: true, is_leaving: false, is_applying: true },
        ShortMessage::Echo { beat_ms: None, is_intact: false, is_leaving: true, is_applying: false },
        ShortMessage::Beat { sent_ms: u32::MAX, log_end: Some(0) },
        ShortMessage::Beat { sent_ms: 7, log_end: None },
    ] {
        let mut frame = message.encode();
        assert_eq!(frame_len(&frame, 1 << 20), Ok(Some(frame.len())));
        assert_eq!(ShortMessage::decode(&frame), Some(message));
        frame[12] = 0;
        assert_eq!(ShortMessage::decode(&frame), None);
        assert!(Message::decode(&frame).is_err());
        frame[7] += 1;
        assert_eq!(frame_len(&frame, 1 << 20), Err(WireError::TooShort { len: frame.len() as u32 + 1 }));
    }
}

#[test]
fn a_frame_may_arrive_byte_by_byte() {
    let slots = SlotSet::default();
    let frame = Message { header: plain_header(&slots), body: MessageBody::MfStart }.encode();
    let mut deframer = Deframer::default();
    for byte in &frame[..frame.len() - 1] {
        deframer.push(&[*byte]);
        assert_eq!(deframer.next_frame(), Ok(None));
    }
    deframer.push(&[frame[frame.len() - 1]]);
    deframer.push(&frame);
    assert_eq!(deframer.next_frame(), Ok(Some(&frame[..])));
    assert_eq!(deframer.next_frame(), Ok(Some(&frame[..])));
    assert_eq!(deframer.next_frame(), Ok(None));
    assert_eq!(deframer.buffered(), 0);
}

#[test]
fn unknown_extensions_are_decoded_but_not_encoded() {
    let slots = SlotSet::default();
    let body = MessageBody::Heartbeat {
        kind: HeartbeatKind::Ping,
        gossip: Vec::new(),
        extensions: vec![PingExtension::Unknown { extension_type: 4 }, PingExtension::Hostname(b"h")],
    };
    let mut frame = Message { header: plain_header(&slots), body }.encode();
    let MessageBody::Heartbeat { extensions, .. } = Message::decode(&frame).unwrap().body else { panic!() };
    assert_eq!(extensions, [PingExtension::Hostname(b"h")]);
    // A frame with an extension of type 4 is valid.
    frame[HEADER_LEN + 5] = 4;
    let MessageBody::Heartbeat { extensions, .. } = Message::decode(&frame).unwrap().body else { panic!() };
    assert_eq!(extensions, [PingExtension::Unknown { extension_type: 4 }]);
}

fn plain_header(slots: &SlotSet) -> MessageHeader<'_> {
    MessageHeader {
        sender: NodeId::random(&mut fastrand::Rng::with_seed(7)),
        master: None,
        current_epoch: Epoch(1),
        config_epoch: Epoch(1),
        slots: slots.bitmap(),
        repl_offset: 0,
        ip: NodeIp::EMPTY,
        port: 7000,
        second_port: 0,
        grants_leases: false,
        balas: None,
        bus_port: 17000,
        flags: NodeFlags::MASTER,
        state_ok: true,
        message_flags: MessageFlags::default(),
    }
}
