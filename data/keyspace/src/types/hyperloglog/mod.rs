//! HyperLogLogs: strings that estimate the number of distinct elements added.
//!
//! The format matches Redis, because clients can read and write the string (GET, SET, RESTORE):
//!
//! ```text
//!  ┌────────┬──────────┬────────┬───────────────┬───────────┐
//!  │ "HYLL" │ encoding │ unused │ cardinality   │ registers │
//!  │ 4      │ 1        │ 3      │ 8, low first  │           │
//!  └────────┴──────────┴────────┴───────────────┴───────────┘
//! ```
//!
//! The low 14 bits of an element's hash select one of 16,384 registers. The element's *rank* is the number of trailing
//! zeros in the remaining bits, plus one. Each register holds the highest rank that it has seen. The encoding byte is 0
//! for [`dense`] registers and 1 for [`sparse`] ones. The cardinality field caches the last estimate, and its highest
//! bit is set when that estimate is stale.
//!
//! The string is untrusted, because clients can store arbitrary bytes in it. [`encoding`] validates the header. Any bit
//! pattern is valid for dense registers, and sparse registers are validated as they are read.

mod dense;
mod estimate;
mod sparse;

pub use sparse::RegisterRun;

use super::CorruptEncoding;
use super::murmur::murmur64a;

const MAGIC: &[u8; 4] = b"HYLL";
const ENCODING_AT: usize = 4;
const CARDINALITY_AT: usize = 8;
const HEADER_BYTES: usize = 16;
/// The flag, in the last byte of the cached cardinality, that marks the cache as stale.
const OUT_OF_DATE: u8 = 0x80;

/// The number of bits of a hash that select the register.
const INDEX_BITS: u32 = 14;
pub const REGISTERS: usize = 1 << INDEX_BITS;
/// The maximum value of a register.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;
const DENSE_BYTES: usize = HEADER_BYTES + dense::REGISTER_BYTES;
/// The seed for the hash of elements.
const SEED: u64 = 0xadc8_3b19;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HllEncoding {
    Dense,
    Sparse,
}

/// Returns the encoding according to the header and length, or `None` if the string is not a HyperLogLog.
pub fn encoding(hll: &[u8]) -> Option<HllEncoding> {
    if hll.len() < HEADER_BYTES || !hll.starts_with(MAGIC) {
        return None;
    }
    match hll[ENCODING_AT] {
        0 if hll.len() == DENSE_BYTES => Some(HllEncoding::Dense),
        1 => Some(HllEncoding::Sparse),
        _ => None,
    }
}

/// Returns a HyperLogLog without elements.
pub fn empty() -> Vec<u8> {
    let mut hll = vec![0; HEADER_BYTES];
    hll[..MAGIC.len()].copy_from_slice(MAGIC);
    hll[ENCODING_AT] = 1;
    sparse::push_zeros(&mut hll, REGISTERS);
    hll
}

/// Adds an element. Returns true if a register changed, in which case the caller must call [`outdate`]. A sparse
/// HyperLogLog becomes dense if it would exceed `sparse_max_bytes`, including the header.
pub fn add(hll: &mut Vec<u8>, element: &[u8], sparse_max_bytes: usize) -> Result<bool, CorruptEncoding> {
    let (index, rank) = place(element);
    match encoding(hll) {
        Some(HllEncoding::Dense) => Ok(dense::raise(&mut hll[HEADER_BYTES..], index, rank)),
        Some(HllEncoding::Sparse) => {
            let mut cursor = sparse::RunCursor::START;
            raise_sparse(hll, &mut cursor, index, rank, sparse_max_bytes)
        }
        None => Err(CorruptEncoding { offset: 0 }),
    }
}

fn raise_sparse(
    hll: &mut Vec<u8>,
    cursor: &mut sparse::RunCursor,
    index: usize,
    rank: u8,
    max_bytes: usize,
) -> Result<bool, CorruptEncoding> {
    match sparse::raise(hll, cursor, index, rank, max_bytes)? {
        sparse::RegisterUpdateOutcome::No => Ok(false),
        sparse::RegisterUpdateOutcome::Yes => {
            // Callers invalidate the cached cardinality only after their last update. If a later update finds corrupt
            // data, they return early and skip that step, so invalidate it here too.
            outdate(hll);
            Ok(true)
        }
        sparse::RegisterUpdateOutcome::DoesNotFit => {
            make_dense(hll)?;
            dense::raise(&mut hll[HEADER_BYTES..], index, rank);
            Ok(true)
        }
    }
}

/// Converts a sparse HyperLogLog to a dense one. Returns true if it was sparse.
pub fn make_dense(hll: &mut Vec<u8>) -> Result<bool, CorruptEncoding> {
    if encoding(hll) != Some(HllEncoding::Sparse) {
        return Ok(false);
    }
    let mut registers = HllRegisters::new();
    registers.merge(hll)?;
    registers.make_dense(hll);
    Ok(true)
}

/// Marks the cached cardinality as outdated.
pub fn outdate(hll: &mut [u8]) {
    hll[HEADER_BYTES - 1] |= OUT_OF_DATE;
}

/// Returns the cached cardinality, unless it is outdated.
pub fn cached_cardinality(hll: &[u8]) -> Option<u64> {
    let kept = hll.get(CARDINALITY_AT..HEADER_BYTES)?.try_into().ok()?;
    (hll[HEADER_BYTES - 1] & OUT_OF_DATE == 0).then_some(u64::from_le_bytes(kept))
}

pub fn cache_cardinality(hll: &mut [u8], cardinality: u64) {
    hll[CARDINALITY_AT..HEADER_BYTES].copy_from_slice(&cardinality.to_le_bytes());
}

/// Estimates the number of distinct elements, ignoring the cached cardinality.
pub fn cardinality(hll: &[u8]) -> Result<u64, CorruptEncoding> {
    let mut histogram = estimate::RegisterHistogram::default();
    match encoding(hll) {
        Some(HllEncoding::Dense) => dense::count(&hll[HEADER_BYTES..], &mut histogram),
        Some(HllEncoding::Sparse) => sparse::each_run(hll, |_, run| histogram.add(run.rank, run.len))?,
        None => return Err(CorruptEncoding { offset: 0 }),
    }
    Ok(histogram.cardinality())
}

/// Returns the runs of a sparse HyperLogLog, or `None` if it is dense. Does not validate the total number of registers.
pub fn runs(hll: &[u8]) -> Option<impl Iterator<Item = RegisterRun> + '_> {
    (encoding(hll) == Some(HllEncoding::Sparse)).then(|| sparse::runs(hll))
}

/// Returns an element's register index and rank.
fn place(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element, SEED);
    let index = hash as usize & (REGISTERS - 1);
    // Set a sentinel bit, so that the number of trailing zeros is bounded.
    let rest = hash >> INDEX_BITS | 1 << (64 - INDEX_BITS);
    (index, rest.trailing_zeros() as u8 + 1)
}

/// All registers, unpacked to one byte each, for merging HyperLogLogs.
pub struct HllRegisters(dense::UnpackedRegisters);

impl Default for HllRegisters {
    fn default() -> Self {
        Self::new()
    }
}

impl HllRegisters {
    pub fn new() -> Self {
        HllRegisters([0; REGISTERS])
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = u8> + '_ {
        (0..REGISTERS).map(|index| self.0[dense::place_of(index)])
    }

    /// Merges `hll` into `self`, keeping the maximum for each register. If `hll` is corrupt, `self` may be left
    /// partially merged.
    pub fn merge(&mut self, hll: &[u8]) -> Result<(), CorruptEncoding> {
        match encoding(hll) {
            Some(HllEncoding::Dense) => dense::merge(&mut self.0, &hll[HEADER_BYTES..]),
            Some(HllEncoding::Sparse) => sparse::each_run(hll, |first, run| {
                if run.rank > 0 {
                    let mut raise = |index| {
                        let register = &mut self.0[dense::place_of(index)];
                        *register = run.rank.max(*register);
                    };
                    // Handle the first register outside the loop. This is much faster, because nearly all nonzero runs
                    // have length 1.
                    raise(first);
                    (first + 1..first + run.len).for_each(raise);
                }
            })?,
            None => return Err(CorruptEncoding { offset: 0 }),
        }
        Ok(())
    }

    pub fn cardinality(&self) -> u64 {
        let mut histogram = estimate::RegisterHistogram::default();
        histogram.add_each(&self.0);
        histogram.cardinality()
    }

    /// Overwrites the registers of `hll` with these values, using the dense encoding. Leaves the cached cardinality
    /// unchanged.
    pub fn make_dense(&self, hll: &mut Vec<u8>) {
        hll.truncate(HEADER_BYTES);
        hll[ENCODING_AT] = 0;
        hll.reserve_exact(DENSE_BYTES - HEADER_BYTES);
        hll.resize(DENSE_BYTES, 0);
        dense::pack(&self.0, &mut hll[HEADER_BYTES..]);
    }

    /// Raises the registers of `hll` to these values, as the last step of PFMERGE. Requires: `hll` has already been
    /// merged into `self`.
    pub fn write_to(&self, hll: &mut Vec<u8>, sparse_max_bytes: usize) -> Result<(), CorruptEncoding> {
        let mut cursor = sparse::RunCursor::START;
        for (index, rank) in self.iter().enumerate().filter(|(_, rank)| *rank > 0) {
            if encoding(hll) != Some(HllEncoding::Sparse) {
                self.make_dense(hll);
                break;
            }
            raise_sparse(hll, &mut cursor, index, rank, sparse_max_bytes)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
