//! RDB files and the payloads of DUMP: an accepted value must be usable.

use crate::values;
use balas_tests::mutate::{FOOTER_BYTES, with_footer};
use persistence::rdb::{
    LargeValueMode, RdbReadEvent, RdbScanner, ReadOptions, Reader, ScannedRecord, has_magic, restore,
};

pub fn check(input: &[u8]) {
    let mut rng = fastrand::Rng::with_seed(input.len() as u64);
    let limits = values::limits(&mut rng);
    if has_magic(input) {
        let mut file = input;
        let mut scanner = RdbScanner::new(&mut file, LargeValueMode::Checking);
        while !matches!(scanner.scan(), Ok(ScannedRecord::Other(RdbReadEvent::Eof(_))) | Err(_)) {}
        let mut reader = Reader::new(input, ReadOptions { limits, ..ReadOptions::default() });
        loop {
            match reader.next() {
                Ok(RdbReadEvent::Entry(entry)) => values::value(entry.value, &mut rng, &limits),
                Ok(RdbReadEvent::Eof(_)) | Err(_) => return,
                Ok(_) => {}
            }
        }
    }
    // A fuzzer does not find the right checksum.
    let body = &input[..input.len().saturating_sub(FOOTER_BYTES)];
    if let Ok(value) = restore(&with_footer(body.to_vec()), &limits) {
        values::value(value, &mut rng, &limits);
    }
}
