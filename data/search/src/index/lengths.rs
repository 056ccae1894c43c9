//! Document lengths, measured as weighted word counts. Scoring reads the length of every match, so lengths are stored
//! compactly, most in two bytes.

use crate::postings::DocId;
use blocks::shared::CowArc;
use blocks::slab::Slab;

const PAGE_LEN: usize = 4096;
/// A length is encoded as a `u16` multiple of this unit.
const UNIT: f64 = 0.5;
/// Marks a length that cannot be encoded, and is stored in `others` instead.
const OTHER: u16 = u16::MAX;

#[derive(Clone, Default)]
pub(super) struct DocLengths {
    /// The encoded lengths. Each page omits its trailing zeros.
    pages: Vec<CowArc<Vec<u16>>>,
    others: Slab<f64>,
}

impl DocLengths {
    pub(super) fn memory_bytes(&self) -> usize {
        self.pages.iter().map(|page| page.capacity() * size_of::<u16>()).sum::<usize>()
            + self.others.memory_bytes()
    }

    #[inline]
    pub(super) fn get(&self, doc: DocId) -> f64 {
        match self.pages.get(doc as usize / PAGE_LEN).and_then(|page| page.get(doc as usize % PAGE_LEN)) {
            Some(&OTHER) => self.others[doc],
            Some(&code) => f64::from(code) * UNIT,
            None => 0.0,
        }
    }

    pub(super) fn set(&mut self, doc: DocId, length: f64) {
        if self.get(doc) == length {
            return;
        }
        let code =
            Some((length / UNIT) as u16).filter(|&code| f64::from(code) * UNIT == length).unwrap_or(OTHER);
        self.others.set(doc, (code == OTHER).then_some(length));
        let page = doc as usize / PAGE_LEN;
        let at = doc as usize % PAGE_LEN;
        self.pages.resize_with(self.pages.len().max(page + 1), CowArc::default);
        let codes = self.pages[page].edit_list();
        codes.resize(codes.len().max(at + 1), 0);
        codes[at] = code;
        while codes.pop_if(|last| *last == 0).is_some() {}
        codes.shrink_to(codes.len().next_power_of_two());
    }
}
