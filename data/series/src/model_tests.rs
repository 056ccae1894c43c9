//! Compares all queries and destinations with the [model](crate::model) after seeded writes.

use crate::model::{self, Expected, Model, Points};
use crate::*;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::RangeInclusive;

/// A source with its destinations, and the model of each.
struct Trial {
    rng: Rng,
    value_kind: u8,
    source: TimeSeries,
    model: Model<f64>,
    destinations: Vec<TimeSeries>,
    /// The closed buckets of each rule.
    compacted: Vec<BTreeMap<u64, Expected>>,
    /// For each rule, the buckets for which the manual promises no exact result.
    inexact: Vec<BTreeSet<u64>>,
    /// The greatest magnitude so far. Amending a cut bucket keeps rounding errors of replaced values.
    size_max: f64,
    clock: u64,
    /// All retained samples were deleted after an expired NaN or before a restart, so a weighted average lacks the previous number.
    has_lost_line: bool,
    /// Whether each write is repeated by a reader of the write log that has just loaded the source.
    checks_reader: bool,
    /// How many writes to cut buckets were accepted and refused.
    cut_writes: [usize; 2],
}

fn points(series: &TimeSeries) -> Points {
    series.iter(0..=u64::MAX, Direction::Forward).map(|sample| (sample.time, sample.value)).collect()
}

fn is_extreme(aggregator: Aggregator) -> bool {
    matches!(aggregator, Aggregator::Min | Aggregator::Max | Aggregator::Range)
}

/// Returns a series with only the state that Redis' format holds.
fn reloaded(series: &TimeSeries) -> TimeSeries {
    use Aggregator::*;
    let saved = |rule: &Rule| {
        let open = rule.open_bucket().map(|mut open| {
            let has_count = !matches!(rule.aggregator, Min | Max | Range | Sum | First | Last);
            let count =
                if has_count || open.totals.count == 0 { open.totals.count } else { Totals::UNKNOWN_COUNT };
            open.totals = Totals { count, sum_error: 0.0, spread: None, ..open.totals };
            OpenBucket::from(open)
        });
        Rule { open, ..rule.clone() }
    };
    let mut loaded = TimeSeries { links: None, ..series.clone() };
    loaded.edit_links(|links| links.rules = series.rules().iter().map(saved).collect());
    let mut chunks = (0..series.samples.chunk_count()).map(|index| series.samples.decoded(index));
    let Ok(()) =
        loaded.load(|out| Ok::<_, Infallible>(chunks.next().map(|chunk| out.extend(chunk)).is_some()));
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
            let rule = Rule { destination: destination.name.clone(), aggregator, buckets, open: None };
            source.edit_links(|links| links.rules.push(rule));
            destinations.push(destination);
        }
        Trial {
            value_kind: rng.u8(..6),
            model: Model { retention: source.settings.retention, ..Model::default() },
            compacted: vec![BTreeMap::new(); destinations.len()],
            inexact: vec![BTreeSet::new(); destinations.len()],
            clock: rng.u64(..2) * 1_700_000_000_000,
            size_max: 0.0,
            has_lost_line: false,
            checks_reader: false,
            cut_writes: [0; 2],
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
        samples.iter().for_each(|&(time, value)| assert_eq!(trial.set(time, value), Ok(time)));
        trial
    }

    /// Writes a sample, and checks the destinations unless it is refused.
    fn set(&mut self, time: u64, value: f64) -> Result<u64, WriteError> {
        let sample = Sample { time, value };
        self.write(true, |source, compaction| source.add(sample, DuplicatePolicy::Last, compaction))?;
        self.model.visible.insert(time, value);
        self.model.expire();
        self.compact(time);
        self.check_contents();
        Ok(time)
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

    /// Runs a write on the source, and applies its rules.
    fn write<R>(
        &mut self,
        reaches: bool,
        write: impl Fn(&mut TimeSeries, &mut Compaction<'_>) -> Result<R, WriteError>,
    ) -> Result<R, WriteError> {
        let destinations = Vec::from_iter(self.destinations.iter().filter(|_| reaches).map(Some));
        let mut compaction = Compaction { destinations: &destinations, ..Compaction::default() };
        let reader = self.checks_reader.then(|| reloaded(&self.source));
        let result = write(&mut self.source, &mut compaction);
        if let Some(mut reader) = reader.filter(|_| result.is_ok() && !self.source.samples.is_empty()) {
            let (last, mut forced) = (
                reader.samples.last(),
                Compaction { is_forced: true, destinations: &destinations, ..Compaction::default() },
            );
            assert!(write(&mut reader, &mut forced).is_ok());
            for (own, other) in self.source.rules().iter().zip(reader.rules()) {
                // The saved state has no extreme without the newest sample, and no line without any sample.
                let [value, found] = [own, other].map(|rule| rule.latest().map_or(f64::NAN, |it| it.value));
                let is_excused = last.is_none_or(|last| {
                    is_extreme(own.aggregator) && self.source.retained().get(last.time) != Some(last)
                });
                let expected = Expected { value, error: 1e-6 * value.abs().max(1.0) };
                assert!(
                    is_excused || expected.admits(found),
                    "{:?}: a reader has {found} instead of {value}",
                    own.aggregator
                );
            }
        }
        for RuleWrite { rule, write, .. } in compaction.writes {
            assert!(reaches, "a write has reached a destination without announcing it");
            self.destinations[rule].apply(write, Semantics::Exact);
        }
        result
    }

    /// Whether a rule may need expired samples after a change at `time`.
    fn is_cut_at(&self, time: u64) -> bool {
        let Some((&expired, _)) = self.model.expired.last_key_value() else { return false };
        self.source.rules().iter().any(|rule| {
            let mut numbers = self.model.visible.range(..time).rev().filter(|(_, value)| !value.is_nan());
            let bucket = |time| model::bucket_of(rule.buckets, time).0;
            if rule.aggregator != Aggregator::Twa {
                return bucket(time) <= expired;
            }
            // The line of the previous number's bucket must begin at a retained number too.
            let previous = numbers.next().map(|(&time, _)| bucket(time));
            previous.is_none_or(|start| start <= expired || !numbers.any(|(&time, _)| time < start))
        })
    }

    fn add(&mut self, time: u64, policy: DuplicatePolicy) {
        let (value, old) = (self.value(), self.model.visible.get(&time).copied());
        let last = self.model.visible.keys().next_back().copied();
        let (is_append, is_cut) = (last.is_none_or(|last| last < time), self.is_cut_at(time));
        let reaches = self.source.reaches_destinations(time);
        let result =
            self.write(reaches, |source, compaction| source.add(Sample { time, value }, policy, compaction));
        let combined = old.map_or(Ok(value), |old| policy.combine(old, value));
        match result {
            Err(WriteError::TooOld) => return assert!(time < self.model.earliest_time()),
            Err(WriteError::Duplicate) => return assert!(combined.is_err()),
            Err(WriteError::CutsBucket) => {
                self.cut_writes[1] += 1;
                return assert!(is_cut && !is_append, "a sample at {time} is refused");
            }
            Ok(_) => assert!(time >= self.model.earliest_time()),
        }
        self.cut_writes[0] += usize::from(is_cut && !is_append);
        let previous = self.model.history().into_iter().rfind(|(_, value)| !value.is_nan());
        self.model.visible.insert(time, combined.unwrap());
        self.size_max = self.size_max.max(combined.unwrap().abs());
        self.model.expire();
        // An append cannot be refused, even if it continues the line of a cut bucket that NaN has closed.
        if let Some((previous, _)) = previous.filter(|&(previous, _)| is_append && Some(previous) != last) {
            self.excuse_cut_bucket(previous, |aggregator| aggregator == Aggregator::Twa);
        }
        if !value.is_nan() && std::mem::take(&mut self.has_lost_line) {
            self.excuse_cut_bucket(time, |aggregator| aggregator == Aggregator::Twa);
        }
        self.compact(time);
    }

    fn excuse_cut_bucket(&mut self, time: u64, is_excused: impl Fn(Aggregator) -> bool) {
        let is_cut = self.is_cut_at(time);
        for (rule, inexact) in self.source.rules().iter().zip(&mut self.inexact) {
            inexact.extend(
                (is_cut && is_excused(rule.aggregator)).then(|| model::bucket_of(rule.buckets, time).0),
            );
        }
    }

    fn remove(&mut self, times: RangeInclusive<u64>) -> bool {
        let (earliest_time, from) = (self.model.earliest_time(), *times.start());
        let kept = self.model.visible.keys().rfind(|time| !times.contains(time)).copied();
        if from >= earliest_time && self.model.expired.range(from..).next().is_some() {
            // Deleting whole buckets of expired samples is outside the model.
            let splits = |rule: &Rule| model::bucket_of(rule.buckets, from).0 < from;
            if self.source.rules().iter().any(splits) && !self.source.was_loaded() {
                assert!(
                    self.write(true, |source, compaction| source.remove(times.clone(), compaction)).is_err()
                );
            }
            return false;
        }
        let Ok(removed) = self.write(true, |source, compaction| source.remove(times.clone(), compaction))
        else {
            let mut rules = self.source.rules().iter();
            let begins_earlier = rules.any(|rule| model::bucket_of(rule.buckets, from).0 < earliest_time);
            assert!(begins_earlier || self.is_cut_at(from) || kept.is_some_and(|kept| self.is_cut_at(kept)));
            let first = self.model.visible.keys().next().copied().filter(|_| self.source.was_loaded());
            assert!(kept.is_some() || from < first.unwrap_or(earliest_time), "the series cannot be emptied");
            return false;
        };
        assert_eq!(removed, self.model.visible.extract_if(times, |_, _| true).count());
        if let Some((&expired, _)) =
            self.model.expired.last_key_value().filter(|_| kept.is_none() && removed > 0)
        {
            let has_trace = self.source.newest_expired().is_some();
            self.has_lost_line = self.model.expired[&expired].is_nan() || !has_trace;
            self.excuse_cut_bucket(expired, |aggregator| !aggregator.is_count() || !has_trace);
            if let Some((&number, _)) = self.model.expired.iter().rfind(|(_, value)| !value.is_nan()) {
                self.excuse_cut_bucket(number, |aggregator| aggregator == Aggregator::Twa);
            }
        }
        self.compact(from);
        true
    }

    /// Computes the closed buckets after a change from `changed` on.
    fn compact(&mut self, changed: u64) {
        let history = self.model.history();
        let (newest, expired) = (history.keys().next_back().copied(), self.model.expired.keys().next_back());
        let previous =
            history.range(..changed).rfind(|(_, value)| !value.is_nan()).map_or(0, |(&time, _)| time);
        for (rule, closed) in self.source.rules().iter().zip(&mut self.compacted) {
            let bucket = |time| model::bucket_of(rule.buckets, time);
            let open = newest.map_or(0, |newest| bucket(newest).0);
            let is_live = |start: u64| bucket(start).1 >= previous;
            closed.retain(|&start, _| start < open && !is_live(start));
            let from = closed.keys().next_back().map_or(0, |&start| bucket(start).1 + 1);
            for times in
                BTreeSet::from_iter(history.range(from.min(open)..open).map(|(&time, _)| bucket(time)))
            {
                let Some(mut result) = model::compacted(&history, rule.aggregator, times) else { continue };
                if expired.is_some_and(|&expired| times.0 <= expired)
                    && result.error > 0.0
                    && !rule.aggregator.is_spread()
                {
                    let size =
                        history.range(times.0..=times.1).map(|(_, value)| value.abs()).fold(0.0, f64::max);
                    result.error += (1e-14 * self.size_max).min(1e-6 * size);
                }
                closed.insert(times.0, result);
            }
        }
    }

    fn step(&mut self) {
        let (reach, odds) = ([3, 30, 400][self.rng.usize(..3)], self.rng.u16(..1000));
        let earlier = self.clock.saturating_sub(self.rng.u64(..reach));
        let policy = DuplicatePolicy::ALL[self.rng.usize(..6)];
        // Without retained samples, an earlier time would start the series over.
        let can_go_back =
            !self.model.visible.is_empty() && self.model.expired.range(earlier..).next().is_none();
        match odds {
            0..200 if can_go_back || earlier < self.source.earliest_time() => self.add(earlier, policy),
            200..280 if !self.model.visible.is_empty() => self.add(self.clock, policy),
            280..310 => {
                let to = earlier + self.rng.u64(..reach);
                self.remove(earlier..=to);
            }
            310..316 => {
                let retention = [0, 25, 90, 700][self.rng.usize(..4)];
                self.alter(retention);
            }
            316..319 => self.mistake(),
            _ => {
                self.clock += [1, 1, 2, 3, 5, 8, 30][self.rng.usize(..7)];
                self.add(self.clock, policy);
            }
        }
    }

    fn restart(&mut self) {
        self.source = reloaded(&self.source);
        let Some((&expired, _)) = self.model.expired.last_key_value() else { return };
        if self.source.newest_expired().is_none() {
            self.has_lost_line |= self.model.visible.values().all(|value| value.is_nan());
            // The retained samples can yield the same result as the whole bucket. Nothing then shows that it is cut.
            let repeats_values = self.value_kind == 0;
            self.excuse_cut_bucket(expired, |aggregator| {
                repeats_values && aggregator != Aggregator::Twa || is_extreme(aggregator)
            });
        }
    }

    fn alter(&mut self, retention: u64) {
        self.model.retention = retention;
        self.model.expire();
        self.source.alter(
            SeriesSettings { retention: self.model.retention, ..self.source.settings },
            Semantics::Exact,
        );
    }

    /// Adds a sample in the far future, and deletes it. The series must then take current samples.
    fn mistake(&mut self) {
        let future = self.clock + self.rng.u64(1000..2000);
        self.add(future, DuplicatePolicy::Block);
        if !self.remove(future..=future) {
            assert!(self.model.visible.len() > 1);
            self.clock = future;
        }
    }

    fn check_contents(&self) {
        let single =
            |points: Points| Vec::from_iter(points.into_iter().map(|(time, value)| (time, vec![value])));
        let visible = self.model.visible.iter().map(|(&time, &value)| (time, vec![Expected::exactly(value)]));
        assert_rows(&single(points(&self.source)), &Vec::from_iter(visible), "the source");
        assert_eq!(
            self.source.first_time_and_len(),
            (self.model.visible.keys().next().copied(), self.model.visible.len())
        );
        assert!(self.source.samples.len() <= self.model.visible.len() + 1000);
        let history = self.model.history();
        for (at, rule) in self.source.rules().iter().enumerate() {
            let (mut found, mut expected) = (points(&self.destinations[at]), self.compacted[at].clone());
            if let Some(&newest) = history.keys().next_back() {
                let open = model::bucket_of(rule.buckets, newest);
                let mut result = model::compacted(&history, rule.aggregator, open);
                if let Some(result) =
                    result.as_mut().filter(|it| it.error > 0.0 && !rule.aggregator.is_spread())
                {
                    result.error += if self.model.expired.is_empty() { 0.0 } else { 1e-14 * self.size_max };
                }
                let result = result.or(rule.aggregator.of_nothing().map(Expected::exactly));
                expected.extend(result.map(|result| (open.0, result)));
                found.extend(rule.latest().map(|latest| (latest.time, latest.value)));
            }
            found.retain(|start, _| !self.inexact[at].contains(start));
            expected.retain(|start, _| !self.inexact[at].contains(start));
            let expected = Vec::from_iter(expected.into_iter().map(|(time, value)| (time, vec![value])));
            assert_rows(&single(found), &expected, &format!("{:?} {:?}", rule.aggregator, rule.buckets));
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
    let mut cut_writes = [0; 2];
    for seed in 0..240 {
        let mut trial = Trial::new(seed);
        println!("seed {seed}");
        for step in 0..if seed % 16 == 0 { 1000 } else { 300 } {
            trial.step();
            trial.check_contents();
            if step % 8 == 0 {
                trial.check_query();
            }
        }
        cut_writes = [0, 1].map(|at| cut_writes[at] + trial.cut_writes[at]);
    }
    let [accepted, refused] = cut_writes;
    assert!(
        refused > 100 && accepted > 5 * refused,
        "cut buckets have accepted {accepted} samples, and refused {refused}"
    );
}

#[test]
fn destinations_agree_with_the_model_across_restarts() {
    for seed in 0..120 {
        println!("seed {seed}");
        // Half of the trials have a weighted average, which depends on the most expired samples.
        let mut trial = Trial::new(if seed % 2 == 0 { seed / 2 } else { seed * 15 + Aggregator::Twa as u64 });
        // Redis' format lacks the digits for the other kinds.
        trial.value_kind %= 3;
        trial.checks_reader = true;
        for _ in 0..300 {
            trial.step();
            if trial.rng.u8(..30) == 0 {
                trial.alter(trial.model.retention * 3 % 1000);
            }
            if trial.rng.u8(..10) == 0 {
                trial.restart();
            }
            trial.check_contents();
        }
    }
}

#[test]
fn the_newest_sample_of_a_cut_bucket_can_be_replaced_after_a_restart() {
    for aggregator in Aggregator::ALL {
        let mut trial = Trial::of(aggregator, 1000, 10, &[(1, 9.0), (2, 1.0), (50, 3.0), (55, 4.0)]);
        trial.restart();
        assert_eq!(trial.set(55, 6.0), Ok(55), "{aggregator:?}");
    }
    // The expired sample shows that the replaced one is not the only maximum.
    let mut trial = Trial::of(Aggregator::Max, 1000, 10, &[(1, 9.0), (50, 9.0)]);
    trial.restart();
    assert_eq!(trial.set(50, 6.0), Ok(50));
    // The saved state lacks the second greatest value.
    let mut trial = Trial::of(Aggregator::Max, 1000, 10, &[(1, 8.0), (2, 1.0), (50, 9.0)]);
    trial.restart();
    assert_eq!(trial.set(50, 6.0), Err(WriteError::CutsBucket));
}

#[test]
fn an_open_weighted_bucket_keeps_its_expired_predecessor_after_a_restart() {
    let mut trial = Trial::of(Aggregator::Twa, 100, 30, &[(90, 80.0), (130, 0.0), (150, 4.0)]);
    trial.alter(1000);
    trial.restart();
    assert_eq!(trial.set(140, 7.0), Ok(140));
    assert_eq!(trial.set(150, 5.0), Ok(150));
    for time in [120, 130] {
        assert_eq!(trial.set(time, 1.0), Err(WriteError::CutsBucket));
    }
    assert_eq!(trial.set(200, 1.0), Ok(200));
}

#[test]
fn a_restart_lets_no_write_drop_expired_samples_from_a_bucket() {
    let mut trial = Trial::of(Aggregator::Sum, 100, 30, &[(10, 1.0), (110, 2.0), (190, 4.0), (200, 8.0)]);
    trial.alter(1000);
    trial.restart();
    for times in [200..=200, 50..=200] {
        let result = trial.write(true, |source, compaction| source.remove(times.clone(), compaction));
        assert_eq!(result, Err(WriteError::CutsBucket));
    }
    let mut trial = Trial::of(Aggregator::Sum, 100, 30, &[(10, 1.0), (90, 2.0)]);
    trial.alter(1000);
    trial.restart();
    assert_eq!(trial.set(10, 4.0), Err(WriteError::CutsBucket));
}

#[test]
fn a_sample_that_would_change_an_expired_weighted_bucket_is_refused() {
    for (second, restarts) in [(2.0, false), (f64::NAN, false), (2.0, true)] {
        let mut trial =
            Trial::of(Aggregator::Twa, 100, 30, &[(80, 80.0), (90, second), (240, 0.0), (250, 4.0)]);
        if restarts {
            trial.alter(40);
            trial.restart();
        }
        for time in [230, 240] {
            assert_eq!(trial.set(time, 1.0), Err(WriteError::CutsBucket));
        }
        assert!(!trial.remove(240..=240));
        assert_eq!(trial.set(245, 1.0), Ok(245));
        assert!(trial.remove(240..=250));
    }
}

#[test]
fn a_cut_bucket_takes_each_sample_that_its_aggregator_allows() {
    use Aggregator::*;
    for aggregator in Aggregator::ALL {
        let mut trial = Trial::new(0);
        let buckets = Buckets { duration: 1000, alignment: 0 };
        trial.source.edit_links(|links| {
            links.rules.iter_mut().for_each(|rule| (rule.aggregator, rule.buckets) = (aggregator, buckets))
        });
        (trial.source.settings.retention, trial.model.retention, trial.value_kind) = (100, 100, 1);
        (0..1000).step_by(10).for_each(|time| trial.add(time, DuplicatePolicy::Block));
        // The open bucket takes late samples, and any change of the newest one.
        trial.add(955, DuplicatePolicy::Block);
        (0..200).for_each(|_| trial.add(990, DuplicatePolicy::Sum));
        assert_eq!(trial.cut_writes, [201, 0], "{aggregator:?}");
        trial.add(1000, DuplicatePolicy::Block);
        trial.add(965, DuplicatePolicy::Block);
        let is_refused = matches!(aggregator, Avg | Range | StdP | StdS | VarP | VarS | Twa);
        assert_eq!(trial.cut_writes[1], usize::from(is_refused), "{aggregator:?}");
        trial.check_contents();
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
        let mut trial = Trial::new(0);
        let buckets = Buckets { duration: 1000, alignment: 0 };
        trial.source.edit_links(|links| {
            links.rules.iter_mut().for_each(|rule| (rule.aggregator, rule.buckets) = (aggregator, buckets))
        });
        trial.source.settings.retention = 100;
        let add = |trial: &mut Trial, time| {
            trial.write(true, |source, compaction| {
                source.add(Sample { time, value: 1.0 }, DuplicatePolicy::Block, compaction)
            })
        };
        [500, 70_500, 90_500, 90_700]
            .into_iter()
            .for_each(|time| assert_eq!(add(&mut trial, time), Ok(time)));
        assert_eq!(add(&mut trial, 1500), Err(WriteError::TooOld));
        assert_eq!(
            trial.write(true, |source, compaction| source.remove(90_700..=u64::MAX, compaction)),
            Ok(1)
        );
        trial.destinations[0].apply(DestinationWrite::Remove(70_000..=u64::MAX), Semantics::Exact);
        [1500, 1510, 1505, 2000].into_iter().for_each(|time| assert_eq!(add(&mut trial, time), Ok(time)));
        let expected = if aggregator == Aggregator::CountNan { vec![] } else { vec![0, 1000] };
        assert_eq!(Vec::from_iter(points(&trial.destinations[0]).into_keys()), expected, "{aggregator:?}");
    }
}
