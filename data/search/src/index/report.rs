//! Reports on plan execution, for FT.PROFILE and EXPLAINSCORE.

use super::batch::{DocBatch, SearchContext};
use super::matches::RunningSearch;
use super::plan::{PlanNode, PlanOp};
use super::scores::BatchScorer;
use super::{Index, VisibilityFilter};
use crate::deadline::TimeoutChecker;
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::hits::Hit;
use crate::request::SearchRequest;
use protocol::ReplyWriter;

impl<'a> PlanNode<'a> {
    /// Returns the node's type name, term and children. A node built from a single query condition is shown as a leaf,
    /// even if it expands to several terms.
    fn label(&self, cx: SearchContext<'_>) -> (&'static str, String, &[PlanNode<'a>]) {
        if let Some((kind, term)) = self.condition.map(|node| node.label(&cx.index.definition)) {
            return (kind, term, &[]);
        }
        let kind = match self.step {
            PlanOp::Or => "UNION",
            PlanOp::Not => "NOT",
            PlanOp::Optional => "OPTIONAL",
            PlanOp::Weighted(weight) => return ("WEIGHT", weight.to_string(), &self.parts),
            // A leaf without a condition holds numeric ranges that the planner merged from an OR.
            _ if self.parts.is_empty() => "NUMERIC",
            _ => "INTERSECT",
        };
        (kind, String::new(), &self.parts)
    }

    fn start_counting(&mut self) {
        self.counts = Some((0, 0));
        self.parts.iter_mut().for_each(PlanNode::start_counting);
    }

    fn write_profile(&self, cx: SearchContext<'_>, reply: &mut ReplyWriter<'_>) -> Result<(), Error> {
        let (kind, term, parts) = self.label(cx);
        let (given, left) = self.counts.unwrap_or_default();
        cx.deadline.spend(1 + term.len())?;
        let stats = [
            ("Size", self.size.min(cx.index.len())),
            ("Posting lists", self.lists),
            ("Candidates", given),
            ("Counter", left),
        ];
        write_step(kind, &term, &stats, parts.len(), reply);
        let mut parts = Vec::from_iter(parts);
        parts.sort_by_key(|part| part.size);
        parts.into_iter().try_for_each(|part| part.write_profile(cx, reply))
    }
}

/// Writes one profile entry. `parts` is the number of child entries, which the caller must write next.
fn write_step(kind: &str, term: &str, stats: &[(&str, usize)], parts: usize, reply: &mut ReplyWriter<'_>) {
    reply.map(1 + usize::from(!term.is_empty()) + stats.len() + usize::from(parts > 0));
    reply.simple("Type");
    reply.simple(kind);
    if !term.is_empty() {
        reply.simple("Term");
        reply.bulk(term.as_bytes());
    }
    for &(name, count) in stats {
        reply.simple(name);
        reply.integer(count as i64);
    }
    if parts > 0 {
        reply.simple("Child iterators");
        reply.array(parts);
    }
}

impl Index {
    /// Runs a search, and writes each plan node with its counters to `reply`. Returns the number of matches.
    /// `end_phase` is called twice: after planning and after execution.
    pub fn profile(
        &self,
        request: &SearchRequest,
        is_visible: VisibilityFilter<'_>,
        is_timed_out: &dyn Fn() -> bool,
        end_phase: &mut dyn FnMut(),
        reply: &mut ReplyWriter<'_>,
    ) -> Result<u64, Error> {
        let cx = SearchContext { index: self, deadline: &TimeoutChecker::new(is_timed_out) };
        let mut search = RunningSearch::for_page(cx, request, is_visible)?;
        search.plan.start_counting();
        end_phase();
        let hits = search.run(&|_| None)?;
        end_phase();
        if request.query.knn.is_some() {
            write_step("VECTOR", "", &[("Counter", hits.hits.len())], 1, reply);
        }
        search.plan.write_profile(cx, reply).map(|()| hits.total)
    }
}

impl RunningSearch<'_> {
    pub(super) fn explain_score(&self, hit: &mut Hit) -> Result<(), Error> {
        let scorer = &self.request.scorer;
        let doc = DocSet::from_iter(self.cx.index.records.find(&hit.key));
        let scores = &mut BatchScorer::new(self.cx, scorer);
        self.cx.for_each_batch(&doc, self.plan.lists, |batch| {
            let stats = scores.stats(batch.docs[0], 1.0);
            let name = scorer.name();
            let score = stats.score;
            let length = stats.length;
            let mean = scores.mean_length;
            let line =
                format!("Final {name}: document score {score:.2}, length {length}, average length {mean:.2}");
            hit.explanation.push(line.into());
            if self.is_scored {
                scores.of(&self.plan, batch)?;
                self.explain_part(&self.plan, 0, scores, batch, &mut hit.explanation)?;
            }
            Ok(())
        })
    }

    /// Adds an indented line for each plan node that contributes to the score.
    fn explain_part(
        &self,
        plan: &PlanNode<'_>,
        indent: usize,
        scores: &mut BatchScorer<'_>,
        batch: &DocBatch<'_>,
        lines: &mut Vec<Vec<u8>>,
    ) -> Result<(), Error> {
        let score = scores.sum_of_part(plan, batch)?;
        if score == 0.0 {
            return Ok(());
        }
        let (kind, term, parts) = plan.label(self.cx);
        self.cx.deadline.spend(indent + term.len())?;
        lines.push(format!("{:indent$}{score:.2} {kind} {term}", "").trim_end().into());
        parts.iter().try_for_each(|part| self.explain_part(part, indent + 2, scores, batch, lines))
    }
}
