//! The [supplement](crate::rdb::supplement) of a series: the exact state of its rules. Redis and Balas 0.7.0 ignore it, and
//! continue from the open buckets in the value.
//!
//! ```text
//!  supplement   layout │ number of rules │ for each: horizon │ [summary] │ [start of the open bucket │ settled │ [newest]]
//!  bucket       start │ [first and last time] │ count │ NaNs │ 8 totals │ [spread] │ area │ [its beginning] │ [previous]
//! ```
//!
//! Each item is a length. `[…]` is 0, or 1 and the content. A double has its bytes reversed, which makes round numbers short.

use super::INVALID;
use crate::rdb::RdbError;
use crate::rdb::encode::put_len;
use crate::rdb::input::DynReader;
use series::{Bucket, Buckets, OpenBucket, Rule, Sample, Spread, Totals, WeightedMean};

/// A supplement with another layout is ignored.
const LAYOUT: u64 = 0;
/// Counts stay far from overflow, whatever the file says.
const COUNT_MAX: u64 = Totals::UNKNOWN_COUNT + (1 << 60);

pub(super) fn write(rules: &[Rule]) -> Option<Vec<u8>> {
    rules.iter().find(|rule| rule.open.is_some() || rule.horizon > 0)?;
    let mut out = StateWriter(Vec::new());
    out.numbers([LAYOUT, rules.len() as u64]);
    for Rule { open, summary, horizon, .. } in rules {
        out.numbers([*horizon]);
        out.optional(summary.as_ref(), StateWriter::bucket);
        out.optional(open.as_ref(), |out, OpenBucket { times, settled, newest }| {
            out.numbers([*times.start()]);
            out.bucket(settled);
            out.optional(*newest, StateWriter::sample);
        });
    }
    Some(out.0)
}

pub(super) fn read(input: &mut DynReader<'_>, rules: &mut [Rule]) -> Result<(), RdbError> {
    if input.len()? != LAYOUT {
        return Ok(());
    }
    if input.len()? != rules.len() as u64 {
        return Err(input.corrupt(INVALID));
    }
    for rule in rules {
        let mut state = StateReader { input, buckets: rule.buckets };
        rule.horizon = state.number()?;
        rule.summary = state.optional(StateReader::bucket)?;
        rule.open = state.optional(|state| {
            let (times, settled) = (state.buckets.around(state.number()?), state.bucket()?);
            Ok(OpenBucket { times, settled, newest: state.optional(StateReader::sample)? })
        })?;
    }
    Ok(())
}

struct StateWriter(Vec<u8>);

impl StateWriter {
    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        numbers.into_iter().for_each(|number| put_len(&mut self.0, number));
    }

    fn doubles<const N: usize>(&mut self, doubles: [f64; N]) {
        self.numbers(doubles.map(|double| double.to_bits().swap_bytes()));
    }

    fn optional<T>(&mut self, item: Option<T>, write: impl FnOnce(&mut Self, T)) {
        self.numbers([item.is_some().into()]);
        if let Some(item) = item {
            write(self, item);
        }
    }

    fn sample(&mut self, Sample { time, value }: Sample) {
        self.numbers([time]);
        self.doubles([value]);
    }

    fn bucket(&mut self, Bucket { times, span, totals, weighted }: &Bucket) {
        let Totals { count, nans, sum, sum_error, scaled_sum, squares, min, max, first, last, spread } =
            *totals;
        self.numbers([*times.start()]);
        self.optional(*span, |out, (first, last)| out.numbers([first, last]));
        self.numbers([count, nans]);
        self.doubles([sum, sum_error, scaled_sum, squares, min, max, first, last]);
        self.optional(spread, |out, Spread { origin, unit, sum, squares }| {
            out.optional(origin, |out, origin| out.doubles([origin]));
            out.doubles([unit, sum, squares]);
        });
        self.doubles([weighted.area]);
        self.optional(weighted.begin, |out, begin| out.numbers([begin]));
        self.optional(weighted.previous, Self::sample);
    }
}

struct StateReader<'i> {
    input: &'i mut DynReader<'i>,
    buckets: Buckets,
}

impl StateReader<'_> {
    fn number(&mut self) -> Result<u64, RdbError> {
        self.input.len()
    }

    fn double(&mut self) -> Result<f64, RdbError> {
        Ok(f64::from_bits(self.number()?.swap_bytes()))
    }

    fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, RdbError>,
    ) -> Result<Option<T>, RdbError> {
        (self.number()? != 0).then(|| read(self)).transpose()
    }

    fn sample(&mut self) -> Result<Sample, RdbError> {
        Ok(Sample { time: self.number()?, value: self.double()? })
    }

    fn spread(&mut self) -> Result<Spread, RdbError> {
        let origin = self.optional(Self::double)?;
        Ok(Spread { origin, unit: self.double()?, sum: self.double()?, squares: self.double()? })
    }

    fn bucket(&mut self) -> Result<Bucket, RdbError> {
        let times = self.buckets.around(self.number()?);
        let span = self.optional(|state| Ok((state.number()?, state.number()?)))?;
        let totals = Totals {
            count: self.number()?.min(COUNT_MAX),
            nans: self.number()?.min(COUNT_MAX),
            sum: self.double()?,
            sum_error: self.double()?,
            scaled_sum: self.double()?,
            squares: self.double()?,
            min: self.double()?,
            max: self.double()?,
            first: self.double()?,
            last: self.double()?,
            spread: self.optional(Self::spread)?,
        };
        let (area, begin) = (self.double()?, self.optional(Self::number)?);
        let weighted = WeightedMean { area, begin, previous: self.optional(Self::sample)? };
        Ok(Bucket { times, span, totals, weighted })
    }
}
