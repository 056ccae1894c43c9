use super::*;
use crate::types::to_hex;

fn filter(capacity: u64, error_rate: f64, expansion: u32) -> BloomValue {
    let growth = GrowthPolicy { expansion, is_scaling: true };
    BloomValue::empty(growth.first_shape(capacity, error_rate).unwrap(), growth)
}

fn add(filter: &mut BloomValue, items: impl IntoIterator<Item = impl ToString>) {
    for item in items {
        while let Err(full) = filter.insert(item.to_string().as_bytes()) {
            let FilterFull::NeedsLayer(shape) = full else { panic!("{full:?}") };
            filter.grow(shape);
        }
    }
}

fn chunks(filter: &BloomValue, bytes_max: usize) -> Vec<(u64, Vec<u8>)> {
    let after = |cursor| filter.chunk_after(cursor, bytes_max);
    std::iter::successors(after(HEADER_CURSOR), |(cursor, _)| after(*cursor)).collect()
}

#[test]
fn a_filter_has_the_bits_that_redis_sets() {
    let mut filter = filter(2, 0.01, 3);
    add(&mut filter, 'a'..='k');
    let shapes: Vec<_> =
        filter.layers().iter().map(|it| (it.shape.bits, it.shape.hashes, it.count)).collect();
    assert_eq!(shapes, [(64, 8, 2), (128, 9, 6), (256, 10, 3)]);
    let chunks = chunks(&filter, 100);
    assert_eq!((chunks[0].0, to_hex(&chunks[0].1).as_str()), (9, "0244208c10520921"));
    assert_eq!((chunks[1].0, to_hex(&chunks[1].1).as_str()), (25, "1109c046c4412d12389040dd418d018f"));
}

#[test]
fn chunks_of_any_size_rebuild_a_filter() {
    let mut original = filter(10, 0.0001, 400);
    add(&mut original, 0..5000);
    let mut copy = BloomHeader::parse(&original.header()).unwrap().allocate();
    assert!(copy.bytes() > 3 << 20);
    for (cursor, chunk) in chunks(&original, 700_001) {
        copy.load_chunk(cursor, &chunk).unwrap();
    }
    assert!((0..5000).all(|item| copy.contains(item.to_string().as_bytes())));
    assert!(chunks(&copy, usize::MAX) == chunks(&original, usize::MAX));
}

#[test]
fn a_change_beside_a_clone_copies_little() {
    let (mut shared, mut alone) = (filter(1_000_000, 0.01, 2), filter(1_000_000, 0.01, 2));
    let clone = shared.clone();
    let is_equal = |one: &BloomValue, two: &BloomValue| chunks(one, 300_000) == chunks(two, 300_000);
    for filter in [&mut shared, &mut alone] {
        add(filter, 0..500);
    }
    assert!(shared.unshared_bytes() < shared.memory_bytes() / 10);
    assert!(is_equal(&shared, &alone) && shared.contains(b"499") && !clone.contains(b"499"));

    for filter in [&mut shared, &mut alone] {
        add(filter, 500..5000);
    }
    assert_eq!(shared.unshared_bytes(), alone.memory_bytes());
    assert!(is_equal(&shared, &alone) && is_equal(&clone, &filter(1_000_000, 0.01, 2)));
}

#[test]
fn growth_ends_before_the_error_rate_is_zero() {
    let mut filter = filter(1, 1e-323, 1);
    add(&mut filter, ["a"]);
    assert_eq!(filter.insert(b"b"), Err(FilterFull::Exhausted));
}

#[test]
fn remainders_are_those_of_a_division() {
    for value in [8, 64, 1000, 31_640_000, (1 << 32) + 8, (1 << 49) - 8, 1 << 49] {
        let (divisor, last_multiple) = (super::layer::BarrettDivisor::new(value), u64::MAX / value * value);
        let spread = (0..1000).map(|index: u64| index.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for dividend in spread.chain([value - 1, value, last_multiple - 1, last_multiple, u64::MAX]) {
            assert_eq!(divisor.remainder(dividend), dividend % value, "{dividend} % {value}");
        }
    }
}
