//! LZF compression, used for strings in RDB files and for the inner nodes of lists.
//!
//! ```text
//! 000lllll  data             a literal run: lllll + 1 bytes of data
//! lllooooo  oooooooo         a copy of lll + 2 bytes that begin ooooooooooooo + 1 bytes before the current position
//! 111ooooo  l  oooooooo      a copy of l + 9 bytes, likewise
//! ```
//!
//! A *copy* is a back-reference to earlier output. If its length exceeds its distance, it repeats bytes that it has
//! just written. The compressed bytes can differ from Redis' output, but every LZF decompressor can read them.

use std::fmt;

/// The maximum length of a literal run.
const MAX_LITERALS: usize = 32;
/// The maximum length of a copy.
const MAX_COPY: usize = 264;
/// The maximum distance of a copy.
const MAX_BACK: usize = 1 << 13;
/// The maximum compression ratio: three compressed bytes produce at most [`MAX_COPY`] bytes.
const MAX_RATIO: usize = MAX_COPY / 3;
/// The length limit for the fixed-size fast paths. Most literal runs and copies are within this limit.
const SHORT: usize = 16;

/// The compressed bytes are invalid, or do not decompress to the expected length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecompressError;

impl fmt::Display for DecompressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid LZF compressed string")
    }
}

impl std::error::Error for DecompressError {}

/// Compresses `input` and appends the result to `out`. If the result is longer than `most_bytes`, returns false and
/// leaves `out` unchanged.
pub fn compress(input: &[u8], most_bytes: usize, out: &mut Vec<u8>) -> bool {
    // The compressor finds matches through a hash table, which must be zeroed for each call. Use a small table for a
    // short input, where zeroing a large one would take longer than the compression.
    match input.len() {
        0..=0x3F => compress_with::<{ 1 << 7 }>(FAST, input, most_bytes, out),
        0x40..=0x1FF => compress_with::<{ 1 << 9 }>(FAST, input, most_bytes, out),
        0x200..=0x7FF => compress_with::<{ 1 << 11 }>(FAST, input, most_bytes, out),
        _ => compress_with::<{ 1 << 13 }>(FAST, input, most_bytes, out),
    }
}

/// Like [`compress`], but slower and with smaller output. Used for data that stays in memory.
pub(crate) fn compress_tightly(input: &[u8], most_bytes: usize, out: &mut Vec<u8>) -> bool {
    match input.len() {
        0..=0x7FF => compress_with::<{ 1 << 12 }>(TIGHT, input, most_bytes, out),
        _ => compress_with::<{ 1 << 15 }>(TIGHT, input, most_bytes, out),
    }
}

/// How thoroughly the compressor searches for matches.
#[derive(Clone, Copy)]
struct Effort {
    /// The length of the shortest match: 3 or 4. A copy of three bytes takes as long as any other, and saves at most one.
    min_match: usize,
    /// The number of positions at the end of a match at which later matches can begin.
    noted: usize,
}

const FAST: Effort = Effort { min_match: 4, noted: 0 };
const TIGHT: Effort = Effort { min_match: 3, noted: 8 };

/// Implements [`compress`] with a hash table of `PLACES` positions. Requires: `PLACES` is a power of two.
#[inline(always)]
fn compress_with<const PLACES: usize>(
    Effort { min_match, noted }: Effort,
    input: &[u8],
    most_bytes: usize,
    out: &mut Vec<u8>,
) -> bool {
    // Maps the hash of a sequence to the low bits of its latest position. An unused or outdated place also yields a
    // position in the input, so one comparison of bytes rejects all wrong candidates, and its outcome is predictable.
    let mut seen = [0u16; PLACES];
    let place_of = |sequence: u32| (sequence.wrapping_mul(0x9E37_79B1) >> (32 - PLACES.ilog2())) as usize;
    let sequence_at = |at: usize| {
        u32::from_le_bytes(input[at..at + 4].try_into().expect("4 bytes")) & u32::MAX >> (32 - 8 * min_match)
    };
    let start = out.len();
    let end = input.len().saturating_sub(3);
    let (mut at, mut literals_from) = (1, 0);
    'matches: while out.len() - start <= most_bytes {
        // The step grows with the number of misses, so that incompressible data is skipped quickly.
        let mut misses = 0;
        let back = loop {
            if at >= end {
                break 'matches;
            }
            let next = sequence_at(at);
            let last_seen = std::mem::replace(&mut seen[place_of(next)], at as u16);
            let back = usize::from((at as u16).wrapping_sub(last_seen));
            if sequence_at(at - back) == next && (1..=MAX_BACK).contains(&back) {
                break back;
            }
            at += 1 + (misses >> 6);
            misses += 1;
        };
        let len = match_len(input, at - back, at);
        write_literals(&input[literals_from..], at - literals_from, out);
        write_copy(len, back, out);
        at += len;
        for inner in at - noted.min(len - 1)..at.min(end) {
            seen[place_of(sequence_at(inner))] = inner as u16;
        }
        literals_from = at;
    }
    let rest = &input[literals_from..];
    let fits = out.len() - start + rest.len() + rest.len().div_ceil(MAX_LITERALS) <= most_bytes;
    if fits {
        write_literals(rest, rest.len(), out);
    } else {
        out.truncate(start);
    }
    fits
}

#[inline(always)]
fn match_len(input: &[u8], from: usize, at: usize) -> usize {
    if let (Some(old), Some(new)) = (input[from..].first_chunk::<SHORT>(), input[at..].first_chunk()) {
        let difference = u128::from_le_bytes(*old) ^ u128::from_le_bytes(*new);
        if difference != 0 {
            return difference.trailing_zeros() as usize / 8;
        }
    }
    let most = MAX_COPY.min(input.len() - at);
    let (old, new) = (&input[from..from + most], &input[at..at + most]);
    let (old_words, new_words) = (old.as_chunks::<8>().0, new.as_chunks::<8>().0);
    for (index, (old, new)) in old_words.iter().zip(new_words).enumerate() {
        let difference = u64::from_le_bytes(*old) ^ u64::from_le_bytes(*new);
        if difference != 0 {
            return index * 8 + difference.trailing_zeros() as usize / 8;
        }
    }
    let done = old_words.len() * 8;
    done + old[done..].iter().zip(&new[done..]).take_while(|(old, new)| old == new).count()
}

/// Writes the first `count` bytes of `input` as literal runs.
#[inline(always)]
fn write_literals(mut input: &[u8], mut count: usize, out: &mut Vec<u8>) {
    while count > 0 {
        let run = count.min(MAX_LITERALS);
        out.push(run as u8 - 1);
        append_first(run, input, out);
        input = &input[run..];
        count -= run;
    }
}

/// Appends the first `count` bytes of `input`. When `count` is small, copies a fixed-size block and truncates the
/// excess, which is faster than a variable-length copy.
#[inline(always)]
fn append_first(count: usize, input: &[u8], out: &mut Vec<u8>) {
    let len = out.len();
    match input.first_chunk::<SHORT>() {
        Some(short) if count <= SHORT && out.capacity() - len >= SHORT => {
            out.extend_from_slice(short);
            out.truncate(len + count);
        }
        _ => out.extend_from_slice(&input[..count]),
    }
}

#[inline(always)]
fn write_copy(len: usize, back: usize, out: &mut Vec<u8>) {
    let len = len - 2;
    let back = back - 1;
    if len < 7 {
        out.push((len << 5 | back >> 8) as u8);
    } else {
        out.extend_from_slice(&[7 << 5 | (back >> 8) as u8, (len - 7) as u8]);
    }
    out.push(back as u8);
}

/// Decompresses `input`, whose decompressed length must be `len`. Returns an error without allocating memory if `len`
/// is larger than the input can produce.
pub fn decompress(input: &[u8], len: usize) -> Result<Vec<u8>, DecompressError> {
    if len > input.len().saturating_mul(MAX_RATIO) {
        return Err(DecompressError);
    }
    let mut out = Vec::new();
    out.try_reserve_exact(len).map_err(|_| DecompressError)?;
    let mut at = 0;
    while let Some(&control) = input.get(at) {
        at += 1;
        if usize::from(control) < MAX_LITERALS {
            let count = usize::from(control) + 1;
            if count > input.len() - at || count > len - out.len() {
                return Err(DecompressError);
            }
            append_first(count, &input[at..], &mut out);
            at += count;
            continue;
        }
        let mut count = usize::from(control >> 5);
        if count == 7 {
            count += usize::from(*input.get(at).ok_or(DecompressError)?);
            at += 1;
        }
        count += 2;
        let back =
            (usize::from(control & 0x1F) << 8 | usize::from(*input.get(at).ok_or(DecompressError)?)) + 1;
        at += 1;
        if count > len - out.len() || back > out.len() {
            return Err(DecompressError);
        }
        copy_back(&mut out, back, count);
    }
    if out.len() == len { Ok(out) } else { Err(DecompressError) }
}

/// Like [`decompress`], but streams the output to `take`. On error, the caller must discard the output so far.
pub fn decompress_in_pieces(
    mut input: &[u8],
    len: u64,
    mut take: impl FnMut(&[u8]),
) -> Result<(), DecompressError> {
    const PIECE_BYTES: usize = 64 << 10;
    let mut out = Vec::new();
    let mut passed = 0;
    while let Some(&control) = input.split_off_first() {
        if usize::from(control) < MAX_LITERALS {
            out.extend_from_slice(input.split_off(..=usize::from(control)).ok_or(DecompressError)?);
        } else {
            let mut next = || input.split_off_first().map(|&byte| usize::from(byte)).ok_or(DecompressError);
            let count = if control >> 5 == 7 { 7 + next()? } else { usize::from(control >> 5) } + 2;
            let back = (usize::from(control & 0x1F) << 8 | next()?) + 1;
            if back > out.len() {
                return Err(DecompressError);
            }
            copy_back(&mut out, back, count);
        }
        if passed + out.len() as u64 > len {
            return Err(DecompressError);
        }
        if out.len() >= PIECE_BYTES + MAX_BACK {
            take(out.drain(..PIECE_BYTES).as_slice());
            passed += PIECE_BYTES as u64;
        }
    }
    take(&out);
    if passed + out.len() as u64 == len { Ok(()) } else { Err(DecompressError) }
}

fn copy_back(out: &mut Vec<u8>, back: usize, mut count: usize) {
    let from = out.len() - back;
    if count <= SHORT
        && let Some(&short) = out[from..].first_chunk::<SHORT>()
    {
        return append_first(count, &short, out);
    }
    // If the copy overlaps its own output, each round doubles the number of bytes to copy from.
    while count > 0 {
        let step = count.min(out.len() - from);
        out.extend_from_within(from..from + step);
        count -= step;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn round_trip(input: &[u8]) -> usize {
        let mut out = b"before".to_vec();
        assert!(compress(input, usize::MAX, &mut out));
        assert_eq!(decompress(&out[6..], input.len()).as_deref(), Ok(input));
        let mut tight = Vec::new();
        assert!(compress_tightly(input, usize::MAX, &mut tight));
        assert_eq!(decompress(&tight, input.len()).as_deref(), Ok(input));
        out.len() - 6
    }

    #[test]
    fn repetitive_text_shrinks() {
        assert!(round_trip(&[b'a'; 100_000]) < 1500);
        assert!(round_trip(&b"user:1000:session:".repeat(50)) < 50);
        for len in 0..300 {
            round_trip(&vec![7; len]);
        }
    }

    #[test]
    fn repetitions_are_found_only_within_the_maximum_distance() {
        let mut rng = fastrand::Rng::with_seed(1);
        let word = Vec::from_iter((0..100).map(|_| rng.u8(1..)));
        let size =
            |distance: usize| round_trip(&[&word, &vec![0; distance - word.len()], &word[..]].concat());
        assert!(size(MAX_BACK) + 90 < size(MAX_BACK + 1));
        // The table stores positions in 16 bits.
        (65_530..65_540).for_each(|distance| _ = size(distance));
    }

    #[test]
    fn output_is_unchanged_if_the_result_is_too_long() {
        let noise: Vec<u8> = (0..200u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let mut out = vec![1, 2];
        assert!(!compress(&noise, noise.len() - 4, &mut out));
        assert_eq!(out, [1, 2]);
    }

    #[test]
    fn wrong_lengths_are_errors() {
        assert_eq!(decompress(&[0, b'a'], usize::MAX), Err(DecompressError));
        assert_eq!(decompress(&[0, b'a'], 2), Err(DecompressError));
        assert_eq!(decompress(&[0x20, 0], 3), Err(DecompressError));
        assert_eq!(decompress(&[0xE0], 3), Err(DecompressError));
        assert_eq!(decompress(&[0, b'a', 0x20, 0], 4).as_deref(), Ok(&b"aaaa"[..]));
    }

    proptest! {
        #![proptest_config(crate::types::test_config())]

        #[test]
        fn decompression_returns_the_input(words in proptest::collection::vec(0u8..12, 0..4000)) {
            round_trip(&words);
        }

        #[test]
        fn invalid_input_returns_an_error_or_the_right_length(
            input in proptest::collection::vec(any::<u8>(), 0..300),
            len in 0usize..20_000,
        ) {
            if let Ok(out) = decompress(&input, len) {
                prop_assert_eq!(out.len(), len);
            }
        }
    }
}
