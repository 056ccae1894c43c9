//! Compresses parts of the input with another part as the dictionary. Our decoder and that of another crate must both return them.

use keyspace::compression::{LENGTHS, for_each_block};

pub fn check(input: &[u8]) {
    checked_strings(input);
}

/// Returns the number of strings that were compressed.
pub fn checked_strings(input: &[u8]) -> usize {
    let [a, b, c, rest @ ..] = input else { return 0 };
    let (start, text) = rest.split_at(rest.len() * usize::from(*a) / 256);
    // Inputs are short, so they are repeated to reach the longest distances of LZ4.
    let repeated = |part: &[u8], len| Vec::from_iter(part.iter().copied().cycle().take(len));
    let dictionary = if b % 8 == 0 { repeated(start, 48 * 1024) } else { start.to_vec() };
    let long = repeated(rest, if c % 8 == 0 { *LENGTHS.end() } else { usize::from(*c) * 64 });
    // One encoder gets them all, and keeps its tables from one to the next.
    let mut texts = vec![text, &long, start];
    texts.extend(text.chunks(LENGTHS.start() + usize::from(*b)));
    let mut count = 0;
    for_each_block(&dictionary, &texts, |text, block, read| {
        assert!(read == text, "a reader gets other bytes");
        let decoded = lz4_flex::block::decompress_with_dict(block, text.len(), &dictionary);
        assert!(decoded.is_ok_and(|decoded| decoded == text), "the other decoder gets other bytes");
        count += 1;
    });
    count
}
