//! The BF.SCANDUMP and BF.LOADCHUNK format: a header chunk, followed by the bitmap of each layer (sub-filter), split
//! into chunks.
//!
//! ```text
//!  header       count (8) │ layers (4) │ options (4) │ expansion (4) │ each layer …      little-endian
//!  each layer   bytes (8) │ bits (8) │ count (8) │ error rate (8) │ bits per item (8) │ hashes (4) │ capacity (8) │ 0
//! ```
//!
//! The header's cursor is 1. Any other chunk's cursor is 1 plus its end offset in the concatenated bitmaps.

use super::{BloomLayer, BloomValue, GrowthPolicy, LayerParams, are_consistent};
use crate::types::cells;

pub const HEADER_CURSOR: u64 = 1;

/// A parsed and validated header chunk.
pub struct BloomHeader {
    growth: GrowthPolicy,
    /// The dimensions and item count of each layer.
    layers: Vec<(LayerParams, u64)>,
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*head)
}

impl BloomHeader {
    pub fn parse(mut bytes: &[u8]) -> Option<BloomHeader> {
        let rest = &mut bytes;
        let long = |rest: &mut &[u8]| take(rest).map(u64::from_le_bytes);
        let short = |rest: &mut &[u8]| take(rest).map(u32::from_le_bytes);
        let (count, layer_count) = (long(rest)?, short(rest)?);
        let growth = GrowthPolicy::from_options(short(rest)?.into(), short(rest)?.into())?;
        let layer = |_| {
            let len = long(rest)?;
            let bits = long(rest)?;
            let count = long(rest)?;
            let error_rate = f64::from_bits(long(rest)?);
            let bits_per_item = f64::from_bits(long(rest)?);
            let shape =
                LayerParams { hashes: short(rest)?, capacity: long(rest)?, error_rate, bits_per_item, bits };
            (take(rest)? == [0] && shape.is_valid() && shape.bytes() == len).then_some((shape, count))
        };
        let layers: Vec<_> = (0..layer_count).map(layer).collect::<Option<_>>()?;
        let is_valid = rest.is_empty() && are_consistent(count, layers.iter().map(|&(_, count)| count));
        is_valid.then_some(BloomHeader { growth, layers })
    }

    /// Returns the total size of all bitmaps in bytes.
    pub fn bytes(&self) -> u64 {
        self.layers.iter().map(|(shape, _)| shape.bytes()).sum()
    }

    /// Creates the filter, with no bit set.
    pub fn allocate(self) -> BloomValue {
        let layers = self.layers.into_iter().map(|(shape, count)| BloomLayer::zeroed(shape, count)).collect();
        BloomValue { layers, growth: self.growth }
    }
}

/// The reason that BF.LOADCHUNK rejects a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadChunkError {
    /// The cursor is smaller than the chunk's length.
    Cursor,
    /// The chunk does not start inside any layer.
    Position,
    /// The chunk extends past the end of its layer.
    Length,
}

impl BloomValue {
    pub fn header(&self) -> Vec<u8> {
        let mut out = self.count().to_le_bytes().to_vec();
        for number in [self.layers.len() as u32, self.growth.options(), self.growth.expansion] {
            out.extend(number.to_le_bytes());
        }
        for BloomLayer { shape, count, .. } in &self.layers {
            let error_rate = shape.error_rate.to_bits();
            let bits_per_item = shape.bits_per_item.to_bits();
            out.extend(
                [shape.bytes(), shape.bits, *count, error_rate, bits_per_item].map(u64::to_le_bytes).concat(),
            );
            out.extend(shape.hashes.to_le_bytes());
            out.extend(shape.capacity.to_le_bytes());
            out.push(0);
        }
        out
    }

    /// Converts a cursor to the layer index and byte offset at which the next chunk begins.
    fn locate(&self, cursor: u64) -> Option<(usize, usize)> {
        cells::locate(self.layers.iter().map(BloomLayer::bitmap), cursor.checked_sub(HEADER_CURSOR)?)
    }

    /// Returns the next cursor and the chunk that starts at `cursor`, or `None` at the end.
    pub fn chunk_after(&self, cursor: u64, bytes_max: usize) -> Option<(u64, Vec<u8>)> {
        let (index, at) = self.locate(cursor)?;
        let chunk = self.layers[index].bitmap.copy_from(at, bytes_max);
        Some((cursor + chunk.len() as u64, chunk))
    }

    pub fn load_chunk(&mut self, cursor: u64, chunk: &[u8]) -> Result<(), LoadChunkError> {
        let before =
            cursor.checked_sub(chunk.len() as u64).filter(|_| cursor > 0).ok_or(LoadChunkError::Cursor)?;
        let (index, at) = self.locate(before).ok_or(LoadChunkError::Position)?;
        let bitmap = &mut self.layers[index].bitmap;
        if chunk.len() > bitmap.len() - at {
            return Err(LoadChunkError::Length);
        }
        bitmap.write(at, chunk);
        Ok(())
    }
}
