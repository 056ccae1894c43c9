//! Compares all queries and destinations with the [model](crate::model) after seeded writes.

use crate::model::{self, Expected, Model, Points};
use crate::*;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::RangeInclusive;

const SEEDS: u64 = 240;

/// A source with its destinations, and its model.
struct Trial {
    rng: Rng,
    value_kind: u8,
    source: TimeSeries,
    model: Model<f64>,
    destinations: Vec<TimeSeries>,
    /// For each rule, the buckets that were changed without their expired samples. The manual promises no exact result.
    inexact: Vec<BTreeSet<u64>>,
    clock: u64,
}

fn points(series: &TimeSeries) -> Points {
    series.iter(0..=u64::MAX, Direction::Forward).map(|sample| (sample.time, sample.value)).collect()
}

/// Returns a loaded copy of a series. Without `is_whole`, its rules have only the state that Redis' format holds.
fn reloaded(series: &TimeSeries, is_whole: bool) -> TimeSeries {
    use Aggregator::*;
    let saved = |rule: &Rule| {
        let open = rule.open_bucket().map(|mut open| {
            let (count, nans) = match (rule.aggregator, open.totals.count_for(rule.aggregator)) {
                (Min | Max | Range | Sum | First | Last, 1..) => (Totals::UNKNOWN_COUNT, 0),
                (CountNan, nans) => (Totals::UNKNOWN_COUNT, nans),
                (_, count) => (count, 0),
            };
            open.totals = Totals { count, nans, sum_error: 0.0, spread: None, ..open.totals };
            OpenBucket::from(Bucket { span: None, ..open })
        });
        Rule { open, ..Rule::new(rule.destination.clone(), rule.aggregator, rule.buckets) }
    };
    let mut loaded = series.clone();
    loaded.edit_links(|links| links.rules = series.rules().iter().map(saved).collect());
    let mut chunks = (0..series.samples.chunk_count()).map(|index| series.samples.decoded(index));
    let Ok(()) =
        loaded.load(|out| Ok::<_, Infallible>(chunks.next().map(|chunk| out.extend(chunk)).is_some()));
    if is_whole {
        loaded.links = series.links.clone();
    }
    loaded
}

#[track_caller]
fn assert_rows(found: &[(u64, Vec<f64>)], expected: &[(u64, Vec<Expected>)], what: &str) {
    for (found, expected) in found.iter().zip(expected) {
        let is_right =
            found.0 == expected.0 && expected.1.iter().zip(&found.1).all(|(it, &value)| it.admits(value));
        assert!(is_right, "{what}: {found:?} instead of {expected:?}");
    }
    assert_eq!(found.len(), expected.len(), "{what}");
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut rng = Rng::with_seed(seed);
        let named = |name: &str| TimeSeries {
            name: name.as_bytes().into(),
            labels: Labels::of([(&b"kind"[..], &b"x"[..])]),
            ..TimeSeries::default()
        };
        let mut source = named("source");
        source.settings.retention = [0, 25, 90, 700][rng.usize(..4)];
        let mut destinations = Vec::new();
        for number in 0..rng.usize(1..=2) {
            let aggregator = Aggregator::ALL[if number == 0 { seed as usize % 15 } else { rng.usize(..15) }];
            let buckets = Buckets {
                duration: [1, 7, 40, 300][rng.usize(..4)],
                alignment: rng.u64(..2) * rng.u64(..500),
            };
            let destination = named(&format!("destination{number}"));
            let rule = Rule::new(destination.name.clone(), aggregator, buckets);
            source.edit_links(|links| links.rules.push(rule));
            destinations.push(destination);
        }
        Trial {
            value_kind: rng.u8(..6),
            model: Model { retention: source.settings.retention, ..Model::default() },
            inexact: vec![BTreeSet::new(); destinations.len()],
            clock: rng.u64(..2) * 1_700_000_000_000,
            rng,
            source,
            destinations,
        }
    }

    /// Returns a trial with one rule and the given samples.
    fn of(aggregator: Aggregator, duration: u64, retention: u64, samples: &[(u64, f64)]) -> Trial {
        let mut trial = Trial::new(0);
        let buckets = Buckets { duration, alignment: 0 };
        trial.source.edit_links(|links| {
            links.rules.truncate(1);
            (links.rules[0].aggregator, links.rules[0].buckets) = (aggregator, buckets);
        });
        trial.destinations.truncate(1);
        (trial.source.settings.retention, trial.model.retention) = (retention, retention);
        samples.iter().for_each(|&(time, value)| trial.set(time, value));
        trial
    }

    fn set(&mut self, time: u64, value: f64) {
        assert_eq!(self.add(Sample { time, value }, DuplicatePolicy::Last), Ok(time));
    }

    fn value(&mut self) -> f64 {
        let small = f64::from(self.rng.i32(-999..999));
        match self.value_kind {
            0 => (small % 4.0).abs(),
            1 => small / 100.0,
            2 if self.rng.u8(..3) == 0 => f64::NAN,
            2 => small,
            3 => 1e12 + small / 8.0,
            4 => [1e17, -1e17, small, small][self.rng.usize(..4)],
            _ => small * 10f64.powi(self.rng.i32(-4..=4) * 50),
        }
    }

    fn apply(&mut self, compaction: Compaction) {
        for RuleWrite { rule, write, .. } in compaction.writes {
            self.destinations[rule].apply(write, Semantics::Exact);
        }
    }

    fn add(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<u64, WriteError> {
        let (Sample { time, value }, mut compaction) = (sample, Compaction::default());
        let reaches = self.source.reaches_destinations(time);
        let result = self.source.add(sample, policy, &mut compaction);
        assert!(reaches || compaction.writes.is_empty(), "a write has reached a destination unannounced");
        self.apply(compaction);
        let expected = match self.model.visible.get(&time) {
            _ if time < self.model.earliest_time() => Err(WriteError::TooOld),
            old => old.map_or(Ok(value), |&old| policy.combine(old, value)),
        };
        assert_eq!(result, expected.map(|_| time));
        self.model.visible.insert(time, expected?);
        self.excuse(time);
        self.model.expire();
        result
    }

    fn remove(&mut self, times: RangeInclusive<u64>) {
        let (mut compaction, times) =
            (Compaction::default(), self.model.earliest_time().max(*times.start())..=*times.end());
        let removed = self.source.remove(times.clone(), &mut compaction);
        self.apply(compaction);
        [*times.start(), *times.end()].into_iter().for_each(|time| self.excuse(time));
        assert_eq!(removed, self.model.visible.extract_if(.., |time, _| times.contains(time)).count());
    }

    /// Notes the buckets for which a change at `time` needs more than the summary. Only a longer retention or the deletion of
    /// the last sample allows such a change.
    fn excuse(&mut self, time: u64) {
        for (rule, inexact) in self.source.rules().iter().zip(&mut self.inexact) {
            let bucket = |time| model::bucket_of(rule.buckets, time);
            let used = |(&time, &value): (&u64, &f64)| rule.aggregator.uses(value).then_some(time);
            let newest = self.model.expired.range(time..).rev().find_map(used);
            let (Some(newest), (start, end)) = (newest, bucket(time)) else { continue };
            if rule.aggregator == Aggregator::Twa {
                let history = self.model.history();
                let neighbors =
                    [history.range(..time).rev().find_map(used), history.range(time + 1..).find_map(used)];
                inexact.extend(neighbors.into_iter().flatten().chain([time]).map(|time| bucket(time).0));
                inexact
                    .extend(self.model.visible.range(..time).rev().find_map(used).map(|time| bucket(time).0));
                inexact.extend(
                    self.model
                        .visible
                        .range(time + 1..newest.max(time + 1))
                        .find_map(used)
                        .map(|it| bucket(it).0),
                );
            } else if newest > end && self.model.expired.range(start..=end).any(|it| used(it).is_some()) {
                inexact.insert(start);
            }
        }
    }

    fn alter(&mut self, retention: u64) {
        self.model.retention = retention;
        self.model.expire();
        self.source.alter(SeriesSettings { retention, ..self.source.settings }, Semantics::Exact);
    }

    fn step(&mut self) {
        let (reach, odds) = ([3, 30, 400][self.rng.usize(..3)], self.rng.u16(..1000));
        let (earlier, value) = (self.clock.saturating_sub(self.rng.u64(..reach)), self.value());
        let (policy, to) = (DuplicatePolicy::ALL[self.rng.usize(..6)], earlier + self.rng.u64(..reach));
        let time = match odds {
            0..200 => earlier,
            200..280 => self.clock,
            280..310 => {
                // An expired sample cannot be deleted.
                let from = self.model.expired.range(..=to).next_back().map_or(0, |(&time, _)| time + 1);
                return self.remove(earlier.max(from).min(to + 1)..=to);
            }
            310..320 => {
                let retention = [0, 25, 90, 700][self.rng.usize(..4)];
                return self.alter(retention);
            }
            320..323 => {
                // A sample with a mistaken time is deleted.
                let future = self.clock + self.rng.u64(1000..2000);
                self.set(future, value);
                return self.remove(future..=future);
            }
            323..360 => {
                self.source = reloaded(&self.source, true);
                return;
            }
            _ => {
                self.clock += [1, 1, 2, 3, 5, 8, 30][self.rng.usize(..7)];
                self.clock
            }
        };
        // The series would take the expired samples for mistakes.
        let starts_over = self.model.visible.range(time..).next().is_none()
            && self.model.expired.range(time + self.model.retention..).next().is_some();
        if !self.model.expired.contains_key(&time) && !starts_over {
            _ = self.add(Sample { time, value }, policy);
        }
    }

    /// Returns the values of a rule's closed buckets, and of its open one.
    fn compacted(&self, rule: usize) -> Points {
        let latest = self.source.rules()[rule].latest().map(|latest| (latest.time, latest.value));
        let mut all = points(&self.destinations[rule]);
        assert!(
            latest.is_none_or(|(time, value)| all.insert(time, value).is_none()),
            "an open bucket is stored"
        );
        all
    }

    /// Compares the source, and the buckets from `from` on, with the model.
    fn check_from(&self, from: u64) {
        let rows =
            |points: Points| Vec::from_iter(points.into_iter().map(|(time, value)| (time, vec![value])));
        let visible = self.model.visible.iter().map(|(&time, &value)| (time, vec![Expected::exactly(value)]));
        assert_rows(&rows(points(&self.source)), &Vec::from_iter(visible), "the source");
        assert_eq!(
            self.source.first_time_and_len(),
            (self.model.visible.keys().next().copied(), self.model.visible.len())
        );
        assert!(self.source.samples.len() <= self.model.visible.len() + 1000);
        let history = self.model.history();
        for (at, &Rule { aggregator, buckets, .. }) in self.source.rules().iter().enumerate() {
            let expired = self.model.expired.iter().rfind(|&(_, &value)| aggregator.uses(value));
            let newest = self.model.visible.keys().next_back().max(expired.map(|(time, _)| time));
            let is_checked = |start: u64| start >= from && !self.inexact[at].contains(&start);
            let all =
                BTreeSet::from_iter(history.range(from..).map(|(&time, _)| model::bucket_of(buckets, time)));
            let expected =
                all.into_iter().filter(|&(start, _)| is_checked(start)).filter_map(|(start, end)| {
                    let is_open = newest.is_some_and(|newest| (start..=end).contains(newest));
                    let of_nothing = aggregator.of_nothing().filter(|_| is_open).map(Expected::exactly);
                    Some((start, vec![model::compacted(&history, aggregator, (start, end)).or(of_nothing)?]))
                });
            let mut found = self.compacted(at);
            found.retain(|&start, _| is_checked(start));
            assert_rows(&rows(found), &Vec::from_iter(expected), &format!("{aggregator:?} {buckets:?}"));
        }
    }

    /// Runs TS.MRANGE or TS.MREVRANGE on the source and the destinations.
    fn check_query(&mut self) {
        let rng = &mut self.rng;
        let from = self.clock.saturating_sub(rng.u64(..600));
        let (to, count) = (from + rng.u64(..600), [3, 9999][rng.usize(..2)]);
        let buckets =
            Buckets { duration: [1, 6, 50][rng.usize(..3)], alignment: rng.u64(..2) * rng.u64(..99) };
        let aggregators = Vec::from_iter((0..rng.usize(..4)).map(|_| Aggregator::ALL[rng.usize(..15)]));
        let (is_backward, with_empty, is_filtered) = (rng.bool(), rng.bool(), rng.u8(..4) == 0);
        let reducer = Aggregator::ALL[rng.usize(..15)];
        let is_ordered = matches!(reducer, Aggregator::First | Aggregator::Last | Aggregator::Twa);
        let is_grouped = aggregators.len() < 2 && !is_ordered;
        let mut line =
            format!("{from} {to} COUNT {count}{}", if is_filtered { " FILTER_BY_VALUE 1 1e100" } else { "" });
        if !aggregators.is_empty() {
            let names = Vec::from_iter(aggregators.iter().map(|it| it.name())).join(",");
            line += &format!(" ALIGN {} AGGREGATION {names} {}", buckets.alignment, buckets.duration);
            line += if with_empty { " EMPTY" } else { "" };
        }
        line += " FILTER kind=x";
        line += &if is_grouped { format!(" GROUPBY kind REDUCE {}", reducer.name()) } else { String::new() };
        let name = if is_backward { "ts.mrevrange" } else { "ts.mrange" };
        let query =
            LabelQuery::parse(name.as_bytes(), &Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap();
        let in_order = |mut rows: Vec<(u64, Vec<Expected>)>| {
            rows.sort_by_key(|row| if is_backward { !row.0 } else { row.0 });
            rows.truncate(count);
            rows
        };
        let rows_of = |cells: &[u64]| {
            let row =
                |row: &[u64]| (row[0], Vec::from_iter(row[1..].iter().map(|&bits| f64::from_bits(bits))));
            Vec::from_iter(cells.chunks(query.row_len()).map(row))
        };
        let (mut matches, mut by_time) = (Vec::new(), BTreeMap::<u64, Vec<f64>>::new());
        // The model's sums are exact only for finite values.
        for series in [&self.source]
            .into_iter()
            .chain(&self.destinations)
            .filter(|it| !points(it).values().any(|it| it.abs() > 1e300))
        {
            let mut points = points(series);
            points.retain(|_, value| !is_filtered || (1.0..=1e100).contains(value));
            let expected = if aggregators.is_empty() {
                points
                    .range(from..=to)
                    .map(|(&time, &value)| (time, vec![Expected::exactly(value)]))
                    .collect()
            } else {
                model::rows(&points, (from, to), (&aggregators, buckets), with_empty)
            };
            let found =
                query.evaluate(series, None, &mut BucketBudget::default(), |_| true).unwrap().unwrap();
            assert_rows(&rows_of(&found.cells), &in_order(expected), &format!("{name} {line}"));
            rows_of(&found.cells)
                .into_iter()
                .for_each(|(time, values)| by_time.entry(time).or_default().extend(values));
            matches.push(found);
        }
        if let QueryOutput::Range { range, grouping: Some(_) } = &query.output
            && !by_time.values().flatten().any(|value| value.is_infinite())
        {
            let of_nothing = Expected::exactly(if reducer.is_count() { 0.0 } else { f64::NAN });
            let reduced = |(time, values): (u64, Vec<f64>)| {
                (time, vec![model::aggregate(reducer, &values).unwrap_or(of_nothing)])
            };
            let found = SeriesGroup::all(&matches, b"kind")[0].reduce(range, reducer);
            assert_rows(
                &rows_of(&found),
                &in_order(by_time.into_iter().map(reduced).collect()),
                &format!("{name} {line}"),
            );
        }
    }
}

#[test]
fn queries_and_destinations_agree_with_the_model() {
    let (mut buckets, mut inexact) = (0, 0);
    for seed in 0..SEEDS {
        let mut trial = Trial::new(seed);
        println!("seed {seed}");
        for step in 0..if seed % 16 == 0 { 1000 } else { 300 } {
            trial.step();
            trial.check_from(trial.clock.saturating_sub(800));
            if step % 8 == 0 {
                trial.check_query();
            }
        }
        trial.check_from(0);
        buckets += trial.destinations.iter().map(|it| it.samples.len()).sum::<usize>();
        inexact += trial.inexact.iter().map(BTreeSet::len).sum::<usize>();
    }
    assert!(inexact * 50 < buckets, "{inexact} of {buckets} buckets were not checked");
}

#[test]
fn every_bucket_is_exact_while_chunks_expire() {
    for seed in 0..45 {
        println!("seed {seed}");
        let (duration, retention) = [(1100, 40), (700, 700), (90, 1500)][seed / 15];
        let mut trial = Trial::of(Aggregator::ALL[seed % 15], duration, retention, &[]);
        (trial.rng, trial.value_kind) = (Rng::with_seed(seed as u64), 2);
        for clock in 2000..5000 {
            // Most late samples are at the edge of the retention.
            let age = [0, 0, 0, 0, 0, 0, 1, retention - trial.rng.u64(..3)][trial.rng.usize(..8)];
            let value = trial.value();
            trial.set(clock - age, value);
        }
        assert!(trial.source.rules()[0].summary.is_some() && trial.inexact[0].is_empty());
        trial.check_from(0);
    }
}

#[test]
fn an_open_bucket_in_the_format_of_redis_keeps_its_expired_samples() {
    for (aggregator, retention) in Aggregator::ALL.into_iter().flat_map(|it| [(it, 30), (it, 0)]) {
        let value = |time: u64| if time % 7 == 3 { f64::NAN } else { ((time * time) % 1009) as f64 / 8.0 };
        let mut trial =
            Trial::of(aggregator, 1000, 30, &Vec::from_iter((900..1900).map(|it| (it, value(it)))));
        trial.alter(retention);
        trial.source = reloaded(&trial.source, false);
        trial.check_from(0);
        for (time, value) in
            [(1899, 60.0), (1899, 61.0), (1880, 62.0), (1950, 2.0), (1940, 999.0), (2001, 1.0), (1990, -5.0)]
        {
            trial.set(time, value);
            trial.check_from(0);
        }
        trial.remove(1985..=2001);
        trial.check_from(0);
    }
}

#[test]
fn a_weighted_bucket_in_the_format_of_redis_keeps_its_expired_predecessor() {
    let mut trial = Trial::of(Aggregator::Twa, 100, 30, &[(90, 80.0), (130, 0.0), (150, 4.0)]);
    trial.alter(1000);
    trial.source = reloaded(&trial.source, false);
    [(140, 7.0), (150, 5.0), (200, 1.0)].into_iter().for_each(|(time, value)| trial.set(time, value));
    trial.check_from(0);
}

#[test]
fn a_longer_retention_admits_history_and_keeps_the_buckets_of_expired_samples() {
    for aggregator in Aggregator::ALL {
        let value = |time: u64| if time % 70 == 30 { f64::NAN } else { (time % 170) as f64 };
        let samples = |from, to| Vec::from_iter((from..to).step_by(10).map(|time| (time, value(time))));
        let mut trial = Trial::of(aggregator, 100, 140, &samples(1000, 1500));
        trial.alter(0);
        let before = trial.compacted(0);
        // A second import counts no sample twice.
        samples(1000, 1500).into_iter().for_each(|(time, value)| trial.set(time, value));
        assert_eq!(trial.compacted(0), before, "{aggregator:?}");
        samples(300, 700).into_iter().for_each(|(time, value)| trial.set(time, value));
        let older = Trial::of(aggregator, 100, 0, &samples(300, 700)).compacted(0);
        assert!(trial.compacted(0).range(..600).eq(older.range(..600)), "{aggregator:?}");
        trial.remove(0..=u64::MAX);
        assert_eq!(trial.compacted(0), Points::new(), "{aggregator:?}");
    }
    let mut trial = Trial::of(Aggregator::Avg, 100, 50, &[(10, 4.0), (20, 6.0), (110, 1.0), (300, 1.0)]);
    trial.alter(0);
    trial.set(15, 100.0);
    trial.set(105, 3.0);
    assert_eq!(trial.compacted(0), Points::from([(0, 5.0), (100, 2.0), (300, 1.0)]));
    for (aggregator, extreme) in [(Aggregator::Min, -100.0), (Aggregator::Max, 100.0)] {
        let mut trial = Trial::of(aggregator, 100, 50, &[(10, 4.0), (20, 6.0), (110, 1.0), (300, 1.0)]);
        trial.alter(0);
        [(15, 5.0), (16, extreme), (17, 5.0)].into_iter().for_each(|(time, value)| trial.set(time, value));
        assert_eq!(trial.compacted(0)[&0], extreme);
    }
}

#[test]
fn a_new_rule_keeps_what_its_destination_knows_of_expired_samples() {
    use Aggregator::*;
    for (aggregator, expected) in [(Sum, 1505.0), (Count, 1001.0), (Max, 5.0), (Last, 5.0), (Avg, 1.5)] {
        for expiring in [0, 100] {
            let samples =
                Vec::from_iter((0..=1000).map(|time| (2 * time, if time < 500 { 2.0 } else { 1.0 })));
            let mut trial = Trial::of(aggregator, 2000, 300, &samples);
            let old = trial.source.rules()[0].clone();
            trial.source.edit_links(|links| links.rules.clear());
            trial.source.add_rule(Rule::new(old.destination, aggregator, old.buckets), Semantics::Exact);
            trial.set(2000 + expiring, 1.0);
            // If samples have expired since, the new rule gets a summary of only those.
            trial.alter(400);
            assert_eq!(trial.source.rules()[0].summary.is_some(), expiring > 0);
            trial.set(1999, 5.0);
            assert_eq!(points(&trial.destinations[0])[&0], expected, "{aggregator:?}");
        }
    }
}

#[test]
fn a_destination_keeps_its_own_retention() {
    let (mut series, mut model, mut rng) = (TimeSeries::default(), Model::default(), Rng::with_seed(1));
    (series.settings.retention, model.retention) = (50, 50);
    for clock in 100..5000 {
        let time = clock - rng.u64(..100);
        if rng.u8(..10) == 0 {
            series.apply(DestinationWrite::Remove(time..=time + 9), Semantics::Exact);
            model.visible.retain(|other, _| !(time..=time + 9).contains(other));
        } else {
            series.apply(DestinationWrite::Correct(Sample { time, value: clock as f64 }), Semantics::Exact);
            model.visible.insert(time, clock as f64);
        }
        model.expire();
        assert_eq!(points(&series), model.visible);
        assert!(series.samples.len() < 420);
    }
}

#[test]
fn a_series_takes_current_samples_after_several_mistaken_times_are_deleted() {
    for aggregator in Aggregator::ALL {
        let mut trial =
            Trial::of(aggregator, 1000, 100, &[500, 70_500, 90_500, 90_700].map(|time| (time, 1.0)));
        trial.remove(90_700..=u64::MAX);
        trial.destinations[0].apply(DestinationWrite::Remove(70_000..=u64::MAX), Semantics::Exact);
        [1500, 1510, 1505, 2000].into_iter().for_each(|time| trial.set(time, 1.0));
        let expected = if aggregator == Aggregator::CountNan { vec![] } else { vec![0, 1000] };
        assert_eq!(Vec::from_iter(points(&trial.destinations[0]).into_keys()), expected, "{aggregator:?}");
    }
}
