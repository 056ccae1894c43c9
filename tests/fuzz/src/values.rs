//! Uses accepted values: reads them in all ways, changes them, and serializes them.

use crate::sketches;
use keyspace::intset::Intset;
use keyspace::listpack::{Element, Listpack};
use keyspace::types::EncodingLimits;
use keyspace::types::array::ArrayValue;
use keyspace::types::array::numbers::ElementNumber;
use keyspace::types::bloom::{BloomHeader, BloomValue, FilterFull};
use keyspace::types::hash::HashValue;
use keyspace::types::json::JsonValue;
use keyspace::types::list::{InsertSide, ListEnd, ListValue};
use keyspace::types::path_hash::PathHashValue;
use keyspace::types::set::SetValue;
use keyspace::types::stream::{StreamId, StreamValue, TrimOptions, TrimStrategy, XaddIdSpec};
use keyspace::types::time_series::TimeSeriesValue;
use keyspace::types::vector_set::VectorSetValue;
use keyspace::types::zset::ZSetValue;
use keyspace::{Object, ValueRef, ValueType};
use persistence::rdb::{DecodedValue, dump, restore};
use series::{Compaction, Direction, DuplicatePolicy, Sample};

/// The default limits of small encodings, or limits so low that many values exceed them.
pub fn limits(rng: &mut fastrand::Rng) -> EncodingLimits {
    match rng.bool() {
        true => EncodingLimits::default(),
        false => EncodingLimits {
            list_max_listpack_size: 3,
            list_plain_node_bytes: 40,
            hash_max_listpack_entries: 2,
            set_max_intset_entries: 2,
            set_max_listpack_entries: 3,
            zset_max_listpack_entries: 2,
            stream_node_max_entries: 3,
            ..EncodingLimits::default()
        },
    }
}

pub fn listpack(mut pack: Listpack, rng: &mut fastrand::Rng) {
    let elements: Vec<Vec<u8>> = pack.iter().map(|element| element.to_vec()).collect();
    assert_eq!(elements.len(), pack.len());
    let mut back = Vec::new();
    let mut pos = pack.last();
    while let Some(at) = pos {
        back.push(pack.at(at).to_vec());
        pos = pack.prev(at);
    }
    back.reverse();
    assert_eq!(back, elements, "the same elements backwards");
    if let Some(element) = elements.first() {
        assert_eq!(pack.find(element, 0), pack.first());
    }
    pack.push_back(b"tail");
    pack.push_front(b"head");
    if let Some(at) = pack.seek(rng.i64(0..=elements.len() as i64)) {
        pack.replace(at, Element::of(b"another one"));
        pack.insert_before(at, Element::Int(1 << 40));
    }
    pack.delete_range(rng.usize(..=elements.len()), 2);
    let node = keyspace::types::list::Node::packed(&pack);
    assert!(Listpack::from_bytes(node.to_bytes().into_owned()).unwrap().iter().eq(pack.iter()));
    let len = pack.len();
    assert_eq!(Listpack::from_bytes(pack.into_bytes()).map(|again| again.len()), Ok(len));
}

pub fn intset(mut ints: Intset, rng: &mut fastrand::Rng) {
    let members: Vec<i64> = ints.iter().collect();
    assert!(members.is_sorted());
    assert!(members.iter().all(|&member| ints.contains(member)));
    let new = rng.i64(..) >> rng.u32(..64);
    let was_there = ints.contains(new);
    assert_eq!(ints.insert(new), !was_there);
    assert!(ints.remove(new));
    if let Some(&member) = members.first() {
        ints.remove(member);
    }
    assert!(Intset::from_bytes(ints.as_bytes().to_vec()).is_ok() || ints.is_empty());
}

pub fn value(value: DecodedValue, rng: &mut fastrand::Rng, limits: &EncodingLimits) {
    round_trip(&value, limits);
    match value {
        DecodedValue::Object(Object::List(list)) => self::list(list, rng, limits),
        DecodedValue::Object(Object::Set(set)) => self::set(set, rng, limits),
        DecodedValue::Object(Object::ZSet(zset)) => self::zset(zset, rng, limits),
        DecodedValue::Object(Object::Hash(hash)) => self::hash(hash, rng, limits),
        DecodedValue::Object(Object::Stream(stream)) => self::stream(stream, limits),
        DecodedValue::Object(Object::Bloom(filter)) => bloom(filter),
        DecodedValue::Object(Object::Cuckoo(filter)) => sketches::cuckoo(filter, rng),
        DecodedValue::Object(Object::CountMin(sketch)) => sketches::count_min(sketch),
        DecodedValue::Object(Object::TopK(list)) => sketches::top_k(list),
        DecodedValue::Object(Object::TDigest(digest)) => sketches::t_digest(digest, rng),
        DecodedValue::Object(Object::Array(array)) => self::array(array, rng),
        DecodedValue::Object(Object::PathHash(paths)) => path_hash(paths),
        DecodedValue::Object(Object::VectorSet(set)) => vector_set(set),
        DecodedValue::Object(Object::TimeSeries(series)) => time_series(series),
        DecodedValue::Object(Object::Json(document)) => json(&document),
        DecodedValue::Int(_) | DecodedValue::Str(_) | DecodedValue::Object(Object::String(_)) => {}
    }
}

/// Continues, recomputes and reopens the buckets of the rules, whatever their saved state.
fn time_series(mut series: TimeSeriesValue) {
    let (last, mut compaction) = (series.samples.last().unwrap_or_default().time, Compaction::default());
    for time in [last.saturating_add(1), last / 2, last.saturating_add(1 << 40)] {
        series.rules().iter().for_each(|rule| _ = rule.latest());
        let _ = series.add(Sample { time, value: 1.5 }, DuplicatePolicy::Last, &mut compaction);
    }
    series.remove(last / 3..=u64::MAX, &mut compaction);
    assert_eq!(series.iter(0..=u64::MAX, Direction::Backward).count(), series.first_time_and_len().1);
}

/// Changes the graph in all ways, which relies on its links being consistent.
fn vector_set(mut set: VectorSetValue) {
    let vector = set.format().encode(&vec![1.0; set.format().dimensions]).expect("it is finite");
    let names = Vec::from_iter(set.iter().map(|member| member.name().to_vec()));
    set.insert(&names[0], &vector, 9);
    let len = names.len() + usize::from(set.insert(b"new", &vector, 9));
    assert!(names.iter().all(|name| set.remove(name)));
    assert_eq!(set.len(), len - names.len());
}

fn path_hash(mut paths: PathHashValue) {
    let names = Vec::from_iter(paths.iter().map(|(path, _)| path));
    assert!(names.is_sorted_by(|left, right| left < right));
    assert_eq!(paths.count(b""), names.len());
    assert!(names.iter().all(|path| paths.remove(path)));
    assert_eq!(paths.count(b""), 0);
}

fn array(mut array: ArrayValue, rng: &mut fastrand::Rng) {
    assert!(array.iter().map(|(index, _)| index).is_sorted_by(|left, right| left < right));
    assert!(array.iter().all(|(index, value)| array.get(index) == Some(value)));
    array
        .iter()
        .filter_map(|(_, value)| ElementNumber::of(value))
        .for_each(|it| _ = (it.text(), it.truncated()));
    assert_eq!(array.latest_places(usize::MAX).flatten().count(), array.len());
    array.fit_ring(rng.u64(1..20));
    assert_eq!(array.len(), array.remove(0..=u64::MAX));
}

/// Asserts that a filter keeps its header, and finds what it has accepted.
pub fn bloom(mut filter: BloomValue) {
    let header = filter.header();
    assert_eq!(BloomHeader::parse(&header).expect("the header is valid").allocate().header(), header);
    for item in [&b""[..], b"item", &header] {
        match filter.insert(item) {
            Ok(_) => assert!(filter.contains(item)),
            Err(FilterFull::NeedsLayer(shape)) if shape.bytes() < 1 << 16 => filter.grow(shape),
            Err(_) => assert!(!filter.contains(item)),
        }
    }
}

/// Asserts that the text of a document means the same document.
pub fn json(document: &JsonValue) {
    let text = document.to_text();
    let again = JsonValue::from(json::Value::parse_stored(&text).expect("the text is valid"));
    assert!(again.root() == document.root() && again.to_text() == text);
}

/// Asserts that the value can be dumped and restored.
fn round_trip(value: &DecodedValue, limits: &EncodingLimits) {
    let payload = dump(value_ref(value), true);
    let again =
        restore(&payload, limits).unwrap_or_else(|error| panic!("{value:?} cannot be restored: {error:?}"));
    assert_eq!(dump(value_ref(&again), true).len(), payload.len());
    // The keyspace stores values as entries.
    drop(again.into_entry(b"key", Some(1)));
}

fn value_ref(value: &DecodedValue) -> ValueRef<'_> {
    match value {
        DecodedValue::Int(value) => ValueRef::Int(*value),
        DecodedValue::Str(text) => ValueRef::String(text[..].into()),
        DecodedValue::Object(object) => ValueRef::of(object),
    }
}

fn list(mut list: ListValue, rng: &mut fastrand::Rng, limits: &EncodingLimits) {
    let len = list.len();
    assert_eq!(list.texts().count(), len);
    let some = rng.usize(..len) as i64;
    let element = list.texts().nth(some as usize).expect("the index is valid");
    assert!(list.get_with(-1, |_| ()) && !list.get_with(len as i64, |_| ()));
    assert!(list.insert(&element, InsertSide::Before, b"before", limits));
    list.push_all(ListEnd::Tail, &[&b"tail"[..], &[b'x'; 100]], limits);
    list.push(ListEnd::Head, b"head", limits);
    assert!(list.set(some, b"set", limits));
    list.remove(0, &element, limits);
    assert_eq!(
        list.pop(ListEnd::Head, limits).as_deref(),
        Some(if some != 0 { &b"head"[..] } else { b"set" })
    );
    let copy = DecodedValue::Object(Object::List(list.clone()));
    round_trip(&copy, limits);
    list.trim(1, -2, limits);
    while list.pop(ListEnd::Tail, limits).is_some() {}
    assert!(list.is_empty());
}

fn set(mut set: SetValue, rng: &mut fastrand::Rng, limits: &EncodingLimits) {
    let members: Vec<Vec<u8>> = set.iter().map(|member| member.to_vec()).collect();
    assert_eq!(members.len(), set.len());
    assert!(members.iter().all(|member| set.contains(member)), "every member is found");
    assert!(set.random(rng).is_some());
    assert_eq!(set.random_distinct(3, rng).len(), members.len().min(3));
    let mut seen = 0;
    let mut cursor = 0;
    loop {
        cursor = set.scan(cursor, |_| seen += 1);
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen, members.len());
    set.insert(b"a new member", limits);
    set.insert(b"77777", limits);
    round_trip(&DecodedValue::Object(Object::Set(set.clone())), limits);
    assert!(set.pop(0, rng).is_some());
    for member in &members {
        set.remove(member);
    }
    assert!(set.len() <= 2);
}

fn zset(mut zset: ZSetValue, rng: &mut fastrand::Rng, limits: &EncodingLimits) {
    let members: Vec<(Vec<u8>, f64)> = zset.iter().map(|(member, score)| (member.to_vec(), score)).collect();
    assert_eq!(members.len(), zset.len());
    assert!(members.is_sorted_by(|a, b| a.1 <= b.1), "sorted by score");
    for (member, score) in &members {
        assert_eq!(zset.score(member), Some(*score));
        assert!(zset.rank(member).is_some());
    }
    assert!(zset.random(rng).is_some());
    assert!(zset.by_rank(members.len()).is_none());
    zset.insert(b"a new member", 1.5, limits);
    zset.insert(&members[0].0, -7.0, limits);
    round_trip(&DecodedValue::Object(Object::ZSet(zset.clone())), limits);
    zset.remove_ranks(0..zset.len() / 2);
    for (member, _) in &members {
        zset.remove(member);
    }
    assert!(zset.len() <= 1);
}

fn hash(mut hash: HashValue, rng: &mut fastrand::Rng, limits: &EncodingLimits) {
    let fields: Vec<Vec<u8>> = hash.iter().map(|(name, _)| name.to_vec()).collect();
    assert_eq!(fields.len(), hash.len());
    assert!(fields.iter().all(|name| hash.get(name).is_some()), "every field is found");
    assert!(hash.stored().random(rng).is_some());
    hash.set(b"a new field", b"value", limits);
    hash.set(&fields[0], &[b'v'; 100], limits);
    round_trip(&DecodedValue::Object(Object::Hash(hash.clone())), limits);
    fields.iter().for_each(|name| assert!(hash.remove(name) || name == b"a new field"));
    assert!(hash.len() <= 1);
}

fn stream(mut stream: StreamValue, limits: &EncodingLimits) {
    let (mut ids, mut back) = (Vec::new(), Vec::new());
    stream.visit_all(|entry| {
        ids.push(entry.id);
        entry.fields().for_each(|(name, value)| drop((name.to_vec(), value.to_vec())));
    });
    assert_eq!(ids.len(), stream.len());
    stream.visit_range_back(StreamId::MIN, StreamId::MAX, |entry| {
        back.push(entry.id);
        true
    });
    back.reverse();
    assert_eq!(ids, back);
    for (_, group) in stream.groups() {
        let pending = group.pending_in(StreamId::MIN..=StreamId::MAX);
        let owners: Vec<&[u8]> = pending.map(|(_, pending)| group.owner(pending)).collect();
        assert_eq!(owners.len(), group.pending_len());
        let _lag = stream.lag(group);
        let owned: usize = group.consumers().map(|consumer| consumer.pending_len()).sum();
        assert_eq!(owned, group.pending_len());
    }
    // There is no next ID if the last one is the greatest possible.
    if let Ok(id) = stream.append(XaddIdSpec::Auto, &[(b"a", b"1")], 5, limits) {
        assert_eq!(stream.top_id(), Some(id));
    }
    round_trip(&DecodedValue::Object(Object::Stream(stream.clone())), limits);
    let names: Vec<Vec<u8>> = stream.groups().map(|(name, _)| name.to_vec()).collect();
    for name in names {
        let group = stream.group_mut(&name).expect("the group exists");
        let pending: Vec<StreamId> =
            group.pending_in(StreamId::MIN..=StreamId::MAX).map(|(id, _)| id).collect();
        pending.into_iter().for_each(|id| assert!(group.acknowledge(id)));
        assert!(stream.destroy_group(&name));
    }
    stream.trim(&TrimOptions::exact(TrimStrategy::MaxLen(ids.len() as u64 / 2)));
    stream.delete_all(&ids);
    assert!(stream.len() <= 1);
}
