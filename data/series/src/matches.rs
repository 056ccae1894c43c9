//! Queries by label, and their results. Each shard evaluates its own series, and one node groups them.

use crate::aggregate::Needs;
use crate::labels::{put_string, take_string};
use crate::range::add_run;
use crate::{
    Aggregator, BucketBudget, Direction, KeyName, LabelFilter, Labels, RangeQuery, Rows, Sample, TimeSeries,
    TooManyBuckets, Totals,
};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

#[derive(Clone, Debug)]
pub struct LabelQuery {
    pub filter: LabelFilter,
    pub labels: LabelChoice,
    pub output: QueryOutput,
    /// EXCLUDEEMPTY: whether the reply omits the series without rows.
    pub omits_empty: bool,
}

/// The labels that a reply includes.
#[derive(Clone, Debug)]
pub enum LabelChoice {
    None,
    All,
    Named(Vec<Vec<u8>>),
}

#[derive(Clone, Debug)]
pub enum QueryOutput {
    Keys,
    Last {
        wants_latest: bool,
    },
    /// `grouping` is a label, and the function that combines the series with the same value of it.
    Range {
        range: RangeQuery,
        grouping: Option<(Vec<u8>, Aggregator)>,
    },
}

/// The result for one series.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeriesMatch {
    pub key: KeyName,
    pub labels: Labels,
    /// Rows of a time, followed by the bits of each value.
    pub cells: Vec<u64>,
}

/// The series with the same value of a label.
pub struct SeriesGroup<'m> {
    pub value: &'m [u8],
    pub members: Vec<&'m SeriesMatch>,
}

/// Collects rows while `has_room_for` allows their bytes.
struct Cells<F> {
    cells: Vec<u64>,
    has_room_for: F,
    is_complete: bool,
}

impl<F: FnMut(u64) -> bool> Rows for Cells<F> {
    fn push(&mut self, time: u64, values: &[f64]) -> ControlFlow<()> {
        self.expect(1, values.len())?;
        self.cells.push(time);
        self.cells.extend(values.iter().map(|value| value.to_bits()));
        ControlFlow::Continue(())
    }

    #[inline]
    fn expect(&mut self, rows: usize, columns: usize) -> ControlFlow<()> {
        let needed = rows.saturating_mul(1 + columns);
        if needed > self.cells.capacity() - self.cells.len() {
            let more = needed.max(self.cells.len() / 2);
            self.is_complete &= (self.has_room_for)(more.saturating_mul(size_of::<u64>()) as u64);
            if !self.is_complete {
                return ControlFlow::Break(());
            }
            self.cells.reserve_exact(more.max(if self.cells.is_empty() { 0 } else { 32 }));
        }
        ControlFlow::Continue(())
    }
}

impl RangeQuery {
    /// Returns rows like [`SeriesMatch::cells`], or `None` if `has_room_for` refuses a number of additional bytes.
    pub fn cells(
        &self,
        series: &TimeSeries,
        latest: Option<Sample>,
        budget: &mut BucketBudget,
        has_room_for: impl FnMut(u64) -> bool,
    ) -> Result<Option<Vec<u64>>, TooManyBuckets> {
        let mut rows = Cells { cells: Vec::new(), has_room_for, is_complete: true };
        self.run(series, latest, budget, &mut rows)?;
        Ok(rows.is_complete.then_some(rows.cells))
    }
}

impl LabelQuery {
    pub fn wants_latest(&self) -> bool {
        match &self.output {
            QueryOutput::Keys => false,
            QueryOutput::Last { wants_latest } => *wants_latest,
            QueryOutput::Range { range, .. } => range.wants_latest,
        }
    }

    /// Returns the number of cells in a row.
    pub fn row_len(&self) -> usize {
        if let QueryOutput::Range { range, .. } = &self.output { 1 + range.columns() } else { 2 }
    }

    /// Evaluates a matching series. Returns `None` if `has_room_for` refuses a number of additional bytes.
    pub fn evaluate(
        &self,
        series: &TimeSeries,
        latest: Option<Sample>,
        budget: &mut BucketBudget,
        has_room_for: impl FnMut(u64) -> bool,
    ) -> Result<Option<SeriesMatch>, TooManyBuckets> {
        let cells = match &self.output {
            QueryOutput::Keys => Some(Vec::new()),
            QueryOutput::Last { .. } => Some(
                latest
                    .or(series.samples.last())
                    .map_or(Vec::new(), |last| vec![last.time, last.value.to_bits()]),
            ),
            QueryOutput::Range { range, .. } => range.cells(series, latest, budget, has_room_for)?,
        };
        Ok(cells.map(|cells| SeriesMatch { key: series.name.clone(), labels: series.labels.clone(), cells }))
    }
}

impl SeriesMatch {
    /// Appends the form in which shards exchange it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_string(out, &self.key);
        put_string(out, self.labels.as_bytes());
        out.extend((self.cells.len() as u64).to_le_bytes());
        out.extend(self.cells.iter().flat_map(|cell| cell.to_le_bytes()));
    }

    pub fn decode(rest: &mut &[u8], row_len: usize) -> Option<SeriesMatch> {
        let (key, labels) = (take_string(rest)?.into(), Labels::from_bytes(take_string(rest)?));
        let len = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?) as usize;
        let cells = rest.split_off(..len.checked_mul(8).filter(|_| len.is_multiple_of(row_len))?)?;
        Some(SeriesMatch {
            key,
            labels,
            cells: cells.as_chunks().0.iter().map(|&cell| u64::from_le_bytes(cell)).collect(),
        })
    }
}

impl<'m> SeriesGroup<'m> {
    /// Groups series by their value of `label`, and omits those without one.
    pub fn all(matches: &'m [SeriesMatch], label: &[u8]) -> Vec<SeriesGroup<'m>> {
        let mut groups: BTreeMap<&[u8], Vec<&SeriesMatch>> = BTreeMap::new();
        for found in matches {
            if let Some((_, value)) = found.labels.find(label) {
                groups.entry(value).or_default().push(found);
            }
        }
        groups.into_iter().map(|(value, members)| SeriesGroup { value, members }).collect()
    }

    /// Combines the values with the same time. Returns rows like [`SeriesMatch::cells`].
    pub fn reduce(&self, range: &RangeQuery, reducer: Aggregator) -> Vec<u64> {
        let mut samples = Vec::with_capacity(self.members.iter().map(|member| member.cells.len() / 2).sum());
        for member in &self.members {
            let rows = member.cells.as_chunks().0.iter();
            samples.extend(rows.map(|&[time, bits]| Sample { time, value: f64::from_bits(bits) }));
        }
        // The sort is stable, so that sums do not depend on where the series are.
        let flip = if range.direction == Direction::Forward { 0 } else { u64::MAX };
        samples.sort_by_key(|sample| sample.time ^ flip);
        let (no_totals, needs) = (Totals::for_all(&[reducer]), Needs::of(&[reducer]));
        let of_nothing = if reducer.is_count() { 0.0 } else { f64::NAN };
        let reduced = samples.chunk_by(|a, b| a.time == b.time).take(range.count_max).map(|same_time| {
            let mut totals = no_totals;
            add_run(&mut totals, same_time, needs);
            [same_time[0].time, totals.value(reducer).unwrap_or(of_nothing).to_bits()]
        });
        Vec::from_iter(reduced).into_flattened()
    }
}
