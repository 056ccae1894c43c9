//! The dimensions and counters of a Cuckoo filter, and their form in the first chunk of CF.SCANDUMP:
//!
//! ```text
//!  items (8) │ buckets (8) │ deletions (8) │ tables (8) │ bucket size (2) │ iterations (2) │ expansion (2)    little-endian
//! ```
//!
//! The header's cursor is 1. Any other chunk's cursor is 1 plus its end offset in the concatenated tables.

use crate::types::cells::BYTES_MAX;

pub const HEADER_CURSOR: u64 = 1;
const TABLES_MAX: u64 = u16::MAX as u64;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CuckooParams {
    /// The number of cells in a bucket.
    pub bucket_size: u8,
    /// How many fingerprints an insertion may displace before the filter grows.
    pub max_iterations: u16,
    /// The ratio of a new table's size to the previous one's. With 0, the filter does not grow.
    pub expansion: u16,
}

impl CuckooParams {
    /// Returns `None` if a number is too large for its field.
    pub fn from_numbers([bucket_size, max_iterations, expansion]: [u64; 3]) -> Option<CuckooParams> {
        Some(CuckooParams {
            bucket_size: bucket_size.try_into().ok()?,
            max_iterations: max_iterations.try_into().ok()?,
            expansion: expansion.try_into().ok()?,
        })
    }

    pub fn numbers(self) -> [u16; 3] {
        [self.bucket_size.into(), self.max_iterations, self.expansion]
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CuckooHeader {
    pub params: CuckooParams,
    /// The number of buckets in the first table.
    pub buckets: u64,
    pub tables: u64,
    pub items: u64,
    pub deletions: u64,
}

impl CuckooHeader {
    /// Returns the header of a new filter. The bucket count and the expansion are rounded up to powers of two.
    ///
    /// Requires: the bucket size is not 0, and the expansion is at most [`EXPANSION_MAX`](super::EXPANSION_MAX).
    pub fn new(capacity: u64, mut params: CuckooParams) -> CuckooHeader {
        if params.expansion > 0 {
            params.expansion = params.expansion.next_power_of_two();
        }
        let buckets = (capacity / u64::from(params.bucket_size)).next_power_of_two();
        CuckooHeader { params, buckets, tables: 1, items: 0, deletions: 0 }
    }

    pub(super) fn table_bytes(&self, index: u64) -> Option<u64> {
        let factor = u64::from(self.params.expansion).checked_pow(index.try_into().ok()?)?;
        self.buckets
            .checked_mul(factor)?
            .checked_mul(self.params.bucket_size.into())
            .filter(|bytes| *bytes > 0)
    }

    /// Returns the total size of the tables, or `None` if the header is invalid.
    pub fn bytes(&self) -> Option<u64> {
        if !self.buckets.is_power_of_two()
            || !(1..=TABLES_MAX).contains(&self.tables)
            || self.params.max_iterations == 0
        {
            return None;
        }
        let bytes =
            (0..self.tables).try_fold(0_u64, |sum, index| sum.checked_add(self.table_bytes(index)?))?;
        (bytes <= BYTES_MAX).then_some(bytes)
    }

    /// Parses a header chunk, without checking whether it is valid.
    pub fn parse(chunk: &[u8]) -> Option<CuckooHeader> {
        let (&[items, buckets, deletions, tables], rest) = chunk.as_chunks::<8>() else { return None };
        let (&[size, iterations, expansion], []) = rest.as_chunks::<2>() else { return None };
        let params =
            CuckooParams::from_numbers([size, iterations, expansion].map(|n| u16::from_le_bytes(n).into()))?;
        let [items, buckets, deletions, tables] = [items, buckets, deletions, tables].map(u64::from_le_bytes);
        Some(CuckooHeader { params, buckets, tables, items, deletions })
    }

    pub fn to_chunk(&self) -> Vec<u8> {
        let counts = [self.items, self.buckets, self.deletions, self.tables].map(u64::to_le_bytes);
        [counts.as_flattened(), self.params.numbers().map(u16::to_le_bytes).as_flattened()].concat()
    }
}
