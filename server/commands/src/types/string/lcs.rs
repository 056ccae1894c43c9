//! LCS: the longest common subsequence of two strings.

use crate::common::prelude::*;
use keyspace::types::number::parse_i64;
use protocol::ReplyWriter;

#[derive(Default)]
struct LcsOptions {
    len: bool,
    idx: bool,
    with_match_len: bool,
    min_match_len: i64,
}

impl LcsOptions {
    fn parse(args: &mut Args<'_>) -> Result<LcsOptions, ReplyError> {
        let mut options = LcsOptions::default();
        while !args.is_empty() {
            if args.flag("IDX") {
                options.idx = true;
            } else if args.flag("LEN") {
                options.len = true;
            } else if args.flag("WITHMATCHLEN") {
                options.with_match_len = true;
            } else if args.left() >= 2 && args.flag("MINMATCHLEN") {
                let least = parse_i64(args.bytes()?).ok_or(ReplyError::NOT_INTEGER)?;
                options.min_match_len = least.max(0);
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        if options.len && options.idx {
            return Err(ReplyError::fixed(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }
}

/// The dynamic programming table, in which cell `(i, j)` is the LCS length of `a[..i]` and `b[..j]`.
///
/// A cell exceeds its left neighbor by 0 or 1, so it takes one bit, and an addition computes 64 cells at once
/// (Crochemore et al., "A fast and practical bit-vector algorithm for the longest common subsequence problem").
struct LcsTable {
    /// For each 64 bytes of `b`, a word for each byte of `a`. A bit is set if its cell exceeds the left neighbor.
    steps: Vec<u64>,
    rows: usize,
    /// The LCS length of the whole strings.
    len: u32,
}

impl LcsTable {
    const WORD_BITS: usize = u64::BITS as usize;

    fn words(a: &[u8], b: &[u8]) -> usize {
        a.len() * b.len().div_ceil(Self::WORD_BITS)
    }

    fn of(a: &[u8], b: &[u8]) -> LcsTable {
        let mut steps = Vec::with_capacity(Self::words(a, b));
        let mut len = 0;
        let mut carries = vec![false; a.len()];
        // The positions of each byte value in the current part of `b`.
        let mut positions = [0u64; 256];
        for part in b.chunks(Self::WORD_BITS) {
            part.iter().enumerate().for_each(|(bit, &byte)| positions[usize::from(byte)] |= 1 << bit);
            let mut level = u64::MAX;
            steps.extend(a.iter().zip(&mut carries).map(|(&byte, carry)| {
                let matches = positions[usize::from(byte)];
                let sum = u128::from(level) + u128::from(level & matches) + u128::from(*carry);
                *carry = sum >> u64::BITS != 0;
                level = sum as u64 | level & !matches;
                !level
            }));
            len += level.count_zeros();
            part.iter().for_each(|&byte| positions[usize::from(byte)] = 0);
        }
        LcsTable { steps, rows: a.len(), len }
    }

    /// Whether `a[..=i]` has a longer LCS with `b[..=j]` than with `b[..j]`.
    fn has_step(&self, i: usize, j: usize) -> bool {
        self.steps[j / Self::WORD_BITS * self.rows + i] >> (j % Self::WORD_BITS) & 1 == 1
    }
}

/// The minimum table size for which free memory is checked. For smaller tables, the check would dominate the running
/// time.
const CHECKED_BYTES_MIN: usize = 16 << 20;

/// A run of bytes that occurs in both strings: its start in each string, and its length.
#[derive(Clone, Copy)]
struct MatchRange {
    a: usize,
    b: usize,
    len: usize,
}

/// Returns the runs that make up the longest common subsequence, in reverse order.
fn runs(a: &[u8], b: &[u8], lengths: &LcsTable) -> Vec<MatchRange> {
    let (mut i, mut j) = (a.len(), b.len());
    let mut runs: Vec<MatchRange> = Vec::new();
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            i -= 1;
            j -= 1;
            match runs.last_mut() {
                Some(run) if (run.a, run.b) == (i + 1, j + 1) => {
                    *run = MatchRange { a: i, b: j, len: run.len + 1 }
                }
                _ => runs.push(MatchRange { a: i, b: j, len: 1 }),
            }
        } else if lengths.has_step(i - 1, j - 1) {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}

fn lcs(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut strings = Vec::new();
    let mut all_strings = true;
    for key in [args.key()?, args.key()?] {
        match super::with_bytes(cx.keys.get(key).map(Entry::value), <[u8]>::to_vec) {
            Ok(bytes) => strings.push(bytes),
            Err(_) => all_strings = false,
        }
    }
    if !all_strings {
        return Err(ReplyError::of_state("ERR The specified keys must contain string values"));
    }
    let options = LcsOptions::parse(args)?;
    let (a, b) = (&strings[0][..], &strings[1][..]);
    if a.len().max(b.len()) >= u32::MAX as usize - 1 {
        return Err(ReplyError::fixed("ERR String too long for LCS"));
    }
    // Redis limits the size of its own table, which has four bytes per cell.
    let cell_bytes = (a.len() as u128 + 1) * (b.len() as u128 + 1) * size_of::<u32>() as u128;
    if cell_bytes > cx.settings.proto_max_bulk_len as u128 {
        return Err(ReplyError::fixed(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        ));
    }
    let table_bytes = LcsTable::words(a, b) * size_of::<u64>();
    if table_bytes >= CHECKED_BYTES_MIN && !os::limits::has_memory_for(table_bytes as u64) {
        return Err(ReplyError::fixed("ERR Insufficient memory, failed allocating transient memory for LCS"));
    }
    let lengths = LcsTable::of(a, b);
    let len = lengths.len;
    if options.len {
        cx.reply.integer(i64::from(len));
    } else if options.idx {
        reply_matches(&mut cx.reply, &runs(a, b, &lengths), len, &options);
    } else {
        let runs = runs(a, b, &lengths);
        cx.reply
            .bulk(&runs.iter().rev().flat_map(|run| &a[run.a..run.a + run.len]).copied().collect::<Vec<_>>());
    }
    Ok(())
}

fn reply_matches(reply: &mut ReplyWriter<'_>, runs: &[MatchRange], len: u32, options: &LcsOptions) {
    let long_enough = |run: &&MatchRange| run.len as i64 >= options.min_match_len;
    reply.map(2);
    reply.text("matches");
    reply.array(runs.iter().filter(long_enough).count());
    for run in runs.iter().filter(long_enough) {
        reply.array(if options.with_match_len { 3 } else { 2 });
        for start in [run.a, run.b] {
            reply.array(2);
            reply.integer(start as i64);
            reply.integer((start + run.len - 1) as i64);
        }
        if options.with_match_len {
            reply.integer(run.len as i64);
        }
    }
    reply.text("len");
    reply.integer(i64::from(len));
}

pub(super) const COMMANDS: &[CommandSpec] = &[row::string("lcs", -3, flags!(READONLY), lcs)
    .keys(&[KeySpec::index(1).range(1, 1, 0).flags(key!(RO | ACCESS))])
    .since("7.0.0")
    .summary("Returns the longest common subsequence of two strings.")
    .complexity("O(A*B) time and memory for strings of A and B bytes.")
    .syntax("key1:key key2:key [LEN] [IDX] [MINMATCHLEN=min-match-len:integer] [WITHMATCHLEN]")];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_describe_the_table_of_lengths() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let letters = 1 << rng.u8(..8);
            let [a, b] = [(); 2].map(|()| Vec::from_iter((0..rng.usize(..200)).map(|_| rng.u8(..letters))));
            let table = LcsTable::of(&a, &b);
            let mut row = vec![0; b.len() + 1];
            for (i, x) in a.iter().enumerate() {
                let above = row.clone();
                for (j, y) in b.iter().enumerate() {
                    row[j + 1] = if x == y { above[j] + 1 } else { above[j + 1].max(row[j]) };
                    assert_eq!(table.has_step(i, j), row[j + 1] > row[j]);
                }
            }
            assert_eq!(table.len, row[b.len()]);
        }
    }
}
