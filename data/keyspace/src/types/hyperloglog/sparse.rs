//! The sparse HyperLogLog encoding, in which registers are run-length encoded. A register's value is called its *rank*.
//!
//! | byte | run |
//! |---|---|
//! | `00xxxxxx` | `x` + 1 zeros |
//! | `01xxxxxx` `yyyyyyyy` | `xy` + 1 zeros |
//! | `1vvvvvxx` | `x` + 1 registers with value `v` + 1 |
//!
//! The same registers can be encoded in several ways, and clients can see the difference. This module therefore follows
//! Redis: updating a register splits its run, then tries to merge up to five runs, starting with the run before the
//! split.
//!
//! **Invariant:** even with a corrupt string, this module never reads past the end of the string or writes past the
//! last register (see CVE-2025-32023).

use super::{CorruptEncoding, HEADER_BYTES, REGISTERS};
use blocks::shrink::Buffer;

/// The largest register value that the sparse encoding can represent.
const RANK_MAX: u8 = 32;
/// The maximum length of a nonzero run.
const RANK_RUN_MAX: usize = 4;
const SHORT_ZEROS_MAX: usize = 64;
/// The number of runs that are checked for merging after a change.
const MERGE_REACH: usize = 5;

/// Consecutive registers with the same value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RegisterRun {
    pub rank: u8,
    /// The number of registers in the run. Always at least 1.
    pub len: usize,
    /// Whether this is a run of zeros in the two-byte form.
    pub is_long: bool,
}

impl RegisterRun {
    fn bytes(&self) -> usize {
        if self.is_long { 2 } else { 1 }
    }
}

/// Decodes the run at byte offset `at`. Returns `None` at the end of the string, or if a two-byte run is truncated.
#[inline]
fn run_at(hll: &[u8], at: usize) -> Option<RegisterRun> {
    let byte = *hll.get(at)?;
    Some(if byte & 0x80 != 0 {
        RegisterRun { rank: (byte >> 2 & 0x1f) + 1, len: usize::from(byte & 3) + 1, is_long: false }
    } else if byte & 0x40 == 0 {
        RegisterRun { rank: 0, len: usize::from(byte) + 1, is_long: false }
    } else {
        let low = *hll.get(at + 1)?;
        RegisterRun { rank: 0, len: (usize::from(byte & 0x3f) << 8 | usize::from(low)) + 1, is_long: true }
    })
}

fn rank_byte(rank: u8, len: usize) -> u8 {
    0x80 | (rank - 1) << 2 | (len - 1) as u8
}

/// The encoded runs that replace one run.
#[derive(Default)]
struct ReplacementRuns {
    bytes: [u8; 5],
    len: usize,
}

impl ReplacementRuns {
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    /// Appends `len` registers with value `rank`. Appends nothing if `len` is 0.
    fn push_run(&mut self, rank: u8, len: usize) {
        match (rank, len) {
            (_, 0) => {}
            (0, 1..=SHORT_ZEROS_MAX) => self.push((len - 1) as u8),
            (0, _) => {
                self.push(0x40 | ((len - 1) >> 8) as u8);
                self.push((len - 1) as u8);
            }
            _ => self.push(rank_byte(rank, len)),
        }
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Appends a run of `len` zeros. Requires: `len` is at most [`REGISTERS`].
pub(super) fn push_zeros(hll: &mut Vec<u8>, len: usize) {
    let mut run = ReplacementRuns::default();
    run.push_run(0, len);
    hll.extend_from_slice(run.as_slice());
}

/// Iterates over the runs without validating the total number of registers. If the last run is truncated, its missing
/// second byte is read as 0.
pub(super) fn runs(hll: &[u8]) -> impl Iterator<Item = RegisterRun> + '_ {
    let mut at = HEADER_BYTES;
    std::iter::from_fn(move || {
        let run = run_at(hll, at).or_else(|| run_at(&[*hll.get(at)?, 0], 0))?;
        at += run.bytes();
        Some(run)
    })
}

/// Calls `visit` with each run and the index of its first register. Fails unless the runs cover exactly `REGISTERS`
/// registers. `visit` never receives a run that extends past the last register.
pub(super) fn each_run(hll: &[u8], mut visit: impl FnMut(usize, RegisterRun)) -> Result<(), CorruptEncoding> {
    let mut at = HEADER_BYTES;
    let mut first = 0;
    while at < hll.len() {
        let Some(run) = run_at(hll, at) else { return Err(CorruptEncoding { offset: at }) };
        if first + run.len > REGISTERS {
            return Err(CorruptEncoding { offset: at });
        }
        visit(first, run);
        first += run.len;
        at += run.bytes();
    }
    if first == REGISTERS { Ok(()) } else { Err(CorruptEncoding { offset: at }) }
}

/// The position of a run: its byte offset and first register. A search starts at [`RunCursor::START`], or can resume from
/// the previous call's cursor if it looks for a higher register.
#[derive(Clone, Copy)]
pub(super) struct RunCursor {
    at: usize,
    first: usize,
}

impl RunCursor {
    pub(super) const START: RunCursor = RunCursor { at: HEADER_BYTES, first: 0 };
}

pub(super) enum RegisterUpdateOutcome {
    No,
    Yes,
    /// The update requires converting to the dense encoding.
    DoesNotFit,
}

/// Raises the register at `index` to `rank`, if its value is lower. Returns `DoesNotFit` if `rank` is too large to
/// encode or the string would grow beyond `max_bytes`.
pub(super) fn raise(
    hll: &mut Vec<u8>,
    cursor: &mut RunCursor,
    index: usize,
    rank: u8,
    max_bytes: usize,
) -> Result<RegisterUpdateOutcome, CorruptEncoding> {
    if rank > RANK_MAX {
        return Ok(RegisterUpdateOutcome::DoesNotFit);
    }
    let RunCursor { mut at, mut first } = *cursor;
    let mut before = *cursor;
    let run = loop {
        let run = run_at(hll, at).ok_or(CorruptEncoding { offset: at })?;
        if index < first + run.len {
            break run;
        }
        // The next call resumes at `cursor`, so it must still point to the start of a run after this update.
        // `merge_from` may rewrite the runs from `before` onward, so keep the cursor one run earlier.
        *cursor = before;
        before = RunCursor { at, first };
        at += run.bytes();
        first += run.len;
    };
    if run.rank >= rank {
        return Ok(RegisterUpdateOutcome::No);
    }
    let mut split = ReplacementRuns::default();
    split.push_run(run.rank, index - first);
    split.push_run(rank, 1);
    split.push_run(run.rank, first + run.len - 1 - index);
    let len = hll.len() - run.bytes() + split.len;
    if split.len > run.bytes() && len > max_bytes {
        return Ok(RegisterUpdateOutcome::DoesNotFit);
    }
    replace(hll, at, run.bytes(), split.as_slice());
    merge_from(hll, before.at);
    Ok(RegisterUpdateOutcome::Yes)
}

/// Replaces `old_len` bytes with `new`.
fn replace(hll: &mut Vec<u8>, at: usize, old_len: usize, new: &[u8]) {
    let len = hll.len();
    if new.len() > old_len {
        hll.grow_for(new.len() - old_len);
        hll.resize(len + new.len() - old_len, 0);
    }
    hll.copy_within(at + old_len..len, at + new.len());
    hll.truncate(len + new.len() - old_len);
    hll[at..at + new.len()].copy_from_slice(new);
}

/// Merges consecutive runs with the same value, up to the maximum length.
fn merge_from(hll: &mut Vec<u8>, mut at: usize) {
    for _ in 0..MERGE_REACH {
        let Some(run) = run_at(hll, at) else { break };
        let next = run_at(hll, at + 1).filter(|next| run.rank > 0 && next.rank == run.rank);
        match next {
            Some(next) if run.len + next.len <= RANK_RUN_MAX => {
                hll[at + 1] = rank_byte(run.rank, run.len + next.len);
                hll.remove(at);
            }
            _ => at += run.bytes(),
        }
    }
}
