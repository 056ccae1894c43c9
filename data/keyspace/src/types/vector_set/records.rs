//! `VectorRecords`: the vectors of a set, side by side in copy-on-write pages.
//!
//! A vector has no allocation of its own, because its header would push common sizes such as 1,536 bytes into the next size class.

use super::quantization::{StoredVector, VectorFormat};
use crate::defragmenter::Defragmenter;
use crate::prefetch::{CACHE_LINE, PrefetchAddress};
use blocks::allocated;
use blocks::slab::Slab;
use hnsw::Points;
use triomphe::Arc;

/// The maximum size of a page with several records, without its reference count.
const PAGE_BYTES: usize = (32 << 10) - size_of::<usize>();
/// How many records are looked up and prefetched together.
const BATCH: usize = 32;
/// How much is prefetched ahead of the record that is being measured. The CPU has only so many loads under way.
const LOOKAHEAD_BYTES: usize = 2048;

/// **Invariant:** the IDs are consecutive from 0, so all pages but the last are full.
#[derive(Clone, Default)]
pub(super) struct VectorRecords {
    pub(super) format: VectorFormat,
    record_bytes: usize,
    per_page: u32,
    len: u32,
    pages: Slab<Option<Arc<[u8]>>>,
}

impl VectorRecords {
    pub(super) fn new(format: VectorFormat) -> VectorRecords {
        let record_bytes = format.record_bytes();
        let per_page = (PAGE_BYTES / record_bytes).max(1) as u32;
        VectorRecords { format, record_bytes, per_page, ..VectorRecords::default() }
    }

    #[inline]
    fn page(&self, number: u32) -> &[u8] {
        self.pages.get(number).and_then(Option::as_deref).unwrap_or_default()
    }

    pub(super) fn page_count(&self) -> usize {
        self.pages.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let Some(last) = self.pages.len().checked_sub(1) else { return 0 };
        let bytes_of = |number: usize| allocated(size_of::<usize>() + self.page(number as u32).len());
        self.pages.memory_bytes() + last * bytes_of(0) + bytes_of(last)
    }

    /// Returns the size of the pages that no clone shares.
    pub(super) fn unshared_bytes(&self) -> usize {
        self.pages.unshared().flatten().filter(|page| page.is_unique()).map(|page| page.len()).sum()
    }

    /// Adds a record, and returns its ID.
    pub(super) fn push(&mut self, record: &[u8]) -> u32 {
        let number = self.len / self.per_page;
        self.pages.put(number, Some(Arc::from(&[self.page(number), record].concat()[..])));
        self.len += 1;
        self.len - 1
    }

    pub(super) fn set(&mut self, id: u32, record: &[u8]) {
        let start = (id % self.per_page) as usize * self.record_bytes;
        let page = self.pages[id / self.per_page].get_or_insert_with(|| Arc::from(&[][..]));
        if !page.is_unique() {
            *page = Arc::from(&page[..]);
        }
        Arc::get_mut(page).expect("it has one owner")[start..][..record.len()].copy_from_slice(record);
    }

    /// Removes a record. The last one takes over its ID.
    pub(super) fn swap_remove(&mut self, id: u32) {
        self.len -= 1;
        let last = self.vector(self.len).to_vec();
        self.set(id, &last);
        let (number, kept) =
            (self.len / self.per_page, (self.len % self.per_page) as usize * self.record_bytes);
        self.pages.set(number, (kept > 0).then(|| Some(Arc::from(&self.page(number)[..kept]))));
    }

    pub(super) fn defragment_page(&mut self, number: u32, defragmenter: &mut Defragmenter) {
        if let Some(page) = self.pages[number].as_mut().filter(|page| page.is_unique())
            && defragmenter.must_move(&page[0], page.len())
        {
            *page = Arc::from(&page[..]);
        }
    }
}

impl Points for VectorRecords {
    type Vector = [u8];

    #[inline]
    fn vector(&self, node: u32) -> &[u8] {
        &self.page(node / self.per_page)[(node % self.per_page) as usize * self.record_bytes..]
            [..self.record_bytes]
    }

    #[inline]
    fn between(&self, a: &[u8], b: &[u8]) -> f64 {
        self.format.distance(a, b).into()
    }

    fn are_copies(&self, a: u32, b: u32) -> bool {
        StoredVector::of(self.vector(a)).components == StoredVector::of(self.vector(b)).components
    }

    #[inline]
    fn measure(&self, query: &[u8], nodes: &[u32], mut visit: impl FnMut(u32, f64)) {
        let ahead = LOOKAHEAD_BYTES.div_ceil(self.record_bytes);
        let lines = self.record_bytes.min(LOOKAHEAD_BYTES) / CACHE_LINE + 2;
        let prefetch = |record: &&[u8]| PrefetchAddress::of(record.as_ptr()).prefetch(lines);
        for nodes in nodes.chunks(BATCH) {
            let mut records = [query; BATCH];
            for (record, &node) in records.iter_mut().zip(nodes) {
                *record = self.vector(node);
                // This also loads the address translation.
                PrefetchAddress::of(record.as_ptr()).prefetch(1);
            }
            let records = &records[..nodes.len()];
            records.iter().take(ahead).for_each(prefetch);
            for (at, &node) in nodes.iter().enumerate() {
                records.get(at + ahead).map(prefetch);
                visit(node, self.format.distance(query, records[at]).into());
            }
        }
    }
}
