use super::*;
use crate::entry::NewValue;
use crate::object::{Object, TypedValue};
use crate::types::EncodingLimits;
use crate::types::hash::HashValue;
use crate::types::json::JsonValue;
use crate::types::list::{ListEnd, ListValue};
use crate::types::listpack::Element;
use crate::types::set::SetValue;
use crate::types::stream::{StreamId, StreamValue, XaddIdSpec};
use crate::types::zset::ZSetValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

const ALL: SparsePagePredicate = |_| true;

/// Returns a value of each type with `len` elements.
fn objects(len: usize) -> Vec<Object> {
    let limits = EncodingLimits { list_compress_depth: 2, ..EncodingLimits::default() };
    let (mut hash, mut timed, mut set) = (HashValue::new(), HashValue::new(), SetValue::new());
    let (mut zset, mut list, mut stream) = (ZSetValue::new(), ListValue::new(), StreamValue::new());
    let mut array = crate::types::array::ArrayValue::new();
    let mut paths = crate::types::path_hash::PathHashValue::new();
    for index in 0..len {
        let name = format!("element {index:040}").into_bytes();
        hash.set(&name, b"value", &limits);
        timed.set_expiring(&name, b"value", index as i64 % 7 - 3, &limits);
        set.insert(&name, &limits);
        array.set(3 * index as u64, Element::Bytes(&name));
        for path in [&name[..], b"element"] {
            paths.change(path, |fields| fields.set(&name, b"value", &limits));
        }
        zset.insert(&name, index as f64, &limits);
        list.push(ListEnd::Tail, &name, &limits);
        let id = XaddIdSpec::Exact(StreamId { ms: 1 + index as u64 / 300, seq: index as u64 });
        stream.append(id, &[(b"field", &name)], 0, &limits).unwrap();
    }
    stream.create_group(b"group", StreamId::MIN, None);
    stream.group_mut(b"group").unwrap().create_consumer(b"consumer", 0);
    // The strings differ between the documents. Equal ones would share a block, which is not moved.
    let members: Vec<_> =
        (0..len).map(|index| format!(r#""{index}":[{{"text":"{len}{index:0300}"}}]"#)).collect();
    let document =
        JsonValue::from(json::Value::parse(format!("{{{}}}", members.join(",")).as_bytes()).unwrap());
    let collections = [hash.into_object(), timed.into_object(), set.into_object(), zset.into_object()];
    collections
        .into_iter()
        .chain([
            list.into_object(),
            array.into_object(),
            paths.into_object(),
            stream.into_object(),
            document.into_object(),
            Object::string(vec![b's'; 2000]),
        ])
        .chain(sketches(len))
        .chain([vector_set(len / 10), time_series(len)])
        .collect()
}

fn parts<'a>(arrays: impl Iterator<Item = &'a crate::types::cells::CellArray>) -> Vec<&'a [u8]> {
    let parts = arrays.flat_map(|cells| cells.parts_from(0));
    parts.filter_map(|part| if let Cow::Borrowed(bytes) = part { Some(bytes) } else { None }).collect()
}

fn time_series(len: usize) -> Object {
    let mut series = series::TimeSeries::default();
    for time in 0..len as u64 {
        let sample = series::Sample { time, value: (time as f64).sqrt() };
        series.add(sample, series::DuplicatePolicy::Block, &mut series::Compaction::default()).unwrap();
    }
    crate::types::time_series::TimeSeriesValue::from(series).into_object()
}

fn vector_set(len: usize) -> Object {
    use crate::types::vector_set::{VectorFormat, VectorSetValue};
    let format = VectorFormat { dimensions: 2, ..VectorFormat::default() };
    let mut set = VectorSetValue::empty(format, 4, None);
    (0..len).for_each(|index| {
        _ = set.insert(&index.to_le_bytes(), &format.encode(&[index as f32, 50.0]).unwrap(), 4)
    });
    set.into_object()
}

fn sketches(len: usize) -> [Object; 3] {
    use crate::types::{count_min, cuckoo, top_k};
    let params = cuckoo::CuckooParams { bucket_size: 2, max_iterations: 20, expansion: 1 };
    let mut list =
        top_k::TopKValue::empty(top_k::TopKParams { k: 20, width: len as u32, depth: 2, decay: 0.9 });
    (0..len).for_each(|index| _ = list.add(index.to_string().as_bytes(), 1));
    [
        cuckoo::CuckooValue::empty(cuckoo::CuckooHeader::new(len as u64, params)).into_object(),
        count_min::CountMinValue::empty(count_min::CountMinShape {
            width: len as u32,
            depth: 2,
            ..Default::default()
        })
        .into_object(),
        list.into_object(),
    ]
}

fn elements(object: &Object) -> Vec<&[u8]> {
    let all: Vec<Element<'_>> = match object {
        Object::String(_) => vec![Element::Bytes(object.as_contiguous().unwrap())],
        Object::List(list) => list.stored(),
        Object::Set(set) => set.iter().collect(),
        Object::ZSet(zset) => zset.iter().map(|(member, _)| member).collect(),
        Object::Hash(hash) => hash.iter().map(|(field, _)| field).collect(),
        Object::Bloom(filter) => return parts(filter.layers().iter().map(|layer| layer.bitmap())),
        Object::Cuckoo(filter) => return parts(filter.tables().iter()),
        Object::CountMin(sketch) => return parts([sketch.cells()].into_iter()),
        Object::TopK(list) => {
            return list
                .heap()
                .filter_map(|item| item.name)
                .chain(parts([list.cells()].into_iter()))
                .collect();
        }
        Object::Array(array) => array.iter().map(|(_, value)| value).collect(),
        Object::PathHash(paths) => {
            paths.iter().flat_map(|(_, fields)| fields.iter().map(|(name, _)| name)).collect()
        }
        Object::VectorSet(set) => {
            return set.iter().flat_map(|it| [it.name(), it.vector().components]).collect();
        }
        Object::TimeSeries(series) => return series.samples.closed_bytes().collect(),
        Object::TDigest(_) => Vec::new(),
        Object::Json(document) => {
            let strings = json::Path::parse(b"$..*").unwrap().select(document.root());
            return strings.into_iter().filter_map(|value| value.as_str().map(str::as_bytes)).collect();
        }
        Object::Stream(stream) => stream.stored(),
    };
    all.into_iter()
        .filter_map(|element| if let Element::Bytes(bytes) = element { Some(bytes) } else { None })
        .collect()
}

fn insert(keyspace: &Keyspace, db: usize, key: &str, value: NewValue<'_>) {
    let key = key.as_bytes();
    keyspace.dbs()[db].lock_write(Slot::of(key)).upsert(key, value, Some(7)).0.set_access(9);
}

/// Small and large values of all types, and a slot whose table has several segments.
fn sample() -> Keyspace {
    let keyspace = Keyspace::new(3);
    for (index, object) in [objects(30), objects(3000)].concat().into_iter().enumerate() {
        insert(&keyspace, 0, &format!("object:{index}"), NewValue::Object(object));
    }
    (0..6000).for_each(|index| insert(&keyspace, 2, &format!("{{tag}}{index}"), NewValue::Str(b"short")));
    keyspace
}

/// Returns the text of each key, and the addresses of the key and its elements.
fn survey(keyspace: &Keyspace) -> BTreeMap<String, Vec<*const u8>> {
    let mut found = BTreeMap::new();
    for db in keyspace.dbs().iter() {
        for slot in keyspace.used_slots(&[db.index()]) {
            for entry in db.lock(slot).iter() {
                let elements = entry.object_arc().map(|object| elements(object)).unwrap_or_default();
                let addresses = elements.into_iter().chain([entry.key()]).map(<[u8]>::as_ptr).collect();
                found.insert(format!("{entry:?} {} {}", entry.access(), entry.memory_bytes()), addresses);
            }
        }
    }
    found
}

/// Runs a pass, and returns the tally of each step.
fn run(
    keyspace: &Keyspace,
    is_sparse: SparsePagePredicate,
    budget: usize,
    mut between_steps: impl FnMut(),
) -> Vec<DefragCounts> {
    let (mut pass, mut steps) = (DefragPass::default(), Vec::new());
    loop {
        let mut tally = DefragCounts::default();
        let progress = pass.step(keyspace, is_sparse, budget, &mut tally);
        steps.push(tally);
        if progress == DefragPassStatus::Complete {
            return steps;
        }
        between_steps();
    }
}

#[test]
fn everything_moves_in_short_steps_and_nothing_changes() {
    let keyspace = sample();
    for budget in [1, 100] {
        let before = survey(&keyspace);
        let steps = run(&keyspace, ALL, budget, || ());
        let after = survey(&keyspace);
        assert!(before.keys().eq(after.keys()));
        for ((text, old), new) in before.iter().zip(after.values()) {
            assert!(old.iter().zip(new).all(|(old, new)| old != new), "{text:.50}");
        }
        assert_eq!(steps.iter().map(|step| step.key_hits).sum::<u64>(), keyspace.len() as u64);
        assert!(steps.iter().all(|step| step.hits < 400));
    }
}

#[test]
fn blocks_in_full_pages_stay() {
    let keyspace = sample();
    let before = survey(&keyspace);
    assert!(run(&keyspace, |_| false, 1000, || ()).iter().all(|step| step.hits == 0));
    assert!(survey(&keyspace) == before);
}

#[test]
fn what_a_snapshot_refers_to_is_not_copied() {
    for object in objects(3000) {
        let keyspace = Keyspace::new(1);
        insert(&keyspace, 0, "key", NewValue::Object(object));
        let current =
            || keyspace.dbs()[0].lock(Slot::of(b"key")).get(b"key").unwrap().object_arc().unwrap().clone();
        let shared_part = |saved: &Object| {
            run(&keyspace, ALL, 100, || ());
            let (current, saved) = (current(), elements(saved));
            assert_eq!(elements(&current), saved);
            let shared =
                elements(&current).into_iter().zip(&saved).filter(|(a, b)| a.as_ptr() == b.as_ptr()).count();
            shared as f64 / saved.len() as f64
        };
        assert_eq!(shared_part(&current()), 1.0);
        // As after a write during a snapshot. The clone of a string, a small sorted set or a small sketch shares little.
        let clone = Object::clone(&current());
        assert!(
            shared_part(&clone) == 1.0
                || matches!(
                    clone,
                    Object::String(_)
                        | Object::ZSet(_)
                        | Object::Cuckoo(_)
                        | Object::CountMin(_)
                        | Object::TopK(_)
                )
        );
    }
}

#[test]
fn keys_may_change_between_steps() {
    const SEED: u64 = 5;
    let (keyspace, mut rng, values) =
        (sample(), fastrand::Rng::with_seed(SEED), [objects(30), objects(600)].concat());
    let mut changes = 0;
    run(&keyspace, ALL, 20, || {
        changes += 1;
        let key = format!("object:{}", rng.usize(..values.len()));
        match changes {
            ..30 => insert(&keyspace, 0, &key, NewValue::Object(values[rng.usize(..values.len())].clone())),
            30 => {
                drop(keyspace.dbs()[2].take_all());
                assert!(keyspace.swap(0, 2));
            }
            _ => {}
        }
    });
    assert_eq!(keyspace.len(), values.len(), "seed {SEED}");
}

#[test]
fn a_slot_that_stays_locked_is_left_out() {
    let keyspace = sample();
    let _script = keyspace.dbs()[2].lock(Slot::of(b"tag"));
    assert_eq!(
        run(&keyspace, ALL, 1000, || ()).iter().map(|step| step.key_hits).sum::<u64>(),
        2 * objects(30).len() as u64
    );
}
