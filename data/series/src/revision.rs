//! Updates the buckets of a rule after a change that is not an append.
//!
//! A bucket is recomputed from the source, unless it is *cut*: some of its samples have expired. A cut bucket is
//! [amended](Bucket::amended) instead, starting from the open bucket or from the value in the destination.

use crate::bucket::Difference;
use crate::samples::RetainedSamples;
use crate::{Aggregator, Bucket, DestinationWrite, Direction, OpenBucket, Rule, Sample, Semantics};
use std::ops::RangeInclusive;

/// A change to a source that has been made.
pub(crate) struct SourceEdit<'s> {
    pub(crate) times: RangeInclusive<u64>,
    pub(crate) semantics: Semantics,
    /// The samples before the change. `None` if no bucket is treated as cut.
    pub(crate) before: Option<RetainedSamples<'s>>,
    pub(crate) after: RetainedSamples<'s>,
    /// The newest sample that has expired.
    pub(crate) expired: Option<Sample>,
    /// Whether saving the series before the change would have kept `expired`.
    pub(crate) is_expired_saved: bool,
    /// Whether the series was loaded, and so may lack `expired` although samples have expired.
    pub(crate) was_loaded: bool,
    /// The time of the last sample before the change.
    pub(crate) old_last: u64,
}

impl SourceEdit<'_> {
    /// Returns the last number before `time`, even if it has expired.
    fn number_before(&self, time: u64) -> Option<Sample> {
        let expired = self.expired.filter(|expired| expired.time < time && !expired.value.is_nan());
        self.after.number_before(time).or(expired)
    }

    /// Returns the time that is in the open bucket.
    fn newest_time(&self) -> Option<u64> {
        self.after.samples.last().or(self.expired).map(|newest| newest.time)
    }
}

pub(crate) struct Revision<'r> {
    rule: &'r mut Rule,
    edit: &'r SourceEdit<'r>,
    destination: Option<RetainedSamples<'r>>,
    /// The changes to the destination, and whether [`Semantics::Legacy`] makes them too.
    pub(crate) writes: Vec<(DestinationWrite, bool)>,
    /// False if a result depends on expired samples. A closed bucket then keeps its value, and the open one is recomputed.
    pub(crate) is_exact: bool,
}

impl<'r> Revision<'r> {
    pub(crate) fn new(
        rule: &'r mut Rule,
        edit: &'r SourceEdit<'r>,
        destination: Option<RetainedSamples<'r>>,
    ) -> Revision<'r> {
        Revision { rule, edit, destination, writes: Vec::new(), is_exact: true }
    }

    /// Revises all buckets that the change affects.
    pub(crate) fn revise_all(&mut self) {
        let (buckets, edit) = (self.rule.buckets, self.edit);
        self.is_exact &= !self.moves_unknown_line();
        let [first, last] = [edit.times.start(), edit.times.end()].map(|&time| buckets.around(time));
        let newest = edit.newest_time().map(|time| buckets.around(time));
        let reopened = newest.clone().filter(|newest| !newest.contains(&edit.old_last));
        let mut affected = Vec::from_iter([first.clone(), last.clone()].into_iter().chain(reopened.clone()));
        affected.extend(self.neighbors());
        affected.sort_by_key(|times| *times.start());
        affected.dedup();
        if first != last {
            self.writes.push((DestinationWrite::Remove(first.end() + 1..=last.start() - 1), true));
        }
        // Revising the newest bucket replaces the open one, so the later buckets come first.
        affected.into_iter().rev().for_each(|times| self.revise(times));
        match (newest, reopened) {
            (None, _) => self.rule.open = None,
            (_, Some(times)) if self.rule.open_at(*times.start()).is_some() => {
                let is_portable = !self.is_cut(&times);
                self.writes.push((DestinationWrite::Remove(*times.start()..=*times.start()), is_portable));
            }
            _ => {}
        }
    }

    /// Revises the closed bucket whose line leads to a sample that was appended.
    pub(crate) fn revise_predecessor(&mut self) {
        let (neighbors, time) = (self.neighbors(), *self.edit.times.start());
        neighbors.into_iter().filter(|times| *times.end() < time).for_each(|times| self.revise(times));
    }

    /// Returns the existing buckets of the numbers beside the change, whose time-weighted averages depend on it.
    fn neighbors(&self) -> Vec<RangeInclusive<u64>> {
        let SourceEdit { times, semantics, after, expired, .. } = self.edit;
        if self.rule.aggregator != Aggregator::Twa || *semantics == Semantics::Legacy {
            return Vec::new();
        }
        let earlier = after.number_before(*times.start()).or(*expired);
        // An open bucket without numbers still holds the previous one.
        let later = after.number_after(*times.end()).or(after.samples.last());
        let exists = |times: &RangeInclusive<u64>| {
            self.rule.open_at(*times.start()).is_some() || self.stored(times).is_some()
        };
        earlier.into_iter().chain(later).map(|it| self.rule.buckets.around(it.time)).filter(exists).collect()
    }

    /// Returns the destination's sample for a bucket.
    fn stored(&self, times: &RangeInclusive<u64>) -> Option<Sample> {
        self.destination?.get(*times.start())
    }

    /// Whether the line of a time-weighted average may lead to the first retained number from an unknown one.
    fn has_unknown_line(&self) -> bool {
        let (rule, edit) = (&*self.rule, self.edit);
        let Some(before) = edit.before.filter(|_| rule.aggregator == Aggregator::Twa) else { return false };
        if let Some(expired) = edit.expired {
            return expired.value.is_nan();
        }
        let has_earlier_bucket = || {
            let start = *rule.buckets.around(before.first_number()?.time).start();
            self.destination?.number_before(start)
        };
        rule.open.as_ref().is_some_and(|open| open.has_unknown_samples)
            || edit.was_loaded && has_earlier_bucket().is_some()
    }

    fn moves_unknown_line(&self) -> bool {
        let SourceEdit { before, after, .. } = self.edit;
        self.has_unknown_line() && before.and_then(RetainedSamples::first_number) != after.first_number()
    }

    fn is_cut(&self, times: &RangeInclusive<u64>) -> bool {
        let (edit, start) = (self.edit, *times.start());
        let is_erased = edit.times.contains(&start) && edit.times.contains(times.end());
        edit.before.is_some()
            && !is_erased
            && (edit.expired.is_some_and(|expired| expired.time >= start)
                || self.has_unknown_line() && edit.after.number_before(start).is_none()
                || self.rule.open_at(start).is_some_and(|open| open.has_unknown_samples))
    }

    fn revise(&mut self, times: RangeInclusive<u64>) {
        let (aggregator, start, is_cut) = (self.rule.aggregator, *times.start(), self.is_cut(&times));
        let is_newest = self.edit.newest_time().is_some_and(|time| times.contains(&time));
        let revised = match (self.rule.open_at(start), is_cut.then(|| self.stored(&times)).flatten()) {
            (Some(open), _) if is_cut && is_newest => self.amended(open.clone()).unwrap_or_else(|| {
                self.is_exact = false;
                self.recomputed(times.clone())
            }),
            (None, Some(stored)) => {
                // A reader of the write log that has lost `expired` would reopen the bucket without its expired samples.
                self.is_exact &= !is_newest || self.edit.is_expired_saved;
                let known = Bucket::with_result(times.clone(), aggregator, stored.value);
                let Some(amended) = known.and_then(|known| self.amended(known.into())) else {
                    self.is_exact &= !is_newest && self.is_unchanged(&times);
                    self.rule.open.take_if(|_| is_newest);
                    return self.writes.push((DestinationWrite::Correct(stored), false));
                };
                amended
            }
            _ => self.recomputed(times.clone()),
        };
        if is_newest {
            self.rule.open = Some(revised);
            return;
        }
        let bucket = revised.whole(aggregator);
        let next =
            (aggregator == Aggregator::Twa).then(|| self.edit.after.number_after(*times.end())).flatten();
        let result = bucket.result(aggregator, next, self.edit.semantics);
        let write = result.map_or(DestinationWrite::Remove(start..=start), DestinationWrite::Correct);
        self.writes.push((write, !is_cut && bucket.is_portable(aggregator)));
    }

    fn recomputed(&self, times: RangeInclusive<u64>) -> OpenBucket {
        let aggregator = self.rule.aggregator;
        let previous =
            (aggregator == Aggregator::Twa).then(|| self.edit.number_before(*times.start())).flatten();
        let mut bucket = OpenBucket::from(Bucket::empty(times.clone(), aggregator, previous));
        self.edit.after.iter(times, Direction::Forward).for_each(|sample| bucket.add(aggregator, sample));
        bucket
    }

    fn amended(&self, known: OpenBucket) -> Option<OpenBucket> {
        let change = self.difference(&known.settled.times, known.newest)?;
        let settled = known.settled.amended(self.rule.aggregator, &change)?;
        Some(OpenBucket {
            settled,
            newest: known.newest.and_then(|it| self.edit.after.get(it.time)),
            ..known
        })
    }

    /// Compares the retained samples of a bucket, without `newest`, before and after the change.
    fn difference(&self, times: &RangeInclusive<u64>, newest: Option<Sample>) -> Option<Difference> {
        let (edit, aggregator) = (self.edit, self.rule.aggregator);
        let expired = edit.expired.filter(|expired| times.contains(&expired.time) && !expired.value.is_nan());
        let [(old, removed), (new, added)] = [edit.before?, edit.after].map(|samples| {
            let mut changed = Vec::new();
            let mut bucket = Bucket::empty(times.clone(), aggregator, expired);
            bucket.weighted.begin = expired.map(|expired| expired.time);
            let settled = samples.iter(times.clone(), Direction::Forward);
            let settled = settled.take_while(|sample| newest.is_none_or(|newest| sample.time < newest.time));
            for sample in settled {
                bucket.add(aggregator, sample);
                changed.extend(
                    (edit.times.contains(&sample.time) && !sample.value.is_nan()).then_some(sample.value),
                );
            }
            (bucket, changed)
        });
        Some(Difference { old, new, expired: expired.map(|expired| expired.value), removed, added })
    }

    /// Whether a closed bucket depends on the same numbers as before.
    fn is_unchanged(&self, times: &RangeInclusive<u64>) -> bool {
        let beside = |samples: RetainedSamples<'_>| {
            (samples.number_before(*times.start()), samples.number_after(*times.end()))
        };
        self.difference(times, None).is_some_and(|change| change.keeps_numbers())
            && (self.rule.aggregator != Aggregator::Twa
                || self.edit.before.map(beside) == Some(beside(self.edit.after)))
    }
}
