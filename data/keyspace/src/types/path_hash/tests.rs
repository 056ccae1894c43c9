use super::*;
use crate::defragmenter::DefragResumePoint;
use crate::types::EncodingLimits;
use fastrand::Rng;
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Returns a path that shares a prefix with many others. Some of its labels are long.
fn random_path(rng: &mut Rng) -> Vec<u8> {
    const PARTS: [&[u8]; 6] = [b"a", b"b", b"\0", b"\xff", b"a long part of a path", b"a long part, too"];
    let mut path = Vec::from_iter((0..rng.usize(..5)).flat_map(|_| PARTS[rng.usize(..6)]).copied());
    path.truncate(path.len().saturating_sub(rng.usize(..2)));
    path
}

fn contents(fields: &HashValue) -> BTreeMap<Vec<u8>, Vec<u8>> {
    fields.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect()
}

fn check(value: &PathHashValue, model: &Model) {
    assert!(value.iter().map(|(path, fields)| (path, contents(fields))).eq(model.clone()));
    assert_eq!((value.len(), value.0.bytes.get()), (model.len(), value.0.root.count_bytes().get()));
    let mut unvisited = Vec::from_iter((!model.is_empty()).then_some(&value.0.root));
    while let Some(node) = unvisited.pop() {
        let below: usize = node.children().iter().map(Node::paths).sum();
        assert_eq!(node.paths(), below + usize::from(node.fields.get().is_some()));
        assert!(node.fields.get().is_some() || node.children().len() > 1);
        assert_eq!(node.children.is_none(), node.children().is_empty());
        unvisited.extend(node.children());
    }
}

fn check_reads(value: &PathHashValue, model: &Model, path: &[u8]) {
    assert_eq!(value.get(path).map(contents).as_ref(), model.get(path));
    assert_eq!(value.count(path), model.keys().filter(|known| known.starts_with(path)).count());
    let prefixes = model.keys().filter(|known| path.starts_with(known)).map(Vec::len);
    assert!(value.prefixes_of(path).map(|(len, _)| len).eq(prefixes));
    let (mut cursor, mut expected) = (value.paths_from(path), model.range(path.to_vec()..));
    for _ in 0..5 {
        assert_eq!(cursor.advance().map(|(path, _)| path), expected.next().map(|(path, _)| &path[..]));
    }
}

#[test]
fn behaves_like_a_sorted_map_and_leaves_its_clones_unchanged() {
    let limits = &EncodingLimits { hash_max_listpack_entries: 3, ..EncodingLimits::default() };
    for seed in 0..20 {
        let (rng, mut value, mut model) = (&mut Rng::with_seed(seed), PathHashValue::default(), Model::new());
        let mut snapshot = (value.clone(), model.clone());
        for step in 0..1000 {
            let (path, name) = (random_path(rng), vec![rng.u8(..6)]);
            match rng.u64(..20 + seed) {
                0 => {
                    let removed = model.extract_if(.., |known, _| known.starts_with(&path)).count();
                    assert_eq!(value.split_off(&path).map_or(0, |part| part.len()), removed, "seed {seed}");
                }
                1..6 => assert_eq!(value.remove(&path), model.remove(&path).is_some(), "seed {seed}"),
                6..12 => {
                    let exists = model.get_mut(&path).is_some_and(|fields| fields.remove(&name).is_some());
                    model.retain(|_, fields| !fields.is_empty());
                    assert_eq!(value.change(&path, |fields| fields.remove(&name)), exists, "seed {seed}");
                }
                _ => {
                    let text = vec![b'v'; [0, 3, 600][rng.usize(..3)]];
                    let is_new = value.change(&path, |fields| fields.set(&name, &text, limits));
                    assert_eq!(is_new, model.entry(path).or_default().insert(name, text).is_none());
                }
            }
            check_reads(&value, &model, &random_path(rng));
            if step % 25 == 0 {
                check(&value, &model);
                check(&snapshot.0, &snapshot.1);
                snapshot = (value.clone(), model.clone());
            }
        }
    }
}

fn set(value: &mut PathHashValue, path: &[u8], name: &[u8]) {
    value.change(path, |fields| fields.set(name, b"value", &EncodingLimits::default()));
}

#[test]
fn a_deep_tree_needs_little_stack_and_stores_each_prefix_once() {
    const DEPTH: usize = 2000;
    let run = || {
        let (mut value, path) = (PathHashValue::default(), [b'a'; DEPTH]);
        // Adding the longest path first splits the root each time, so no insertion descends.
        (1..=DEPTH).rev().for_each(|len| set(&mut value, &path[..len], b"f"));
        assert_eq!((value.prefixes_of(&path).count(), value.iter().count()), (DEPTH, DEPTH));
        assert!(value.memory_bytes() < 100 * DEPTH && value.unshared_bytes() == value.memory_bytes());
        let clone = value.clone();
        assert!(value.remove(&path));
        let defragment = |defragmenter: &mut Defragmenter| value.defragment(defragmenter);
        assert!(
            Defragmenter::new(|_| true, usize::MAX).value(DefragResumePoint::default(), defragment).is_none()
        );
        assert_eq!(value.split_off(b"aa").map(|part| part.len()), Some(DEPTH - 2));
        assert_eq!((value.len(), clone.len()), (1, DEPTH));
    };
    std::thread::Builder::new().stack_size(64 << 10).spawn(run).unwrap().join().unwrap();
}

#[test]
fn a_change_copies_only_a_part_of_a_large_value() {
    let mut value = PathHashValue::default();
    for number in (0..20_000).map(|number: u32| number.to_string()) {
        set(&mut value, number.as_bytes(), b"f");
        set(&mut value, b"1", number.as_bytes());
    }
    let clone = value.clone();
    set(&mut value, b"12345", b"new");
    set(&mut value, b"1", b"new");
    assert!(value.unshared_bytes() < clone.memory_bytes() / 20, "{} bytes", value.unshared_bytes());
}
