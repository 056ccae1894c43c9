//! Reads a listpack as pairs, such as members and scores, and checks listpacks from RDB files for duplicates.

use super::CorruptEncoding;
use crate::hash::hash;
use crate::types::listpack::{Element, EntryOffset, Iter, Listpack};
use std::collections::BTreeSet;

/// A double-ended iterator that yields a listpack's elements two at a time.
#[derive(Clone)]
pub(super) struct ListpackPairIter<'a>(Iter<'a>);

impl<'a> ListpackPairIter<'a> {
    pub(super) fn of(pack: &'a Listpack) -> Self {
        ListpackPairIter(pack.iter())
    }

    pub(super) fn over(iter: Iter<'a>) -> Self {
        ListpackPairIter(iter)
    }

    /// Returns the next pair and its position.
    pub(super) fn next_with_pos(&mut self) -> Option<(EntryOffset, Element<'a>, Element<'a>)> {
        let (pos, first) = self.0.next_with_pos()?;
        Some((pos, first, self.0.next()?))
    }
}

impl<'a> Iterator for ListpackPairIter<'a> {
    type Item = (Element<'a>, Element<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?, self.0.next()?))
    }
}

impl DoubleEndedIterator for ListpackPairIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let second = self.0.next_back()?;
        Some((self.0.next_back()?, second))
    }
}

/// Checks an untrusted listpack: every `stride`-th element, beginning with the first, must be unique.
pub(super) fn check_unique(pack: &Listpack, stride: usize) -> Result<(), CorruptEncoding> {
    if pack.is_empty() || !pack.len().is_multiple_of(stride) {
        return Err(CorruptEncoding { offset: 4 });
    }
    if has_distinct_hashes(pack, stride) {
        return Ok(());
    }
    let mut seen = BTreeSet::new();
    for key in pack.iter().step_by(stride) {
        if !seen.insert(key.to_text()) {
            return Err(CorruptEncoding { offset: 0 });
        }
    }
    Ok(())
}

/// A fast uniqueness check that compares only hashes. `true` proves that the keys are unique; `false` may be caused by
/// a hash collision.
fn has_distinct_hashes(pack: &Listpack, stride: usize) -> bool {
    // An open-addressing table, in which 0 marks an empty bucket.
    let mut places = vec![0u32; (4 * pack.len() / stride).next_power_of_two()];
    let mut elements = pack.iter();
    while let Some(key) = elements.next() {
        for _ in 1..stride {
            elements.next();
        }
        let hash = hash(key.text(&mut itoa::Buffer::new()));
        let (mut at, mark) = (hash as usize & (places.len() - 1), (hash >> 32) as u32 | 1);
        while places[at] != 0 {
            if places[at] == mark {
                return false;
            }
            at = (at + 1) & (places.len() - 1);
        }
        places[at] = mark;
    }
    true
}
