//! Computes the scores of a batch of matches, one posting list at a time.

use super::batch::{DocBatch, SearchContext};
use super::plan::{PlanNode, PlanOp};
use super::term::{FieldPostings, QueryTerm};
use crate::error::Error;
use crate::postings::DocId;
use crate::scoring::{DocumentStats, Scorer, spread};
use multiversion::multiversion;

pub(super) struct BatchScorer<'a> {
    cx: SearchContext<'a>,
    scorer: &'a Scorer,
    pub mean_length: f64,
    /// Each document's word count, with every word weighted by its field's WEIGHT. Like `totals` and `seen_at`, this is
    /// indexed by position in the batch.
    lengths: Vec<f64>,
    totals: Vec<f64>,
    /// Scratch space for [`BatchScorer::combine`]: for each document, the entry of `summands` that its partial scores
    /// are merged into.
    seen_at: Vec<u32>,
    /// The partial scores appended by plan nodes, each paired with its document's index in the batch.
    summands: Vec<(u32, f64)>,
}

impl<'a> BatchScorer<'a> {
    pub(super) fn new(cx: SearchContext<'a>, scorer: &'a Scorer) -> BatchScorer<'a> {
        let mean_length = cx.index.weigh(|field| field.column.words) / cx.index.len().max(1) as f64;
        let (lengths, totals, seen_at, summands) = Default::default();
        BatchScorer { cx, scorer, mean_length, lengths, totals, seen_at, summands }
    }

    /// Returns the score of each document in the batch. Requires: the plan was run with `MatchDetail::Scores`.
    pub(super) fn of(&mut self, plan: &PlanNode<'_>, batch: &DocBatch<'_>) -> Result<&[f64], Error> {
        let index = self.cx.index;
        let len = batch.docs.len();
        self.lengths.clear();
        self.lengths.extend(batch.docs.iter().map(|&doc| index.records.lengths.get(doc)));
        self.seen_at.resize(len, 0);
        self.summands.reserve(2 * len);
        self.add(plan, batch)?;
        let mut totals = std::mem::take(&mut self.totals);
        totals.clear();
        totals.resize(len, 0.0);
        self.summands.drain(..).for_each(|(place, summand)| totals[place as usize] += summand);
        let mut finish = |place: usize, spread| {
            totals[place] = self.scorer.total(totals[place], &self.stats(batch.docs[place], spread));
        };
        if self.scorer.needs_spread() && plan.parts.len() > 1 {
            plan.for_each_arrangement(batch, self.cx, |place, positions| finish(place, spread(positions)))?;
        } else if *self.scorer == Scorer::Bm25Std && index.records.scores.is_empty() {
            let same = self.stats(batch.docs[0], 1.0);
            totals.iter_mut().for_each(|total| *total = Scorer::Bm25Std.total(*total, &same));
        } else {
            (0..len).for_each(|place| finish(place, 1.0));
        }
        self.totals = totals;
        Ok(&self.totals)
    }

    /// Returns a plan node's total contribution to the scores. Requires: [`BatchScorer::of`] was last called with this
    /// batch.
    pub(super) fn sum_of_part(&mut self, part: &PlanNode<'_>, batch: &DocBatch<'_>) -> Result<f64, Error> {
        self.add(part, batch).map(|()| self.summands.drain(..).map(|(_, summand)| summand).sum())
    }

    pub(super) fn stats(&self, doc: DocId, spread: f64) -> DocumentStats<'a> {
        let index = self.cx.index;
        let records = &self.cx.index.records;
        let frequencies = index.text_fields().filter_map(|field| {
            Some(field.weight * f64::from(field.column.summaries.get(doc)?.max_frequency))
        });
        DocumentStats {
            score: records.scores.get(doc).copied().unwrap_or(index.definition.score),
            length: records.lengths.get(doc),
            max_frequency: frequencies.fold(0.0, f64::max),
            payload: records.payloads.get(doc).map(|payload| &**payload),
            spread,
        }
    }

    fn add(&mut self, plan: &PlanNode<'_>, batch: &DocBatch<'_>) -> Result<(), Error> {
        let start = self.summands.len();
        let scorer = self.scorer;
        match &plan.step {
            PlanOp::Not | PlanOp::Ranges(_) | PlanOp::Docs(_) => {}
            PlanOp::All => {
                self.summands.extend((0..batch.docs.len() as u32).map(|place| (place, 1.0)));
                self.score_frequencies(start, 1.0);
            }
            PlanOp::Term(term) => self.add_term(term, batch)?,
            PlanOp::Expansions => self.add_parts(plan, batch, f64::max)?,
            PlanOp::Or => self.add_parts(plan, batch, |a, b| scorer.either(a, b))?,
            PlanOp::And | PlanOp::Phrase | PlanOp::Near(_) | PlanOp::Optional => {
                self.add_parts(plan, batch, |a, b| a + b)?
            }
            PlanOp::Weighted(weight) => {
                self.add(&plan.parts[0], batch)?;
                self.summands[start..].iter_mut().for_each(|(_, score)| *score = (*score * weight).max(0.0));
            }
        }
        if let Some(matches) = &plan.matches {
            self.summands
                .extract_if(start.., |(place, _)| !matches.contains(batch.docs[*place as usize]))
                .for_each(drop);
        }
        self.cx.deadline.spend(1 + self.summands.len() - start)
    }

    fn add_parts(
        &mut self,
        plan: &PlanNode<'_>,
        batch: &DocBatch<'_>,
        both: impl Fn(f64, f64) -> f64,
    ) -> Result<(), Error> {
        let start = self.summands.len();
        for part in &plan.parts {
            self.add(part, batch)?;
            if self.summands.len() - start > 4 * batch.docs.len() {
                self.combine(start, &both);
            }
        }
        // A document may still have several entries in `summands`, which `of` would add up at the end. That is wrong
        // for a pattern's expansions and for an OR under DISMAX, where only the best alternative counts, so combine the
        // entries now.
        if matches!(plan.step, PlanOp::Expansions) || *self.scorer == Scorer::DisMax {
            self.combine(start, both);
        }
        Ok(())
    }

    fn add_term(&mut self, term: &QueryTerm<'_>, batch: &DocBatch<'_>) -> Result<(), Error> {
        let start = self.summands.len();
        for own in &term.lists {
            add_frequencies(*own, batch, &mut self.summands)?;
        }
        if !term.is_disjoint {
            self.combine(start, |a, b| a + b);
        }
        self.score_frequencies(start, self.scorer.idf(self.cx.index.len(), term.doc_count));
        Ok(())
    }

    /// Converts `summands[start..]` from term frequencies to scores.
    fn score_frequencies(&mut self, start: usize, idf: f64) {
        let rest = &mut self.summands[start..];
        if self.scorer.is_bm25std() {
            return score_bm25(rest, idf, &self.lengths, self.mean_length);
        }
        for (place, value) in rest {
            *value = self.scorer.term(idf, *value, self.lengths[*place as usize], self.mean_length);
        }
    }

    /// Merges the summands from `start` onward into one per document, using `both`.
    fn combine(&mut self, start: usize, both: impl Fn(f64, f64) -> f64) {
        let summands = &mut self.summands[start..];
        let mut kept = 0;
        summands.iter().for_each(|&(place, _)| self.seen_at[place as usize] = u32::MAX);
        for at in 0..summands.len() {
            let (place, value) = summands[at];
            let seen_at = &mut self.seen_at[place as usize];
            if let Some((_, earlier)) = summands.get_mut(*seen_at as usize) {
                *earlier = both(*earlier, value);
            } else {
                (summands[kept], *seen_at) = ((place, value), kept as u32);
                kept += 1;
            }
        }
        self.summands.truncate(start + kept);
    }
}

#[multiversion(targets("x86_64+avx2+bmi2+popcnt"))]
fn add_frequencies(
    own: FieldPostings<'_>,
    batch: &DocBatch<'_>,
    out: &mut Vec<(u32, f64)>,
) -> Result<(), Error> {
    batch
        .join(&own.list, |place, cursor| out.push((place as u32, own.weight * f64::from(cursor.frequency()))))
}

/// Converts frequencies to BM25 scores. The inputs are copied to arrays so that the divisions are vectorized.
#[multiversion(targets("x86_64+avx2"))]
fn score_bm25(all: &mut [(u32, f64)], idf: f64, lengths: &[f64], mean_length: f64) {
    const STEP: usize = 64;
    let mut values = [0.0; STEP];
    let mut own_lengths = [0.0; STEP];
    for summands in all.chunks_mut(STEP) {
        for ((&(place, frequency), value), length) in summands.iter().zip(&mut values).zip(&mut own_lengths) {
            *value = frequency;
            *length = lengths[place as usize];
        }
        for (value, &length) in values[..summands.len()].iter_mut().zip(&own_lengths) {
            *value = Scorer::Bm25Std.term(idf, *value, length, mean_length);
        }
        summands.iter_mut().zip(&values).for_each(|(summand, &score)| summand.1 = score);
    }
}
