//! Query plans: trees of operations whose words and tags have been resolved to posting lists.
//!
//! Each node searches *within* a set of candidates. An AND starts with its most selective child and passes the
//! remaining documents to the next one, so a broad condition is cheap when combined with a narrow one.

use super::batch::{DocBatch, SearchContext};
use super::ranges::RangeFilter;
use super::term::{QueryTerm, find_phrase};
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::query::{ProximityConstraint, QueryNode};
use std::borrow::Cow;

pub(super) enum PlanOp<'a> {
    All,
    And,
    /// An AND of consecutive terms.
    Phrase,
    /// An AND whose words are near each other.
    Near(&'a ProximityConstraint),
    /// The union of the children. Matches nothing if there are none.
    Or,
    /// An OR of the terms that match a pattern. The highest-scoring term determines the score.
    Expansions,
    Not,
    Optional,
    Weighted(f64),
    Term(QueryTerm<'a>),
    Ranges(RangeFilter<'a>),
    Docs(Cow<'a, DocSet>),
}

/// The information that the caller will need about each match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MatchDetail {
    None,
    Positions,
    Scores,
}

pub(super) struct PlanNode<'a> {
    pub step: PlanOp<'a>,
    pub parts: Vec<PlanNode<'a>>,
    /// An upper bound on the number of matches.
    pub size: usize,
    /// The number of posting lists in this subtree.
    pub lists: usize,
    /// The documents that match this node. Only these may get positions or a score from the node's posting lists.
    ///
    /// For example, in `(a b) | c`, a document with only `a` and `c` matches the query and appears in `a`'s posting
    /// list, but `a` must not add to its score. `None` if no such filtering is needed.
    pub matches: Option<DocSet>,
    /// The query leaf from which this node was built.
    pub condition: Option<&'a QueryNode>,
    /// For FT.PROFILE: the number of input and output documents.
    pub counts: Option<(usize, usize)>,
}

impl<'a> PlanNode<'a> {
    pub(super) fn new(step: PlanOp<'a>, parts: Vec<PlanNode<'a>>) -> PlanNode<'a> {
        let sizes = parts.iter().map(|part| part.size);
        let size = match &step {
            PlanOp::All | PlanOp::Not | PlanOp::Optional => usize::MAX,
            PlanOp::And | PlanOp::Phrase | PlanOp::Near(_) | PlanOp::Weighted(_) => {
                sizes.min().unwrap_or(usize::MAX)
            }
            PlanOp::Or | PlanOp::Expansions => sizes.fold(0, usize::saturating_add),
            PlanOp::Term(term) => term.queried().map(|own| own.list.len).sum(),
            PlanOp::Ranges(ranges) => ranges.size,
            PlanOp::Docs(docs) => docs.len(),
        };
        let own = if let PlanOp::Term(term) = &step { term.lists.len() } else { 0 };
        let lists = own + parts.iter().map(|part| part.lists).sum::<usize>();
        PlanNode { step, parts, size, lists, matches: None, condition: None, counts: None }
    }

    pub(super) fn leaf(step: PlanOp<'a>) -> PlanNode<'a> {
        PlanNode::new(step, Vec::new())
    }

    /// Returns the range conditions that every match must satisfy.
    pub(super) fn required_ranges(&self) -> Vec<&RangeFilter<'a>> {
        match &self.step {
            PlanOp::Ranges(ranges) => vec![ranges],
            PlanOp::And => self.parts.iter().flat_map(PlanNode::required_ranges).collect(),
            _ => Vec::new(),
        }
    }

    /// Removes and returns the required range conditions that cover at least `size` values. A caller that examines few
    /// documents can test those conditions more cheaply itself.
    pub(super) fn take_ranges(&mut self, size: usize) -> Vec<RangeFilter<'a>> {
        match std::mem::replace(&mut self.step, PlanOp::And) {
            PlanOp::Ranges(ranges) if ranges.size >= size => return vec![ranges],
            PlanOp::And => return self.parts.iter_mut().flat_map(|part| part.take_ranges(size)).collect(),
            other => self.step = other,
        }
        Vec::new()
    }

    /// Returns the matches among `within`.
    pub(super) fn find<'w>(
        &mut self,
        within: &'w DocSet,
        detail: MatchDetail,
        cx: SearchContext<'_>,
    ) -> Result<Cow<'w, DocSet>, Error> {
        let docs = self.run_step(within, detail, cx)?;
        self.counts = self.counts.map(|_| (within.len(), docs.len()));
        Ok(docs)
    }

    fn run_step<'w>(
        &mut self,
        within: &'w DocSet,
        detail: MatchDetail,
        cx: SearchContext<'_>,
    ) -> Result<Cow<'w, DocSet>, Error> {
        let docs = match &mut self.step {
            PlanOp::All => return Ok(Cow::Borrowed(within)),
            PlanOp::Weighted(_) => return self.parts[0].find(within, detail, cx),
            PlanOp::And => return self.find_all(within, detail, cx),
            PlanOp::Optional => {
                if detail > MatchDetail::None {
                    self.find_any(within, detail, cx)?;
                }
                return Ok(Cow::Borrowed(within));
            }
            PlanOp::Phrase | PlanOp::Near(_) => self.find_by_positions(within, detail, cx)?,
            PlanOp::Or | PlanOp::Expansions => self.find_any(within, detail, cx)?,
            PlanOp::Not => within.clone().difference(&*self.parts[0].find(within, MatchDetail::None, cx)?),
            PlanOp::Term(term) => term.find(within, detail == MatchDetail::Scores, cx)?,
            PlanOp::Ranges(ranges) => ranges.find(within, cx)?,
            PlanOp::Docs(docs) => DocSet::clone(docs).intersection(within),
        };
        cx.deadline.spend(1 + docs.work())?;
        Ok(Cow::Owned(docs))
    }

    fn find_all<'w>(
        &mut self,
        within: &'w DocSet,
        detail: MatchDetail,
        cx: SearchContext<'_>,
    ) -> Result<Cow<'w, DocSet>, Error> {
        let mut parts = Vec::from_iter(&mut self.parts);
        parts.sort_by_key(|part| part.size);
        let mut docs = Cow::Borrowed(within);
        for part in parts {
            if docs.work() > 0
                && let Cow::Owned(fewer) = part.find(&docs, detail, cx)?
            {
                docs = Cow::Owned(fewer.compact());
            }
        }
        Ok(docs)
    }

    fn find_any(
        &mut self,
        within: &DocSet,
        detail: MatchDetail,
        cx: SearchContext<'_>,
    ) -> Result<DocSet, Error> {
        let mut union = cx.union();
        for part in &mut self.parts {
            let docs = part.find(within, detail, cx)?;
            cx.deadline.spend(docs.work())?;
            union.add_set(&docs);
            if detail > MatchDetail::None && part.is_narrower_than_its_lists() {
                part.matches = Some(docs.into_owned().compact());
            }
        }
        Ok(union.finish())
    }

    fn is_narrower_than_its_lists(&self) -> bool {
        match &self.step {
            PlanOp::And | PlanOp::Phrase | PlanOp::Near(_) => true,
            PlanOp::Weighted(_) => self.parts[0].is_narrower_than_its_lists(),
            PlanOp::Term(term) => term.is_restricted(),
            _ => false,
        }
    }

    fn find_by_positions(
        &mut self,
        within: &DocSet,
        detail: MatchDetail,
        cx: SearchContext<'_>,
    ) -> Result<DocSet, Error> {
        let candidates = self.find_all(within, detail.max(MatchDetail::Positions), cx)?;
        let words = self
            .parts
            .iter()
            .filter_map(|part| if let PlanOp::Term(term) = &part.step { Some(term) } else { None });
        let words = Vec::from_iter(words);
        let mut found = cx.union();
        cx.for_each_batch(&candidates, self.lists, |batch| {
            let mut add = |place: usize| found.extend(std::iter::once(batch.docs[place]));
            let PlanOp::Near(proximity) = self.step else { return find_phrase(&words, batch, add) };
            self.for_each_arrangement(batch, cx, |place, positions| {
                if proximity.holds(positions) {
                    add(place);
                }
            })
        })?;
        Ok(found.finish())
    }

    /// Calls `visit` with each document's batch index and the sorted word positions of each child. Positions are
    /// numbered continuously across all TEXT fields.
    pub(super) fn for_each_arrangement(
        &self,
        batch: &DocBatch<'_>,
        cx: SearchContext<'_>,
        mut visit: impl FnMut(usize, &[Vec<u32>]),
    ) -> Result<(), Error> {
        let mut of_parts = Vec::with_capacity(self.parts.len());
        for part in &self.parts {
            let mut words = Vec::new();
            part.add_occurrences(batch, &mut words)?;
            words.sort();
            words.dedup();
            of_parts.push(words.into_iter().peekable());
        }
        let mut positions = vec![Vec::new(); self.parts.len()];
        let mut starts = Vec::new();
        for (place, &doc) in batch.docs.iter().enumerate() {
            starts.clear();
            starts.extend(cx.index.text_fields().scan(0_u32, |next, field| {
                let len = field.column.summaries.get(doc).map_or(0, |summary| summary.end() + 1);
                Some(std::mem::replace(next, next.saturating_add(len)))
            }));
            for (own, words) in positions.iter_mut().zip(&mut of_parts) {
                own.clear();
                while let Some(word) = words.next_if(|word| usize::from(word.place) == place) {
                    own.push(starts[usize::from(word.field)].saturating_add(word.position));
                }
                cx.deadline.spend(1 + own.len())?;
            }
            visit(place, &positions);
        }
        Ok(())
    }

    fn add_occurrences(&self, batch: &DocBatch<'_>, out: &mut Vec<TermOccurrence>) -> Result<(), Error> {
        let start = out.len();
        match &self.step {
            PlanOp::Not => {}
            PlanOp::Term(term) => {
                for (own, field) in term.queried().filter_map(|own| Some((own, own.field?))) {
                    batch.join(&own.list, |place, cursor| {
                        out.extend(cursor.positions().map(|position| TermOccurrence {
                            place: place as u16,
                            field,
                            position,
                        }));
                    })?;
                }
            }
            _ => self.parts.iter().try_for_each(|part| part.add_occurrences(batch, out))?,
        }
        if let Some(matches) = &self.matches {
            out.extract_if(start.., |word| !matches.contains(batch.docs[usize::from(word.place)]))
                .for_each(drop);
        }
        Ok(())
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TermOccurrence {
    /// The document's index in its batch.
    place: u16,
    field: u8,
    position: u32,
}
