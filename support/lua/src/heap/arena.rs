//! An arena allocator for heap objects of one type.

use crate::meter::ResourceMeter;
use crate::value::{Error, Result};
use std::ops::{Index, IndexMut};

/// The number of slots per block, chosen so that one `u64` bitmap covers a block.
const BLOCK_SLOTS: usize = 64;

/// The maximum number of trailing empty blocks that stay allocated after a garbage collection.
const SPARE_BLOCKS: usize = 128;

/// Objects addressed by index. They are stored in blocks, so growing never moves them. Free slots hold `T::default()`.
pub(crate) struct Arena<T> {
    blocks: Vec<Box<[T; BLOCK_SLOTS]>>,
    used: Vec<u64>,
    marked: Vec<u64>,
    /// The index of the first block that may have a free slot.
    first_free: usize,
}

impl<T: Default> Arena<T> {
    const BLOCK_BYTES: usize = size_of::<[T; BLOCK_SLOTS]>() + 3 * size_of::<u64>();

    pub(crate) fn new() -> Arena<T> {
        Arena { blocks: Vec::new(), used: Vec::new(), marked: Vec::new(), first_free: 0 }
    }

    /// Allocates a slot, and returns its index and its default-initialized object.
    #[inline]
    pub(crate) fn allocate(&mut self, meter: &ResourceMeter) -> Result<(u32, &mut T)> {
        if self.used.get(self.first_free).is_none_or(|&word| word == u64::MAX) {
            self.find_free_block(meter)?;
        }
        meter.hasten_collection(size_of::<T>());
        let word = &mut self.used[self.first_free];
        let slot = word.trailing_ones() as usize % BLOCK_SLOTS;
        *word |= 1 << slot;
        Ok(((self.first_free * BLOCK_SLOTS + slot) as u32, &mut self.blocks[self.first_free][slot]))
    }

    #[cold]
    fn find_free_block(&mut self, meter: &ResourceMeter) -> Result<()> {
        while self.used.get(self.first_free) == Some(&u64::MAX) {
            self.first_free += 1;
        }
        if self.first_free < self.used.len() {
            return Ok(());
        }
        if self.blocks.len() >= u32::MAX as usize / BLOCK_SLOTS {
            return Err(Error::Memory);
        }
        meter.reserve(Self::BLOCK_BYTES)?;
        meter.spend(BLOCK_SLOTS);
        // The whole block now counts as used memory, but empty slots should not trigger a collection. Compensate by
        // raising the GC threshold. `allocate` lowers it again for each slot that it fills.
        meter.threshold_bytes.set(meter.threshold_bytes.get().saturating_add(Self::BLOCK_BYTES));
        self.blocks.push(Box::new(std::array::from_fn(|_| T::default())));
        self.used.push(0);
        self.marked.push(0);
        Ok(())
    }

    pub(crate) fn clear_marks(&mut self) {
        self.marked.fill(0);
    }

    /// Marks an object as reachable. Returns whether the mark is new.
    #[inline]
    pub(crate) fn mark(&mut self, index: u32) -> bool {
        let word = &mut self.marked[index as usize / BLOCK_SLOTS];
        let bit = 1 << (index as usize % BLOCK_SLOTS);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub(crate) fn is_marked(&self, index: u32) -> bool {
        self.marked[index as usize / BLOCK_SLOTS] & 1 << (index as usize % BLOCK_SLOTS) != 0
    }

    /// Frees unmarked objects. `forget` is called on each object before it is freed, and must return the size in bytes
    /// of the object's own allocations.
    pub(crate) fn sweep(
        &mut self,
        meter: &ResourceMeter,
        mut forget: impl FnMut(u32, &T) -> usize,
    ) -> Result<()> {
        self.first_free = 0;
        for (number, block) in self.blocks.iter_mut().enumerate() {
            let mut dead = self.used[number] & !self.marked[number];
            self.used[number] &= !dead;
            let mut bytes = 0;
            let mut steps = 1;
            while dead != 0 {
                let slot = dead.trailing_zeros() as usize % BLOCK_SLOTS;
                dead &= dead - 1;
                bytes += forget((number * BLOCK_SLOTS + slot) as u32, &block[slot]);
                block[slot] = T::default();
                steps += 4;
            }
            meter.release(bytes);
            meter.charge(steps + bytes / 256)?;
        }
        let occupied = self.used.iter().rposition(|&word| word != 0).map_or(0, |last| last + 1);
        while self.blocks.len() > occupied + SPARE_BLOCKS {
            self.blocks.pop();
            self.used.pop();
            self.marked.pop();
            meter.release(Self::BLOCK_BYTES);
            meter.charge(BLOCK_SLOTS)?;
        }
        Ok(())
    }

    /// Returns the total size of the free slots in bytes.
    pub(crate) fn free_bytes(&self, meter: &ResourceMeter) -> usize {
        meter.spend(self.used.len());
        self.used.iter().map(|word| word.count_zeros() as usize).sum::<usize>() * size_of::<T>()
    }
}

impl<T> Index<u32> for Arena<T> {
    type Output = T;

    #[inline]
    fn index(&self, index: u32) -> &T {
        &self.blocks[index as usize / BLOCK_SLOTS][index as usize % BLOCK_SLOTS]
    }
}

impl<T> IndexMut<u32> for Arena<T> {
    #[inline]
    fn index_mut(&mut self, index: u32) -> &mut T {
        &mut self.blocks[index as usize / BLOCK_SLOTS][index as usize % BLOCK_SLOTS]
    }
}
