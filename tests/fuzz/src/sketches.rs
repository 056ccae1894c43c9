//! Uses accepted Cuckoo filters, Count-Min sketches, Top-K lists and t-digests.

use keyspace::types::count_min::CountMinValue;
use keyspace::types::cuckoo::{CuckooFull, CuckooHeader, CuckooValue};
use keyspace::types::t_digest::TDigestValue;
use keyspace::types::top_k::TopKValue;

const ITEMS: [&[u8]; 3] = [b"", b"item", b"a longer item"];

pub(crate) fn cuckoo(mut filter: CuckooValue, rng: &mut fastrand::Rng) {
    assert_eq!(CuckooHeader::parse(&filter.header().to_chunk()), Some(filter.header()));
    let cursor = rng.u64(..filter.header().bytes().expect("the header is valid") + 9);
    if filter.load_chunk(cursor, b"abc").is_some() {
        assert_eq!(filter.chunk_after(cursor - 3, 3), Some((cursor, b"abc".to_vec())));
    }
    for item in ITEMS {
        match filter.insert(item) {
            Ok(()) => assert!(filter.contains(item) || !filter.header().params.expansion.is_power_of_two()),
            Err(CuckooFull::NeedsTable(bytes)) if bytes < 1 << 16 => filter.grow(bytes),
            Err(_) => {}
        }
        assert_eq!(filter.count(item) > 0, filter.remove(item));
    }
    filter.compact(true);
    assert!(filter.header().bytes().is_some());
}

pub(crate) fn count_min(mut sketch: CountMinValue) {
    for item in ITEMS {
        let before = sketch.count(item);
        let expected = sketch.add(item, 7).inspect(|&count| assert_eq!(count, before + 7)).unwrap_or(before);
        assert_eq!(sketch.count(item), expected);
    }
    if sketch.merge(&[(None, 2), (Some(sketch.clone()), -2)]).is_ok() {
        assert_eq!((sketch.total(), sketch.count(b"item")), (0, 0));
    }
}

pub(crate) fn top_k(mut list: TopKValue) {
    for item in ITEMS {
        if list.add(item, 3).is_some() {
            assert!(list.contains(item));
        }
        list.count(item);
    }
    assert!(list.top().is_sorted_by(|a, b| a.1 >= b.1));
}

pub(crate) fn t_digest(mut digest: TDigestValue, rng: &mut fastrand::Rng) {
    let _may_overflow = digest.add(&[rng.f64(), f64::MAX, f64::MIN]);
    let all = digest.distribution().expect("it has observations");
    assert!(!all.value_at(rng.f64() * all.weight).is_nan() && !all.share_below(rng.f64()).is_nan());
    all.trimmed_mean(0.1, 0.9);
    if let Ok(union) = TDigestValue::union(rng.u32(1..50), [&digest; 2].into_iter()) {
        assert!(
            TDigestValue::from_centroids(*union.totals(), union.centroids()).is_some(),
            "it can be loaded"
        );
    }
}
