//! Groups the keys of a restore into *kinds*, and keeps a sample of each, which the restore measures on its target.
//!
//! The values of a kind have the same encoding and a similar [shape](ValueShape), so a server needs about the same multiple
//! of their *base size* for all of them. The base size is a key's memory in Balas with the default settings.

use crate::read::KeyRecord;
use keyspace::Type;
use keyspace::types::{LARGE_BYTES, allocated};
use persistence::rdb::{RawEncoding, ValueBody, ValueSummary};
use protocol::SLOT_COUNT;
use protocol::slot_set::SlotSet;
use std::ops::Range;
use twox_hash::XxHash3_64;

/// A kind's sample has up to this many keys, and between one and two times this base size.
const SAMPLE_KEYS: u64 = 512;
const SAMPLE_BYTES: u64 = 256 << 10;

/// No server needs a larger multiple of the base size.
pub const RATIO_MAX: u64 = 64;
/// No server adds more than this to each element of a basic type.
const ELEMENT_OVERHEAD_BYTES_MAX: u64 = 256;

pub struct ValueSample {
    pub key_len: usize,
    pub has_expiry: bool,
    pub base_bytes: u64,
    /// The encoded value. `None` for a large one, which must be read from `range` in the file at index `file`.
    pub value: Option<Vec<u8>>,
    pub supplement: Vec<u8>,
    pub file: usize,
    pub range: Range<u64>,
    /// Whether the first elements can stand for the whole value. Those of a stream omit its consumer groups.
    pub is_uniform: bool,
}

/// What decides a value's memory in a server, as binary logarithms.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ValueShape {
    base_bytes: u32,
    bytes_per_element: u32,
    /// How well a list compresses, as the ratio of its base size to its size in the file.
    compression: u32,
}

pub struct SampledKind {
    pub form: RawEncoding,
    shape: ValueShape,
    /// The first key of this kind.
    pub key: Vec<u8>,
    pub samples: Vec<ValueSample>,
    keys: u64,
    /// The total base size in each slot.
    slot_bytes: Vec<u64>,
    base_bytes: u64,
    /// The total size of the keys if no server added anything to their contents.
    content_bytes: u64,
}

impl SampledKind {
    pub fn base_bytes_in(&self, slots: &SlotSet) -> u64 {
        slots.iter().map(|slot| self.slot_bytes[slot.index()]).fold(0, u64::saturating_add)
    }

    /// Returns the multiple of the base size that even the most compact settings need.
    pub fn least_ratio(&self) -> f64 {
        (self.content_bytes as f64 / self.base_bytes as f64).min(1.0)
    }

    /// Returns the multiple of the base size that even the most wasteful settings do not exceed. Allocators round a large
    /// element up by less than its size.
    pub fn most_ratio(&self) -> f64 {
        use Type::{Hash, List, Set, ZSet};
        let is_basic = matches!(self.form.value_type(), Some(Hash | List | Set | ZSet));
        let ratio = if is_basic {
            2 + (ELEMENT_OVERHEAD_BYTES_MAX >> self.shape.bytes_per_element)
        } else {
            RATIO_MAX
        };
        ratio.min(RATIO_MAX) as f64
    }
}

#[derive(Default)]
pub struct SampledKinds(pub Vec<SampledKind>);

impl SampledKinds {
    /// Adds a key of the file at index `file`, and returns its base size.
    pub fn add(
        &mut self,
        file: usize,
        KeyRecord { slot, raw, .. }: &KeyRecord<'_>,
        ValueSummary { memory_bytes, elements, .. }: ValueSummary,
    ) -> u64 {
        let (form, value_type) = (raw.form, raw.form.value_type());
        let is_one_block = value_type == Some(Type::String) && memory_bytes < LARGE_BYTES as u64;
        let base_bytes =
            if is_one_block { allocated(memory_bytes as usize) as u64 } else { memory_bytes.max(1) };
        // A server may keep the nodes of a list compressed, as they are in the file.
        let file_bytes = raw.range.end - raw.range.start;
        let list_bytes = (value_type == Some(Type::List)).then_some(file_bytes);
        let ratio = |to: u64| base_bytes.checked_div(to).and_then(u64::checked_ilog2).unwrap_or(0);
        let shape = ValueShape {
            base_bytes: base_bytes.ilog2(),
            bytes_per_element: ratio(elements),
            compression: list_bytes.map_or(0, ratio),
        };
        let known = self.0.iter().position(|kind| (kind.form, kind.shape) == (form, shape));
        let at = known.unwrap_or_else(|| {
            let (key, samples, slot_bytes) = (raw.key.clone(), Vec::new(), vec![0; SLOT_COUNT]);
            let (keys, base_bytes, content_bytes) = (0, 0, 0);
            self.0.push(SampledKind {
                form,
                shape,
                key,
                samples,
                keys,
                slot_bytes,
                base_bytes,
                content_bytes,
            });
            self.0.len() - 1
        });
        let kind = &mut self.0[at];
        let content_bytes = list_bytes.unwrap_or(raw.bytes);
        kind.content_bytes = kind.content_bytes.saturating_add(content_bytes + raw.key.len() as u64);
        kind.base_bytes = kind.base_bytes.saturating_add(base_bytes);
        kind.slot_bytes[slot.index()] = kind.slot_bytes[slot.index()].saturating_add(base_bytes);
        kind.keys += 1;
        // Reservoir sampling. A hash takes the place of a random number, so that the same files get the same estimate.
        let position = XxHash3_64::oneshot(&kind.keys.to_le_bytes()) % kind.keys;
        let capacity = (SAMPLE_BYTES >> shape.base_bytes).clamp(1, SAMPLE_KEYS);
        if kind.keys <= capacity || position < capacity {
            kind.samples.push(ValueSample {
                key_len: raw.key.len(),
                has_expiry: raw.expire_at_ms.is_some(),
                base_bytes,
                value: if let ValueBody::Small(value) = raw.body { Some(value.to_vec()) } else { None },
                supplement: raw.supplement.clone(),
                file,
                range: raw.range.clone(),
                is_uniform: match raw.body {
                    ValueBody::Stream { tail_at } => raw.range.end - tail_at < file_bytes / 16,
                    _ => value_type != Some(Type::Stream),
                },
            });
            if kind.keys > capacity {
                kind.samples.swap_remove(position as usize);
            }
        }
        base_bytes
    }
}
