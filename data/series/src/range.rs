//! Range queries: filters, buckets and aggregation.

use crate::aggregate::Needs;
use crate::cursor::SampleCursor;
use crate::weighted::Line;
use crate::{Aggregator, Buckets, Direction, Sample, TimeSeries, Totals};
use protocol::ReplyError;
use std::ops::{ControlFlow, RangeInclusive};

pub(crate) const AGGREGATORS_MAX: usize = 16;

/// The number of buckets that a command with EMPTY may still report. A short query can ask for any number of them.
pub struct BucketBudget(u64);

impl Default for BucketBudget {
    fn default() -> BucketBudget {
        BucketBudget(5_000_000)
    }
}

/// A command has exceeded its [`BucketBudget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooManyBuckets;

impl From<TooManyBuckets> for ReplyError {
    fn from(_: TooManyBuckets) -> ReplyError {
        ReplyError::fixed(
            "ERR TSDB: EMPTY is limited to 5000000 buckets. Use longer buckets, a shorter range or COUNT",
        )
    }
}

#[derive(Clone, Debug)]
pub struct RangeQuery {
    pub(crate) times: RangeInclusive<u64>,
    pub(crate) direction: Direction,
    /// Whether a compaction's destination includes the open bucket.
    pub wants_latest: bool,
    /// Sorted.
    pub(crate) only_times: Option<Vec<u64>>,
    pub(crate) only_values: Option<RangeInclusive<f64>>,
    pub(crate) count_max: usize,
    pub(crate) aggregation: Option<Aggregation>,
}

#[derive(Clone, Debug)]
pub(crate) struct Aggregation {
    pub(crate) aggregators: Vec<Aggregator>,
    pub(crate) buckets: Buckets,
    /// The distance from a bucket's start to its reported time.
    pub(crate) time_offset: u64,
    pub(crate) with_empty: bool,
}

/// Receives the result of a query. Either method can end it.
pub trait Rows {
    fn push(&mut self, time: u64, values: &[f64]) -> ControlFlow<()>;

    /// Announces a run of empty buckets, so that memory limits are checked first.
    fn expect(&mut self, rows: usize, columns: usize) -> ControlFlow<()>;
}

impl RangeQuery {
    pub fn aggregators(&self) -> &[Aggregator] {
        self.aggregation.as_ref().map_or(&[], |aggregation| &aggregation.aggregators)
    }

    pub fn has_empty_buckets(&self) -> bool {
        self.aggregation.as_ref().is_some_and(|aggregation| aggregation.with_empty)
    }

    /// Returns the number of values in a row.
    pub fn columns(&self) -> usize {
        self.aggregators().len().max(1)
    }

    /// Produces the rows of a series, and returns their number. `latest` is a sample that follows its last one.
    pub fn run(
        &self,
        series: &TimeSeries,
        latest: Option<Sample>,
        budget: &mut BucketBudget,
        rows: &mut impl Rows,
    ) -> Result<usize, TooManyBuckets> {
        let mut limited = LimitedRows { rows, left: self.count_max };
        let source = FilteredSeries { query: self, series, latest };
        let _ = match &self.aggregation {
            None => {
                let mut samples = source.batches(self.times.clone(), self.direction).flatten();
                samples.try_for_each(|sample| limited.push(sample.time, &[sample.value]))
            }
            Some(aggregation) => {
                let span = aggregation.with_empty.then(|| source.span(aggregation.buckets)).flatten();
                let len = span.map_or(0, |[first, last]| first.abs_diff(last).saturating_add(1));
                budget.0 = budget.0.checked_sub(len.min(self.count_max as u64)).ok_or(TooManyBuckets)?;
                aggregate(&source, aggregation, span, &mut limited)
            }
        };
        Ok(self.count_max - limited.left)
    }
}

/// Applies COUNT.
struct LimitedRows<'r, R> {
    rows: &'r mut R,
    left: usize,
}

impl<R: Rows> Rows for LimitedRows<'_, R> {
    #[inline]
    fn push(&mut self, time: u64, values: &[f64]) -> ControlFlow<()> {
        self.left -= 1;
        self.rows.push(time, values)?;
        if self.left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn expect(&mut self, rows: usize, columns: usize) -> ControlFlow<()> {
        self.rows.expect(rows.min(self.left), columns)
    }
}

struct FilteredSeries<'q> {
    query: &'q RangeQuery,
    series: &'q TimeSeries,
    latest: Option<Sample>,
}

impl FilteredSeries<'_> {
    fn batches(
        &self,
        mut times: RangeInclusive<u64>,
        direction: Direction,
    ) -> impl Iterator<Item = Vec<Sample>> {
        let RangeQuery { only_times, only_values, .. } = self.query;
        if let Some(&[first, .., last] | &[first @ last]) = only_times.as_deref() {
            times = first.max(*times.start())..=last.min(*times.end());
        }
        let latest = self.latest.filter(|latest| times.contains(&latest.time)).map(|latest| vec![latest]);
        let (before, after) = if direction == Direction::Forward { (None, latest) } else { (latest, None) };
        let all = before.into_iter().chain(self.series.retained().batches(times, direction)).chain(after);
        all.map(move |mut samples| {
            if let Some(values) = only_values {
                samples.retain(|sample| values.contains(&sample.value));
            }
            if let Some(times) = only_times {
                samples.retain(|sample| times.binary_search(&sample.time).is_ok());
            }
            samples
        })
    }

    fn numbers(&self, times: RangeInclusive<u64>, direction: Direction) -> impl Iterator<Item = Sample> {
        self.batches(times, direction).flatten().filter(|sample| !sample.value.is_nan())
    }

    /// Returns the numbers of the first and last bucket that EMPTY reports, in the order of the query. They cover the part of
    /// the range between the series' first and last sample.
    fn span(&self, buckets: Buckets) -> Option<[u64; 2]> {
        let RangeQuery { times, direction, .. } = self.query;
        let end =
            |direction| self.batches(0..=u64::MAX, direction).flatten().next().map(|sample| sample.time);
        let (from, to) =
            (end(Direction::Forward)?.max(*times.start()), end(Direction::Backward)?.min(*times.end()));
        let ends = if *direction == Direction::Forward { [from, to] } else { [to, from] };
        (from <= to).then(|| ends.map(|time| buckets.number_of(time)))
    }

    /// Returns the nearest numbers outside the range, in the order of the query.
    fn neighbors(&self) -> [Option<Sample>; 2] {
        let RangeQuery { times, direction, .. } = self.query;
        let earlier =
            times.start().checked_sub(1).and_then(|to| self.numbers(0..=to, Direction::Backward).next());
        let later = times
            .end()
            .checked_add(1)
            .and_then(|from| self.numbers(from..=u64::MAX, Direction::Forward).next());
        if *direction == Direction::Forward { [earlier, later] } else { [later, earlier] }
    }
}

/// With a [`span`](FilteredSeries::span), empty buckets are reported too.
fn aggregate(
    source: &FilteredSeries<'_>,
    aggregation: &Aggregation,
    span: Option<[u64; 2]>,
    rows: &mut impl Rows,
) -> ControlFlow<()> {
    let RangeQuery { times, direction, .. } = source.query;
    let Aggregation { aggregators, buckets, with_empty, .. } = aggregation;
    if times.is_empty() {
        return ControlFlow::Continue(());
    }
    // In a bucket without numbers, `last` repeats an earlier one. Without EMPTY, only a count of NaN reports such a bucket.
    let reports_gaps =
        *with_empty || aggregators.iter().any(|it| matches!(it, Aggregator::CountNan | Aggregator::CountAll));
    let needs_line =
        aggregators.contains(&Aggregator::Twa) || reports_gaps && aggregators.contains(&Aggregator::Last);
    let line = needs_line.then(|| {
        let [before, after] = source.neighbors();
        let numbers = source.batches(times.clone(), *direction).map(|mut samples| {
            samples.retain(|sample| !sample.value.is_nan());
            samples
        });
        Line::new(before, numbers.chain([Vec::from_iter(after)]), *direction)
    });
    let mut writer = BucketWriter { aggregation, times, line, rows };
    let (mut unreported, no_totals) = (span, Totals::for_all(aggregators));
    let (mut samples, needs) =
        (SampleCursor::new(source.batches(times.clone(), *direction)), Needs::of(aggregators));
    while let Some(sample) = samples.peek() {
        let number = buckets.number_of(sample.time);
        let (bucket, mut totals) = (buckets.times(number), no_totals);
        let (start, width) = (*bucket.start(), bucket.end() - bucket.start());
        samples.take_while(
            |time| time.wrapping_sub(start) <= width,
            |inside| add_run(&mut totals, inside, needs),
        );
        if *direction == Direction::Backward {
            (totals.first, totals.last) = (totals.last, totals.first);
        }
        if let Some([from, _]) = unreported {
            writer.write_empty(from, from.abs_diff(number), *direction)?;
        }
        if *with_empty || aggregators.iter().any(|&aggregator| totals.count_for(aggregator) > 0) {
            writer.write(bucket, &totals)?;
        }
        unreported =
            span.filter(|&[_, last]| number != last).map(|[_, last]| [advance(number, 1, *direction), last]);
    }
    match unreported {
        Some([from, last]) => writer.write_empty(from, from.abs_diff(last).saturating_add(1), *direction),
        None => ControlFlow::Continue(()),
    }
}

/// Keeps the totals in registers while it adds the samples. Inlined, each addition would wait for a store of the previous one.
#[inline(never)]
pub(crate) fn add_run(totals: &mut Totals, samples: &[Sample], needs: Needs) {
    totals.add_all(samples, needs);
}

fn advance(number: u64, steps: u64, direction: Direction) -> u64 {
    if direction == Direction::Forward { number + steps } else { number - steps }
}

struct BucketWriter<'q, I, R> {
    aggregation: &'q Aggregation,
    times: &'q RangeInclusive<u64>,
    line: Option<Line<I>>,
    rows: &'q mut R,
}

impl<I: Iterator<Item = Vec<Sample>>, R: Rows> BucketWriter<'_, I, R> {
    fn write_empty(&mut self, from: u64, count: u64, direction: Direction) -> ControlFlow<()> {
        self.rows.expect(count as usize, self.aggregation.aggregators.len())?;
        let buckets = self.aggregation.buckets;
        (0..count).try_for_each(|step| {
            self.write(buckets.times(advance(from, step, direction)), &Totals::default())
        })
    }

    fn write(&mut self, bucket: RangeInclusive<u64>, totals: &Totals) -> ControlFlow<()> {
        let (start, end, to) = (*bucket.start(), *bucket.end(), *self.times.end());
        let weighted = self.line.as_mut().and_then(|line| {
            line.average(start.max(*self.times.start()), end.min(to), end.saturating_add(1).min(to))
        });
        let (aggregators, mut values) = (&self.aggregation.aggregators, [0.0; AGGREGATORS_MAX]);
        for (value, &aggregator) in values.iter_mut().zip(aggregators) {
            let known = match aggregator {
                Aggregator::Twa => weighted,
                Aggregator::Last if totals.count == 0 => {
                    self.line.as_mut().and_then(Line::predecessor).map(|it| it.value)
                }
                _ => totals.value(aggregator).or(aggregator.of_nothing()),
            };
            *value = known.unwrap_or(f64::NAN);
        }
        self.rows.push(
            start.saturating_add(self.aggregation.time_offset).min(i64::MAX as u64),
            &values[..aggregators.len()],
        )
    }
}
