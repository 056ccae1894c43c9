//! Listpacks that contain pairs: the members and scores of a sorted set.

use super::Corrupt;
use crate::hash::hash;
use crate::types::listpack::{Element, Iter, Listpack, Pos};
use std::collections::BTreeSet;

/// An iterator over pairs, in both directions.
#[derive(Clone)]
pub struct Pairs<'a>(Iter<'a>);

impl<'a> Pairs<'a> {
    pub fn of(pack: &'a Listpack) -> Self {
        Pairs(pack.iter())
    }

    pub fn over(iter: Iter<'a>) -> Self {
        Pairs(iter)
    }

    /// Returns an empty iterator.
    pub fn none(pack: &'a Listpack) -> Self {
        Pairs(pack.iter_none())
    }

    /// Returns the next pair and its position.
    pub fn next_with_pos(&mut self) -> Option<(Pos, Element<'a>, Element<'a>)> {
        let (pos, first) = self.0.next_with_pos()?;
        Some((pos, first, self.0.next()?))
    }
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (Element<'a>, Element<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?, self.0.next()?))
    }
}

impl DoubleEndedIterator for Pairs<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let second = self.0.next_back()?;
        Some((self.0.next_back()?, second))
    }
}

/// Checks an untrusted listpack: every `stride`-th element, beginning with the first, must be unique.
pub fn check_unique(pack: &Listpack, stride: usize) -> Result<(), Corrupt> {
    if pack.is_empty() || !pack.len().is_multiple_of(stride) {
        return Err(Corrupt { offset: 4 });
    }
    // Sorting hashes is faster than sorting texts.
    let mut hashes = Vec::with_capacity(pack.len() / stride);
    hashes.extend(pack.iter().step_by(stride).map(|key| hash(key.text(&mut itoa::Buffer::new()))));
    hashes.sort_unstable();
    if hashes.is_sorted_by(|a, b| a < b) {
        return Ok(());
    }
    let mut seen = BTreeSet::new();
    for key in pack.iter().step_by(stride) {
        if !seen.insert(key.to_text()) {
            return Err(Corrupt { offset: 0 });
        }
    }
    Ok(())
}
