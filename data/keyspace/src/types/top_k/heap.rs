//! The items of a Top-K list: a binary heap with the lowest count first. Ties are broken as in Redis, because they decide
//! which item is pushed out.

use crate::defragmenter::Defragmenter;
use crate::types::allocated;

type Name = Option<Box<[u8]>>;

pub(super) const ENTRY_BYTES: usize = 2 * size_of::<u32>() + size_of::<Name>();
/// The number of fingerprints that a search compares at once.
const LANES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopItem<'a> {
    pub fingerprint: u32,
    pub count: u32,
    /// `None` if the entry is unused.
    pub name: Option<&'a [u8]>,
}

/// Each field has its own array, so that a search reads only the fingerprints.
#[derive(Clone, Default, Debug)]
pub(super) struct TopHeap {
    fingerprints: Box<[u32]>,
    counts: Box<[u32]>,
    names: Box<[Name]>,
    /// The memory of the names' own blocks.
    name_bytes: usize,
}

fn bytes_of(name: &Name) -> usize {
    name.as_ref().map_or(0, |name| allocated(name.len()))
}

impl TopHeap {
    pub(super) fn empty(k: usize) -> TopHeap {
        TopHeap {
            fingerprints: vec![0; k].into(),
            counts: vec![0; k].into(),
            names: vec![None; k].into(),
            name_bytes: 0,
        }
    }

    pub(super) fn of(items: &[TopItem<'_>]) -> TopHeap {
        let names: Box<[Name]> = items.iter().map(|item| item.name.map(Box::from)).collect();
        TopHeap {
            fingerprints: items.iter().map(|item| item.fingerprint).collect(),
            counts: items.iter().map(|item| item.count).collect(),
            name_bytes: names.iter().map(bytes_of).sum(),
            names,
        }
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = TopItem<'_>> {
        let entries = self.fingerprints.iter().zip(&self.counts).zip(&self.names);
        entries.map(|((&fingerprint, &count), name)| TopItem { fingerprint, count, name: name.as_deref() })
    }

    #[inline]
    pub(super) fn least_count(&self) -> u32 {
        self.counts[0]
    }

    #[inline]
    pub(super) fn position(&self, fingerprint: u32, name: &[u8]) -> Option<usize> {
        let is_item =
            |&at: &usize| self.fingerprints[at] == fingerprint && self.names[at].as_deref() == Some(name);
        let runs = self.fingerprints.chunks(LANES).zip((0..).step_by(LANES));
        let mut candidates =
            runs.filter(|(run, _)| run.iter().fold(false, |found, own| found | (*own == fingerprint)));
        candidates.find_map(|(run, start)| (start..start + run.len()).find(is_item))
    }

    /// Records an item's count, if that is high enough. Returns the item that it replaces.
    #[inline]
    pub(super) fn offer(&mut self, fingerprint: u32, name: &[u8], count: u32) -> Name {
        if count < self.least_count() {
            return None;
        }
        let known = self.position(fingerprint, name);
        let mut replaced = None;
        if known.is_none() {
            self.fingerprints[0] = fingerprint;
            replaced = self.names[0].replace(name.into());
            self.name_bytes = self.name_bytes + bytes_of(&self.names[0]) - bytes_of(&replaced);
        }
        self.counts[known.unwrap_or(0)] = count;
        self.sift_down(known.unwrap_or(0));
        replaced
    }

    /// Moves an entry below those with lower counts. Its first step also passes an equal count.
    fn sift_down(&mut self, start: usize) {
        let mut at = start;
        while let Some(left) = self.counts.get(2 * at + 1) {
            let child =
                2 * at + 1 + usize::from(self.counts.get(2 * at + 2).is_some_and(|right| right < left));
            if self.counts[child] > self.counts[at] || at != start && self.counts[child] == self.counts[at] {
                break;
            }
            self.fingerprints.swap(at, child);
            self.counts.swap(at, child);
            self.names.swap(at, child);
            at = child;
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        2 * allocated(size_of_val(&*self.counts)) + allocated(size_of_val(&*self.names)) + self.name_bytes
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| {
            defragmenter.slice(&mut self.fingerprints);
            defragmenter.slice(&mut self.counts);
            defragmenter.slice(&mut self.names);
        });
        defragmenter.indices(self.names.len(), |defragmenter, at| {
            self.names[at].iter_mut().for_each(|name| defragmenter.bytes(name));
        });
    }
}
