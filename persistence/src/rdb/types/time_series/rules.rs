//! Compaction rules.
//!
//! ```text
//!  rule    destination │ duration │ alignment │ aggregator │ start of the open bucket │ has samples, from version 9 │ state
//!
//!  min, max, range   maximum │ minimum           first       value │ is empty
//!  avg               sum │ count │ is a mean     std, var    sum │ sum of squares │ count
//!  twa               area │ previous time and value │ bucket start and end │ first and last time │ lacks a predecessor
//!                    │ samples │ 0               others      value
//! ```

use super::{INVALID, WITH_NAN};
use crate::rdb::RdbError;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::ModuleWriter;
use series::{
    Aggregator, Aggregator::*, Bucket, Buckets, OVERFLOW_SCALE, Rule, Sample, Totals, WeightedMean,
};

const NOT_OPEN: u64 = u64::MAX;

pub(super) fn needs_nan_support(rule: &Rule) -> bool {
    matches!(rule.aggregator, CountNan | CountAll)
        || rule.open_bucket().is_some_and(|open| open.totals.count == 0)
}

pub(super) fn write(items: &mut ModuleWriter<'_, '_, '_>, rule: &Rule, version: u64) {
    let (Rule { destination, aggregator, buckets, .. }, open) = (rule, rule.open_bucket());
    let totals = open.as_ref().map(|open| open.totals).unwrap_or_default();
    let (start, count) = (open.as_ref().map(|open| *open.times.start()), totals.count_for(*aggregator));
    items.string(destination);
    items.numbers([buckets.duration, buckets.alignment, *aggregator as u64 + 1, start.unwrap_or(NOT_OPEN)]);
    if version >= WITH_NAN {
        items.unsigned((count > 0).into());
    }
    match aggregator {
        Min | Max | Range if count == 0 => items.doubles([f64::MIN, f64::MAX]),
        Min | Max | Range => items.doubles([totals.max, totals.min]),
        Sum => items.double(totals.sum),
        Last => items.double(totals.last),
        Count | CountNan | CountAll => items.double(count as f64),
        Avg => {
            let is_mean = totals.sum.is_infinite();
            let value = if is_mean { totals.scaled_sum / count as f64 / OVERFLOW_SCALE } else { totals.sum };
            items.doubles([value, count as f64]);
            items.unsigned(is_mean.into());
        }
        First => {
            items.double(if count == 0 { 0.0 } else { totals.first });
            items.unsigned((count == 0).into());
        }
        StdP | StdS | VarP | VarS => {
            items.doubles([totals.sum, totals.squares]);
            items.unsigned(count);
        }
        Twa => {
            let WeightedMean { area, begin, previous } =
                open.as_ref().map(|open| open.weighted).unwrap_or_default();
            let (last, end) =
                (previous.unwrap_or_default(), open.as_ref().map(|open| open.times.end().saturating_add(1)));
            let has_predecessor = previous.is_some() && (begin.is_none() || begin == start);
            items.double(area);
            items.unsigned(last.time);
            items.double(last.value);
            items.numbers([start, end, begin, begin.and(Some(last.time))].map(Option::unwrap_or_default));
            items.numbers([(!has_predecessor).into(), count, 0]);
        }
    }
}

pub(super) fn read(input: &mut DynReader<'_>, version: u64) -> Result<Rule, RdbError> {
    let destination = input.module_string()?.into();
    let [duration, alignment, number, start] = input.module_numbers()?;
    let aggregator = Aggregator::ALL.get(number.wrapping_sub(1) as usize).filter(|_| duration > 0);
    let (aggregator, buckets) =
        (*aggregator.ok_or_else(|| input.corrupt(INVALID))?, Buckets { duration, alignment });
    let has_samples = version < WITH_NAN || input.module_unsigned()? != 0;
    let mut totals = Totals { count: Totals::UNKNOWN_COUNT, ..Totals::default() };
    let mut weighted = WeightedMean::default();
    // Counts stay far from overflow, whatever the file says.
    let count = |saved: f64| saved.min(1e18) as u64;
    match aggregator {
        Min | Max | Range => (totals.max, totals.min) = (input.module_double()?, input.module_double()?),
        Sum => {
            totals.sum = input.module_double()?;
            totals.scaled_sum = totals.sum * OVERFLOW_SCALE;
        }
        Last => totals.last = input.module_double()?,
        Count | CountAll => totals.count = count(input.module_double()?),
        CountNan => totals.nans = count(input.module_double()?),
        Avg => {
            let (value, saved_count) = (input.module_double()?, input.module_double()?);
            let factor = if input.module_unsigned()? != 0 { saved_count } else { 1.0 };
            (totals.sum, totals.scaled_sum) = (value * factor, value * OVERFLOW_SCALE * factor);
            totals.count = count(saved_count);
        }
        First => {
            totals.first = input.module_double()?;
            totals.count = if input.module_unsigned()? == 0 { Totals::UNKNOWN_COUNT } else { 0 };
        }
        StdP | StdS | VarP | VarS => {
            (totals.sum, totals.squares) = (input.module_double()?, input.module_double()?);
            totals.count = count(input.module_unsigned()? as f64);
        }
        Twa => {
            let area = input.module_double()?;
            let previous = Sample { time: input.module_unsigned()?, value: input.module_double()? };
            let [_, _, begin, _, lacks_predecessor, samples, _] = input.module_numbers()?;
            let samples = if has_samples { samples } else { 0 };
            totals.count = count(samples as f64);
            let previous = (samples > 0 || lacks_predecessor == 0).then_some(previous);
            weighted = WeightedMean { area, begin: (samples > 0).then_some(begin), previous };
        }
    }
    let totals = if has_samples { totals } else { Totals::default() };
    let open = (start != NOT_OPEN)
        .then(|| Bucket { times: buckets.around(start), span: None, totals, weighted }.into());
    Ok(Rule { open, ..Rule::new(destination, aggregator, buckets) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_that_is_saved_as_empty_has_no_weighted_samples() {
        let numbers = |all: &[u8]| Vec::from_iter(all.iter().flat_map(|&number| [2, number]));
        let double = [&[4][..], &1.5f64.to_le_bytes()].concat();
        // The rule says that the bucket from 20 has no samples, but its state counts two.
        let head = [&b"\x05\x01d"[..], &numbers(&[10, 0, Twa as u8 + 1, 20, 0])].concat();
        let state = [&double[..], &numbers(&[25]), &double, &numbers(&[20, 30, 21, 25, 1, 2, 0])].concat();
        let rule =
            read(&mut crate::rdb::input::ChecksumReader::new(&[head, state].concat()[..]), WITH_NAN).unwrap();
        let open = rule.open_bucket().unwrap();
        assert_eq!((open.totals.count, open.weighted.begin, open.weighted.previous), (0, None, None));
    }
}
