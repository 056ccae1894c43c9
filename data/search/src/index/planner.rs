//! Turns a query into a plan: looks up its words, tags and keys, and expands its patterns and stems.

use super::batch::SearchContext;
use super::dictionary::LookupFields;
use super::plan::{PlanNode, PlanOp};
use super::ranges::RangeFilter;
use super::term::QueryTerm;
use crate::error::Error;
use crate::inverted::WordForm;
use crate::limits;
use crate::query::{QueryNode, TermPattern, TermSource};
use crate::vector::Neighbor;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// The cost of a term lookup, in the work units passed to `TimeoutChecker::spend`.
const LOOKUP_WORK: usize = 32;

pub(super) struct QueryPlanner<'a, 'r> {
    pub cx: SearchContext<'a>,
    /// The documents in each VECTOR_RANGE.
    pub ranges: &'r [Vec<Neighbor>],
    pub is_scored: bool,
    pub expansions: usize,
    /// The maximum number of terms that a pattern expands to. Further terms are ignored.
    pub max_expansions: Option<usize>,
}

fn term(term: QueryTerm<'_>) -> PlanNode<'_> {
    PlanNode::leaf(PlanOp::Term(term))
}

/// Builds a union of the non-empty `parts`. Requires: `step` is `Or` or `Expansions`.
fn any_of<'a>(step: PlanOp<'a>, mut parts: Vec<PlanNode<'a>>) -> PlanNode<'a> {
    parts.retain(|part| part.size > 0);
    if parts.len() == 1 && parts[0].parts.is_empty() {
        parts.swap_remove(0)
    } else {
        PlanNode::new(step, parts)
    }
}

impl<'a> QueryPlanner<'a, '_> {
    pub(super) fn plan(&mut self, node: &'a QueryNode) -> Result<PlanNode<'a>, Error> {
        let step = match node {
            QueryNode::And(_) => PlanOp::And,
            QueryNode::Near { proximity, .. } => PlanOp::Near(proximity),
            QueryNode::Or(parts) => return self.plan_or(parts),
            QueryNode::Not(_) => PlanOp::Not,
            QueryNode::Optional(_) => PlanOp::Optional,
            QueryNode::Weighted(_, weight) => PlanOp::Weighted(*weight),
            _ => return self.plan_leaf(node).map(|plan| PlanNode { condition: Some(node), ..plan }),
        };
        let mut parts = Vec::with_capacity(node.parts().len());
        for node in node.parts() {
            parts.push(self.plan(node)?);
        }
        Ok(PlanNode::new(step, parts))
    }

    /// Plans an OR, merging all ranges on the same NUMERIC field into one child.
    fn plan_or(&mut self, nodes: &'a [QueryNode]) -> Result<PlanNode<'a>, Error> {
        let (mut parts, mut by_field) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for node in nodes {
            match node {
                QueryNode::Numbers { field, range } => {
                    by_field.entry(*field).or_default().push(range.clone())
                }
                _ => parts.push(self.plan(node)?),
            }
        }
        for (field, ranges) in by_field {
            parts
                .push(PlanNode::leaf(PlanOp::Ranges(RangeFilter::new(self.cx.index.column(field)?, ranges))));
        }
        Ok(any_of(PlanOp::Or, parts))
    }

    fn plan_leaf(&mut self, node: &QueryNode) -> Result<PlanNode<'a>, Error> {
        self.cx.deadline.spend(LOOKUP_WORK)?;
        let index = self.cx.index;
        let is_scored = self.is_scored;
        let words_of = |fields| LookupFields::new(index, TermSource::Words(fields), is_scored);
        Ok(PlanNode::leaf(match *node {
            QueryNode::All => PlanOp::All,
            QueryNode::Nothing => PlanOp::Or,
            QueryNode::Words { fields, ref pattern } => return self.pattern(&words_of(fields)?, pattern),
            QueryNode::Stemmed { fields, ref word, ref stem } => {
                return Ok(stemmed(&words_of(fields)?, word, stem));
            }
            QueryNode::Sounds { fields, ref sound } => {
                PlanOp::Term(words_of(fields)?.with_form(&WordForm::Sound(sound)))
            }
            QueryNode::Phrase { fields, ref words } => {
                let fields = words_of(fields)?;
                let parts = words.iter().map(|word| self.exact(&fields, word));
                return Ok(PlanNode::new(PlanOp::Phrase, parts.collect::<Result<_, _>>()?));
            }
            QueryNode::Tags { field, ref patterns } => return self.tags(field, patterns),
            QueryNode::Numbers { field, ref range } => {
                PlanOp::Ranges(RangeFilter::new(index.column(field)?, vec![range.clone()]))
            }
            QueryNode::Circle { field, center, meters } => {
                PlanOp::Ranges(RangeFilter::circle(index.column(field)?, center, meters))
            }
            QueryNode::Missing { field } => {
                PlanOp::Docs(Cow::Borrowed(index.column(field)?.missing.as_deref().ok_or(Error::Altered)?))
            }
            QueryNode::Keys(ref keys) => {
                PlanOp::Docs(Cow::Owned(keys.iter().filter_map(|key| index.records.find(key)).collect()))
            }
            QueryNode::Range(place) => {
                PlanOp::Docs(Cow::Owned(self.ranges[place].iter().map(|near| near.doc).collect()))
            }
            _ => unreachable!("the node has parts"),
        }))
    }

    fn exact(&self, fields: &LookupFields<'a>, text: &[u8]) -> Result<PlanNode<'a>, Error> {
        self.cx.deadline.spend(LOOKUP_WORK).map(|()| term(fields.exact(text)))
    }

    fn pattern(&mut self, fields: &LookupFields<'a>, pattern: &TermPattern) -> Result<PlanNode<'a>, Error> {
        if let TermPattern::Exact(text) = pattern {
            return self.exact(fields, text);
        }
        // Without scoring, the lists of all expanded terms are combined into a single term.
        let mut parts = Vec::new();
        let mut lists = Vec::new();
        let before = self.expansions;
        fields.expand(Some(pattern), self.cx.deadline, |_, found| {
            // A term that occurs only in removed documents stays in the index until its segment is merged. Do not count
            // such terms toward `max_expansions`, or the result would depend on the timing of merges.
            let is_unused = || found.queried().all(|own| own.list.docs().next().is_none());
            if self.max_expansions.is_some_and(|max| self.expansions - before >= max || is_unused()) {
                return Ok(());
            }
            self.expansions += 1;
            if self.expansions > limits::EXPANSIONS {
                return Err(Error::Limit {
                    what: "words and tags match the patterns",
                    limit: limits::EXPANSIONS,
                });
            }
            if self.is_scored {
                parts.push(term(found))
            } else {
                lists.extend(found.lists)
            }
            self.cx.deadline.spend(1)
        })?;
        parts.push(term(QueryTerm { is_disjoint: false, ..QueryTerm::new(lists) }));
        Ok(any_of(PlanOp::Expansions, parts))
    }

    fn tags(&mut self, field: usize, patterns: &[TermPattern]) -> Result<PlanNode<'a>, Error> {
        let fields = LookupFields::new(self.cx.index, TermSource::Tags(field), false)?;
        let mut seen = BTreeSet::new();
        let distinct = patterns
            .iter()
            .filter(|&pattern| !matches!(pattern, TermPattern::Exact(tag) if !seen.insert(tag)));
        Ok(any_of(
            PlanOp::Or,
            distinct.map(|pattern| self.pattern(&fields, pattern)).collect::<Result<_, _>>()?,
        ))
    }
}

/// Plans a stemmed word as a union of three terms: the word, its stem, and all words with that stem. Each term is
/// scored separately, so an exact match ranks highest.
fn stemmed<'a>(fields: &LookupFields<'a>, word: &[u8], stem: &[u8]) -> PlanNode<'a> {
    let terms = [
        Some(fields.exact(word)),
        (stem != word).then(|| fields.exact(stem)),
        Some(fields.with_form(&WordForm::Stem(stem))),
    ];
    any_of(PlanOp::Or, terms.into_iter().flatten().map(term).collect())
}
