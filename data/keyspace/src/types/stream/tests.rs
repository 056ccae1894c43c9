use super::*;
use crate::types::test_config;
use proptest::prelude::*;

fn id(ms: u64, seq: u64) -> StreamId {
    StreamId::new(ms, seq)
}

fn tight() -> EncodingLimits {
    EncodingLimits { stream_node_max_entries: 4, ..EncodingLimits::default() }
}

type Row = (StreamId, Vec<(Vec<u8>, Vec<u8>)>);

fn row(entry: &StreamEntry<'_>) -> Row {
    let fields = entry.fields().map(|(name, value)| (name.to_vec(), value.to_vec()));
    (entry.id, fields.collect())
}

fn rows(stream: &StreamValue) -> Vec<Row> {
    let mut rows = Vec::new();
    stream.visit_all(|entry| rows.push(row(entry)));
    rows
}

/// Returns the entries in a range, and checks that they are the same in reverse order.
fn rows_in(stream: &StreamValue, start: StreamId, end: StreamId) -> Vec<Row> {
    let (mut forward, mut back) = (Vec::new(), Vec::new());
    stream.visit_range(start, end, |entry| {
        forward.push(row(entry));
        true
    });
    stream.visit_range_back(start, end, |entry| {
        back.push(row(entry));
        true
    });
    assert!(forward.iter().eq(back.iter().rev()));
    forward
}

#[derive(Clone, Debug)]
enum Op {
    Append(XaddIdSpec, u64, Vec<(Vec<u8>, Vec<u8>)>),
    Delete(Vec<StreamId>),
    Trim(TrimOptions),
}

fn any_id() -> impl Strategy<Value = StreamId> {
    (0u64..60, 0u64..4).prop_map(|(ms, seq)| id(ms, seq))
}

fn fields() -> impl Strategy<Value = Vec<(Vec<u8>, Vec<u8>)>> {
    let text = || {
        prop_oneof![5 => "[ab]{0,2}", 5 => "-?[0-9]{1,3}", 1 => "[a-z]{250,260}"].prop_map(String::into_bytes)
    };
    prop_oneof![
        2 => prop::collection::vec(text(), 2)
            .prop_map(|values| ["f", "7"].iter().map(|name| name.as_bytes().to_vec()).zip(values).collect()),
        1 => prop::collection::vec((text(), text()), 1..4),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let new_id = prop_oneof![
        Just(XaddIdSpec::Auto),
        (0u64..60).prop_map(XaddIdSpec::AutoSeq),
        any_id().prop_map(XaddIdSpec::Exact),
    ];
    let to = prop_oneof![(0u64..20).prop_map(TrimStrategy::MaxLen), any_id().prop_map(TrimStrategy::MinId)];
    let trim = (to, any::<bool>(), 0u64..8).prop_map(|(to, approximate, limit)| match approximate {
        true => TrimOptions { to, approximate, limit },
        false => TrimOptions::exact(to),
    });
    prop_oneof![
        10 => (new_id, 0u64..60, fields()).prop_map(|(id, now_ms, fields)| Op::Append(id, now_ms, fields)),
        2 => prop::collection::vec(any_id(), 1..4).prop_map(Op::Delete),
        1 => trim.prop_map(Op::Trim),
    ]
}

fn check(stream: &StreamValue, model: &[Row], seen: &[StreamId]) {
    let metadata = stream.metadata();
    assert_eq!(stream.len(), model.len());
    assert_eq!(metadata.first_id, model.first().map_or(StreamId::MIN, |row| row.0));
    assert_eq!(rows_in(stream, StreamId::MIN, StreamId::MAX), model);
    assert_eq!(stream.top_id(), model.last().map(|row| row.0));
    for pair in seen.windows(2) {
        let (start, end) = (pair[0].min(pair[1]), pair[0].max(pair[1]));
        let expected = model.iter().filter(|row| (start..=end).contains(&row.0));
        assert!(rows_in(stream, start, end).iter().eq(expected));
        assert_eq!(stream.contains(start), model.iter().any(|row| row.0 == start));
    }
    let mut finder = stream.finder();
    for &id in seen.iter().chain(seen.iter().rev()) {
        assert_eq!(finder.find(id).map(|entry| row(&entry)).as_ref(), model.iter().find(|row| row.0 == id));
    }
    // Saving and loading does not change the stream.
    let stored =
        stream.nodes().map(|(id, pack)| (id, StreamNode::from_bytes(pack.as_bytes().to_vec()).unwrap()));
    let loaded = StreamValue::from_nodes(stored, metadata.last_id, Some(*metadata)).unwrap();
    assert_eq!(loaded.metadata(), metadata);
    // A trim can leave a node whose entries are all deleted, and such a node is not saved.
    assert!(
        loaded.radix_node_count() == stream.radix_node_count() || loaded.node_count() < stream.node_count()
    );
    assert_eq!(rows(&loaded), model);
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn behaves_like_a_sorted_vec(ops in prop::collection::vec(op(), 1..60)) {
        let limits = tight();
        let (mut stream, mut model, mut seen) = (StreamValue::new(), Vec::<Row>::new(), Vec::new());
        for op in ops {
            match op {
                Op::Append(new_id, now_ms, fields) => {
                    let last = stream.metadata().last_id;
                    let expected = stream.resolve(new_id, now_ms);
                    prop_assert_eq!(stream.append(new_id, &fields, now_ms, &limits), expected);
                    if let Ok(id) = expected {
                        prop_assert!(id > last);
                        model.push((id, fields));
                        seen.push(id);
                    }
                }
                Op::Delete(ids) => {
                    let before = model.len();
                    model.retain(|row| !ids.contains(&row.0));
                    prop_assert_eq!(stream.delete_all(&ids), before - model.len());
                }
                Op::Trim(trim) => {
                    let removed = stream.trim(&trim) as usize;
                    let exact = match trim.to {
                        TrimStrategy::MaxLen(max) => model.len().saturating_sub(max as usize),
                        TrimStrategy::MinId(min) => model.iter().filter(|row| row.0 < min).count(),
                    };
                    if trim.approximate {
                        prop_assert!(removed <= exact && (trim.limit == 0 || removed as u64 <= trim.limit));
                    } else {
                        prop_assert_eq!(removed, exact);
                    }
                    model.drain(..removed);
                }
            }
            check(&stream, &model, &seen);
        }
    }

    #[test]
    fn mutated_nodes_never_panic(rows in prop::collection::vec(fields(), 1..6), changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let mut stream = StreamValue::new();
        for fields in &rows {
            stream.append(XaddIdSpec::Auto, fields, 5, &EncodingLimits::default()).unwrap();
        }
        let mut bytes = stream.nodes().next().unwrap().1.as_bytes().to_vec();
        for (at, byte) in changes {
            let index = at.index(bytes.len());
            bytes[index] = byte;
        }
        // Either of the two checks can fail.
        let stream = StreamNode::from_bytes(bytes).and_then(|node| StreamValue::from_nodes([(id(5, 0), node)], id(9, 9), None));
        if let Ok(mut stream) = stream {
            let ids: Vec<_> = rows_in(&stream, StreamId::MIN, StreamId::MAX).into_iter().map(|row| row.0).collect();
            let _ = stream.append(XaddIdSpec::Auto, &[("f", "v")], 50, &EncodingLimits::default());
            stream.delete_all(&ids);
            stream.trim(&TrimOptions::exact(TrimStrategy::MaxLen(0)));
        }
    }
}

#[test]
fn nodes_are_limited_by_entries_and_bytes() {
    let limits = EncodingLimits::default();
    let mut stream = StreamValue::new();
    for ms in 1..=250 {
        stream.append(XaddIdSpec::Exact(id(ms, 0)), &[("field", "value")], 0, &limits).unwrap();
    }
    assert_eq!(stream.node_count(), 3);
    let value = "x".repeat(1500);
    for _ in 0..4 {
        stream.append(XaddIdSpec::Auto, &[("field", &value)], 1000, &limits).unwrap();
    }
    assert_eq!(stream.node_count(), 4);
    assert_eq!(stream.trim(&TrimOptions::approximate(TrimStrategy::MaxLen(60), None, &limits)), 100);
    assert_eq!(stream.trim(&TrimOptions::approximate(TrimStrategy::MaxLen(60), Some(50), &limits)), 0);
    assert_eq!(stream.first_id_with_deleted(), id(101, 0));
}

#[test]
fn invalid_new_ids() {
    let limits = EncodingLimits::default();
    let mut stream = StreamValue::new();
    let mut add = |new_id, now_ms| stream.append(new_id, &[("f", "v")], now_ms, &limits);
    assert_eq!(add(XaddIdSpec::Exact(StreamId::MIN), 0), Err(AppendError::Zero));
    assert_eq!(add(XaddIdSpec::AutoSeq(0), 0), Ok(id(0, 1)));
    assert_eq!(add(XaddIdSpec::Auto, 0), Ok(id(0, 2)));
    assert_eq!(add(XaddIdSpec::Auto, 7), Ok(id(7, 0)));
    assert_eq!(add(XaddIdSpec::Auto, 3), Ok(id(7, 1)));
    assert_eq!(add(XaddIdSpec::AutoSeq(6), 9), Err(AppendError::NotGreater));
    assert_eq!(add(XaddIdSpec::Exact(id(7, 1)), 9), Err(AppendError::NotGreater));
    assert_eq!(add(XaddIdSpec::Exact(id(8, u64::MAX)), 9), Ok(id(8, u64::MAX)));
    assert_eq!(add(XaddIdSpec::AutoSeq(8), 9), Err(AppendError::NotGreater));
    assert_eq!(add(XaddIdSpec::Auto, 2), Ok(id(9, 0)));
    assert_eq!(add(XaddIdSpec::Exact(StreamId::MAX), 9), Ok(StreamId::MAX));
    assert_eq!(add(XaddIdSpec::Auto, 9), Err(AppendError::Exhausted));
}

#[test]
fn setting_the_last_id() {
    let mut stream = StreamValue::new();
    for ms in 1..=3 {
        stream.append(XaddIdSpec::Exact(id(ms, 0)), &[("f", "v")], 0, &EncodingLimits::default()).unwrap();
    }
    stream.delete_all(&[id(3, 0)]);
    assert_eq!(stream.set_id(id(2, 5), None, None), Err(SetIdError::BelowMaxDeleted));
    assert_eq!(stream.set_id(id(9, 0), Some(1), None), Err(SetIdError::AddedBelowLen));
    assert_eq!(stream.set_id(id(9, 0), Some(20), Some(id(4, 0))), Ok(true));
    let metadata = stream.metadata();
    assert_eq!((metadata.last_id, metadata.entries_added, metadata.max_deleted_id), (id(9, 0), 20, id(4, 0)));
    assert_eq!(stream.append(XaddIdSpec::Auto, &[("f", "v")], 5, &EncodingLimits::default()), Ok(id(9, 1)));
}

#[test]
fn entries_before_a_future_last_id_are_no_lag() {
    let mut stream = StreamValue::new();
    assert!(stream.create_group(b"g", StreamId::MIN, None) && stream.advance_group(b"g", id(1, 0)));
    for ms in 1..=3 {
        stream.append(XaddIdSpec::Exact(id(ms, 0)), &[("f", "v")], 0, &EncodingLimits::default()).unwrap();
    }
    assert_eq!(stream.lag(stream.group(b"g").unwrap()), Some(2));
}

/// Returns a stream with five entries, 1-0 to 5-0, a group, and two consumers.
fn with_group() -> StreamValue {
    let mut stream = StreamValue::new();
    for ms in 1..=5 {
        stream.append(XaddIdSpec::Exact(id(ms, 0)), &[("f", "v")], 0, &tight()).unwrap();
    }
    assert!(stream.create_group(b"g", StreamId::MIN, Some(0)));
    assert!(!stream.create_group(b"g", StreamId::MIN, None));
    let group = stream.group_mut(b"g").unwrap();
    assert!(group.create_consumer(b"alice", 10) && group.create_consumer(b"bob", 10));
    assert!(!group.create_consumer(b"bob", 11) && !group.touch_consumer(b"bob", 12));
    stream
}

fn pending(stream: &StreamValue) -> Vec<(u64, String, i64, u64)> {
    let group = stream.group(b"g").unwrap();
    let all = group.pending_in(StreamId::MIN..=StreamId::MAX);
    let owner = |pending| String::from_utf8(group.owner(pending).to_vec()).unwrap();
    all.map(|(id, pending)| (id.ms, owner(pending), pending.delivery_time_ms, pending.delivery_count))
        .collect()
}

fn delivered(stream: &mut StreamValue, consumer: &str, count: usize, ack: bool, now_ms: i64) -> Vec<u64> {
    let mut ids = Vec::new();
    let visit = |entry: &StreamEntry<'_>| {
        ids.push(entry.id.ms);
        true
    };
    stream.deliver(b"g", consumer.as_bytes(), count, ack, now_ms, visit).unwrap();
    ids
}

#[test]
fn delivery_and_acknowledgement() {
    let mut stream = with_group();
    assert_eq!(delivered(&mut stream, "alice", 2, true, 100), [1, 2]);
    assert_eq!(delivered(&mut stream, "bob", 1, true, 200), [3]);
    let expected = [(1, "alice", 100, 1), (2, "alice", 100, 1), (3, "bob", 200, 1)];
    assert_eq!(pending(&stream), expected.map(|(id, name, time, count)| (id, name.to_string(), time, count)));

    let group = stream.group(b"g").unwrap();
    assert_eq!((group.last_id(), group.entries_read()), (id(3, 0), Some(3)));
    assert_eq!((group.pending_len(), group.pending_edges()), (3, Some((id(1, 0), id(3, 0)))));
    assert_eq!(stream.lag(group), Some(2));
    let alice = group.consumer(b"alice").unwrap();
    assert_eq!((alice.pending_len(), alice.active_time_ms), (2, Some(100)));
    let of_alice = group.pending_of(alice, id(2, 0)..=StreamId::MAX);
    assert_eq!(of_alice.map(|(id, _)| id.ms).collect::<Vec<_>>(), [2]);

    assert_eq!(delivered(&mut stream, "bob", 0, false, 300), [4, 5]);
    assert_eq!(stream.group(b"g").unwrap().pending_len(), 3);
    assert_eq!(delivered(&mut stream, "bob", 0, true, 300), [0; 0]);

    let group = stream.group_mut(b"g").unwrap();
    assert!(group.acknowledge(id(1, 0)) && !group.acknowledge(id(1, 0)) && !group.acknowledge(id(4, 0)));
    assert_eq!(group.remove_consumer(b"alice"), Some(1));
    assert_eq!(group.remove_consumer(b"alice"), None);
    assert_eq!(group.pending_len(), 1);
    assert!(stream.destroy_group(b"g") && !stream.destroy_group(b"g"));
}

#[test]
fn entries_are_reassigned_after_setid_to_an_earlier_id() {
    let mut stream = with_group();
    delivered(&mut stream, "alice", 0, true, 100);
    stream.group_mut(b"g").unwrap().set_id(id(3, 0), None);
    assert_eq!(delivered(&mut stream, "bob", 1, true, 200), [4]);
    let group = stream.group(b"g").unwrap();
    assert_eq!(group.consumer(b"alice").unwrap().pending_len(), 4);
    assert_eq!(group.consumer(b"bob").unwrap().pending_ids().collect::<Vec<_>>(), [id(4, 0)]);
    assert_eq!(group.entries_read(), None, "unknown in the middle of the stream");
}

#[test]
fn delivering_again() {
    let mut stream = with_group();
    delivered(&mut stream, "alice", 3, true, 100);
    stream.delete_all(&[id(2, 0)]);
    let mut seen = Vec::new();
    let mut again = |stream: &mut StreamValue, after, count| {
        seen.clear();
        let visit = |id: StreamId, entry: Option<&StreamEntry<'_>>| {
            seen.push((id.ms, entry.is_some()));
            true
        };
        stream.deliver_again(b"g", b"alice", after, count, 500, visit).unwrap();
        seen.clone()
    };
    assert_eq!(again(&mut stream, StreamId::MIN, 0), [(1, true), (2, false), (3, true)]);
    assert_eq!(again(&mut stream, id(1, 0), 1), [(2, false)]);
    let counts: Vec<_> = pending(&stream).into_iter().map(|(_, _, time, count)| (time, count)).collect();
    assert_eq!(counts, [(500, 2), (100, 1), (500, 2)]);
    assert_eq!(stream.deliver_again(b"g", b"nobody", StreamId::MIN, 0, 0, |_, _| true), None);
}

#[test]
fn claiming() {
    let mut stream = with_group();
    delivered(&mut stream, "alice", 2, true, 100);
    let claim = |stream: &mut StreamValue, ms, claim: ClaimOptions| {
        stream.claim(b"g", b"bob", id(ms, 0), &ClaimOptions { delivery_time_ms: 900, ..claim }, 1000).unwrap()
    };
    let taken = |delivery_count| ClaimOutcome::Taken { delivery_time_ms: 900, delivery_count };
    let plain = ClaimOptions::default();
    assert_eq!(claim(&mut stream, 1, ClaimOptions { min_idle_ms: 901, ..plain }), ClaimOutcome::Left);
    assert_eq!(claim(&mut stream, 1, ClaimOptions { min_idle_ms: 900, ..plain }), taken(2));
    assert_eq!(claim(&mut stream, 1, ClaimOptions { just_id: true, ..plain }), taken(2));
    assert_eq!(claim(&mut stream, 1, ClaimOptions { delivery_count: Some(9), ..plain }), taken(9));
    assert_eq!(claim(&mut stream, 4, plain), ClaimOutcome::Left);
    assert_eq!(claim(&mut stream, 4, ClaimOptions { force: true, ..plain }), taken(2));
    assert_eq!(claim(&mut stream, 9, ClaimOptions { force: true, ..plain }), ClaimOutcome::Left);
    stream.delete_all(&[id(2, 0)]);
    let gone = DeletedEntry { owner: Some(b"alice".to_vec()), delivery_time_ms: 100, delivery_count: 1 };
    assert_eq!(
        claim(&mut stream, 2, ClaimOptions { min_idle_ms: 5000, ..plain }),
        ClaimOutcome::DeletedEntry(gone)
    );
    let owners: Vec<_> = pending(&stream).into_iter().map(|(id, owner, ..)| (id, owner)).collect();
    assert_eq!(owners, [(1, "bob".to_string()), (4, "bob".to_string())]);
    assert_eq!(stream.group(b"g").unwrap().consumer(b"alice").unwrap().pending_len(), 0);
}

#[test]
fn claiming_idle_entries() {
    let mut stream = with_group();
    delivered(&mut stream, "alice", 0, true, 100);
    stream.delete_all(&[id(2, 0)]);
    let how = AutoClaimOptions { start: StreamId::MIN, min_idle_ms: 50, count: 3, just_id: false };
    let claimed = stream.claim_idle(b"g", b"bob", &how, 200).unwrap();
    assert_eq!(claimed.entries.iter().map(|(id, _)| id.ms).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(matches!(claimed.entries[1].1, ClaimOutcome::DeletedEntry(_)));
    assert_eq!(claimed.next, id(4, 0));
    // The remaining entries are claimed now. The others are not idle.
    let claimed = stream.claim_idle(b"g", b"bob", &how, 201).unwrap();
    assert_eq!(claimed.entries.iter().map(|(id, _)| id.ms).collect::<Vec<_>>(), [4, 5]);
    assert_eq!(claimed.next, StreamId::MIN);
}

#[test]
fn lag_is_returned_only_if_it_is_known() {
    let mut stream = with_group();
    let lag = |stream: &StreamValue| stream.lag(stream.group(b"g").unwrap());
    assert_eq!(lag(&stream), Some(5));
    delivered(&mut stream, "alice", 2, true, 0);
    stream.delete_all(&[id(4, 0)]);
    assert_eq!(lag(&stream), None);
    delivered(&mut stream, "alice", 0, true, 0);
    assert_eq!(lag(&stream), Some(0));
    stream.trim(&TrimOptions::exact(TrimStrategy::MaxLen(0)));
    assert_eq!(stream.entries_added_up_to(id(1, 0)), Some(5));
}

#[test]
fn loading_a_group() {
    let mut loader = GroupLoader::new(id(3, 0), Some(2));
    assert_eq!(loader.pending(id(1, 0), 100, 3), Ok(()));
    assert_eq!(loader.pending(id(1, 0), 100, 3), Err(GroupLoadError::DuplicateEntry));
    assert_eq!(loader.pending(id(2, 0), 100, 3), Ok(()));
    let alice = loader.consumer(b"alice", 7, Some(8)).unwrap();
    assert_eq!(loader.consumer(b"alice", 7, None), Err(GroupLoadError::DuplicateConsumer));
    assert_eq!(loader.owned(alice, id(1, 0)), Ok(()));
    assert_eq!(loader.owned(alice, id(1, 0)), Err(GroupLoadError::DuplicateEntry));
    assert_eq!(loader.owned(alice, id(9, 0)), Err(GroupLoadError::UnknownEntry));
    assert_eq!(loader.owned(alice, id(2, 0)), Ok(()));
    let group = loader.finish().unwrap();
    assert_eq!(group.pending(id(1, 0)).map(|pending| pending.delivery_count), Some(3));
    assert_eq!(group.consumer(b"alice").unwrap().pending_len(), 2);

    let mut loader = GroupLoader::new(StreamId::MIN, None);
    loader.pending(id(1, 0), 0, 1).unwrap();
    assert_eq!(loader.finish().err(), Some(GroupLoadError::Unowned));
}

#[test]
fn pending_entries_are_shared_with_a_clone_and_otherwise_moved_by_defragmentation() {
    let mut stream = StreamValue::new();
    for _ in 0..5_000 {
        stream.append(XaddIdSpec::Auto, &[("f", "v")], 1, &EncodingLimits::default()).unwrap();
    }
    for name in [b"a", b"b"] {
        stream.create_group(name, StreamId::MIN, None);
        stream.group_mut(name).unwrap().create_consumer(b"consumer", 0);
        stream.deliver(name, b"consumer", 0, true, 0, |_| true).unwrap();
    }
    let addresses = |stream: &StreamValue| -> Vec<*const PendingEntry> {
        let all = stream.groups().flat_map(|(_, group)| group.pending_in(StreamId::MIN..=StreamId::MAX));
        all.map(|(_, pending)| std::ptr::from_ref(pending)).collect()
    };
    let moved_since = |before: Vec<_>, stream: &StreamValue| {
        before.into_iter().zip(addresses(stream)).filter(|(old, new)| old != new).count()
    };
    let snapshot = stream.clone();
    stream.group_mut(b"a").unwrap().deliver_again(StreamId::new(1, 2_500), 7);
    assert!((1..100).contains(&moved_since(addresses(&snapshot), &stream)));
    drop(snapshot);
    let (mut from, mut moved) = (Some(crate::defragmenter::DefragResumePoint::default()), 0);
    while let Some(bookmark) = from {
        let before = addresses(&stream);
        from =
            Defragmenter::new(|_| true, 300).value(bookmark, |defragmenter| stream.defragment(defragmenter));
        let in_step = moved_since(before, &stream);
        assert!(in_step < 3_000, "{in_step}");
        moved += in_step;
    }
    assert_eq!(moved, 10_000);
}

#[test]
fn a_new_entry_does_not_copy_the_full_node_of_a_snapshot() {
    let mut stream = StreamValue::new();
    stream
        .append(XaddIdSpec::Exact(id(1, 0)), &[(b"f", vec![b'x'; 100_000])], 0, &EncodingLimits::default())
        .unwrap();
    let snapshot = stream.clone();
    stream.append(XaddIdSpec::Exact(id(2, 0)), &[(b"f", b"1")], 0, &EncodingLimits::default()).unwrap();
    assert!(snapshot.unshared_bytes() < 10_000, "{}", snapshot.unshared_bytes());
}

#[test]
fn consumers_keep_their_entries_when_others_are_removed() {
    let mut group = ConsumerGroup::new(StreamId::MIN, None);
    let (name, id) = (|n: u64| n.to_string().into_bytes(), |n: u64| StreamId::new(n, 0));
    for n in 0..500 {
        group.create_consumer(&name(n), 0);
        group.assign(id(n), group.id_of(&name(n)).unwrap(), 0, 1);
    }
    let full_bytes = group.memory_bytes();
    (0..500).filter(|n| n % 50 != 49).for_each(|n| assert_eq!(group.remove_consumer(&name(n)), Some(1)));
    assert!(group.memory_bytes() < full_bytes / 25, "{} of {full_bytes}", group.memory_bytes());
    for n in (49..500).step_by(50) {
        assert_eq!(group.owner(group.pending(id(n)).unwrap()), name(n));
        assert!(group.acknowledge(id(n)));
        assert_eq!(group.consumer(&name(n)).map(Consumer::pending_len), Some(0));
    }
}

// ---- Compression -----------------------------------------------------------------------------------------

/// Returns the fields of an entry, which are mostly compressible.
fn event(rng: &mut fastrand::Rng) -> Vec<(Vec<u8>, Vec<u8>)> {
    let value = match rng.u8(..100) {
        0 => vec![b'x'; rng.usize(65_400..65_600)],
        1..8 => std::iter::repeat_with(|| rng.u8(..)).take(600).collect(),
        _ => format!("order {} was placed; ", rng.u8(..)).repeat(rng.usize(..8)).into_bytes(),
    };
    let name = if rng.u8(..10) == 0 { "other" } else { "text" };
    vec![(name.into(), value), (b"number".to_vec(), rng.i32(..).to_string().into_bytes())]
}

/// Checks that exactly the interior nodes are compressed, if they shrink enough, and to the same size as after loading.
/// Returns how many are.
fn check_compression(stream: &StreamValue) -> usize {
    let nodes = &stream.inner.nodes;
    for (index, node) in nodes.values().enumerate() {
        let loaded = StreamNode::from_bytes(node.to_listpack().into_bytes()).unwrap();
        let expected = loaded.compressed().filter(|_| index > 0 && index + 1 < nodes.len());
        assert_eq!(node.is_compressed(), expected.is_some(), "node {index}");
        assert!(expected.is_none_or(|expected| expected.memory_bytes() == node.memory_bytes()));
    }
    nodes.values().filter(|node| node.is_compressed()).count()
}

/// Applies a random command, and returns a description of its result.
fn random_command(stream: &mut StreamValue, mut rng: fastrand::Rng, limits: &EncodingLimits) -> String {
    let StreamMetadata { first_id, last_id, len, .. } = *stream.metadata();
    let near = id(rng.u64(first_id.ms..=last_id.ms), rng.u64(..2));
    let to = match rng.bool() {
        true => TrimStrategy::MaxLen(len.saturating_sub(rng.u64(..30))),
        false => TrimStrategy::MinId(id(first_id.ms + rng.u64(..20), rng.u64(..2))),
    };
    let trim = TrimOptions { to, approximate: rng.bool(), limit: 0 };
    let (count, mut seen) = (rng.usize(1..20), Vec::new());
    let mut note = |entry: &StreamEntry<'_>| {
        seen.push(row(entry));
        true
    };
    let result = match rng.u8(..100) {
        0..75 => {
            let now_ms = last_id.ms + rng.u64(..2);
            format!("{:?}", stream.append(XaddIdSpec::Auto, &event(&mut rng), now_ms, limits))
        }
        75..83 => stream.delete_all(&[near]).to_string(),
        83..86 => {
            // Empty whole nodes, at either end or in the middle.
            let ms = [first_id.ms, near.ms, last_id.ms.saturating_sub(4)][rng.usize(..3)];
            let ids = Vec::from_iter(rows_in(stream, id(ms, 0), id(ms + 5, 0)).into_iter().map(|row| row.0));
            stream.delete_all(&ids).to_string()
        }
        86 => stream.trim(&trim).to_string(),
        87 => format!("{:?}", stream.trim_with(&trim, ReferencePolicy::Respect)),
        88 => format!("{:?}", stream.trim_with(&trim, ReferencePolicy::Delete)),
        89..92 => format!("{:?}", stream.deliver(b"g", b"c", count, rng.bool(), 1, note).unwrap().last_id()),
        92..94 => format!("{:?}", stream.deliver_idle((b"g", b"c"), 9, count, 2, |entry, _| note(entry))),
        94..96 => {
            let visit = |_, entry: Option<&StreamEntry<'_>>| entry.is_none_or(&mut note);
            format!("{:?}", stream.deliver_again(b"g", b"c", near, count, 3, visit))
        }
        96..98 => {
            let how = AutoClaimOptions { start: near, min_idle_ms: 0, count, just_id: false };
            format!("{:?}", stream.claim_idle(b"g", b"c", &how, 4))
        }
        _ => stream.group_mut(b"g").unwrap().acknowledge(near).to_string(),
    };
    format!("{result} {seen:?} {:?}", stream.metadata())
}

#[test]
fn a_compressed_stream_behaves_like_a_plain_one() {
    let mut compressed_nodes = 0;
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let plain_limits = EncodingLimits { stream_node_max_entries: rng.usize(1..20), ..tight() };
        let limits = EncodingLimits { compresses_streams: true, ..plain_limits };
        let mut plain = StreamValue::new();
        plain.create_group(b"g", StreamId::MIN, None);
        plain.group_mut(b"g").unwrap().create_consumer(b"c", 0);
        let mut stream = plain.clone();
        let mut snapshot = (stream.clone(), Vec::new());
        for step in 1..=600 {
            let command = rng.fork();
            let expected = random_command(&mut plain, command.clone(), &plain_limits);
            assert!(random_command(&mut stream, command, &limits) == expected, "seed {seed}, step {step}");
            if step % 50 == 0 {
                let model = rows(&plain);
                let ids = Vec::from_iter((0..10).map(|_| id(rng.u64(..=plain.metadata().last_id.ms), 0)));
                check(&stream, &model, &ids);
                assert!(stream.nodes().map(as_saved).eq(plain.nodes().map(as_saved)), "seed {seed}");
                assert!(rows(&snapshot.0) == snapshot.1, "seed {seed}");
                compressed_nodes += check_compression(&stream);
                snapshot = (stream.clone(), model);
            }
        }
    }
    assert!(compressed_nodes > 1000, "{compressed_nodes}");
}

fn as_saved((master, pack): (StreamId, Listpack)) -> (StreamId, Vec<u8>) {
    (master, pack.into_bytes())
}

#[test]
fn an_existing_stream_is_compressed_in_steps_unless_it_is_shared() {
    let (mut rng, mut stream) = (fastrand::Rng::with_seed(1), StreamValue::new());
    for ms in 1..400 {
        stream.append(XaddIdSpec::Auto, &event(&mut rng), ms, &tight()).unwrap();
    }
    stream.delete_all(&[id(100, 0), id(201, 0)]);
    let (model, clone) = (rows(&stream), stream.clone());
    let progress = stream.compress(StreamId::MIN, usize::MAX);
    assert_eq!((progress.has_skipped, progress.freed_bytes), (true, 0));
    drop(clone);
    let (plain_bytes, mut freed_bytes) = (stream.unshared_bytes(), 0);
    let (mut from, mut steps) = (Some(StreamId::MIN), 0);
    while let Some(progress) = from.map(|from| stream.compress(from, 2000)) {
        (from, steps, freed_bytes) = (progress.next, steps + 1, freed_bytes + progress.freed_bytes);
    }
    assert!(steps > 10 && check_compression(&stream) > 50);
    assert_eq!(stream.unshared_bytes(), plain_bytes - freed_bytes);
    assert!(rows(&stream) == model);
}
