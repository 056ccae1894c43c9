//! Memory and CPU accounting for a Lua state.
//!
//! Work is counted in *steps*. A step is roughly the cost of executing one instruction, or of copying or comparing 16
//! bytes. Every `STEPS_PER_POLL` steps, the meter *polls* the host through a callback, which can abort the script.

use crate::value::{Error, Result};
use std::cell::{Cell, RefCell};
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

const STEPS_PER_POLL: isize = 20_000;

pub(crate) const BYTES_PER_STEP: usize = 16;

/// Long operations work in chunks of this many bytes or elements, and charge their steps between chunks.
pub(crate) const CHUNK_LEN: usize = 32 << 10;

type PollHook = Box<dyn FnMut(usize) -> Result<()>>;

pub(crate) struct ResourceMeter {
    steps_left: Cell<isize>,
    used_bytes: Cell<usize>,
    pub limit_bytes: Cell<usize>,
    /// A garbage collection is due when `used_bytes` exceeds this threshold.
    pub threshold_bytes: Cell<usize>,
    /// While the collector is stopped, the threshold to restore when it restarts.
    suspended_threshold: Cell<Option<usize>>,
    pub poll: RefCell<Option<PollHook>>,
}

impl ResourceMeter {
    pub(crate) fn new() -> ResourceMeter {
        ResourceMeter {
            steps_left: Cell::new(STEPS_PER_POLL),
            used_bytes: Cell::new(0),
            limit_bytes: Cell::new(isize::MAX as usize),
            threshold_bytes: Cell::new(0),
            suspended_threshold: Cell::new(None),
            poll: RefCell::new(None),
        }
    }

    /// Counts steps without polling. Returns whether a poll is due.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> bool {
        let left = self.steps_left.get().wrapping_sub_unsigned(steps);
        self.steps_left.set(left);
        left < 0
    }

    #[inline]
    pub(crate) fn is_poll_due(&self) -> bool {
        self.steps_left.get() < 0
    }

    /// Counts steps, and polls the host if a poll is due.
    #[inline]
    pub(crate) fn charge(&self, steps: usize) -> Result<()> {
        if self.spend(steps) { self.poll() } else { Ok(()) }
    }

    #[cold]
    pub(crate) fn poll(&self) -> Result<()> {
        self.steps_left.set(STEPS_PER_POLL);
        self.poll.borrow_mut().as_mut().map_or(Ok(()), |poll| poll(self.used_bytes()))
    }

    #[inline]
    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Accounts for an upcoming allocation of `bytes`. Fails if the total would exceed the memory limit.
    #[inline]
    pub(crate) fn reserve(&self, bytes: usize) -> Result<()> {
        let used = self.used_bytes.get().saturating_add(bytes);
        if used > self.limit_bytes.get() {
            // Request a collection, which may free enough memory for a retry.
            self.threshold_bytes.set(0);
            return Err(Error::Memory);
        }
        self.used_bytes.set(used);
        Ok(())
    }

    #[inline]
    pub(crate) fn release(&self, bytes: usize) {
        self.used_bytes.set(self.used_bytes.get() - bytes);
    }

    /// Brings the next collection closer by lowering the GC threshold by `bytes`. This is needed for an object that
    /// fills a free arena slot: the slot is already counted, so `used_bytes` does not grow.
    #[inline]
    pub(crate) fn hasten_collection(&self, bytes: usize) {
        self.threshold_bytes.set(self.threshold_bytes.get().saturating_sub(bytes));
    }

    /// Implements `collectgarbage("stop")`. Collection is only postponed until half of the memory limit is used, rather
    /// than disabled.
    pub(crate) fn stop_collector(&self) {
        self.restart_collector();
        let threshold = self.threshold_bytes.get();
        self.suspended_threshold.set(Some(threshold));
        self.threshold_bytes.set(threshold.max(self.limit_bytes.get() / 2));
    }

    #[inline]
    pub(crate) fn restart_collector(&self) {
        if let Some(threshold) = self.suspended_threshold.take() {
            self.threshold_bytes.set(threshold);
        }
    }

    #[inline]
    pub(crate) fn is_collection_due(&self) -> bool {
        self.used_bytes.get() > self.threshold_bytes.get()
    }

    /// Allocates a vector of `len` elements that begins with `start` and is padded with `filler`. When freeing the
    /// vector, the caller must pass its size in bytes to `release`.
    #[inline]
    pub(crate) fn vector<T: Copy>(&self, start: &[T], len: usize, filler: T) -> Result<Vec<T>> {
        let bytes = len.saturating_mul(size_of::<T>());
        self.reserve(bytes)?;
        if len > CHUNK_LEN {
            return self.long_vector(start, len, filler).inspect_err(|_| self.release(bytes));
        }
        self.spend(bytes / BYTES_PER_STEP);
        let mut vector = Vec::with_capacity(len);
        if !start.is_empty() {
            vector.extend_from_slice(start);
        }
        vector.resize(len, filler);
        Ok(vector)
    }

    #[cold]
    fn long_vector<T: Copy>(&self, start: &[T], len: usize, filler: T) -> Result<Vec<T>> {
        let mut vector = Vec::new();
        vector.try_reserve_exact(len).map_err(|_| Error::Memory)?;
        self.append(&mut vector, start)?;
        while vector.len() < len {
            self.charge(CHUNK_LEN * size_of::<T>() / BYTES_PER_STEP)?;
            vector.resize(len.min(vector.len() + CHUNK_LEN), filler);
        }
        Ok(vector)
    }

    /// Appends `items` in chunks, charging steps for each chunk. Requires: `vector` has enough spare capacity.
    fn append<T: Copy>(&self, vector: &mut Vec<T>, items: &[T]) -> Result<()> {
        for piece in items.chunks(CHUNK_LEN) {
            self.charge(1 + size_of_val(piece) / BYTES_PER_STEP)?;
            vector.extend_from_slice(piece);
        }
        Ok(())
    }
}

/// A guard that counts a number of bytes against the memory limit until it is dropped.
pub(crate) struct MemoryReservation {
    meter: Rc<ResourceMeter>,
    bytes: usize,
}

impl MemoryReservation {
    pub(crate) fn new(meter: &Rc<ResourceMeter>) -> MemoryReservation {
        MemoryReservation { meter: meter.clone(), bytes: 0 }
    }

    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        self.meter.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.meter.release(self.bytes);
    }
}

/// A vector whose memory counts against the limit of a Lua state, and which polls the host during long copies.
pub struct MeteredVec<T = u8> {
    items: Vec<T>,
    meter: Rc<ResourceMeter>,
}

impl<T: Copy> MeteredVec<T> {
    #[inline]
    pub(crate) fn new(meter: &Rc<ResourceMeter>) -> MeteredVec<T> {
        MeteredVec { items: Vec::new(), meter: meter.clone() }
    }

    /// Makes room for `count` more elements.
    #[inline]
    pub fn reserve(&mut self, count: usize) -> Result<()> {
        if count <= self.items.capacity() - self.items.len() { Ok(()) } else { self.grow(count) }
    }

    #[inline(never)]
    fn grow(&mut self, count: usize) -> Result<()> {
        const FIRST_BYTES: usize = 128;
        let needed = self.items.len().saturating_add(count);
        // Cap the growth at the remaining memory. Otherwise, doubling the capacity could exceed the limit even though
        // the data fits.
        let free = self.meter.limit_bytes.get().saturating_sub(self.meter.used_bytes()) / size_of::<T>();
        let doubled = (self.items.capacity() * 2).max(FIRST_BYTES / size_of::<T>());
        self.reallocate(needed.max(doubled.min(free)))
    }

    fn reallocate(&mut self, capacity: usize) -> Result<()> {
        self.meter.reserve(capacity.saturating_mul(size_of::<T>()))?;
        let mut items = Vec::new();
        if items.try_reserve_exact(capacity).is_err() {
            self.meter.release(capacity * size_of::<T>());
            return Err(Error::Memory);
        }
        let mut moved = MeteredVec { items, meter: self.meter.clone() };
        self.meter.append(&mut moved.items, &self.items)?;
        *self = moved;
        Ok(())
    }

    /// Frees spare capacity, unless the buffer is too large to copy quickly.
    pub(crate) fn shrink(&mut self) {
        if self.items.len() > CHUNK_LEN {
            return;
        }
        let before = self.items.capacity();
        self.items.shrink_to_fit();
        self.meter.release((before - self.items.capacity()) * size_of::<T>());
    }

    #[inline]
    pub fn push(&mut self, item: T) -> Result<()> {
        if self.items.len() == self.items.capacity() {
            return self.grow_and_push(item);
        }
        self.items.push(item);
        Ok(())
    }

    /// Like [`MeteredVec::push`], but returns `None` instead of growing. Without that call, the compiler builds the item in
    /// place, rather than copying it from the stack.
    #[inline]
    pub(crate) fn push_within_capacity(&mut self, item: T) -> Option<()> {
        (self.items.len() != self.items.capacity()).then(|| self.items.push(item))
    }

    #[cold]
    #[inline(never)]
    fn grow_and_push(&mut self, item: T) -> Result<()> {
        self.grow(1).map(|()| self.items.push(item))
    }

    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        self.items.pop()
    }

    #[inline]
    pub fn extend(&mut self, items: &[T]) -> Result<()> {
        self.reserve(items.len())?;
        if items.len() > CHUNK_LEN {
            return self.meter.append(&mut self.items, items);
        }
        self.items.extend_from_slice(items);
        self.meter.charge(1 + size_of_val(items) / BYTES_PER_STEP)
    }

    /// Appends `count` copies of `item`.
    pub fn fill(&mut self, item: T, count: usize) -> Result<()> {
        self.reserve(count)?;
        let end = self.items.len() + count;
        while self.items.len() < end {
            let piece = CHUNK_LEN.min(end - self.items.len());
            self.meter.charge(1 + piece * size_of::<T>() / BYTES_PER_STEP)?;
            self.items.resize(self.items.len() + piece, item);
        }
        Ok(())
    }

    /// Repeats the contents until the buffer has `len` elements. Requires: the buffer is not empty.
    pub(crate) fn repeat_to(&mut self, len: usize) -> Result<()> {
        let period = self.items.len();
        self.reserve(len - period)?;
        while self.items.len() < len {
            let from = self.items.len() % period;
            let piece = CHUNK_LEN.min(len - self.items.len()).min(self.items.len() - from);
            self.meter.charge(1 + piece * size_of::<T>() / BYTES_PER_STEP)?;
            self.items.extend_from_within(from..from + piece);
        }
        Ok(())
    }

    #[inline]
    pub fn truncate(&mut self, len: usize) {
        self.items.truncate(len);
    }

    pub(crate) fn capacity(&self) -> usize {
        self.items.capacity()
    }
}

impl<T> Drop for MeteredVec<T> {
    #[inline]
    fn drop(&mut self) {
        self.meter.release(self.items.capacity() * size_of::<T>());
    }
}

impl<T> Deref for MeteredVec<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        &self.items
    }
}

impl<T> DerefMut for MeteredVec<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.items
    }
}
