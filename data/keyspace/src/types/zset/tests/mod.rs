mod churn;

use super::*;
use crate::types::test_config;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn limits(entries: usize) -> EncodingLimits {
    EncodingLimits {
        zset_max_listpack_entries: entries,
        zset_max_listpack_value_bytes: 8,
        ..EncodingLimits::default()
    }
}

/// A simple implementation of a sorted set.
#[derive(Default)]
struct Model(BTreeMap<Vec<u8>, f64>);

impl Model {
    fn ordered(&self) -> Vec<(Vec<u8>, f64)> {
        let mut all: Vec<_> = self.0.iter().map(|(member, score)| (member.clone(), *score)).collect();
        all.sort_by(|left, right| left.1.partial_cmp(&right.1).unwrap().then_with(|| left.0.cmp(&right.0)));
        all
    }
}

fn collected<'a>(iter: impl Iterator<Item = ScoredMember<'a>>) -> Vec<(Vec<u8>, f64)> {
    iter.map(|(member, score)| (member.to_vec(), score)).collect()
}

fn loaded(elements: &[(Vec<u8>, f64)], limits: &EncodingLimits) -> Result<ZSetValue, DuplicateMember> {
    let mut loader = ZSetLoader::default();
    elements.iter().try_for_each(|(member, score)| loader.add(member, *score))?;
    loader.finish(limits)
}

/// Returns a set as it would be loaded from an RDB file.
fn reloaded(zset: &ZSetValue, limits: &EncodingLimits) -> ZSetValue {
    loaded(&collected(zset.iter().rev()), limits).unwrap()
}

#[derive(Clone, Debug)]
enum Op {
    Add(Vec<u8>, f64, AddOptions),
    Remove(Vec<u8>),
    RemoveRanks(usize, usize),
}

fn member() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => (-20i64..200).prop_map(|value| value.to_string().into_bytes()),
        8 => (0..300u32).prop_map(|value| format!("m{value}").into_bytes()),
        1 => "[a-c]{0,2}".prop_map(String::into_bytes),
        1 => (8usize..10).prop_map(|len| vec![b'x'; len]),
    ]
}

fn score() -> impl Strategy<Value = f64> {
    prop_oneof![
        8 => (-5i32..5).prop_map(f64::from),
        4 => -1e3f64..1e3,
        2 => any::<f64>().prop_filter("a number", |value| !value.is_nan()),
        1 => Just(f64::INFINITY),
        1 => Just(f64::NEG_INFINITY),
        1 => Just(9.1e18),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let options = any::<(bool, bool, bool, bool, bool)>().prop_map(|(often, xx, gt, lt, incr)| match often {
        true => AddOptions::default(),
        false => AddOptions { nx: !xx && !gt && !lt, xx, gt, lt: lt && !gt, incr },
    });
    prop_oneof![
        12 => (member(), score(), options).prop_map(|(member, score, options)| Op::Add(member, score, options)),
        3 => member().prop_map(Op::Remove),
        1 => (0usize..100, 0usize..20).prop_map(|(start, count)| Op::RemoveRanks(start, count)),
    ]
}

fn add(
    model: &mut Model,
    member: Vec<u8>,
    score: f64,
    options: AddOptions,
) -> Result<AddOutcome, NotANumber> {
    let Some(&present) = model.0.get(&member) else {
        if options.xx {
            return Ok(AddOutcome::Skipped);
        }
        model.0.insert(member, score);
        return Ok(AddOutcome::New(score));
    };
    if options.nx {
        return Ok(AddOutcome::Skipped);
    }
    let score = if options.incr { score + present } else { score };
    if score.is_nan() {
        return Err(NotANumber);
    }
    if (options.gt && score <= present) || (options.lt && score >= present) {
        return Ok(AddOutcome::Skipped);
    }
    if score == present {
        return Ok(AddOutcome::Unchanged(score));
    }
    model.0.insert(member, score);
    Ok(AddOutcome::Updated(score))
}

fn check(zset: &ZSetValue, model: &Model, rng: &mut fastrand::Rng) {
    let ordered = model.ordered();
    assert_eq!(zset.len(), ordered.len());
    assert_eq!(collected(zset.iter()), ordered);
    let mut backwards = collected(zset.iter().rev());
    backwards.reverse();
    assert_eq!(backwards, ordered);
    if let Repr::Tree(tree) = &zset.repr {
        tree.check();
    }
    for _ in 0..5 {
        let (start, end) = (rng.usize(..=ordered.len()), rng.usize(..=ordered.len()));
        let ranks = start.min(end)..start.max(end);
        assert_eq!(collected(zset.range(ranks.clone())), ordered[ranks]);
    }
    for (rank, (member, score)) in ordered.iter().enumerate() {
        assert_eq!(zset.rank(member), Some((rank, *score)));
        assert_eq!(zset.score(member), Some(*score));
    }
    assert_eq!(zset.rank(b"missing"), None);
    let (mut members, mut scores): (Vec<&[u8]>, Vec<_>) =
        ordered.iter().map(|(member, score)| (member.as_slice(), Some(*score))).unzip();
    members.push(b"missing");
    scores.push(None);
    assert_eq!(zset.scores(&members).collect::<Vec<_>>(), scores);
    let mut scanned = BTreeMap::new();
    let mut cursor = 0;
    loop {
        let (before, count) = (scanned.len(), 1 + scanned.len() % 100);
        cursor = zset.scan(cursor, count, |member, score| {
            let score = match score {
                StoredScore::Text(text) => pack::score_of(text),
                StoredScore::Number(score) => score,
            };
            assert!(scanned.insert(member.to_vec(), score).is_none());
        });
        if cursor == 0 {
            break;
        }
        assert!((count..count + 100).contains(&(scanned.len() - before)));
    }
    assert_eq!(scanned, model.0);
    for count in [0, 1, 4, 1000] {
        let drawn = collected(zset.random_distinct(count, rng).into_iter());
        assert_eq!(drawn.len(), count.min(ordered.len()));
        assert!(drawn.iter().all(|(member, score)| model.0.get(member) == Some(score)));
    }
}

fn check_score_range(zset: &ZSetValue, model: &Model, range: ScoreRange) {
    let (above, below) = (
        |score: f64| if range.min_exclusive { score > range.min } else { score >= range.min },
        |score: f64| if range.max_exclusive { score < range.max } else { score <= range.max },
    );
    let expected: Vec<_> =
        model.ordered().into_iter().filter(|(_, score)| above(*score) && below(*score)).collect();
    let ranks = zset.ranks_by_score(&range);
    assert_eq!(ranks.len(), expected.len(), "{range:?}");
    assert_eq!(collected(zset.range(ranks)), expected, "{range:?}");
    assert!(expected.iter().all(|(_, score)| range.contains(*score)));
}

proptest! {
    #![proptest_config(test_config())]

    #[test]
    fn behaves_like_a_sorted_map(
        entries in prop_oneof![Just(0), Just(5), Just(40), Just(10_000)],
        ops in prop::collection::vec(op(), 1..60),
        bounds in prop::collection::vec((score(), score(), any::<bool>(), any::<bool>()), 4),
        seed: u64,
    ) {
        let limits = limits(entries);
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut zset, mut model) = (ZSetValue::new(), Model::default());
        for op in ops {
            match op {
                Op::Add(member, score, options) => {
                    let added = zset.add(&member, score, options, &limits);
                    prop_assert_eq!(added, add(&mut model, member, score, options));
                }
                Op::Remove(member) => prop_assert_eq!(zset.remove(&member), model.0.remove(&member)),
                Op::RemoveRanks(start, count) => {
                    let ranks = start.min(model.0.len())..(start + count).min(model.0.len());
                    for (member, _) in &model.ordered()[ranks.clone()] {
                        model.0.remove(member);
                    }
                    zset.remove_ranks(ranks);
                }
            }
            let encoding = zset.encoding_name();
            zset.shrink();
            prop_assert_eq!(zset.encoding_name(), encoding);
            check(&zset, &model, &mut rng);
        }
        for (min, max, min_exclusive, max_exclusive) in bounds {
            check_score_range(&zset, &model, ScoreRange { min, max, min_exclusive, max_exclusive });
        }
        let copy = zset.clone();
        zset.remove_ranks(0..zset.len());
        prop_assert!(zset.is_empty());
        check(&copy, &model, &mut rng);
    }

    #[test]
    fn lex_ranges(entries in prop_oneof![Just(0), Just(1000)], members in prop::collection::btree_set("[a-d]{0,3}", 0..60), bounds in prop::collection::vec(("[-+]|[\\[(][a-d]{0,3}", "[-+]|[\\[(][a-d]{0,3}"), 8)) {
        let limits = limits(entries);
        let mut zset = ZSetValue::new();
        for member in &members {
            zset.insert(member.as_bytes(), 0.0, &limits);
        }
        for (min, max) in bounds {
            let range = LexRange::parse(min.as_bytes(), max.as_bytes()).unwrap();
            let in_min = |member: &str| match min.as_bytes()[0] {
                b'-' => true,
                b'+' => false,
                b'[' => member >= &min[1..],
                _ => member > &min[1..],
            };
            let in_max = |member: &str| match max.as_bytes()[0] {
                b'-' => false,
                b'+' => true,
                b'[' => member <= &max[1..],
                _ => member < &max[1..],
            };
            let expected: Vec<_> = members.iter().filter(|member| in_min(member) && in_max(member)).collect();
            let found = collected(zset.range(zset.ranks_by_lex(&range)));
            prop_assert_eq!(found.len(), expected.len());
            prop_assert!(found.iter().zip(expected).all(|((found, _), expected)| found == expected.as_bytes()));
        }
    }
}

#[test]
fn invalid_bounds() {
    assert!(ScoreRange::parse(b"(1", b"+inf").is_some());
    assert!(ScoreRange::parse(b"nan", b"1").is_none());
    assert!(ScoreRange::parse(b"1", b"((2").is_none());
    for text in ["", "a", "--", "+x", "1"] {
        assert_eq!(LexBound::parse(text.as_bytes()), None, "{text}");
    }
}

#[test]
fn many_members_are_added_and_removed() {
    let limits = EncodingLimits::default();
    let mut rng = fastrand::Rng::with_seed(1);
    let (mut zset, mut model) = (ZSetValue::new(), Model::default());
    for round in 0..100_000u32 {
        let member = format!("member:{}", rng.u32(..60_000)).into_bytes();
        let score = if round % 3 == 0 { f64::from(rng.u32(..100)) } else { rng.f64() * 1e6 };
        assert_eq!(zset.insert(&member, score, &limits), model.0.insert(member, score).is_none());
    }
    assert_eq!(collected(zset.iter()), model.ordered());
    let Repr::Tree(tree) = &zset.repr else { panic!("still a listpack") };
    tree.check();

    for (rank, (member, score)) in model.ordered().into_iter().enumerate().step_by(501) {
        assert_eq!(zset.rank(&member), Some((rank, score)));
        assert_eq!(zset.by_rank(rank).map(|(held, score)| (held.to_vec(), score)), Some((member, score)));
    }
    let close_asap: Vec<_> = model.0.keys().filter(|_| rng.u8(..10) > 0).cloned().collect();
    for member in close_asap {
        assert_eq!(zset.remove(&member), model.0.remove(&member));
    }
    let Repr::Tree(tree) = &zset.repr else { panic!("a listpack again") };
    tree.check();
    assert_eq!(collected(zset.iter()), model.ordered());
    zset.remove_ranks(10..zset.len() - 10);
    assert_eq!(zset.len(), 20);
    zset.remove_ranks(0..20);
    assert!(zset.is_empty());
    assert!(zset.memory_bytes() < 2000, "{}", zset.memory_bytes());
}

#[test]
fn ascending_and_descending_members() {
    let limits = limits(0);
    for descending in [false, true] {
        let mut zset = ZSetValue::new();
        for index in 0..30_000u32 {
            let value = if descending { 30_000 - index } else { index };
            zset.insert(value.to_string().as_bytes(), f64::from(value), &limits);
        }
        let Repr::Tree(tree) = &zset.repr else { panic!("a listpack") };
        tree.check();
        assert!(tree.leaf_count() < 30_000 / 60, "{} leaves", tree.leaf_count());
        assert_eq!(zset.ranks_by_score(&ScoreRange::parse(b"(100", b"200").unwrap()).len(), 100);
    }
}

#[test]
fn leaves_with_large_members_have_few_members() {
    let limits = limits(0);
    let mut zset = ZSetValue::new();
    for index in 0..100u32 {
        let mut member = vec![b'x'; 40_000];
        member[..2].copy_from_slice(&(index as u16).to_be_bytes());
        zset.insert(&member, 1.0, &limits);
    }
    let Repr::Tree(tree) = &zset.repr else { panic!("a listpack") };
    tree.check();
    assert!(tree.leaf_count() >= 25);
}

#[test]
fn short_and_long_members_mix() {
    let (limits, mut rng) = (limits(0), fastrand::Rng::with_seed(1));
    let (mut zset, mut model) = (ZSetValue::new(), Model::default());
    for round in 0..40 {
        let (snapshot, before) = (zset.clone(), Model(model.0.clone()));
        for _ in 0..300 {
            let number = rng.usize(..400);
            let len = [0, 4096, 4097, 70_000].get(number % 20).copied().unwrap_or(8);
            let mut member = number.to_string().into_bytes();
            member.resize(len, b'x');
            if round % 8 < 4 {
                let score = f64::from(rng.u8(..));
                assert_eq!(zset.insert(&member, score, &limits), model.0.insert(member, score).is_none());
            } else {
                assert_eq!(zset.remove(&member), model.0.remove(&member));
            }
        }
        check(&zset, &model, &mut rng);
        check(&snapshot, &before, &mut rng);
    }
}

#[test]
fn new_scores_do_not_copy_the_long_members_of_a_snapshot() {
    const LEN: usize = 100_000;
    let (limits, mut zset) = (limits(0), ZSetValue::new());
    (0..80).for_each(|n| assert!(zset.insert(&vec![n; LEN], n.into(), &limits)));
    let snapshot = zset.clone();
    (0..80).for_each(|n| assert!(!zset.insert(&vec![n; LEN], -f64::from(n), &limits)));
    assert!(snapshot.unshared_bytes() < LEN, "{}", snapshot.unshared_bytes());
    zset.remove_ranks(0..10);
    assert!((10 * LEN..13 * LEN).contains(&snapshot.unshared_bytes()), "{}", snapshot.unshared_bytes());
}

#[test]
fn conversion_happens_at_the_limits() {
    let limits = EncodingLimits::default();
    let mut zset = ZSetValue::new();
    for index in 0..128u32 {
        zset.insert(index.to_string().as_bytes(), 1.0, &limits);
    }
    assert_eq!(zset.encoding_name(), "listpack");
    zset.insert(b"0", 2.0, &limits);
    assert_eq!(zset.encoding_name(), "listpack");
    zset.insert(b"one more", 1.0, &limits);
    assert_eq!(zset.encoding_name(), "skiplist");
    zset.remove(b"one more");
    assert_eq!(zset.encoding_name(), "skiplist");
    assert_eq!(reloaded(&zset, &limits).encoding_name(), "listpack");

    let mut zset = ZSetValue::new();
    zset.insert(&[b'x'; 65], 1.0, &limits);
    assert_eq!(zset.encoding_name(), "skiplist");
    for (len, member_bytes, encoding) in [(128, 64, "listpack"), (129, 1, "skiplist"), (1, 65, "skiplist")] {
        let elements: Vec<_> = (0..len).map(|n| (Cow::Owned(vec![n; member_bytes]), 1.0)).collect();
        let zset = ZSetValue::from_sorted(&elements, &limits);
        let copy = zset.copy_range(0..zset.len(), false, false, &limits);
        assert_eq!([&zset, &copy, &reloaded(&zset, &limits)].map(ZSetValue::encoding_name), [encoding; 3]);
    }
}

#[test]
fn loaded_listpacks_are_checked() {
    let limits = EncodingLimits::default();
    let pack = |texts: &[&str]| {
        let mut pack = Listpack::new();
        texts.iter().for_each(|text| pack.push_back(text.as_bytes()));
        pack
    };
    for corrupt in [&["a", "1", "a", "2"][..], &["a"], &[], &["a", "nan"]] {
        assert!(ZSetValue::from_listpack(pack(corrupt), &limits).is_err(), "{corrupt:?}");
    }
    let zset = ZSetValue::from_listpack(pack(&["b", "2.5", "a", "1"]), &limits).unwrap();
    assert_eq!(collected(zset.iter()), [(b"a".to_vec(), 1.0), (b"b".to_vec(), 2.5)]);
    assert_eq!(zset.encoding_name(), "listpack");
}

#[test]
fn a_sum_that_is_nan_changes_nothing() {
    for entries in [0, 10] {
        let limits = limits(entries);
        let mut zset = ZSetValue::new();
        zset.insert(b"m", f64::INFINITY, &limits);
        let incr = AddOptions { incr: true, ..AddOptions::default() };
        assert_eq!(zset.add(b"m", f64::NEG_INFINITY, incr, &limits), Err(NotANumber));
        assert_eq!(zset.add(b"m", f64::NAN, AddOptions::default(), &limits), Err(NotANumber));
        assert_eq!(zset.score(b"m"), Some(f64::INFINITY));
    }
}

#[test]
fn a_drained_tree_returns_the_ids_of_its_leaves_and_a_clone_keeps_its_members() {
    let (limits, mut zset) = (limits(0), ZSetValue::new());
    (0..50_000).for_each(|n| assert!(zset.insert(n.to_string().as_bytes(), n.into(), &limits)));
    let (snapshot, full_bytes) = (zset.clone(), zset.memory_bytes());
    while zset.len() > 200 {
        zset.remove_ranks(0..100);
    }
    assert!(zset.memory_bytes() < full_bytes / 150, "{} of {full_bytes}", zset.memory_bytes());
    for (zset, rank) in [(zset, 199), (snapshot, 49_999)] {
        let Repr::Tree(tree) = &zset.repr else { panic!("a listpack") };
        tree.check();
        assert_eq!(zset.rank(b"49999"), Some((rank, 49_999.0)));
    }
}

#[test]
fn a_listpack_that_replaces_a_tree_keeps_negative_zero() {
    let (limits, mut zset) = (limits(0), ZSetValue::new());
    [b"a", b"b"].iter().for_each(|member| assert!(zset.insert(*member, -0.0, &limits)));
    zset.remove(b"b");
    zset.shrink();
    zset.insert(b"c", -0.0, &limits);
    assert!(zset.pack().is_some() && matches!(zset.encoding(), ZSetEncodingView::Tree));
    assert!(zset.iter().all(|(_, score)| score.to_bits() == (-0.0f64).to_bits()));
}

#[test]
fn members_with_the_same_hash_are_told_apart() {
    let mut hashes: Vec<_> =
        (0..200_000u32).map(|n| (MemberHash::of(format!("m{n}").as_bytes()), n)).collect();
    hashes.sort_unstable();
    let twins: Vec<_> = hashes.chunk_by(|a, b| a.0 == b.0).filter(|same| same.len() > 1).flatten().collect();
    assert!(twins.len() >= 8, "{} members", twins.len());
    // Twins are neighbors if they have the same score, and otherwise in different leaves.
    for distance in [0, 200] {
        let (limits, mut rng) = (limits(0), fastrand::Rng::with_seed(1));
        let mut model = Model((0..400).map(|n| (format!("other{n}").into_bytes(), f64::from(n))).collect());
        for (index, (_, n)) in (0..).zip(&twins) {
            model.0.insert(format!("m{n}").into_bytes(), f64::from(index / 2 + index % 2 * distance));
        }
        let mut zset = loaded(&model.ordered(), &limits).unwrap();
        check(&zset, &model, &mut rng);
        for (_, n) in twins.iter().step_by(2) {
            let member = format!("m{n}").into_bytes();
            assert_eq!(zset.remove(&member), model.0.remove(&member));
            assert_eq!(zset.scores(&[&member]).collect::<Vec<_>>(), [None]);
        }
        check(&zset, &model, &mut rng);
    }
}

#[test]
fn elements_are_loaded_in_any_order_and_duplicates_are_found() {
    let (limits, mut rng) = (EncodingLimits::default(), fastrand::Rng::with_seed(1));
    for len in [1, 2, 64, 65, 129, 700] {
        let model = Model((0..len).map(|n| (vec![b'x'; n], f64::from(rng.u8(..50)))).collect());
        for (is_descending, sorted_len) in
            [(false, len), (true, len), (false, len / 2), (true, len / 2), (true, 0)]
        {
            let mut elements = model.ordered();
            if is_descending {
                elements.reverse();
            }
            rng.shuffle(&mut elements[sorted_len..]);
            check(&loaded(&elements, &limits).unwrap(), &model, &mut rng);
            // This duplicate continues the order.
            let last_score = if is_descending { -1.0 } else { 50.0 };
            elements.push((elements[rng.usize(..len)].0.clone(), last_score));
            assert!(loaded(&elements, &limits).is_err());
        }
    }
    let same: Vec<_> = (0..100_000).map(|n| (b"same".to_vec(), f64::from(n))).collect();
    assert!(loaded(&same, &limits).is_err());
}

#[test]
fn a_copied_range_loses_negative_zeros_where_redis_does() {
    let elements: Vec<_> = (0..200).map(|n| (Cow::Owned(vec![n]), -0.0)).collect();
    let limits = EncodingLimits::default();
    let zset = ZSetValue::from_sorted(&elements, &limits);
    for (len, is_reversed, is_len_known, negative) in [
        (200, false, true, 0..200),
        (200, false, false, 128..200),
        (200, true, false, 0..72),
        (100, false, true, 0..0),
    ] {
        let copy = zset.copy_range(0..len, is_reversed, is_len_known, &limits);
        let signs = copy.iter().map(|(_, score)| score.is_sign_negative());
        assert!(signs.eq((0..len).map(|rank| negative.contains(&rank))), "{negative:?}");
    }
}

#[test]
fn insertions_beside_a_very_long_member_fill_their_leaves() {
    let limits = limits(0);
    for (side, others) in [(-1.0, 0), (1.0, 0), (-1.0, 1), (1.0, 1), (-1.0, 2), (1.0, 2)] {
        let mut zset = ZSetValue::new();
        zset.insert(&[b'x'; 200_000], 0.0, &limits);
        (0..others).for_each(|n| _ = zset.insert(&[n], -side, &limits));
        (1..=3000u32).for_each(|n| _ = zset.insert(&n.to_be_bytes(), side / f64::from(n), &limits));
        let Repr::Tree(tree) = &zset.repr else { unreachable!() };
        tree.check();
        assert!(tree.leaf_count() < 150, "{} leaves for {side} and {others}", tree.leaf_count());
    }
}
