use super::super::{Builder, LARGE_BYTES, PackedTable};
use super::*;
use std::collections::{BTreeMap, BTreeSet};

fn check(table: &PackedTable<2>, model: &BTreeMap<Vec<u8>, Vec<u8>>) {
    assert_eq!(table.len(), model.len());
    let held: BTreeMap<_, _> = table.iter().map(|[name, value]| (name.to_vec(), value.to_vec())).collect();
    assert_eq!(&held, model);
    assert!(table.large.as_ref().is_none_or(|large| !large.is_empty()));
    for (array, is_large) in table.arrays().zip([false, true]) {
        let blocks: usize = array.buckets.iter().flatten().map(|block| block.memory_bytes()).sum();
        assert_eq!(array.bytes, blocks);
        for index in 0..array.bucket_count() {
            for (tag, _, [name, value]) in BucketView::of(array.bucket(index)).iter::<2>() {
                assert_eq!((array.index_of(hash(name)), tag_of(hash(name))), (index, tag));
                assert_eq!(name.len() + value.len() > LARGE_BYTES, is_large);
            }
        }
    }
    let (mut seen, mut cursor) = (BTreeMap::new(), 0);
    loop {
        cursor = table.scan(cursor, |[name, value]| {
            assert!(seen.insert(name.to_vec(), value.to_vec()).is_none());
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(&seen, model);
}

#[test]
fn behaves_like_a_map() {
    let mut rng = fastrand::Rng::with_seed(4);
    let (mut table, mut model) = (PackedTable::<2>::default(), BTreeMap::new());
    for round in 0..30_000 {
        let name = rng.u32(..3000).to_string().into_bytes();
        let growing = round < 12_000;
        if rng.u8(..10) < if growing { 9 } else { 3 } {
            let value = vec![b'v'; if rng.u8(..100) == 0 { rng.usize(..3000) } else { rng.usize(..40) }];
            assert_eq!(table.insert([&name, &value]), model.insert(name, value).is_none());
        } else {
            assert_eq!(table.remove(&name), model.remove(&name).is_some());
        }
        if round % 1999 == 0 {
            check(&table, &model);
        }
    }
    check(&table, &model);
    for (name, value) in &model {
        assert_eq!(table.find(name), Some([&name[..], &value[..]]));
    }
    assert_eq!(table.find(b"missing"), None);
    for name in model.keys() {
        assert!(table.remove(name));
    }
    assert_eq!((table.len(), table.memory_bytes()), (0, 0));
}

#[test]
fn a_built_table_is_like_one_with_inserted_records() {
    let mut rng = fastrand::Rng::with_seed(3);
    for len in [1, 16, 17, 500, 20_000] {
        let (mut builder, mut inserted) = (Builder::<2>::default(), PackedTable::<2>::default());
        let mut model = BTreeMap::new();
        // Two thirds of the records are duplicates.
        for _ in 0..3 * len {
            let name = rng.usize(..len).to_string().into_bytes();
            let value = vec![b'v'; if rng.u8(..100) == 0 { rng.usize(..3000) } else { rng.usize(..40) }];
            builder.push([&name, &value]);
            if inserted.find(&name).is_none() {
                inserted.insert([&name, &value]);
                model.insert(name, value);
            }
        }
        let built = builder.build();
        check(&built, &model);
        let expected = inserted.small.bucket_count();
        assert!(built.small.bucket_count().abs_diff(expected) <= 1 + expected / 20, "{len} records");
    }
}

#[test]
fn a_scan_visits_each_record_once_despite_changes() {
    let mut rng = fastrand::Rng::with_seed(8);
    let mut table = PackedTable::<1>::default();
    let steady: BTreeSet<String> = (0..3000).map(|index| format!("s{index}")).collect();
    steady.iter().for_each(|member| assert!(table.insert([member.as_bytes()])));
    let (mut passing, mut seen, mut cursor, mut steps) = (Vec::new(), BTreeSet::new(), 0, 0);
    loop {
        cursor = table.scan(cursor, |[member]| {
            if member[0] == b's' {
                assert!(seen.insert(String::from_utf8(member.to_vec()).unwrap()));
            }
        });
        if cursor == 0 {
            break;
        }
        steps += 1;
        for _ in 0..60 {
            if steps % 100 < 50 {
                passing.push(format!("p{}", rng.u64(..)));
                table.insert([passing[passing.len() - 1].as_bytes()]);
            } else if let Some(member) = passing.pop() {
                table.remove(member.as_bytes());
            }
        }
    }
    assert_eq!(seen, steady);
}

#[test]
fn large_records_share_a_bucket_with_few_others() {
    let mut table = BucketArray::<2>::default();
    for index in 0..100u32 {
        table.insert([&index.to_be_bytes(), &[b'v'; 10_000]]);
    }
    let most = table.buckets.iter().map(|bucket| BucketView::of(bucket).tags.len()).max();
    assert!(most <= Some(6), "{most:?} records of 10 KB in a bucket");
    let mut rng = fastrand::Rng::with_seed(2);
    let drawn: BTreeSet<_> = (0..2000).filter_map(|_| table.random(&mut rng)).collect();
    assert_eq!(drawn.len(), 100);
    assert_eq!(table.clone().iter().count(), 100);
}

#[test]
fn a_large_record_leaves_few_empty_buckets() {
    let (large, mut builder) = (vec![b'v'; 1 << 20], Builder::<2>::default());
    builder.push([b"large", &large]);
    let mut table = builder.build();
    (1..50).for_each(|start| assert!(!table.insert([b"large", &large[start..]])));
    assert_eq!(table.block_count(), 2 + STEPS);
    (0..100).for_each(|name| assert!(table.insert([&[name], b""])));
    table.insert([b"large", b""]);
    assert!(table.block_count() < 20);
}

#[test]
fn random_records_are_evenly_distributed() {
    let mut table = PackedTable::<1>::default();
    for index in 0..1000 {
        table.insert([format!("m{index}").as_bytes()]);
    }
    let mut rng = fastrand::Rng::with_seed(6);
    let mut counts = BTreeMap::<&[u8], u32>::new();
    for _ in 0..100_000 {
        let [member] = table.random(&mut rng).unwrap();
        *counts.entry(member).or_default() += 1;
    }
    assert_eq!(counts.len(), 1000);
    assert!(counts.values().all(|count| (50..=160).contains(count)), "expected 100 each");
}

#[test]
fn a_bucket_that_moves_as_a_whole_stays_shared() {
    let mut table = BucketArray::<1>::default();
    table.insert([&[b'x'; 100_000]]);
    let snapshot = table.clone();
    (0..4096).for_each(|_| table.split());
    (0..4096).for_each(|_| table.merge());
    assert!(table.find(&[b'x'; 100_000]).is_some());
    assert!(snapshot.unshared_bytes() < 10_000, "{}", snapshot.unshared_bytes());
}

#[test]
fn changes_of_small_records_copy_no_large_one() {
    let mut table = PackedTable::<2>::default();
    (0..50).for_each(|name| assert!(table.insert([&[name], &[b'v'; 20_000]])));
    let snapshot = table.clone();
    for len in 0..3 {
        (50..=255).for_each(|name| assert_eq!(table.insert([&[name], &b"123"[..len]]), len == 0));
    }
    assert!(snapshot.unshared_bytes() < 20_000, "{}", snapshot.unshared_bytes());
    let mut rng = fastrand::Rng::with_seed(7);
    let large = (0..25_600).filter(|_| table.random(&mut rng).unwrap()[0][0] < 50).count();
    assert!((4700..5300).contains(&large), "{large} of an expected 5000");
}

#[test]
fn a_scan_meets_a_long_key_in_one_step() {
    let mut table = PackedTable::<1>::default();
    (0..2000u32).for_each(|name| assert!(table.insert([&name.to_be_bytes()])));
    table.insert([&[b'x'; 100_000]]);
    let (mut steps, mut cursor) = (0, 0);
    loop {
        steps += table.bucket_records(cursor).filter(|[name]| name.len() > 4).count();
        cursor = table.scan(cursor, |_| {});
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(steps, 1);
}

#[test]
fn a_scan_visits_a_record_once_while_it_grows_and_shrinks() {
    let mut rng = fastrand::Rng::with_seed(9);
    let mut table = PackedTable::<2>::default();
    let mut resize_all = |table: &mut PackedTable<2>| {
        for name in 0..=255 {
            table.insert([&[name], &[b'v'; 2 * LARGE_BYTES][..rng.usize(..2 * LARGE_BYTES)]]);
        }
    };
    let (mut seen, mut cursor) = (Vec::new(), 0);
    loop {
        resize_all(&mut table);
        cursor = table.scan(cursor, |[name, _]| seen.push(name[0]));
        if cursor == 0 {
            break;
        }
    }
    seen.sort_unstable();
    assert!(seen.into_iter().eq(0..=255));
}

#[test]
fn the_last_of_equal_keys_is_inserted() {
    let names = Vec::from_iter((0..600).map(|index| (index % 250).to_string().into_bytes()));
    let values = Vec::from_iter((0..600).map(|index| index.to_string().into_bytes()));
    let mut table = PackedTable::<2>::default();
    assert_eq!(table.insert_all(names.iter().zip(&values).map(|(name, value)| [&name[..], value])), 250);
    check(&table, &names.into_iter().zip(values).collect());
}
