//! Selects the top N items of a stream.

use std::cmp::Ordering;

pub(super) struct TopN<T, C> {
    len: usize,
    compare: C,
    items: Vec<T>,
    /// Whether `items[len - 1]` is a valid cutoff: it sorts after all items before it.
    has_cutoff: bool,
}

impl<T, C: Fn(&T, &T) -> Ordering> TopN<T, C> {
    pub(super) fn new(len: usize, compare: C) -> Self {
        TopN { len, compare, items: Vec::new(), has_cutoff: false }
    }

    /// Returns an item that at least N items are known to beat or equal, if there is one yet. Items that sort after it
    /// cannot be in the top N, and are discarded.
    #[inline]
    pub(super) fn cutoff(&self) -> Option<&T> {
        self.has_cutoff.then(|| &self.items[self.len - 1])
    }

    pub(super) fn offer(&mut self, item: T) {
        if self.len == 0 || self.cutoff().is_some_and(|cutoff| (self.compare)(&item, cutoff).is_gt()) {
            return;
        }
        self.items.push(item);
        if self.items.len() / 2 >= self.len {
            self.items.select_nth_unstable_by(self.len - 1, &self.compare);
            self.items.truncate(self.len);
            self.has_cutoff = true;
        }
    }

    pub(super) fn into_sorted(mut self) -> Vec<T> {
        self.items.sort_unstable_by(&self.compare);
        self.items.truncate(self.len);
        self.items
    }
}
