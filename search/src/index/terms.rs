//! A dictionary of words or tags, with the documents of each.

use crate::deadline::Deadline;
use crate::error::Error;
use crate::limits;
use crate::postings::{DocId, Postings};
use crate::query::Pattern;
use crate::slab::{Renumbering, Slab};
use crate::words::is_within_edits;
use keyspace::types::allocated;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

pub type TermId = u32;

/// An entry of a B-tree that is two thirds full, with a key of two words and a number.
pub const TREE_ENTRY_BYTES: usize = 36;

pub struct Term {
    pub text: Arc<[u8]>,
    pub docs: Postings,
}

/// **Invariant:** each term has a document.
#[derive(Default)]
pub struct Terms {
    ids: BTreeMap<Arc<[u8]>, TermId>,
    pub slab: Slab<Term>,
    /// The pairs of a term and a document.
    pub records: usize,
    bytes: usize,
}

/// Returns the size of the block of an `Arc<[u8]>`.
pub fn shared_bytes(text: &[u8]) -> usize {
    allocated(2 * size_of::<usize>() + text.len())
}

impl Terms {
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.slab.memory_bytes()
    }

    pub fn find(&self, text: &[u8]) -> Option<TermId> {
        self.ids.get(text).copied()
    }

    /// Requires: the document does not have the term.
    pub fn insert(&mut self, text: &[u8], doc: DocId) -> TermId {
        let id = self.find(text).unwrap_or_else(|| {
            let text: Arc<[u8]> = text.into();
            self.bytes += shared_bytes(&text) + TREE_ENTRY_BYTES;
            let id = self.slab.insert(Term { text: text.clone(), docs: Postings::Empty });
            self.ids.insert(text, id);
            id
        });
        self.bytes += self.slab[id].docs.insert(doc);
        self.records += 1;
        id
    }

    /// Returns the text if this was its last document.
    pub fn remove(&mut self, id: TermId, doc: DocId) -> Option<Arc<[u8]>> {
        self.bytes -= self.slab[id].docs.remove(doc);
        self.records -= 1;
        if !self.slab[id].docs.is_empty() {
            return None;
        }
        let text = self.slab.remove(id).text;
        self.ids.remove(&text);
        self.bytes -= shared_bytes(&text) + TREE_ENTRY_BYTES;
        Some(text)
    }

    /// Gives the documents their new numbers, and returns those of the terms.
    pub fn compact(&mut self, docs: &Renumbering) -> Renumbering {
        let terms = self.slab.compact();
        self.ids.values_mut().for_each(|id| terms.apply(id));
        self.slab.values_mut().for_each(|term| term.docs.renumber(docs));
        terms
    }

    /// Returns the terms that match. Only for a suffix, an infix or a fuzzy word does it look at others.
    pub fn expand(&self, pattern: &Pattern, deadline: &Deadline<'_>) -> Result<Vec<TermId>, Error> {
        match pattern {
            Pattern::Exact(text) => Ok(self.find(text).into_iter().collect()),
            Pattern::Prefix(text) | Pattern::Suffix(text) | Pattern::Infix(text)
                if text.len() < limits::MIN_AFFIX_BYTES =>
            {
                Ok(Vec::new())
            }
            Pattern::Prefix(prefix) => {
                let from = self.ids.range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Unbounded));
                Ok(from.take_while(|(text, _)| text.starts_with(prefix)).map(|(_, &id)| id).collect())
            }
            Pattern::Suffix(suffix) => self.scan(deadline, |text| text.ends_with(suffix)),
            Pattern::Infix(infix) => {
                let finder = memchr::memmem::Finder::new(infix);
                self.scan(deadline, |text| finder.find(text).is_some())
            }
            Pattern::Wildcard(_) => self.scan(deadline, |text| pattern.matches(text)),
            Pattern::Fuzzy { word, edits } => self.scan(deadline, |text| is_within_edits(word, text, *edits)),
        }
    }

    fn scan(&self, deadline: &Deadline<'_>, matches: impl Fn(&[u8]) -> bool) -> Result<Vec<TermId>, Error> {
        let mut found = Vec::new();
        for (id, term) in self.slab.iter() {
            deadline.spend(1)?;
            found.extend(matches(&term.text).then_some(id));
        }
        Ok(found)
    }
}
