//! The values of a NUMERIC field in order. A GEO field has the scores of GEOADD as values.

use crate::postings::DocId;
use crate::slab::Renumbering;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// An entry of a B-tree that is two thirds full.
const ENTRY_BYTES: usize = 26;

#[derive(Default)]
pub struct Numbers(BTreeSet<(u64, DocId)>);

/// Returns a number with the same order. Both zeros are equal.
fn ordered(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

impl Numbers {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.len() * ENTRY_BYTES
    }

    pub fn insert(&mut self, number: f64, doc: DocId) {
        self.0.insert((ordered(number), doc));
    }

    pub fn remove(&mut self, number: f64, doc: DocId) {
        self.0.remove(&(ordered(number), doc));
    }

    pub fn renumber(&mut self, docs: &Renumbering) {
        self.0 =
            std::mem::take(&mut self.0).into_iter().map(|(number, doc)| (number, docs.of(doc))).collect();
    }

    /// Returns a document once for each of its values in the range. Requires: the range is not empty.
    pub fn docs(&self, range: &RangeInclusive<f64>) -> impl Iterator<Item = DocId> + use<'_> {
        self.0.range((ordered(*range.start()), 0)..=(ordered(*range.end()), DocId::MAX)).map(|&(_, doc)| doc)
    }
}
