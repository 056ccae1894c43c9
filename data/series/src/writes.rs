//! Changes the samples of a series, and applies its retention and rules.
//!
//! **Invariant:** under [`Semantics::Exact`], an expired sample is removed before any change that would show it again. An append
//! is never refused, and neither is the deletion of all retained samples.

use crate::revision::{Revision, SourceEdit};
use crate::samples::RetainedSamples;
use crate::{
    Aggregator, Bucket, DestinationWrite, Direction, DuplicatePolicy, OpenBucket, Rule, Sample, Samples,
    Semantics, SeriesSettings, TimeSeries, Totals, WriteError,
};
use std::ops::RangeInclusive;

/// How a write applies the rules of its series, and what they produce.
#[derive(Default)]
pub struct Compaction<'d> {
    pub semantics: Semantics,
    /// Another server has accepted the write, so it does not fail with [`WriteError::CutsBucket`].
    pub is_forced: bool,
    /// For each rule, its destination if the rule has an effect. May be empty unless the write
    /// [reaches them](TimeSeries::reaches_destinations).
    pub destinations: &'d [Option<&'d TimeSeries>],
    pub writes: Vec<RuleWrite>,
}

pub struct RuleWrite {
    /// The index of the rule.
    pub rule: usize,
    pub write: DestinationWrite,
    /// Whether [`Semantics::Legacy`] is certain to give the same result.
    pub is_portable: bool,
}

impl<'d> Compaction<'d> {
    fn destination(&self, rule: usize) -> Option<RetainedSamples<'d>> {
        Some((*self.destinations.get(rule)?)?.retained())
    }

    fn has_destination(&self) -> bool {
        self.destinations.iter().any(Option::is_some)
    }

    fn record(&mut self, rule: usize, writes: Vec<(DestinationWrite, bool)>) {
        self.writes.extend(writes.into_iter().map(|(write, is_portable)| RuleWrite {
            rule,
            write,
            is_portable,
        }));
    }
}

/// Whether two results differ only by rounding.
fn is_close(result: f64, stored: f64) -> bool {
    result == stored || (result - stored).abs() <= 1e-9 * stored.abs() || result.is_nan() && stored.is_nan()
}

impl TimeSeries {
    /// Whether a sample at `time` could read or change a destination.
    #[inline]
    pub fn reaches_destinations(&self, time: u64) -> bool {
        let last = self.samples.last().map(|last| last.time);
        self.rules().iter().any(|rule| match last.filter(|&last| last >= time) {
            None => rule.open_at(time).is_none() || rule.awaits_number(),
            Some(last) => {
                rule.open_at(time).and(rule.open_at(last)).is_none()
                    || rule.may_need_expired(time, self.horizon())
            }
        })
    }

    /// Adds a sample, and returns its time, or that of the last sample if it is ignored.
    pub fn add(
        &mut self,
        sample: Sample,
        policy: DuplicatePolicy,
        compaction: &mut Compaction<'_>,
    ) -> Result<u64, WriteError> {
        let (Sample { time, value }, last) = (sample, self.samples.last());
        if let Some(last) = last.filter(|&last| policy == DuplicatePolicy::Last && self.ignores(last, sample))
        {
            return Ok(last.time);
        }
        if last.is_none_or(|last| last.time < time) {
            self.append(sample);
            if !self.rules().is_empty() {
                self.append_to_rules(sample, compaction);
            }
            return Ok(time);
        }
        if time < self.earliest_time() {
            return Err(WriteError::TooOld);
        }
        // A longer retention admits times whose samples have expired already.
        let is_among_expired = time < self.horizon() && compaction.has_destination();
        if !compaction.is_forced
            && (is_among_expired
                || self.may_be_among_unknown(time, compaction)
                || self.has_unexplained_bucket(time, compaction))
        {
            return Err(WriteError::CutsBucket);
        }
        self.edit(time..=time, self.may_cut(time), None, compaction, |samples| {
            samples.upsert(time, |old| old.map_or(Ok(value), |old| policy.combine(old, value)))
        })?;
        Ok(time)
    }

    /// Whether a change from `time` on can depend on expired samples.
    fn may_cut(&self, time: u64) -> bool {
        (self.horizon() > 0 || self.was_loaded())
            && self.rules().iter().any(|rule| rule.may_need_expired(time, self.horizon()))
    }

    /// Whether an open bucket may count a sample at `time` or later of which a loaded series has no trace.
    fn may_be_among_unknown(&self, time: u64, compaction: &Compaction<'_>) -> bool {
        let has_unknown_samples =
            |rule: &Rule| rule.open_at(time).is_some_and(|open| open.has_unknown_samples);
        compaction.has_destination()
            && self.rules().iter().any(has_unknown_samples)
            && self.newest_expired().is_none()
            && self.first_time_and_len().0.is_some_and(|first| time < first)
    }

    /// Whether a change at `time` affects a completed bucket that may count expired samples of which a loaded series has no
    /// trace: it begins before the first sample, and its stored value is not that of the retained ones, or of those since
    /// the rule was created.
    fn has_unexplained_bucket(&self, time: u64, compaction: &Compaction<'_>) -> bool {
        if !self.was_loaded() || self.newest_expired().is_some() {
            return false;
        }
        let (retained, first) = (self.retained(), self.first_time_and_len().0.unwrap_or(u64::MAX));
        let is_unexplained = |at, rule: &Rule, time| {
            let (times, aggregator) = (rule.buckets.around(time), rule.aggregator);
            let stored = compaction.destination(at).and_then(|destination| destination.get(*times.start()));
            let Some(stored) = stored.filter(|stored| stored.time < first && rule.open_at(time).is_none())
            else {
                return false;
            };
            let mut bucket = Bucket::empty(times.clone(), aggregator, None);
            let next = retained.number_after(*times.end());
            let mut explains = |sample| {
                bucket.add(aggregator, sample);
                let result = bucket.result(aggregator, next, Semantics::Exact);
                result.is_some_and(|result| is_close(result.value, stored.value))
            };
            let needs_order = matches!(aggregator, Aggregator::First | Aggregator::Last | Aggregator::Twa);
            if needs_order || stored.time < self.earliest_time() {
                !retained.iter(times, Direction::Forward).fold(false, |_, sample| explains(sample))
            } else {
                !retained.iter(times, Direction::Backward).any(explains)
            }
        };
        self.rules().iter().enumerate().any(|(at, rule)| {
            let neighbors = (rule.aggregator == Aggregator::Twa)
                .then(|| [retained.number_before(time), retained.number_after(time)]);
            let neighbors = neighbors.into_iter().flatten().flatten().map(|neighbor| neighbor.time);
            neighbors.chain([time]).any(|time| is_unexplained(at, rule, time))
        })
    }

    fn ignores(&self, last: Sample, sample: Sample) -> bool {
        sample.time.checked_sub(last.time).is_some_and(|age| age <= self.settings.ignored_time)
            && (sample.value - last.value).abs() <= self.settings.ignored_value
    }

    fn append(&mut self, sample: Sample) {
        // Under legacy semantics, deleting this sample shows those that it has expired. They therefore stay.
        let earliest_time = self.earliest_time();
        self.samples.push(sample);
        self.samples.close_if_full(&self.name, earliest_time);
    }

    fn append_to_rules(&mut self, sample: Sample, compaction: &mut Compaction<'_>) {
        let Some(links) = &mut self.links else { return };
        // All retained samples were deleted, and time starts over before the expired ones. If those are far ahead, their times
        // were mistaken, and their bucket must not reach the destination.
        let purged = links.purged.take_if(|purged| purged.time >= sample.time);
        if purged.is_some_and(|purged| purged.time - sample.time > self.settings.retention) {
            links.rules.iter_mut().for_each(|rule| rule.open = None);
        }
        let (horizon, purged, semantics) = (self.horizon(), self.purged(), compaction.semantics);
        let stored = RetainedSamples { samples: &self.samples, earliest_time: 0 };
        let purged = || purged.filter(|_| stored.number_before(sample.time).is_none());
        let mut awaiting = Vec::new();
        for (at, rule) in self.links.iter_mut().flat_map(|links| &mut links.rules).enumerate() {
            if rule.awaits_number() && !sample.value.is_nan() && semantics == Semantics::Exact {
                awaiting.push(at);
            }
            let Some(closed) = rule.append(sample, purged) else { continue };
            let bucket = closed.whole(rule.aggregator);
            if let Some(result) = bucket.result(rule.aggregator, Some(sample), semantics) {
                let is_portable = result.time >= horizon
                    && !closed.has_unknown_samples
                    && bucket.is_portable(rule.aggregator);
                compaction.writes.push(RuleWrite {
                    rule: at,
                    write: DestinationWrite::Close(result),
                    is_portable,
                });
            }
        }
        for at in awaiting {
            let (expired, was_loaded) = (self.newest_expired(), self.was_loaded());
            let after = RetainedSamples { samples: &self.samples, earliest_time: self.earliest_time() };
            let (times, old_last) = (sample.time..=sample.time, sample.time);
            let edit = SourceEdit {
                times,
                semantics,
                before: Some(after),
                after,
                expired,
                is_expired_saved: false,
                was_loaded,
                old_last,
            };
            let Some(links) = &mut self.links else { return };
            let mut revision = Revision::new(&mut links.rules[at], &edit, compaction.destination(at));
            revision.revise_predecessor();
            compaction.record(at, revision.writes);
        }
    }

    /// Changes the samples in `times`, and revises the rules. If that fails, nothing changes. Without `may_cut`, no bucket
    /// depends on expired samples. `hidden` is the newest hidden sample, if this write has purged it.
    fn edit<R>(
        &mut self,
        times: RangeInclusive<u64>,
        may_cut: bool,
        hidden: Option<Sample>,
        compaction: &mut Compaction<'_>,
        change: impl FnOnce(&mut Samples) -> Result<R, WriteError>,
    ) -> Result<R, WriteError> {
        let (semantics, old_earliest) = (compaction.semantics, self.earliest_time());
        let old_last = self.samples.last().map_or(0, |last| last.time);
        let original =
            (may_cut && semantics == Semantics::Exact).then(|| (self.samples.clone(), self.links.clone()));
        let hidden = original.as_ref().and_then(|_| hidden.or_else(|| self.newest_hidden()));
        let result = change(&mut self.samples)?;
        // A reader of the write log may have loaded the series without the purged sample. Only a write that cannot fail may
        // therefore depend on its value.
        let value = |purged: Sample| if self.samples.is_empty() { purged.value } else { f64::NAN };
        let purged = original.as_ref().and(self.purged()).map(|it| Sample { value: value(it), ..it });
        let (expired, was_loaded) = (hidden.or(purged), self.was_loaded());
        let before =
            original.as_ref().map(|(samples, _)| RetainedSamples { samples, earliest_time: old_earliest });
        let after = RetainedSamples { samples: &self.samples, earliest_time: self.earliest_time() };
        let edit = SourceEdit {
            times,
            semantics,
            before,
            after,
            expired,
            is_expired_saved: hidden.is_some(),
            was_loaded,
            old_last,
        };
        let (mut is_exact, earlier_writes) = (true, compaction.writes.len());
        for (at, rule) in self.links.iter_mut().flat_map(|links| &mut links.rules).enumerate() {
            let destination = compaction.destination(at);
            let mut revision = Revision::new(rule, &edit, destination);
            revision.revise_all();
            is_exact &= revision.is_exact || destination.is_none();
            compaction.record(at, revision.writes);
        }
        if let Some(original) =
            original.filter(|_| !is_exact && !compaction.is_forced && !self.samples.is_empty())
        {
            (self.samples, self.links) = original;
            compaction.writes.truncate(earlier_writes);
            return Err(WriteError::CutsBucket);
        }
        self.samples.close_if_full(&self.name, after.earliest_time);
        Ok(result)
    }

    /// Whether a rule's bucket at `time` begins before the retention. Redis then refuses to delete from `time` on.
    pub fn is_bucket_cut_at(&self, time: u64, compaction: &Compaction<'_>) -> bool {
        let mut rules = self.rules().iter().zip(compaction.destinations);
        rules.any(|(rule, destination)| {
            destination.is_some() && *rule.buckets.around(time).start() < self.earliest_time()
        })
    }

    /// Whether a deletion leaves a part of a bucket whose other samples have expired.
    fn splits_expired(&self, (from, to): (u64, u64), compaction: &Compaction<'_>) -> bool {
        if self.is_bucket_cut_at(from, compaction) {
            // Samples with a mistaken time in the future keep out all current ones, so deleting them must be possible.
            let (first, last) =
                (self.first_time_and_len().0.unwrap_or(0), self.samples.last().unwrap_or_default().time);
            return !(self.horizon()..=first).contains(&from) || to < last;
        }
        let Some(purged) = self.purged().filter(|purged| from <= purged.time) else {
            return self.was_loaded() && self.splits_untraced((from, to), compaction);
        };
        let mut rules =
            self.rules().iter().zip(compaction.destinations).filter(|(_, destination)| destination.is_some());
        rules.any(|(rule, _)| {
            *rule.buckets.around(from).start() < from
                || to < purged.time && to < *rule.buckets.around(to).end()
        })
    }

    /// Whether a deletion may need expired samples of which a loaded series has no trace.
    fn splits_untraced(&self, (from, to): (u64, u64), compaction: &Compaction<'_>) -> bool {
        let is_unexplained = |time| self.has_unexplained_bucket(time, compaction);
        let begins_inside = self.rules().iter().any(|rule| *rule.buckets.around(from).start() < from);
        let begins_earlier = self.first_time_and_len().0.is_some_and(|first| from < first);
        if begins_inside
            && begins_earlier
            && (self.may_be_among_unknown(from, compaction) || is_unexplained(from))
        {
            return true;
        }
        if self.samples.last().is_some_and(|last| to < last.time) {
            return [from, to].into_iter().any(is_unexplained);
        }
        // The bucket of the last remaining sample is reopened.
        let kept = self.iter(0..=from, Direction::Backward).find(|sample| sample.time < from);
        kept.is_some_and(|kept| [from, kept.time].into_iter().any(is_unexplained))
    }

    /// Removes samples, and returns their number.
    pub fn remove(
        &mut self,
        times: RangeInclusive<u64>,
        compaction: &mut Compaction<'_>,
    ) -> Result<usize, WriteError> {
        let (mut from, to) = times.into_inner();
        if !compaction.is_forced && self.splits_expired((from, to), compaction) {
            return Err(WriteError::CutsBucket);
        }
        let is_exact = compaction.semantics == Semantics::Exact;
        from = if is_exact { from.max(self.earliest_time()) } else { from };
        let Some(last) = self.samples.last().filter(|_| from <= to) else { return Ok(0) };
        // Deleting the last sample can reopen any earlier bucket.
        let earliest_change = if to >= last.time { 0 } else { from };
        let may_cut = self.may_cut(earliest_change);
        let original = (may_cut && is_exact && compaction.has_destination())
            .then(|| (self.samples.clone(), self.links.clone()));
        let hidden = if is_exact && (from..=to).contains(&last.time) { self.purge() } else { None };
        if let Some(links) = &mut self.links
            && links.purged.is_some_and(|purged| (from..=to).contains(&purged.time))
        {
            // Unknown expired samples may precede the deleted ones.
            links.purged = from.checked_sub(1).map(|time| Sample { time, value: f64::NAN });
        }
        let result =
            self.edit(from..=to, may_cut, hidden, compaction, |samples| Ok(samples.remove(from..=to)));
        if let Some(original) = original.filter(|_| result.is_err()) {
            (self.samples, self.links) = original;
        }
        result
    }

    /// Removes all hidden samples, and returns the newest.
    fn purge(&mut self) -> Option<Sample> {
        let newest = self.newest_hidden()?;
        self.samples.remove(0..=newest.time);
        if let Some(links) = self.links.as_mut().filter(|links| !links.rules.is_empty()) {
            links.purged = Some(newest);
        }
        Some(newest)
    }

    /// Requires: the encoding stays the same.
    pub fn alter(&mut self, settings: SeriesSettings, semantics: Semantics) {
        let (old, new) = (self.settings.retention, settings.retention);
        if semantics == Semantics::Exact && old > 0 && (new == 0 || new > old) {
            self.purge();
        }
        self.settings = settings;
        if semantics == Semantics::Exact
            && let Some(to) = self.newest_expired().and_then(|newest| newest.time.checked_sub(1))
        {
            self.samples.remove(0..=to);
        }
        self.samples.close_if_full(&self.name, 0);
    }

    /// Applies a change from the rule that feeds this series.
    pub fn apply(&mut self, write: DestinationWrite, semantics: Semantics) {
        match write {
            DestinationWrite::Close(sample) | DestinationWrite::Correct(sample) => {
                let earliest_time = self.earliest_time();
                if self.samples.last().is_none_or(|last| last.time < sample.time) {
                    self.append(sample);
                } else if sample.time >= earliest_time || semantics == Semantics::Legacy {
                    self.samples.set(sample);
                    self.samples.close_if_full(&self.name, earliest_time);
                }
            }
            DestinationWrite::Remove(times) => {
                _ = self
                    .remove(times, &mut Compaction { semantics, is_forced: true, ..Compaction::default() });
            }
        }
    }

    /// Loads the saved chunks of a series that has its name, settings and rules. `next` appends one chunk to its argument, or
    /// returns false at the end.
    ///
    /// If the times do not increase, the samples are sorted, and the last of those with the same time is kept.
    pub fn load<E>(&mut self, next: impl FnMut(&mut Vec<Sample>) -> Result<bool, E>) -> Result<(), E> {
        self.samples = Samples::new(self.settings.is_compressed);
        self.samples.load(next)?;
        self.samples.close_if_full(&self.name, 0);
        if !self.rules().is_empty() {
            self.complete_open_buckets();
            self.edit_links(|links| links.was_loaded = true);
        }
        Ok(())
    }

    /// Recomputes what a saved open bucket lacks, if the source has exactly its samples.
    fn complete_open_buckets(&mut self) {
        let (expired, first_time) = (self.newest_expired(), self.first_time_and_len().0);
        let retained = RetainedSamples { samples: &self.samples, earliest_time: self.earliest_time() };
        for rule in self.links.iter_mut().flat_map(|links| &mut links.rules) {
            let (aggregator, Some(open)) = (rule.aggregator, &mut rule.open) else { continue };
            let (times, saved) = (open.settled.times.clone(), open.settled.totals);
            if expired.is_some_and(|expired| expired.time >= *times.start()) {
                continue;
            }
            let mut rebuilt = OpenBucket::from(Bucket::empty(times.clone(), aggregator, None));
            retained
                .iter(times.clone(), Direction::Forward)
                .for_each(|sample| rebuilt.add(aggregator, sample));
            let (totals, count) = (rebuilt.whole(aggregator).totals, saved.count_for(aggregator));
            let has_same_count = count == Totals::UNKNOWN_COUNT || count == totals.count_for(aggregator);
            let is_weighted = aggregator == Aggregator::Twa;
            if !has_same_count
                || !is_weighted && saved.plain_value(aggregator) != totals.plain_value(aggregator)
            {
                // A rule that has counted fewer samples was created after the first one.
                let began_later = count < totals.count_for(aggregator);
                open.has_unknown_samples =
                    !began_later && first_time.is_none_or(|first| *times.start() < first);
            } else if !is_weighted {
                *open = rebuilt;
            } else if expired.is_none() && retained.number_before(*times.start()).is_none() {
                // The line begins before the first number if that had a predecessor.
                let (saved, own) = (open.settled.weighted, rebuilt.whole(aggregator).weighted);
                open.has_unknown_samples = saved.begin != own.begin || saved.previous != own.previous;
            }
        }
    }
}
