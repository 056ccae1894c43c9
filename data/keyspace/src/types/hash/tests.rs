use super::*;
use crate::types::test_config;
use proptest::prelude::*;
use std::collections::BTreeMap as Model;

fn tight() -> EncodingLimits {
    EncodingLimits {
        hash_max_listpack_entries: 6,
        hash_max_listpack_value_bytes: 8,
        ..EncodingLimits::default()
    }
}

#[derive(Clone, Debug)]
enum Op {
    SetAll(Vec<(Vec<u8>, Vec<u8>)>),
    Remove(Vec<u8>),
}

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => (0i64..10).prop_map(|value| value.to_string().into_bytes()),
        3 => any::<i64>().prop_map(|value| value.to_string().into_bytes()[..].iter().take(8).copied().collect()),
        4 => "[a-c]{0,2}".prop_map(String::into_bytes),
        1 => (8usize..10).prop_map(|len| vec![b'x'; len]),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => prop::collection::vec((text(), text()), 1..4).prop_map(Op::SetAll),
        2 => text().prop_map(Op::Remove),
    ]
}

fn contents(hash: &HashValue) -> Model<Vec<u8>, Vec<u8>> {
    let all: Model<_, _> = hash.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
    assert_eq!(all.len(), hash.iter().count(), "a field was visited twice");
    all
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn behaves_like_a_map(ops in prop::collection::vec(op(), 1..60), seed: u64) {
        let limits = tight();
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut hash, mut model) = (HashValue::new(), Model::new());
        for op in ops {
            match op {
                Op::SetAll(fields) => {
                    let new = fields.iter().filter(|(name, value)| model.insert(name.clone(), value.clone()).is_none());
                    let new = new.count();
                    prop_assert_eq!(hash.set_all(&fields, &limits), new);
                }
                Op::Remove(name) => prop_assert_eq!(hash.remove(&name), model.remove(&name).is_some()),
            }
            let encoding = hash.encoding_name();
            hash.shrink();
            prop_assert_eq!(hash.encoding_name(), encoding);
            prop_assert_eq!(hash.len(), model.len());
            prop_assert_eq!(hash.is_empty(), model.is_empty());
            prop_assert_eq!(&contents(&hash), &model);
            for (name, value) in &model {
                prop_assert!(hash.get(name).is_some_and(|held| held.is(value)));
            }
            prop_assert!(!hash.contains(b"missing"));
            prop_assert_eq!(hash.stored().random(&mut rng).is_some(), !model.is_empty());
            for count in [0, 1, 3, 100] {
                let drawn = hash.stored().random_distinct(count, &mut rng);
                let names: Model<_, _> = drawn.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
                prop_assert_eq!(names.len(), count.min(model.len()));
                prop_assert!(names.iter().all(|(name, value)| model.get(name) == Some(value)));
            }
            let mut scanned = Model::new();
            let mut cursor = 0;
            loop {
                cursor = hash.stored().scan(cursor, |name, value| {
                    scanned.insert(name.to_vec(), value.to_vec());
                });
                if cursor == 0 {
                    break;
                }
            }
            prop_assert_eq!(&scanned, &model);
            if hash.is_empty() {
                hash = HashValue::new();
            }
        }
    }
}

#[test]
fn conversion_happens_at_the_limits() {
    let limits = EncodingLimits::default();
    let mut hash = HashValue::new();
    for index in 0..512 {
        assert!(hash.set(format!("f{index}").as_bytes(), &[b'v'; 64], &limits));
    }
    assert_eq!(hash.encoding_name(), "listpack");
    hash.set(b"one more", b"", &limits);
    assert_eq!(hash.encoding_name(), "hashtable");

    let mut hash = HashValue::new();
    hash.set(b"f", &[b'v'; 65], &limits);
    assert_eq!(hash.encoding_name(), "hashtable");

    // The number of arguments counts, even if they contain only one field.
    let mut hash = HashValue::new();
    assert_eq!(hash.set_all(&vec![("f", "v"); 513], &limits), 1);
    assert_eq!(hash.encoding_name(), "hashtable");
}

#[test]
fn a_small_hashtable_stays_flat_up_to_its_limits() {
    let limits = EncodingLimits::default();
    for expires in [false, true] {
        let mut hash = HashValue::new();
        (0..32).for_each(|name| assert!(hash.set(&[name], b"", &limits)));
        assert!(!expires || hash.expire_at(&[1], 5));
        // A replaced value does not count toward the limit, and its memory is released.
        for len in [1900, 1901, 100, 1] {
            hash.set(&[0], &vec![b'v'; len], &limits);
            hash.shrink();
            assert_eq!((hash.encoding_name(), hash.free_effort()), ("hashtable", 1));
            assert!(hash.memory_bytes() < len + 400);
        }
        for (name, len) in [(32, 1000), (0, 2000), (0, 3000)] {
            let mut grown = hash.clone();
            grown.set(&[name], &vec![b'v'; len], &limits);
            assert!(grown.free_effort() > 1);
            assert_eq!((check_live(grown.stored())[&vec![name]].len(), grown.expires()), (len, expires));
        }
    }
}

#[test]
fn loaded_listpacks_are_checked() {
    let limits = tight();
    let pack = |texts: &[&str]| {
        let mut pack = Listpack::new();
        texts.iter().for_each(|text| pack.push_back(text.as_bytes()));
        pack
    };
    assert!(HashValue::from_listpack(pack(&["a", "1", "b", "1"]), &limits).is_ok());
    for corrupt in [&["a", "1", "a", "2"][..], &["a"], &[]] {
        assert!(HashValue::from_listpack(pack(corrupt), &limits).is_err(), "{corrupt:?}");
    }
    let many: Vec<String> = (0..14).map(|index| index.to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(HashValue::from_listpack(pack(&many), &limits).unwrap().encoding_name(), "hashtable");
}

#[test]
fn memory_bytes_follows_changes() {
    let limits = tight();
    let mut hash = HashValue::new();
    for index in 0..1000 {
        hash.set(format!("field:{index}").as_bytes(), b"a value of some length", &limits);
    }
    let full = hash.memory_bytes();
    assert!(full > 1000 * 32);
    for index in 0..999 {
        hash.set(format!("field:{index}").as_bytes(), b"short", &limits);
        hash.remove(format!("field:{index}").as_bytes());
    }
    assert!(hash.memory_bytes() < full / 100, "{} of {full}", hash.memory_bytes());
}

/// Checks that all ways to read agree, and returns the fields.
fn check_live(live: LiveFields<'_>) -> Model<Vec<u8>, Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(1);
    let owned = |(name, value): FieldValuePair<'_>| (name.to_vec(), value.to_vec());
    let all: Model<_, _> = live.iter().map(owned).collect();
    assert_eq!((live.len(), live.iter().count()), (all.len(), all.len()));
    assert!(all.iter().all(|(name, value)| live.get(name).is_some_and(|held| held.is(value))));
    let (mut scanned, mut cursor) = (Vec::new(), None);
    while cursor != Some(0) {
        cursor = Some(live.scan(cursor.unwrap_or(0), |name, value| scanned.push(owned((name, value)))));
    }
    scanned.sort();
    assert!(scanned.into_iter().eq(all.clone()));
    for count in [1, 20, usize::MAX] {
        let drawn: Model<_, _> = live.random_distinct(count, &mut rng).into_iter().map(owned).collect();
        assert_eq!(drawn.len(), count.min(all.len()));
        assert!(drawn.keys().all(|name| all.contains_key(name)));
    }
    let drawn = live.random_with_repeats(50, &mut rng);
    assert_eq!(drawn.len(), if all.is_empty() { 0 } else { 50 });
    assert!(drawn.iter().all(|(name, _)| all.contains_key(&name.to_vec())));
    all
}

#[derive(Clone, Debug)]
enum TimedOp {
    Set(Vec<u8>, Vec<u8>),
    SetExpiring(Vec<u8>, Vec<u8>, i64),
    Update(Vec<u8>, Vec<u8>),
    Remove(Vec<u8>),
    ExpireAt(Vec<u8>, i64),
    Persist(Vec<u8>),
    /// Removes the fields that have expired at this time.
    Pass(i64),
}

fn timed_op() -> impl Strategy<Value = TimedOp> {
    prop_oneof![
        3 => (text(), text()).prop_map(|(name, value)| TimedOp::Set(name, value)),
        2 => (text(), text()).prop_map(|(name, value)| TimedOp::Update(name, value)),
        3 => (text(), text(), 0..100i64).prop_map(|(name, value, at_ms)| TimedOp::SetExpiring(name, value, at_ms)),
        2 => text().prop_map(TimedOp::Remove),
        6 => (text(), 0..100i64).prop_map(|(name, at_ms)| TimedOp::ExpireAt(name, at_ms)),
        2 => text().prop_map(TimedOp::Persist),
        1 => (0..100i64).prop_map(TimedOp::Pass),
    ]
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn expiring_fields_behave_like_a_map_with_expiries(ops in prop::collection::vec(timed_op(), 1..80)) {
        let limits = tight();
        let (mut hash, mut model) = (HashValue::new(), Model::<Vec<u8>, (Vec<u8>, Option<i64>)>::new());
        for op in ops {
            let encoding = hash.encoding_name();
            hash.shrink();
            prop_assert_eq!(hash.encoding_name(), encoding);
            if let Some((packing, bytes)) = hash.pack().map(|(packing, bytes)| (packing, bytes.into_owned())) {
                hash = HashValue::from_pack(packing, bytes.into());
                prop_assert_eq!(hash.encoding_name(), encoding);
            }
            match op {
                TimedOp::Set(name, value) => {
                    let is_new = model.insert(name.clone(), (value.clone(), None)).is_none();
                    prop_assert_eq!(hash.set(&name, &value, &limits), is_new);
                }
                TimedOp::SetExpiring(name, value, at_ms) => {
                    let is_new = model.insert(name.clone(), (value.clone(), Some(at_ms))).is_none();
                    prop_assert_eq!(hash.set_expiring(&name, &value, at_ms, &limits), is_new);
                }
                TimedOp::Update(name, value) => {
                    let time = model.get(&name).and_then(|(_, time)| *time);
                    let is_new = model.insert(name.clone(), (value.clone(), time)).is_none();
                    prop_assert_eq!(hash.update(&name, &value, &limits), is_new);
                }
                TimedOp::Remove(name) => prop_assert_eq!(hash.remove(&name), model.remove(&name).is_some()),
                TimedOp::ExpireAt(name, at_ms) => {
                    let held = model.get_mut(&name).map(|(_, time)| *time = Some(at_ms));
                    prop_assert_eq!(hash.expire_at(&name, at_ms), held.is_some());
                }
                TimedOp::Persist(name) => {
                    let held = model.get_mut(&name).and_then(|(_, time)| time.take());
                    prop_assert_eq!(hash.persist(&name), held.is_some());
                }
                TimedOp::Pass(now_ms) => {
                    let rest = check_live(hash.live(now_ms));
                    let overdue = hash.overdue(now_ms, usize::MAX);
                    prop_assert!(hash.overdue(now_ms, 1).len() == overdue.len().min(1));
                    let before = model.len();
                    model.retain(|_, (_, time)| time.is_none_or(|at_ms| at_ms >= now_ms));
                    prop_assert_eq!(overdue.len(), before - model.len());
                    for name in overdue {
                        prop_assert!(hash.remove(&name));
                    }
                    prop_assert_eq!(rest, contents(&hash));
                }
            }
            let plain: Model<_, _> = model.iter().map(|(name, (value, _))| (name.clone(), value.clone())).collect();
            prop_assert_eq!(contents(&hash), plain);
            for (name, (_, time)) in &model {
                prop_assert_eq!(hash.expires_at(name), *time);
            }
            let first = model.values().filter_map(|(_, time)| *time).min();
            prop_assert_eq!(hash.first_expiry_ms(), first);
            prop_assert_eq!(hash.expires(), first.is_some());
        }
    }
}

#[test]
fn a_shared_expiry_stays_the_first_until_its_last_field_has_gone() {
    let (mut hash, limits) = (HashValue::new(), EncodingLimits::default());
    for (name, at_ms) in [(b"a", 5), (b"b", 5), (b"c", 5), (b"d", 5), (b"e", 7), (b"f", 8)] {
        hash.set_expiring(name, b"", at_ms, &limits);
    }
    assert!(hash.expire_at(b"a", 9) && hash.persist(b"b") && hash.remove(b"c"));
    assert!(!hash.set_expiring(b"d", b"new", 5, &limits));
    assert_eq!(hash.first_expiry_ms(), Some(5));
    assert!(hash.remove(b"d"));
    assert_eq!(hash.first_expiry_ms(), Some(7));
    let mut names = [b"e", b"x", b"f", b"e"].map(|name| Box::from(&name[..])).to_vec();
    hash.remove_all(&mut names);
    assert_eq!((names.concat(), hash.first_expiry_ms()), (b"ef".to_vec(), Some(9)));
}

#[test]
fn expiring_fields_do_not_enlarge_other_hashes() {
    assert_eq!(size_of::<HashValue>(), size_of::<plain::PlainHash>());
}

/// Returns a hash in which the field `n` expires at `n / 2`, and every hundredth does not expire.
fn large_timed(len: i64, name_len: usize) -> HashValue {
    let (mut hash, limits) = (HashValue::new(), EncodingLimits::default());
    for n in 0..len {
        let name = format!("{n:0name_len$}");
        hash.set(name.as_bytes(), b"twelve bytes", &limits);
        if n % 100 != 0 {
            hash.expire_at(name.as_bytes(), n / 2);
        }
    }
    hash
}

#[test]
fn a_large_hash_hides_any_number_of_expired_fields() {
    let hash = large_timed(5_000, 1);
    for (now_ms, len) in [(0, 5_000), (1_000, 3_020), (2_450, 149), (9_999, 50)] {
        assert_eq!(check_live(hash.live(now_ms)).len(), len);
    }
    assert_eq!(hash.overdue(1_000, 1), [b"1".to_vec().into()]);
}

#[test]
fn fields_with_the_same_deadline_are_told_apart() {
    let mut seen = std::collections::HashMap::new();
    let twins =
        (0..).find_map(|n: u32| Some([seen.insert(crate::hash::hash(&n.to_le_bytes()) as u32, n)?, n]));
    let twins = twins.unwrap().map(u32::to_le_bytes);
    let mut hash = large_timed(1_000, 1);
    twins.iter().for_each(|name| assert!(hash.set_expiring(name, b"", 5_000, &EncodingLimits::default())));
    assert_eq!(check_live(hash.live(5_000)).len(), 12);
    let drawn = hash.live(5_000).random_with_repeats(500, &mut fastrand::Rng::with_seed(2));
    assert!(twins.iter().all(|twin| drawn.iter().any(|(name, _)| name.is(twin))));
    assert!(hash.remove(&twins[0]));
    assert_eq!(hash.overdue(5_001, usize::MAX).last().map(|name| &**name), Some(&twins[1][..]));
}

#[test]
fn a_scan_visits_each_field_once_while_expiries_come_and_go() {
    let (mut hash, mut rng) = (large_timed(2_000, 1), fastrand::Rng::with_seed(9));
    let (mut seen, mut cursor, mut steps) = (std::collections::BTreeSet::new(), None, 0);
    while cursor != Some(0) {
        cursor = Some(hash.stored().scan(cursor.unwrap_or(0), |name, _| assert!(seen.insert(name.to_vec()))));
        steps += 1;
        for name in (0..200).map(|_| rng.u32(..2_000).to_string().into_bytes()) {
            let _ = if steps % 60 < 30 { hash.persist(&name) } else { hash.expire_at(&name, 7) };
        }
    }
    assert_eq!(seen.len(), 2_000);
}

#[test]
fn the_memory_of_an_expiry_does_not_depend_on_its_field() {
    for name_len in [8, 60] {
        let per_field = large_timed(2_000, name_len).memory_bytes() / 2_000;
        assert!(per_field <= name_len * 5 / 4 + 12 + 42, "{per_field} bytes with names of {name_len}");
    }
}

#[test]
fn a_hash_that_alternates_between_two_lengths_keeps_its_structure() {
    let limits = EncodingLimits { hash_max_listpack_entries: 0, ..EncodingLimits::default() };
    for value in [&[][..], &[b'v'; 20], &[b'v'; 70]] {
        let mut hash = HashValue::new();
        (0..200).for_each(|name| assert!(hash.set(&[name], value, &limits)));
        for name in (1..200).rev() {
            let mut is_flat = Vec::new();
            for _ in 0..40 {
                assert!(hash.remove(&[name]) || hash.set(&[name], value, &limits));
                hash.shrink();
                is_flat.push(hash.is_flat_hashtable());
            }
            assert!(is_flat.is_sorted(), "{name} fields");
            hash.remove(&[name]);
        }
        assert!(hash.is_flat_hashtable());
    }
}
