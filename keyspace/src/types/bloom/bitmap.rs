//! `Bitmap`: the bit array of one Bloom filter layer.
//!
//! A snapshot shares the bitmap with the live filter until it has been saved. Each item sets bits all over the bitmap,
//! so plain copy-on-write would copy every page after a few inserts.
//!
//! Instead, a large bitmap is split into segments, and writes to a shared segment go to an *overlay*, a map of the
//! changed bytes. The overlay is merged in once the segment is no longer shared. If the overlay grows too large before
//! then, it is merged into a copy of the segment.

use crate::defragmenter::Defragmenter;
use crate::prefetch::prefetch;
use crate::types::counted;
use std::borrow::Cow;
use std::collections::HashMap;
use triomphe::Arc;

/// Bitmaps up to this size are not split into segments, and are copied in full when cloned.
const SMALL_BYTES_MAX: usize = 8 << 10;
const SEGMENT_BYTES: usize = 1 << 20;
/// A shared segment is copied once `1 / BYTES_PER_CHANGE` of its bytes have changed.
const BYTES_PER_CHANGE: usize = 128;

#[derive(Clone, Debug)]
pub struct Bitmap(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Small(Box<[u8]>),
    /// Every segment except the last is [`SEGMENT_BYTES`] long.
    Large(Box<[BitmapSegment]>),
}

/// A segment's overlay: the new value of each changed byte, keyed by offset.
type ChangedBytes = HashMap<u32, u8, foldhash::fast::FixedState>;

#[derive(Clone, Debug)]
struct BitmapSegment {
    bytes: Arc<Box<[u8]>>,
    changes: Option<Box<ChangedBytes>>,
}

impl BitmapSegment {
    fn new(bytes: Vec<u8>) -> BitmapSegment {
        BitmapSegment { bytes: Arc::new(bytes.into()), changes: None }
    }

    #[inline]
    fn get(&self, at: usize) -> u8 {
        let changed = self.changes.as_ref().and_then(|changes| changes.get(&(at as u32)));
        *changed.unwrap_or(&self.bytes[at])
    }

    /// ORs `mask` into the byte at offset `at`, and returns the byte's previous value.
    #[inline]
    fn or(&mut self, at: usize, mask: u8) -> u8 {
        match Arc::get_mut(&mut self.bytes).filter(|_| self.changes.is_none()) {
            Some(bytes) => or(&mut bytes[at], mask),
            None => self.or_shared(at, mask),
        }
    }

    #[cold]
    fn or_shared(&mut self, at: usize, mask: u8) -> u8 {
        let old = self.get(at);
        let changed = self.changes.as_ref().map_or(0, |changes| changes.len());
        if old | mask == old {
            return old;
        }
        if self.bytes.is_unique() || changed >= self.bytes.len() / BYTES_PER_CHANGE {
            self.own()[at] = old | mask;
        } else {
            self.changes.get_or_insert_default().insert(at as u32, old | mask);
        }
        old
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
fn or(byte: &mut u8, mask: u8) -> u8 {
    std::mem::replace(byte, *byte | mask)
}

impl Bitmap {
    pub(super) fn zeroed(len: usize) -> Bitmap {
        let starts = (0..len).step_by(SEGMENT_BYTES);
        Bitmap(match len {
            ..=SMALL_BYTES_MAX => Repr::Small(vec![0; len].into()),
            _ => Repr::Large(
                starts.map(|at| BitmapSegment::new(vec![0; SEGMENT_BYTES.min(len - at)])).collect(),
            ),
        })
    }

    /// Returns the number of bytes.
    pub(super) fn len(&self) -> usize {
        match &self.0 {
            Repr::Small(bytes) => bytes.len(),
            Repr::Large(all) => {
                all.last().map_or(0, |last| (all.len() - 1) * SEGMENT_BYTES + last.bytes.len())
            }
        }
    }

    /// Prefetches these bits, so that their cache misses overlap.
    #[inline]
    pub(super) fn prefetch(&self, bits: impl Iterator<Item = u64>) {
        let Repr::Large(segments) = &self.0 else { return };
        for at in bits.map(|bit| (bit / 8) as usize) {
            prefetch(&segments[at / SEGMENT_BYTES].bytes[at % SEGMENT_BYTES]);
        }
    }

    #[inline]
    pub(super) fn has(&self, bit: u64) -> bool {
        let at = (bit / 8) as usize;
        let byte = match &self.0 {
            Repr::Small(bytes) => bytes[at],
            Repr::Large(segments) => segments[at / SEGMENT_BYTES].get(at % SEGMENT_BYTES),
        };
        byte & 1 << (bit % 8) != 0
    }

    /// Sets a bit. Returns true if it was previously clear.
    #[inline]
    pub(super) fn set(&mut self, bit: u64) -> bool {
        let (at, mask) = ((bit / 8) as usize, 1 << (bit % 8));
        let old = match &mut self.0 {
            Repr::Small(bytes) => or(&mut bytes[at], mask),
            Repr::Large(segments) => segments[at / SEGMENT_BYTES].or(at % SEGMENT_BYTES, mask),
        };
        old & mask == 0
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

    /// Overwrites bytes starting at offset `at`. Requires: the range is within the bitmap.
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

    fn segments(&self) -> &[BitmapSegment] {
        if let Repr::Large(segments) = &self.0 { segments } else { &[] }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let beside = |segment: &BitmapSegment| size_of::<BitmapSegment>() + segment.changes_bytes();
        counted(self.len()) + self.segments().iter().map(beside).sum::<usize>()
    }

    /// Returns the number of bytes shared with clones.
    pub(super) fn shared_bytes(&self) -> usize {
        let shared = self.segments().iter().filter(|segment| !segment.bytes.is_unique());
        shared.map(|segment| segment.bytes.len()).sum()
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

/// Builds a bitmap as its bytes arrive, so that a corrupt length cannot cause a huge allocation.
#[derive(Default)]
pub struct BitmapBuilder {
    full: Vec<BitmapSegment>,
    rest: Vec<u8>,
}

impl BitmapBuilder {
    pub fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (head, tail) = bytes.split_at(bytes.len().min(SEGMENT_BYTES - self.rest.len()));
            self.rest.extend_from_slice(head);
            if self.rest.len() == SEGMENT_BYTES {
                self.full.push(BitmapSegment::new(std::mem::replace(
                    &mut self.rest,
                    Vec::with_capacity(SEGMENT_BYTES),
                )));
            }
            bytes = tail;
        }
    }

    pub fn finish(mut self) -> Bitmap {
        if self.full.is_empty() && self.rest.len() <= SMALL_BYTES_MAX {
            return Bitmap(Repr::Small(self.rest.as_slice().into()));
        }
        self.full.extend((!self.rest.is_empty()).then(|| BitmapSegment::new(self.rest.clone())));
        Bitmap(Repr::Large(self.full.into()))
    }
}
