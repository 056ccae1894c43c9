//! Computes the buckets of a rule from its summary and the source's samples, and keeps the summary up to date.
//!
//! **Invariant:** a sample that retention removes is first [summarized](Rule::summarize). Hidden samples count like any other.

use crate::samples::RetainedSamples;
use crate::{
    Aggregator::{Max, Min, Twa},
    Bucket, DestinationWrite, Direction, OpenBucket, Rule, Sample, Samples, Semantics, Totals,
};
use std::cmp::Reverse;
use std::ops::RangeInclusive;

/// The samples that a rule's buckets consist of.
#[derive(Clone, Copy)]
pub(crate) struct History<'h> {
    rule: &'h Rule,
    summary: Option<&'h Bucket>,
    stored: RetainedSamples<'h>,
    semantics: Semantics,
}

/// The buckets that a change to `times` affects, latest first. It is made before the change.
pub(crate) struct Revision {
    times: RangeInclusive<u64>,
    buckets: Vec<AffectedBucket>,
    newest_time: Option<u64>,
    /// Whether a result with unknown samples can be [amended](crate::Aggregator::amend).
    amends: bool,
}

struct AffectedBucket {
    times: RangeInclusive<u64>,
    /// Whether the bucket is written with [`DestinationWrite::Replace`].
    is_conditional: bool,
    old: Option<f64>,
    /// The state of an earlier bucket, of which only the line to the next number changes.
    unchanged: Option<Bucket>,
}

impl History<'_> {
    /// Returns the time that is in the open bucket.
    fn newest_time(self) -> Option<u64> {
        let summarized = self.summary.and(self.rule.summarized_until());
        self.stored.samples.last().map(|last| last.time).max(summarized)
    }

    /// Returns the last number before `time`, if the aggregator needs it.
    fn previous(self, time: u64) -> Option<Sample> {
        (self.rule.aggregator == Twa).then_some(())?;
        let summarized =
            self.summary.and_then(|summary| summary.weighted.previous).filter(|it| it.time < time);
        summarized.into_iter().chain(self.stored.number_before(time)).max_by_key(|number| number.time)
    }

    /// Returns the first number after `time`, if the aggregator needs it and it has not been removed.
    fn next(self, time: u64) -> Option<Sample> {
        (self.rule.aggregator == Twa).then_some(())?;
        let removed = self.summary.and_then(|summary| summary.span).filter(|&(first, _)| time < first);
        self.stored.number_after(time).filter(|next| removed.is_none_or(|(first, _)| next.time <= first))
    }

    /// Returns the bucket that contains `time`, with the samples before `end`.
    fn bucket(self, time: u64, end: u64) -> Bucket {
        let (aggregator, times) = (self.rule.aggregator, self.rule.buckets.around(time));
        let summary = self.summary.filter(|summary| summary.times == times).cloned();
        let mut bucket = summary
            .unwrap_or_else(|| Bucket::empty(times.clone(), aggregator, self.previous(*times.start())));
        let stored = self.stored.iter(times, Direction::Forward);
        stored.take_while(|sample| sample.time < end).for_each(|sample| bucket.add(aggregator, sample));
        bucket
    }

    fn result(self, bucket: &Bucket) -> Option<f64> {
        bucket.result(self.rule.aggregator, self.next(*bucket.times.end()), self.semantics)
    }

    /// Computes the open bucket. `known` is a closed bucket that need not be computed again.
    fn open(self, known: Option<Bucket>) -> Option<OpenBucket> {
        let time = self.newest_time()?;
        let newest =
            self.stored.samples.last().filter(|last| last.time == time && self.semantics == Semantics::Exact);
        let Some(newest) = newest else { return Some(self.bucket(time, u64::MAX).into()) };
        let earlier = self.previous(time).map(|previous| {
            let known = known.filter(|known| known.times.contains(&previous.time));
            known.unwrap_or_else(|| self.bucket(previous.time, time))
        });
        let settled = earlier.filter(|it| it.span.is_some()).unwrap_or_else(|| self.bucket(time, time));
        Some(OpenBucket { times: self.rule.buckets.around(time), settled, newest: Some(newest) })
    }
}

impl Rule {
    fn history<'h>(&'h self, source: RetainedSamples<'h>, semantics: Semantics) -> History<'h> {
        let is_exact = semantics == Semantics::Exact;
        let stored = if is_exact { source.samples.with_hidden() } else { source };
        History { rule: self, summary: self.summary.as_ref().filter(|_| is_exact), stored, semantics }
    }

    /// Prepares for a change to the samples in `times`.
    pub(crate) fn plan(
        &self,
        source: RetainedSamples<'_>,
        times: RangeInclusive<u64>,
        semantics: Semantics,
    ) -> Revision {
        let (history, (from, to)) = (self.history(source, semantics), times.clone().into_inner());
        let is_exact = semantics == Semantics::Exact;
        // A bucket can have lost samples that no summary covers. They matter unless the change covers all of it.
        let is_cut = |bucket: &RangeInclusive<u64>| {
            let is_covered = times.contains(bucket.start()) && times.contains(bucket.end());
            is_exact && *bucket.start() < self.horizon && !is_covered
        };
        let changed = [from, to].map(|time| self.buckets.around(time)).map(|it| (is_cut(&it), it));
        let mut affected = Vec::from(changed);
        if self.aggregator == Twa && is_exact {
            // An open bucket without numbers still holds the previous one.
            let later =
                history.stored.number_after(to).or(source.samples.last().filter(|last| last.value.is_nan()));
            let neighbors = history.previous(from).into_iter().chain(later);
            affected.extend(neighbors.map(|neighbor| (true, self.buckets.around(neighbor.time))));
        }
        affected.sort_by_key(|(_, times)| Reverse(*times.start()));
        affected.dedup_by_key(|(_, times)| *times.start());
        let buckets = affected.into_iter().map(|(is_conditional, times)| {
            let is_conditional = is_conditional && !self.is_open_at(*times.start());
            let bucket = is_conditional.then(|| history.bucket(*times.start(), u64::MAX));
            let old = bucket.as_ref().and_then(|bucket| history.result(bucket));
            AffectedBucket { unchanged: bucket.filter(|_| *times.end() < from), times, is_conditional, old }
        });
        // A sample before the horizon can repeat a removed one, which only an extreme can ignore.
        let amends = self.aggregator != Twa && (from >= self.horizon || matches!(self.aggregator, Min | Max));
        Revision { times, buckets: buckets.collect(), newest_time: history.newest_time(), amends }
    }

    /// Follows a planned change. Returns the changes to the destination, and whether each is [portable](Bucket::is_portable).
    pub(crate) fn revise(
        &mut self,
        source: RetainedSamples<'_>,
        revision: Revision,
        semantics: Semantics,
    ) -> Vec<(DestinationWrite, bool)> {
        let (history, mut writes, mut known) = (self.history(source, semantics), Vec::new(), None);
        let open = history.newest_time().map(|time| self.buckets.around(time));
        let reopened = open.clone().filter(|open| revision.newest_time > Some(*open.end()));
        // The open bucket's line can begin in a closed one.
        let has_line = self.aggregator == Twa && semantics == Semantics::Exact;
        let line_from = self.open.as_ref().filter(|_| has_line).map(|open| open.settled.times.clone());
        let mut is_stale = open.is_none() || reopened.is_some();
        let [first, last] =
            [revision.times.start(), revision.times.end()].map(|&time| self.buckets.around(time));
        if first != last {
            writes.push((DestinationWrite::Remove(first.end() + 1..=last.start() - 1), true));
        }
        for AffectedBucket { times, is_conditional, old, unchanged } in revision.buckets {
            if open.as_ref() == Some(&times) {
                is_stale = true;
                continue;
            }
            is_stale |= line_from.as_ref() == Some(&times);
            let time = *times.start();
            let bucket = unchanged.unwrap_or_else(|| history.bucket(time, u64::MAX));
            let new = history.result(&bucket);
            let replace = is_conditional.then_some(DestinationWrite::Replace {
                aggregator: revision.amends.then_some(self.aggregator),
                time,
                old,
                new,
            });
            writes.push((
                replace.unwrap_or(DestinationWrite::setting(time, new)),
                bucket.is_portable(self.aggregator),
            ));
            known = known.or(new.and(Some(bucket)));
        }
        writes.extend(reopened.map(|times| (DestinationWrite::setting(*times.start(), None), true)));
        if is_stale {
            self.open = history.open(known);
        }
        writes
    }

    /// Adds the samples up to `until` to the summary. Retention must then remove them.
    pub(crate) fn summarize(&mut self, samples: &Samples, until: u64) {
        let history = self.history(samples.with_hidden(), Semantics::Exact);
        let start = self.summary.as_ref().map_or(0, |summary| *summary.times.start());
        let is_used = |sample: &Sample| self.aggregator.uses(sample.value);
        let earlier = || history.stored.iter(start..=until, Direction::Backward).find(is_used);
        let last =
            (start <= until).then(|| history.bucket(until, until + 1)).filter(|last| last.span.is_some());
        if let Some(last) = last.or_else(|| Some(history.bucket(earlier()?.time, until + 1))) {
            self.summary = Some(last);
        }
        self.horizon = self.horizon.max(until + 1);
    }

    /// Forgets the removed samples that a deletion of `times` covers, as far as they can be told apart.
    pub(crate) fn erase(&mut self, times: &RangeInclusive<u64>) {
        let is_covered = |(first, last)| times.contains(&first) && times.contains(&last);
        self.summary.take_if(|summary| summary.span.is_some_and(is_covered));
        if self.horizon.checked_sub(1).is_some_and(|newest| times.contains(&newest)) {
            self.horizon = *times.start();
        }
    }

    /// Empties the summary if a sample at `time` completes another import of its samples, which would otherwise count twice.
    pub(crate) fn notice_import(&mut self, samples: &Samples, time: u64) {
        let (aggregator, Some(summary)) = (self.aggregator, &mut self.summary) else { return };
        let span = summary.span.filter(|&(first, last)| (first..=last).contains(&time) && aggregator != Twa);
        let Some((first, last)) = span else { return };
        let mut imported = Bucket::empty(summary.times.clone(), aggregator, None);
        samples
            .with_hidden()
            .iter(first..=last, Direction::Forward)
            .for_each(|it| imported.add(aggregator, it));
        if imported.span == span
            && imported.totals.count_for(aggregator) >= summary.totals.count_for(aggregator)
        {
            *summary = Bucket::empty(imported.times, aggregator, None);
        }
    }

    /// Completes an open bucket in Redis' format. Whatever the samples do not explain of it becomes the summary.
    pub(crate) fn infer_summary(&mut self, samples: &Samples) {
        let (aggregator, Some(saved)) = (self.aggregator, self.open_bucket()) else { return };
        let (history, start) = (self.history(samples.with_hidden(), Semantics::Exact), *saved.times.start());
        let own = history.bucket(start, u64::MAX);
        let count = saved.totals.count_for(aggregator);
        let [saved_result, own_result] =
            [&saved, &own].map(|it| it.result(aggregator, None, Semantics::Legacy));
        let is_explained = saved_result == own_result
            && saved.weighted.begin == own.weighted.begin
            && [Totals::UNKNOWN_COUNT, own.totals.count_for(aggregator)].contains(&count);
        let has_earlier_sample = samples.chunks().next().is_some_and(|first| first.first_time <= start);
        if is_explained && history.newest_time().is_some_and(|time| saved.times.contains(&time)) {
            self.open = history.open(None);
        } else if count > 0 && (own.weighted.begin != Some(start) && aggregator == Twa || !has_earlier_sample)
        {
            self.summary = saved.without(aggregator, &own);
            self.horizon = self.summarized_until().map_or(0, |until| until + 1);
        }
    }
}
