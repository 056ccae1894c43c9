//! The samples of a series, in the order of their times.
//!
//! **Invariant:** each closed chunk has `CLOSED_MIN` to `CLOSED_MAX` samples, and the open chunk is empty only if there are no
//! others. The boundaries between chunks depend only on the writes and the series' name, and loading a saved series restores
//! them. Retention removes samples when a chunk is closed, and leaves the newest expired one, which tells
//! Balas 0.7.0 that a bucket has lost samples.

use crate::closed::{ALL_TIMES, ClosedChunk, places_of};
use crate::open::OpenChunk;
use crate::{Direction, Sample};
use blocks::allocated;
use std::convert::Infallible;
use std::ops::{Range, RangeInclusive};
use triomphe::Arc;

const CLOSED_MIN: usize = 128;
const CLOSED_MAX: usize = 2048;
/// The lengths at which a chunk is closed. Longer chunks compress better, but the open chunk should stay a small share.
const TARGET_LENS: RangeInclusive<usize> = 256..=1024;
const TARGET_SHARE: usize = 8;
/// A series closes its chunks up to this many samples later, depending on its name. Otherwise, series that are written together
/// would all compress at the same time.
const DELAYS: u64 = 128;
/// The number of samples that stay open when a chunk is closed, so that reading the last few decodes no closed chunk.
const KEPT_OPEN: usize = 32;

#[derive(Clone, Default, Debug)]
pub struct Samples {
    closed: Vec<ClosedChunk>,
    open: OpenChunk,
    len: usize,
    is_plain: bool,
    was_unordered: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkInfo {
    pub first_time: u64,
    pub last_time: u64,
    pub len: usize,
    pub bytes: usize,
}

/// Moves allocations, for [`Samples::defragment`].
pub trait DefragPolicy {
    fn vec<T>(&mut self, items: &mut Vec<T>);

    /// Whether the allocation of `len` bytes that contains `first` should move.
    fn must_move(&mut self, first: &u8, len: usize) -> bool;
}

impl Samples {
    /// Without `is_compressed`, closed chunks take 8 or 16 bytes per sample, and are faster to read and change.
    pub fn new(is_compressed: bool) -> Samples {
        Samples { is_plain: !is_compressed, ..Samples::default() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn last(&self) -> Option<Sample> {
        self.open.last()
    }

    /// Requires: the sample is later than all others.
    pub(crate) fn push(&mut self, sample: Sample) {
        self.open.push(sample);
        self.len += 1;
    }

    /// Closes the open chunk if it is full, and then removes samples before `earliest_time`. This must follow each change.
    /// `on_expiry` is called before the samples up to some time are removed.
    #[inline]
    pub(crate) fn close_if_full(
        &mut self,
        name: &[u8],
        earliest_time: u64,
        on_expiry: impl FnOnce(&Samples, u64),
    ) {
        let target = (self.len / TARGET_SHARE).clamp(*TARGET_LENS.start(), *TARGET_LENS.end());
        if self.open.len().checked_sub(target + KEPT_OPEN).is_some_and(|extra| extra >= delay_of(name)) {
            self.close(target, earliest_time, on_expiry);
        }
    }

    #[inline(never)]
    fn close(&mut self, target: usize, earliest_time: u64, on_expiry: impl FnOnce(&Samples, u64)) {
        let expired_chunks =
            self.chunks().take_while(|chunk| chunk.first_time < earliest_time).count().saturating_sub(1);
        // A short chunk takes more memory per sample, so the next samples join it.
        let joined =
            self.closed[expired_chunks..].last().filter(|last| last.len() + target <= *TARGET_LENS.end());
        let (kept_chunks, mut samples) = (self.closed.len() - usize::from(joined.is_some()), Vec::new());
        joined.inspect(|last| last.decode(&ALL_TIMES, &mut samples));
        self.open.decode(&mut samples);
        let expired = samples.partition_point(|sample| sample.time < earliest_time).saturating_sub(1);
        if expired > 0 {
            on_expiry(self, samples[expired - 1].time);
        } else if let Some(last) = self.closed[..expired_chunks].last() {
            on_expiry(self, last.last_time);
        }
        self.closed.truncate(kept_chunks);
        self.len -= self.closed.drain(..expired_chunks).map(|chunk| chunk.len()).sum::<usize>();
        self.len -= samples.drain(..expired).count();
        let closed_len = if samples.len() >= CLOSED_MIN + KEPT_OPEN { samples.len() - KEPT_OPEN } else { 0 };
        if closed_len > 0 {
            self.insert_closed(self.closed.len(), &samples[..closed_len]);
        }
        self.open = OpenChunk::of(&samples[closed_len..]);
        self.shrink();
    }

    /// Requires: there are at least `CLOSED_MIN` samples.
    fn insert_closed(&mut self, at: usize, samples: &[Sample]) {
        let count = samples.len().div_ceil(CLOSED_MAX);
        if self.closed.capacity() - self.closed.len() < count {
            self.closed.reserve_exact(count + self.closed.len() / 8);
        }
        let part =
            |index: usize| &samples[index * samples.len() / count..(index + 1) * samples.len() / count];
        self.closed.splice(at..at, (0..count).map(|index| ClosedChunk::of(part(index), self.is_plain)));
    }

    /// Adds saved chunks of any length to an empty value. `next` appends one chunk to its argument, or returns false at the end.
    ///
    /// If the times do not increase, the samples are sorted, and the last of those with the same time is kept.
    pub(crate) fn load<E>(
        &mut self,
        mut next: impl FnMut(&mut Vec<Sample>) -> Result<bool, E>,
    ) -> Result<(), E> {
        let (mut pending, mut is_ordered) = (Vec::new(), true);
        loop {
            let earlier = pending.len();
            if !next(&mut pending)? {
                break;
            }
            is_ordered &= pending[earlier.saturating_sub(1)..].is_sorted_by(|a, b| a.time < b.time);
            if is_ordered && earlier >= CLOSED_MIN && pending.len() > earlier {
                self.insert_closed(self.closed.len(), &pending[..earlier]);
                pending.drain(..earlier);
            }
        }
        if !is_ordered {
            let mut all = Vec::new();
            self.closed.drain(..).for_each(|chunk| chunk.decode(&ALL_TIMES, &mut all));
            all.append(&mut pending);
            all.sort_by_key(|sample| sample.time);
            pending.extend(all.chunk_by(|a, b| a.time == b.time).filter_map(<[Sample]>::last));
        }
        self.open = OpenChunk::of(&pending);
        self.len = self.chunks().map(|chunk| chunk.len).sum();
        self.closed.shrink_to_fit();
        self.was_unordered = !is_ordered;
        Ok(())
    }

    /// Whether loading had to sort the samples.
    pub fn was_unordered(&self) -> bool {
        self.was_unordered
    }

    /// Returns the index of the chunk that `time` belongs in. The open chunk follows the closed ones.
    fn chunk_of(&self, time: u64) -> usize {
        if self.open.first_time().is_none_or(|first| time >= first) {
            return self.closed.len();
        }
        self.closed.partition_point(|chunk| chunk.last_time < time)
    }

    fn decode(&self, index: usize, out: &mut Vec<Sample>) {
        match self.closed.get(index) {
            Some(chunk) => chunk.decode(&ALL_TIMES, out),
            None => self.open.decode(out),
        }
    }

    /// Returns the samples of one chunk.
    pub fn decoded(&self, index: usize) -> Vec<Sample> {
        let mut samples = Vec::new();
        self.decode(index, &mut samples);
        samples
    }

    /// Sets the value at `time` to what `choose` makes of the current one.
    ///
    /// Requires: `time` is not after the last sample.
    pub(crate) fn upsert<E>(
        &mut self,
        time: u64,
        choose: impl FnOnce(Option<f64>) -> Result<f64, E>,
    ) -> Result<(), E> {
        let index = self.chunk_of(time);
        if let Some(last) = self.last().filter(|last| last.time == time) {
            self.open.set_last_value(choose(Some(last.value))?);
        } else if let Some(chunk) = self.closed.get_mut(index) {
            let old = chunk.get(time);
            chunk.put(Sample { time, value: choose(old)? }, old.is_none());
            self.len += usize::from(old.is_none());
            if chunk.len() > CLOSED_MAX {
                self.replace(index..index + 1, self.decoded(index));
            }
        } else {
            let (earlier, later) = self.open.split(time);
            let old = later.first().filter(|first| first.time == time).map(|first| first.value);
            let sample = Sample { time, value: choose(old)? };
            self.open.replace_after(earlier, [sample].iter().chain(&later[usize::from(old.is_some())..]));
            self.len += usize::from(old.is_none());
        }
        Ok(())
    }

    pub(crate) fn set(&mut self, sample: Sample) {
        let Ok(()) = self.upsert(sample.time, |_| Ok::<f64, Infallible>(sample.value));
    }

    /// Returns how many samples were removed.
    pub(crate) fn remove(&mut self, times: RangeInclusive<u64>) -> usize {
        if times.is_empty() {
            return 0;
        }
        let (first, last, before) = (self.chunk_of(*times.start()), self.chunk_of(*times.end()), self.len);
        let chunk = self.closed.get_mut(first).filter(|_| first == last);
        if let Some(removed) = chunk.and_then(|chunk| chunk.remove(&times, CLOSED_MIN)) {
            self.len -= removed;
            return removed;
        }
        let mut kept = self.decoded(first);
        if last > first {
            self.decode(last, &mut kept);
        }
        let decoded = kept.len();
        kept.retain(|sample| !times.contains(&sample.time));
        if kept.len() < decoded || last > first + 1 {
            self.replace(first..last + 1, kept);
        }
        before - self.len
    }

    /// Replaces a run of chunks. If too few samples are left for a chunk, they join a neighbor.
    fn replace(&mut self, mut chunks: Range<usize>, mut samples: Vec<Sample>) {
        let open = self.closed.len();
        if (1..CLOSED_MIN).contains(&samples.len()) && chunks.end <= open {
            self.decode(chunks.end, &mut samples);
            chunks.end += 1;
        } else if samples.is_empty() && chunks.end > open && chunks.start > 0 {
            chunks.start -= 1;
            self.decode(chunks.start, &mut samples);
        }
        self.len -=
            self.closed.drain(chunks.start..chunks.end.min(open)).map(|chunk| chunk.len()).sum::<usize>();
        self.len += samples.len();
        if chunks.end > open {
            self.len -= std::mem::replace(&mut self.open, OpenChunk::of(&samples)).len();
        } else if !samples.is_empty() {
            self.insert_closed(chunks.start, &samples);
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        if self.closed.capacity() > self.closed.len() + self.closed.len() / 4 + 1 {
            self.closed.shrink_to_fit();
        }
    }

    /// Returns the first sample at `time` or later, and how many there are.
    pub(crate) fn count_from(&self, time: u64) -> (Option<u64>, usize) {
        if let Some(first) = self.chunks().next().filter(|first| first.first_time >= time) {
            return (Some(first.first_time), self.len);
        }
        let index = self.chunk_of(time);
        let samples = self.decoded(index);
        let at = samples.partition_point(|sample| sample.time < time);
        let earlier = self.closed[..index].iter().map(ClosedChunk::len).sum::<usize>() + at;
        (samples.get(at).map(|sample| sample.time), self.len - earlier)
    }

    /// Returns the samples in `times`, one chunk after the other.
    pub(crate) fn batches(
        &self,
        times: RangeInclusive<u64>,
        direction: Direction,
    ) -> impl Iterator<Item = Vec<Sample>> {
        let (from, to) = (*times.start(), *times.end());
        let mut chunks = if from <= to { self.chunk_of(from)..self.chunk_of(to) + 1 } else { 1..1 };
        let first_time =
            self.closed.get(chunks.end - 1).map(|chunk| chunk.first_time).or(self.open.first_time());
        chunks.end -= usize::from(first_time.is_none_or(|first| first > to));
        std::iter::from_fn(move || {
            let is_forward = direction == Direction::Forward;
            let mut samples = Vec::new();
            if let Some(chunk) = self.closed.get(if is_forward { chunks.next() } else { chunks.next_back() }?)
            {
                chunk.decode(&times, &mut samples);
            } else {
                self.open.decode(&mut samples);
                let places = places_of(&samples, &times, |sample| sample.time);
                samples.truncate(places.end);
                samples.drain(..places.start);
            }
            if !is_forward {
                samples.reverse();
            }
            Some(samples)
        })
    }

    /// Returns all samples, including those that have expired and are still stored.
    pub(crate) fn with_hidden(&self) -> RetainedSamples<'_> {
        RetainedSamples { samples: self, earliest_time: 0 }
    }

    pub fn chunks(&self) -> impl Iterator<Item = ChunkInfo> {
        let closed = self.closed.iter().map(|chunk| {
            let ClosedChunk { first_time, last_time, .. } = *chunk;
            ChunkInfo { first_time, last_time, len: chunk.len(), bytes: chunk.bytes.len() }
        });
        let open = self.open.first_time().zip(self.last()).map(|(first_time, last)| ChunkInfo {
            first_time,
            last_time: last.time,
            len: self.open.len(),
            bytes: self.open.bytes.capacity() + size_of::<Sample>(),
        });
        closed.chain(open)
    }

    /// Returns the encoded closed chunks, which clones share.
    pub fn closed_bytes(&self) -> impl Iterator<Item = &[u8]> {
        self.closed.iter().map(|chunk| &*chunk.bytes)
    }

    /// Returns the number of chunks. The open chunk counts even if it is empty.
    pub fn chunk_count(&self) -> usize {
        self.closed.len() + 1
    }

    /// Returns the allocated bytes. Chunks that a clone shares are included only `with_shared`.
    pub fn heap_bytes(&self, with_shared: bool) -> usize {
        let chunks = self.closed.iter().filter(|chunk| with_shared || chunk.bytes.is_unique());
        let lists = [self.closed.capacity() * size_of::<ClosedChunk>(), self.open.bytes.capacity()];
        let blocks = chunks.map(|chunk| size_of::<usize>() + chunk.bytes.len()).chain(lists);
        blocks.filter(|&bytes| bytes > 0).map(allocated).sum()
    }

    /// Moves the allocations of one chunk.
    pub fn defragment(&mut self, index: usize, policy: &mut impl DefragPolicy) {
        let Some(ClosedChunk { bytes, .. }) = self.closed.get_mut(index) else {
            policy.vec(&mut self.closed);
            return policy.vec(&mut self.open.bytes);
        };
        if bytes.is_unique() && policy.must_move(&bytes[0], bytes.len()) {
            *bytes = Arc::from(&bytes[..]);
        }
    }
}

/// Hashes a name with FNV-1a, which gives the same result on all servers.
fn delay_of(name: &[u8]) -> usize {
    let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = name.iter().fold(0xcbf2_9ce4_8422_2325, step);
    ((hash ^ hash >> 32) % DELAYS) as usize
}

/// The samples within the retention.
#[derive(Clone, Copy)]
pub(crate) struct RetainedSamples<'s> {
    pub(crate) samples: &'s Samples,
    pub(crate) earliest_time: u64,
}

impl<'s> RetainedSamples<'s> {
    pub(crate) fn batches(
        self,
        times: RangeInclusive<u64>,
        direction: Direction,
    ) -> impl Iterator<Item = Vec<Sample>> + use<'s> {
        self.samples.batches(self.earliest_time.max(*times.start())..=*times.end(), direction)
    }

    pub(crate) fn iter(
        self,
        times: RangeInclusive<u64>,
        direction: Direction,
    ) -> impl Iterator<Item = Sample> + use<'s> {
        self.batches(times, direction).flatten()
    }

    pub(crate) fn get(self, time: u64) -> Option<Sample> {
        let last = self.samples.last().filter(|last| last.time == time);
        last.or_else(|| self.iter(time..=time, Direction::Forward).next())
    }

    /// Returns the last sample before `time` that is not NaN.
    pub(crate) fn number_before(self, time: u64) -> Option<Sample> {
        self.iter(0..=time.checked_sub(1)?, Direction::Backward).find(|sample| !sample.value.is_nan())
    }

    /// Returns the first sample after `time` that is not NaN.
    pub(crate) fn number_after(self, time: u64) -> Option<Sample> {
        self.iter(time.checked_add(1)?..=u64::MAX, Direction::Forward).find(|sample| !sample.value.is_nan())
    }
}
