//! `PatchedString`: block-level copy-on-write for a long string that is modified while shared.
//!
//! ```text
//!  base      │ the old string, which does not change any more       │
//!  changed   │     │ ███ │     │     │ ███ │ ███ │                       copies of the changed blocks
//! ```
//!
//! A long string is *shared* while a snapshot, a pending reply, or a command queued for the AOF and replicas holds a
//! reference to it. Instead of copying the whole string, the first write creates a `PatchedString` and copies only the
//! blocks that it changes. Once the old string is no longer shared, the changed blocks are merged back into it a few at
//! a time ([`PatchedString::settle`]), and the value becomes an ordinary string again.

use super::{StringValue, extend_with_zeros};
use crate::types::object::{Object, SharedObject};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use triomphe::Arc;

/// The minimum length of a patched string. Shorter strings are copied in full instead.
const MIN_BYTES: usize = 8 << 10;
/// The block size in bytes. It is small because commands such as SETBIT write to scattered offsets, and each write
/// copies a whole block. With its reference count, a block takes 256 bytes.
const BLOCK: usize = 248;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// **Invariant:** if the string has grown beyond `base`, the partial block at the end of `base` is in `changed`. Later
/// blocks that are not in `changed` are all zeros.
#[derive(Clone, Debug)]
pub struct PatchedString {
    /// The old string. Always a [`StringValue::Whole`].
    base: SharedObject,
    len: usize,
    /// The changed blocks, by block index.
    changed: BTreeMap<usize, Arc<[u8; BLOCK]>>,
}

impl PatchedString {
    /// Returns whether `object` is a string long enough to be patched, instead of copied, when it is modified while
    /// shared.
    pub fn applies_to(object: &Object) -> bool {
        matches!(object, Object::String(_)) && object.len() >= MIN_BYTES
    }

    /// Wraps `object` in a `PatchedString` if it is a long, contiguous string that is shared. Otherwise does nothing.
    #[inline]
    pub fn replace_shared(object: &mut SharedObject) {
        if !object.is_unique()
            && let Some(bytes) = object.as_contiguous()
            && bytes.len() >= MIN_BYTES
        {
            let patched = PatchedString { len: bytes.len(), base: object.clone(), changed: BTreeMap::new() };
            *object = SharedObject::new(Object::String(StringValue::Patched(Box::new(patched))));
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.base_bytes().len() + self.changed.len() * BLOCK
    }

    /// Returns the size in bytes of the blocks copied from the old string, excluding blocks appended to it.
    pub(crate) fn copied_bytes(&self) -> usize {
        /// Memory per block, including its reference count and map entry.
        const BLOCK_MEMORY_BYTES: usize = BLOCK + 48;
        let added = self.len.div_ceil(BLOCK) - self.base_bytes().len().div_ceil(BLOCK);
        self.changed.len().saturating_sub(added) * BLOCK_MEMORY_BYTES
    }

    pub(crate) fn unshared_bytes(&self) -> usize {
        let blocks = self.changed.values().filter(|block| block.is_unique()).count();
        blocks * BLOCK + if self.base.is_unique() { self.base.unshared_bytes() } else { 0 }
    }

    /// Returns the number of changed blocks.
    pub fn changed_blocks(&self) -> usize {
        self.changed.len()
    }

    /// Returns the old string if it is still shared. Any [piece](PatchedString::pieces) longer than a block is a slice
    /// of that string, at the same offset.
    pub fn shared_base(&self) -> Option<&SharedObject> {
        Some(&self.base).filter(|base| !base.is_unique())
    }

    fn base_bytes(&self) -> &[u8] {
        self.base.as_contiguous().expect("the base is a string")
    }

    /// Returns the bytes in `range`, which must be within the string. Copies them only if they are not contiguous in
    /// memory.
    pub fn bytes(&self, range: Range<usize>) -> Cow<'_, [u8]> {
        let mut pieces = self.pieces(range.clone());
        let first = pieces.next().unwrap_or_default();
        if first.len() == range.len() {
            return Cow::Borrowed(first);
        }
        let mut bytes = Vec::with_capacity(range.len());
        bytes.extend_from_slice(first);
        pieces.for_each(|piece| bytes.extend_from_slice(piece));
        Cow::Owned(bytes)
    }

    /// Like [`PatchedString::bytes`], but yields a sequence of non-empty slices instead of copying.
    pub fn pieces(&self, mut range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let base = self.base_bytes();
        let mut changed = self.changed.range(blocks_of(&range)).peekable();
        std::iter::from_fn(move || {
            let number = range.clone().next()? / BLOCK;
            let piece = if let Some((_, block)) = changed.next_if(|(next, _)| **next == number) {
                &block[in_block(&range, number)]
            } else if range.start < base.len() {
                &base[range.start
                    ..changed.peek().map_or(range.end, |(next, _)| **next * BLOCK).min(base.len())]
            } else {
                &ZEROS[in_block(&range, number)]
            };
            range.start += piece.len();
            Some(piece)
        })
    }

    /// Returns the whole string.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        self.bytes(0..self.len)
    }

    /// Returns a block. The last block can be shorter than the others.
    fn block(&self, number: usize) -> &[u8] {
        let range = number * BLOCK..((number + 1) * BLOCK).min(self.len);
        match self.changed.get(&number) {
            Some(block) => &block[..],
            None => self.base_bytes().get(range).unwrap_or(&ZEROS),
        }
    }

    /// Calls `edit` to modify the bytes in `range`. If the range ends past the string, the string is first padded with
    /// zeros.
    pub fn edit<R>(&mut self, range: Range<usize>, edit: impl FnOnce(&mut [u8]) -> R) -> R {
        let base_len = self.base_bytes().len();
        if range.end > self.len {
            if self.len <= base_len && !base_len.is_multiple_of(BLOCK) {
                self.block_mut(base_len / BLOCK);
            }
            self.len = range.end;
        }
        let blocks = blocks_of(&range);
        if blocks.len() <= 1 {
            return edit(&mut self.block_mut(blocks.start)[in_block(&range, blocks.start)]);
        }
        let mut bytes = self.bytes(range.clone()).into_owned();
        let result = edit(&mut bytes);
        let mut rest = &bytes[..];
        for number in blocks {
            let place = in_block(&range, number);
            let (part, behind) = rest.split_at(place.len());
            self.block_mut(number)[place].copy_from_slice(part);
            rest = behind;
        }
        result
    }

    /// Returns a block for writing, copying it first if it is still in `base` or is shared with a clone.
    fn block_mut(&mut self, number: usize) -> &mut [u8] {
        if !self.changed.contains_key(&number) {
            let (old, mut copy) = (self.block(number), ZEROS);
            copy[..old.len()].copy_from_slice(old);
            self.changed.insert(number, Arc::new(copy));
        }
        match self.changed.get_mut(&number) {
            Some(block) => Arc::make_mut(block).as_mut_slice(),
            None => &mut [],
        }
    }

    /// Merges up to `count` changed blocks back into the base, if it is no longer shared. Returns the complete string
    /// once no changed blocks remain.
    pub fn settle(&mut self, count: usize) -> Option<Vec<u8>> {
        let Some(Object::String(StringValue::Whole(base))) = SharedObject::get_mut(&mut self.base) else {
            return None;
        };
        extend_with_zeros(base, self.len);
        for _ in 0..count {
            let Some((number, block)) = self.changed.pop_last() else { break };
            let place = number * BLOCK..((number + 1) * BLOCK).min(self.len);
            let len = place.len();
            base[place].copy_from_slice(&block[..len]);
        }
        self.changed.is_empty().then(|| std::mem::take(base))
    }
}

/// Returns the indices of the blocks that overlap `range`.
fn blocks_of(range: &Range<usize>) -> Range<usize> {
    range.start / BLOCK..range.end.div_ceil(BLOCK)
}

/// Returns the part of `range` that lies in block `number`, as offsets within that block.
fn in_block(range: &Range<usize>, number: usize) -> Range<usize> {
    let start = number * BLOCK;
    range.start.max(start) - start..range.end.min(start + BLOCK) - start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behaves_like_a_string() {
        let mut rng = fastrand::Rng::with_seed(11);
        for _ in 0..30 {
            let mut model: Vec<u8> = (0..MIN_BYTES + rng.usize(..BLOCK * 2)).map(|_| rng.u8(..)).collect();
            let old = SharedObject::new(Object::string(model.clone()));
            let before = model.clone();
            let mut object = old.clone();
            PatchedString::replace_shared(&mut object);
            let Object::String(StringValue::Patched(patched)) = SharedObject::make_mut(&mut object) else {
                panic!("it is shared")
            };
            let mut clone = None;
            for round in 0..40 {
                let (behind, most) = (rng.usize(..3) * BLOCK, if rng.bool() { 10 } else { 3 * BLOCK });
                let start = rng.usize(..model.len() + behind);
                let range = start..start + rng.usize(1..most);
                model.resize(model.len().max(range.end), 0);
                let expected = model[range.clone()].to_vec();
                patched.edit(range.clone(), |bytes| {
                    assert!(bytes == expected);
                    bytes.fill(round);
                });
                model[range].fill(round);
                let (a, b) = (rng.usize(..=model.len()), rng.usize(..=model.len()));
                assert!(*patched.bytes(a.min(b)..a.max(b)) == model[a.min(b)..a.max(b)]);
                if round == 20 {
                    clone = Some((patched.clone(), model.clone()));
                }
            }
            assert!(*patched.to_bytes() == model && patched.len() == model.len());
            let (clone, at_clone) = clone.unwrap();
            assert!(*clone.to_bytes() == at_clone);
            assert!(old.as_contiguous() == Some(&before[..]));

            assert!(patched.settle(usize::MAX).is_none(), "others refer to the old string");
            drop((old, clone));
            let settled = std::iter::repeat_with(|| patched.settle(5)).take(1_000).find_map(|whole| whole);
            assert!(settled.is_some_and(|whole| whole == model));
        }
    }
}
