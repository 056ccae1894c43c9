//! Finds the parts of a long OR that a document can match, by its words and tags. Testing all parts would take far longer.

use super::Record;
use super::plan::Plan;
use super::terms::TermId;
use foldhash::HashMap;

/// A shorter OR tests all of its parts.
pub const MIN_PARTS: usize = 8;

/// A word, or a tag with its field.
type Term = (Option<usize>, TermId);

#[derive(Default)]
pub struct Shortlist {
    /// The parts that a document can match if it has a term.
    by_term: HashMap<Term, Vec<usize>>,
    /// The parts that need no term.
    always: Vec<usize>,
    tag_fields: Vec<usize>,
    has_words: bool,
}

impl Shortlist {
    pub fn new(parts: &[Plan<'_>]) -> Shortlist {
        let mut list = Shortlist::default();
        for (at, part) in parts.iter().enumerate() {
            let Some(terms) = needed_terms(part) else {
                list.always.push(at);
                continue;
            };
            for term in terms {
                list.by_term.entry(term).or_default().push(at);
                list.has_words |= term.0.is_none();
                list.tag_fields.extend(term.0.filter(|field| !list.tag_fields.contains(field)));
            }
        }
        list
    }

    /// Returns the parts in their order.
    pub fn parts_for(&self, record: &Record) -> Vec<usize> {
        let words = if self.has_words { &record.words[..] } else { &[] };
        let words = words.chunk_by(|a, b| a.term == b.term).map(|equal| (None, equal[0].term));
        let tags_of = |&field: &usize| record.cells[field].tags().iter().map(move |&tag| (Some(field), tag));
        let terms = words.chain(self.tag_fields.iter().flat_map(tags_of));
        let mut parts = self.always.clone();
        parts.extend(terms.filter_map(|term| self.by_term.get(&term)).flatten());
        parts.sort_unstable();
        parts.dedup();
        parts
    }
}

/// Returns terms of which each match has one. An OR with a shortlist of its own has none, so no term is in two lists.
fn needed_terms(plan: &Plan<'_>) -> Option<Vec<Term>> {
    match plan {
        Plan::And(parts) => parts.iter().find_map(needed_terms),
        Plan::Or(parts, None) => Some(parts.iter().map(needed_terms).collect::<Option<Vec<_>>>()?.concat()),
        Plan::Weighted(plan, _) | Plan::Phrase { all: plan, .. } => needed_terms(plan),
        Plan::Words { set, .. } | Plan::Inflections { set, .. } => {
            Some(set.ids.iter().map(|&id| (None, id)).collect())
        }
        Plan::Tags { field, set, .. } => Some(set.ids.iter().map(|&id| (Some(*field), id)).collect()),
        _ => None,
    }
}
