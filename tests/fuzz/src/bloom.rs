//! Bloom filters, as the header of BF.LOADCHUNK or as a payload without its footer: an accepted one must be usable.

use crate::values;
use balas_tests::mutate::with_footer;
use keyspace::Object;
use keyspace::types::EncodingLimits;
use keyspace::types::bloom::{BloomHeader, BloomValue};
use persistence::rdb::{DecodedValue, restore};

/// The server checks the size in a header against its free memory.
const BYTES_MAX: u64 = 4 << 20;

pub fn filter(input: &[u8]) -> Option<BloomValue> {
    match restore(&with_footer(input.to_vec()), &EncodingLimits::default()) {
        Ok(DecodedValue::Object(Object::Bloom(filter))) => Some(filter),
        _ => {
            BloomHeader::parse(input).filter(|header| header.bytes() <= BYTES_MAX).map(BloomHeader::allocate)
        }
    }
}

pub fn check(input: &[u8]) {
    let Some(mut filter) = filter(input) else { return };
    let mut rng = fastrand::Rng::with_seed(input.iter().map(|&byte| u64::from(byte)).sum());
    let (cursor, chunk) = (rng.u64(..filter.bytes() + 9), &input[..rng.usize(1..9)]);
    if filter.load_chunk(cursor, chunk).is_ok() {
        assert_eq!(
            filter.chunk_after(cursor - chunk.len() as u64, chunk.len()),
            Some((cursor, chunk.to_vec()))
        );
    }
    values::value(DecodedValue::Object(Object::Bloom(filter)), &mut rng, &EncodingLimits::default());
}
