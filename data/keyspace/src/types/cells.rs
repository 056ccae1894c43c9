//! `CellArray`: the bits, fingerprints or counters of a Bloom filter or another sketch.
//!
//! A snapshot shares the array with the live value until it has been saved. Each item changes cells all over the array,
//! so plain copy-on-write would copy every page after a few inserts.
//!
//! Instead, a large array is split into segments, and writes to a shared segment go to an *overlay*, a map of the
//! changed bytes. The overlay is merged in once the segment is no longer shared. If the overlay grows too large before
//! then, it is merged into a copy of the segment.

use crate::defragmenter::Defragmenter;
use crate::prefetch::prefetch;
use crate::types::counted;
use std::borrow::Cow;
use std::collections::HashMap;
use triomphe::Arc;

/// Arrays up to this size are not split into segments, and are copied in full when cloned.
const SMALL_BYTES_MAX: usize = 8 << 10;
const SEGMENT_BYTES: usize = 1 << 20;
/// A shared segment is copied once `1 / BYTES_PER_CHANGE` of its bytes have changed.
const BYTES_PER_CHANGE: usize = 128;
/// Returning this much memory to the OS takes about as long as freeing one small allocation.
const BYTES_PER_EFFORT: usize = 64 << 10;
/// The maximum size of an array: larger than any machine's memory, but small enough that sums cannot overflow.
pub(super) const BYTES_MAX: u64 = 1 << 46;

#[derive(Clone, Debug)]
pub struct CellArray(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Small(Box<[u8]>),
    /// Every segment except the last is [`SEGMENT_BYTES`] long.
    Large(Box<[Segment]>),
}

/// A segment's overlay: the new value of each changed byte, keyed by offset.
type ChangedBytes = HashMap<u32, u8, foldhash::fast::FixedState>;

#[derive(Clone, Debug)]
struct Segment {
    bytes: Arc<Box<[u8]>>,
    changes: Option<Box<ChangedBytes>>,
}

impl Segment {
    fn new(bytes: Vec<u8>) -> Segment {
        Segment { bytes: Arc::new(bytes.into()), changes: None }
    }

    #[inline]
    fn get<const N: usize>(&self, at: usize) -> [u8; N] {
        let cell = cell_at(&self.bytes, at);
        let Some(changes) = &self.changes else { return cell };
        std::array::from_fn(|byte| *changes.get(&((at + byte) as u32)).unwrap_or(&cell[byte]))
    }

    #[cold]
    fn write_shared(&mut self, at: usize, old: &[u8], new: &[u8]) {
        let changed = self.changes.as_ref().map_or(0, |changes| changes.len());
        if old == new {
            return;
        }
        if self.bytes.is_unique() || changed >= self.bytes.len() / BYTES_PER_CHANGE {
            return self.own()[at..][..new.len()].copy_from_slice(new);
        }
        let differing = (at as u32..).zip(new).zip(old).filter(|((_, new), old)| new != old);
        self.changes.get_or_insert_default().extend(differing.map(|((at, &new), _)| (at, new)));
    }

    /// Applies the overlay and returns the bytes for writing. Shared bytes are copied first.
    fn own(&mut self) -> &mut [u8] {
        let bytes = Arc::make_mut(&mut self.bytes);
        if let Some(changes) = self.changes.take() {
            apply(&changes, bytes);
        }
        bytes
    }

    fn contents(&self) -> Cow<'_, [u8]> {
        let mut bytes = Cow::Borrowed(&**self.bytes);
        if let Some(changes) = &self.changes {
            apply(changes, bytes.to_mut());
        }
        bytes
    }

    fn changes_bytes(&self) -> usize {
        self.changes.as_ref().map_or(0, |changes| changes.capacity() * (size_of::<(u32, u8)>() + 1))
    }
}

fn apply(changes: &ChangedBytes, bytes: &mut [u8]) {
    changes.iter().for_each(|(&at, &byte)| bytes[at as usize] = byte);
}

#[inline]
fn cell_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the cell is within its segment")
}

impl Default for CellArray {
    fn default() -> CellArray {
        CellArray::zeroed(0)
    }
}

impl CellArray {
    pub(super) fn zeroed(len: usize) -> CellArray {
        let starts = (0..len).step_by(SEGMENT_BYTES);
        CellArray(match len {
            ..=SMALL_BYTES_MAX => Repr::Small(vec![0; len].into()),
            _ => Repr::Large(starts.map(|at| Segment::new(vec![0; SEGMENT_BYTES.min(len - at)])).collect()),
        })
    }

    /// Returns the number of bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Small(bytes) => bytes.len(),
            Repr::Large(all) => {
                all.last().map_or(0, |last| (all.len() - 1) * SEGMENT_BYTES + last.bytes.len())
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Prefetches the bytes at these offsets, so that their cache misses overlap.
    #[inline]
    pub(super) fn prefetch(&self, offsets: impl Iterator<Item = usize>) {
        let Repr::Large(segments) = &self.0 else { return };
        offsets.for_each(|at| prefetch(&segments[at / SEGMENT_BYTES].bytes[at % SEGMENT_BYTES]));
    }

    /// Returns the cell at `index`, if cells have `N` bytes. Requires: `N` is a power of two.
    #[inline]
    pub(super) fn get<const N: usize>(&self, index: usize) -> [u8; N] {
        let at = index * N;
        match &self.0 {
            Repr::Small(bytes) => cell_at(bytes, at),
            Repr::Large(segments) => segments[at / SEGMENT_BYTES].get(at % SEGMENT_BYTES),
        }
    }

    /// Replaces a [cell](CellArray::get) with the result of `change`. Returns its previous value.
    #[inline]
    pub(super) fn update<const N: usize>(
        &mut self,
        index: usize,
        change: impl FnOnce([u8; N]) -> [u8; N],
    ) -> [u8; N] {
        let (bytes, at) = match &mut self.0 {
            Repr::Small(bytes) => (bytes, index * N),
            Repr::Large(segments) => {
                let (segment, at) = (&mut segments[index * N / SEGMENT_BYTES], index * N % SEGMENT_BYTES);
                match Arc::get_mut(&mut segment.bytes) {
                    Some(bytes) if segment.changes.is_none() => (bytes, at),
                    _ => {
                        let old = segment.get(at);
                        segment.write_shared(at, &old, &change(old));
                        return old;
                    }
                }
            }
        };
        let old = cell_at(bytes, at);
        bytes[at..][..N].copy_from_slice(&change(old));
        old
    }

    /// Returns up to `most` bytes from offset `start`.
    pub(super) fn copy_from(&self, start: usize, most: usize) -> Vec<u8> {
        let len = most.min(self.len() - start);
        let (mut bytes, mut parts) = (Vec::with_capacity(len), self.parts_from(start));
        while bytes.len() < len
            && let Some(part) = parts.next()
        {
            bytes.extend_from_slice(&part[..part.len().min(len - bytes.len())]);
        }
        bytes
    }

    /// Iterates over the bytes from offset `start` to the end, one segment at a time.
    pub fn parts_from(&self, start: usize) -> impl Iterator<Item = Cow<'_, [u8]>> + Clone {
        (start / SEGMENT_BYTES..self.len().div_ceil(SEGMENT_BYTES)).map(move |index| {
            let skipped = start.saturating_sub(index * SEGMENT_BYTES);
            let part = match &self.0 {
                Repr::Small(bytes) => Cow::Borrowed(&**bytes),
                Repr::Large(segments) => segments[index].contents(),
            };
            match part {
                Cow::Borrowed(bytes) => Cow::Borrowed(&bytes[skipped..]),
                Cow::Owned(mut bytes) => Cow::Owned(bytes.split_off(skipped)),
            }
        })
    }

    /// Overwrites bytes starting at offset `at`. Requires: the range is within the array.
    pub(super) fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let part = match &mut self.0 {
                Repr::Small(bytes) => &mut bytes[at..],
                Repr::Large(segments) => &mut segments[at / SEGMENT_BYTES].own()[at % SEGMENT_BYTES..],
            };
            let len = part.len().min(bytes.len());
            part[..len].copy_from_slice(&bytes[..len]);
            at += len;
            bytes = &bytes[len..];
        }
    }

    fn segments(&self) -> &[Segment] {
        if let Repr::Large(segments) = &self.0 { segments } else { &[] }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let beside = |segment: &Segment| size_of::<Segment>() + segment.changes_bytes();
        counted(self.len()) + self.segments().iter().map(beside).sum::<usize>()
    }

    /// Returns the number of bytes shared with clones.
    pub(super) fn shared_bytes(&self) -> usize {
        let shared = self.segments().iter().filter(|segment| !segment.bytes.is_unique());
        shared.map(|segment| segment.bytes.len()).sum()
    }

    /// Returns the cost of freeing the array, in small allocations.
    pub(super) fn free_effort(&self) -> usize {
        1 + self.len() / BYTES_PER_EFFORT
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        let bytes = match &mut self.0 {
            Repr::Small(bytes) => Some(bytes),
            // Defragment only the last segment: full segments are too large to share a page with other allocations.
            Repr::Large(segments) => {
                segments.last_mut().and_then(|last| defragmenter.shared(&mut last.bytes))
            }
        };
        if let Some(bytes) = bytes {
            defragmenter.bytes(bytes);
        }
    }
}

/// Builds an array as its bytes arrive, so that a corrupt length cannot cause a huge allocation.
#[derive(Default)]
pub struct CellArrayBuilder {
    full: Vec<Segment>,
    rest: Vec<u8>,
}

impl CellArrayBuilder {
    pub fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (head, tail) = bytes.split_at(bytes.len().min(SEGMENT_BYTES - self.rest.len()));
            self.rest.extend_from_slice(head);
            if self.rest.len() == SEGMENT_BYTES {
                self.full
                    .push(Segment::new(std::mem::replace(&mut self.rest, Vec::with_capacity(SEGMENT_BYTES))));
            }
            bytes = tail;
        }
    }

    pub fn finish(mut self) -> CellArray {
        if self.full.is_empty() && self.rest.len() <= SMALL_BYTES_MAX {
            return CellArray(Repr::Small(self.rest.as_slice().into()));
        }
        self.full.extend((!self.rest.is_empty()).then(|| Segment::new(self.rest.clone())));
        CellArray(Repr::Large(self.full.into()))
    }
}

/// Converts an offset in the concatenation of `arrays` to the index of an array and an offset within it.
pub(super) fn locate<'a>(arrays: impl Iterator<Item = &'a CellArray>, mut at: u64) -> Option<(usize, usize)> {
    for (index, array) in arrays.enumerate() {
        match at.checked_sub(array.len() as u64) {
            Some(later) => at = later,
            None => return Some((index, at as usize)),
        }
    }
    None
}
