//! Changes the samples of a series, and applies its retention and rules.
//!
//! **Invariant:** under [`Semantics::Exact`], an expired sample is removed before any change that would show it again.

use crate::samples::RetainedSamples;
use crate::{
    Aggregator, DestinationWrite, Direction, DuplicatePolicy, Rule, Sample, Samples, Semantics,
    SeriesSettings, TimeSeries, WriteError,
};
use std::ops::RangeInclusive;

/// How a write applies the rules of its series, and what they produce.
#[derive(Default)]
pub struct Compaction {
    pub semantics: Semantics,
    pub writes: Vec<RuleWrite>,
}

pub struct RuleWrite {
    /// The index of the rule.
    pub rule: usize,
    pub write: DestinationWrite,
    /// Whether Redis and earlier releases are certain to get the same result.
    pub is_portable: bool,
}

impl Compaction {
    /// Records the writes of the rule at `at`. Other servers have no summary for the buckets that begin before `horizon`.
    #[inline]
    fn record(
        &mut self,
        at: usize,
        horizon: u64,
        writes: impl IntoIterator<Item = (DestinationWrite, bool)>,
    ) {
        for (write, is_portable) in writes {
            self.writes.push(RuleWrite {
                rule: at,
                is_portable: is_portable && write.time() >= horizon,
                write,
            });
        }
    }
}

/// Whether two results differ only by rounding.
fn is_close(result: f64, stored: f64) -> bool {
    result == stored || (result - stored).abs() <= 1e-9 * stored.abs() || result.is_nan() && stored.is_nan()
}

impl TimeSeries {
    /// Whether a sample at `time` could change a destination.
    #[inline]
    pub fn reaches_destinations(&self, time: u64) -> bool {
        self.rules().iter().any(|rule| {
            let is_weighted = rule.aggregator == Aggregator::Twa;
            let reaches_earlier = match self.samples.last() {
                Some(last) if time <= last.time => is_weighted || !rule.is_open_at(last.time),
                last => is_weighted && last.is_none_or(|last| last.value.is_nan()),
            };
            reaches_earlier || !rule.is_open_at(time) || rule.summarized_until() >= Some(time)
        })
    }

    /// Adds a sample, and returns its time, or that of the last sample if it is ignored.
    pub fn add(
        &mut self,
        sample: Sample,
        policy: DuplicatePolicy,
        compaction: &mut Compaction,
    ) -> Result<u64, WriteError> {
        let (Sample { time, value }, last) = (sample, self.samples.last());
        if let Some(last) = last.filter(|&last| policy == DuplicatePolicy::Last && self.ignores(last, sample))
        {
            return Ok(last.time);
        }
        // Under legacy semantics, deleting an appended sample shows those that it has expired. They therefore stay.
        let (is_append, earliest_time) = (last.is_none_or(|last| last.time < time), self.earliest_time());
        if time < earliest_time {
            return Err(WriteError::TooOld);
        }
        let (semantics, retention, mut revisions) =
            (compaction.semantics, self.settings.retention, Vec::new());
        let (source, rules) = self.retained_and_rules();
        for (at, rule) in rules.iter_mut().enumerate() {
            // Expired samples that would lock this one out had mistaken times. Their bucket must not reach the destination.
            if is_append && retention > 0 && rule.summarized_until() > Some(time.saturating_add(retention)) {
                (rule.open, rule.summary, rule.horizon) = (None, None, 0);
            }
            if !rule.is_incremental(time, is_append, semantics) {
                revisions.push((at, rule.plan(source, time..=time, semantics)));
            }
        }
        if is_append {
            self.samples.push(sample);
        } else {
            self.samples.upsert(time, |old| old.map_or(Ok(value), |old| policy.combine(old, value)))?;
        }
        let (source, rules) = self.retained_and_rules();
        for (at, rule) in rules.iter_mut().enumerate() {
            let horizon = rule.horizon.max(source.earliest_time);
            if revisions.first().is_some_and(|&(revised, _)| revised == at) {
                rule.notice_import(source.samples, time);
                compaction.record(at, horizon, rule.revise(source, revisions.remove(0).1, semantics));
            } else if is_append {
                compaction.record(at, horizon, rule.append(sample, semantics));
            } else {
                compaction.record(
                    at,
                    horizon,
                    source.samples.last().and_then(|last| rule.replace_newest(last)),
                );
            }
        }
        self.close_if_full(earliest_time);
        Ok(time)
    }

    fn ignores(&self, last: Sample, sample: Sample) -> bool {
        sample.time.checked_sub(last.time).is_some_and(|age| age <= self.settings.ignored_time)
            && (sample.value - last.value).abs() <= self.settings.ignored_value
    }

    #[inline]
    fn retained_and_rules(&mut self) -> (RetainedSamples<'_>, &mut [Rule]) {
        let retained = RetainedSamples { samples: &self.samples, earliest_time: self.earliest_time() };
        (retained, self.links.as_mut().map_or(&mut [], |links| &mut links.rules))
    }

    #[inline]
    fn close_if_full(&mut self, earliest_time: u64) {
        let rules = self.links.iter_mut().flat_map(|links| &mut links.rules);
        let summarize = |samples: &Samples, until| rules.for_each(|rule| rule.summarize(samples, until));
        self.samples.close_if_full(&self.name, earliest_time, summarize);
    }

    /// Removes samples, and returns their number.
    pub fn remove(&mut self, times: RangeInclusive<u64>, compaction: &mut Compaction) -> usize {
        let ((from, to), semantics) = (times.into_inner(), compaction.semantics);
        let times =
            if semantics == Semantics::Exact { from.max(self.earliest_time())..=to } else { from..=to };
        let Some(last) = self.samples.last().filter(|_| !times.is_empty()) else { return 0 };
        if times.contains(&last.time) {
            self.purge(semantics);
        }
        let plan = |rule: &Rule| rule.plan(self.retained(), times.clone(), semantics);
        let revisions = Vec::from_iter(self.rules().iter().map(plan));
        let removed = self.samples.remove(times.clone());
        let (source, rules) = self.retained_and_rules();
        for (at, (rule, revision)) in rules.iter_mut().zip(revisions).enumerate() {
            let horizon = rule.horizon.max(source.earliest_time);
            rule.erase(&times);
            compaction.record(at, horizon, rule.revise(source, revision, semantics));
        }
        self.close_if_full(self.earliest_time());
        removed
    }

    /// Adds a rule, which does not count the samples that have expired before it.
    pub fn add_rule(&mut self, rule: Rule, semantics: Semantics) {
        let own = self.newest_hidden_time().map(|newest| newest + 1);
        let horizon = self.rules().iter().map(|other| other.horizon).chain(own).max().unwrap_or(0);
        self.purge(semantics);
        self.edit_links(|links| links.rules.push(Rule { horizon, ..rule }));
    }

    /// Removes all hidden samples, unless they can return.
    fn purge(&mut self, semantics: Semantics) {
        self.expire_until(self.newest_hidden_time().filter(|_| semantics == Semantics::Exact));
    }

    fn newest_hidden_time(&self) -> Option<u64> {
        let hidden = 0..=self.earliest_time().checked_sub(1)?;
        self.samples.with_hidden().iter(hidden, Direction::Backward).next().map(|newest| newest.time)
    }

    fn expire_until(&mut self, until: Option<u64>) {
        let Some(until) = until.filter(|&until| self.samples.chunks().any(|chunk| chunk.first_time <= until))
        else {
            return;
        };
        let (source, rules) = self.retained_and_rules();
        rules.iter_mut().for_each(|rule| rule.summarize(source.samples, until));
        self.samples.remove(0..=until);
    }

    /// Requires: the encoding stays the same.
    pub fn alter(&mut self, settings: SeriesSettings, semantics: Semantics) {
        if settings.retention == 0 || settings.retention > self.settings.retention {
            self.purge(semantics);
        }
        self.settings = settings;
        if semantics == Semantics::Exact {
            self.expire_until(self.newest_hidden_time().and_then(|newest| newest.checked_sub(1)));
        }
        self.close_if_full(0);
    }

    /// Applies a change from the rule that feeds this series.
    pub fn apply(&mut self, write: DestinationWrite, semantics: Semantics) {
        match write {
            DestinationWrite::Close(sample) | DestinationWrite::Correct(sample) => {
                let earliest_time = self.earliest_time();
                if self.samples.last().is_none_or(|last| last.time < sample.time) {
                    self.samples.push(sample);
                } else if sample.time >= earliest_time || semantics == Semantics::Legacy {
                    self.samples.set(sample);
                }
                self.close_if_full(earliest_time);
            }
            DestinationWrite::Replace { aggregator, time, old, new } => {
                let stored = self.retained().get(time).map(|stored| stored.value);
                let is_expected =
                    old.zip(stored).map_or(old == stored, |(old, stored)| is_close(old, stored));
                let value = match aggregator {
                    _ if is_expected => new,
                    Some(aggregator) => stored.map(|stored| aggregator.amend(stored, old, new)).or(new),
                    None => return,
                };
                self.apply(DestinationWrite::setting(time, value), semantics);
            }
            DestinationWrite::Remove(times) => {
                _ = self.remove(times, &mut Compaction { semantics, writes: Vec::new() })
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
        self.close_if_full(0);
        let (source, rules) = self.retained_and_rules();
        rules.iter_mut().for_each(|rule| rule.infer_summary(source.samples));
        Ok(())
    }
}
