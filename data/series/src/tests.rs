use crate::*;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::convert::Infallible;

fn random_value(rng: &mut Rng, kind: u8) -> f64 {
    const SPECIAL: [f64; 8] =
        [f64::NAN, -0.0, 0.0, f64::INFINITY, f64::MIN, 5e-324, 1e21, 9007199254740993.0];
    match if rng.u8(..20) == 0 { rng.u8(..5) } else { kind } {
        0 => f64::from_bits(rng.u64(..)),
        1 => SPECIAL[rng.usize(..SPECIAL.len())],
        2 => f64::from(rng.i32(-9999..9999)) / 100.0,
        3 => f64::from(rng.i32(..)) * 0.001,
        _ => 7.0,
    }
}

fn bits(samples: impl Iterator<Item = Sample>) -> Vec<(u64, u64)> {
    samples.map(|sample| (sample.time, sample.value.to_bits())).collect()
}

fn reloaded(samples: &Samples) -> Samples {
    let mut chunks = (0..samples.chunk_count()).map(|index| samples.decoded(index));
    let mut loaded = Samples::new(true);
    let Ok(()) =
        loaded.load(|out| Ok::<_, Infallible>(chunks.next().map(|chunk| out.extend(chunk)).is_some()));
    assert!(!loaded.was_unordered());
    loaded
}

#[test]
fn every_bit_survives_appends_late_samples_deletions_and_a_reload() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let (mut samples, mut model) = (Samples::new(seed % 4 != 0), BTreeMap::new());
        let (kind, step_max) = (seed as u8 % 5, [1, 3, 1 << 20, 1 << 49][rng.usize(..4)]);
        let (late_percent, removal_odds) = ([0, 10, 60][rng.usize(..3)], [100, 3000][rng.usize(..2)]);
        let mut newest = rng.u64(..1 << 40);
        let oldest = newest;
        for _ in 0..4000 {
            let (value, earlier) = (random_value(&mut rng, kind), rng.u64(oldest.saturating_sub(9)..=newest));
            if rng.u32(..removal_odds) == 0 {
                let times = earlier..=earlier + step_max * [0, 5, 400][rng.usize(..3)];
                let before = model.len();
                model.retain(|time, _| !times.contains(time));
                assert_eq!(samples.remove(times), before - model.len());
            } else if rng.u8(..100) < late_percent && samples.last().is_some_and(|last| earlier <= last.time)
            {
                let expected = model.insert(earlier, value.to_bits());
                let Ok(()) = samples.upsert(earlier, |old| {
                    assert_eq!(old.map(f64::to_bits), expected);
                    Ok::<_, Infallible>(value)
                });
            } else {
                newest += 2 * rng.u64(1..=step_max);
                model.insert(newest, value.to_bits());
                samples.push(Sample { time: newest, value });
            }
            samples.close_if_full(&[seed as u8], 0, |_, _| {});
        }
        let loaded = reloaded(&samples);
        let layout = |of: &Samples| {
            Vec::from_iter(of.chunks().map(|chunk| (chunk.first_time, chunk.last_time, chunk.len)))
        };
        assert_eq!(
            (layout(&loaded), loaded.len(), samples.len()),
            (layout(&samples), model.len(), model.len())
        );
        let middle = rng.u64(oldest..=newest);
        for times in [0..=u64::MAX, middle..=newest, oldest..=middle, middle..=middle] {
            let mut expected =
                Vec::from_iter(model.range(times.clone()).map(|(&time, &value)| (time, value)));
            assert_eq!(bits(samples.batches(times.clone(), Direction::Forward).flatten()), expected);
            expected.reverse();
            assert_eq!(bits(loaded.batches(times, Direction::Backward).flatten()), expected);
        }
        let later = model.range(middle..);
        assert_eq!(samples.count_from(middle), (later.clone().next().map(|(&time, _)| time), later.count()));
    }
}

#[test]
fn small_changes_to_closed_chunks_keep_every_bit() {
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let (mut samples, mut model) = (Samples::new(seed % 6 != 0), BTreeMap::new());
        let (divisor, jitter) = ([1.0, 100.0, 3.0][seed as usize % 3], 1 + seed % 2 * 5);
        let random_sample = |rng: &mut Rng, at: u64| Sample {
            time: 10 * at + rng.u64(..jitter),
            value: f64::from(rng.i32(-99_999..99_999)) / divisor,
        };
        for at in 0..1500 {
            let sample = random_sample(&mut rng, at);
            model.insert(sample.time, sample.value.to_bits());
            samples.push(sample);
            samples.close_if_full(b"", 0, |_, _| {});
        }
        for _ in 0..150 {
            let from = rng.u64(..14_000);
            if rng.bool() {
                let sample = random_sample(&mut rng, from / 10);
                model.insert(sample.time, sample.value.to_bits());
                samples.set(sample);
            } else {
                let times = if rng.u8(..20) == 0 { 0..=from / 10 } else { from..=from + rng.u64(..200) };
                let before = model.len();
                model.retain(|time, _| !times.contains(time));
                assert_eq!(samples.remove(times), before - model.len());
            }
            let times = from.saturating_sub(rng.u64(..300))..=from + rng.u64(..300);
            let expected = Vec::from_iter(model.range(times.clone()).map(|(&time, &value)| (time, value)));
            assert_eq!(bits(samples.batches(times, Direction::Forward).flatten()), expected);
        }
        for (chunk, fresh) in samples.chunks().zip(reloaded(&samples).chunks()) {
            assert_eq!(ChunkInfo { bytes: fresh.bytes, ..chunk }, fresh);
        }
        assert_eq!(bits(samples.batches(0..=u64::MAX, Direction::Forward).flatten()), Vec::from_iter(model));
    }
}

#[test]
fn deleted_samples_do_not_stay_in_memory() {
    let (mut samples, mut rng) = (Samples::new(true), Rng::with_seed(1));
    for time in 0..20_000 {
        samples.push(Sample { time, value: rng.f64() });
        samples.close_if_full(b"", 0, |_, _| {});
    }
    for chunk in Vec::from_iter(samples.chunks()) {
        samples.remove(chunk.first_time..=chunk.first_time.midpoint(chunk.last_time));
    }
    assert!(samples.heap_bytes(true) < reloaded(&samples).heap_bytes(true) * 5 / 4);
}

#[test]
fn values_are_written_and_read_as_in_redis() {
    let texts =
        "5E-1 1.5 100 1000000000000000 1E16 1.2345678901234568E17 1.234E-3 -1.25E-10 -0 5E-324 1E-5 NaN";
    for text in texts.split(' ') {
        let mut written = Vec::new();
        append_value(&mut written, parse_value(text.as_bytes()).unwrap());
        assert_eq!(String::from_utf8(written).unwrap(), text);
    }
    for text in ["", "inf", "1e400", "+1", ".5", "5.", "01", "0x10", "1e", " 1", "-"] {
        assert_eq!(parse_value(text.as_bytes()), None, "{text}");
    }
}

#[test]
fn a_policy_is_shown_in_its_largest_units() {
    let rules = parse_policy("MAX:1000m:48H;std.p:90s:0m:60S").unwrap();
    assert_eq!(canonical_policy(&rules), "max:1s:2d;std.p:90s:0d:1M");
    assert_eq!(rules[1].key_for(b"k"), b"k_STD.P_90000_60000");
    assert_eq!(canonical_policy(&parse_policy("avg:1M:7d;max:1h:0;").unwrap()), "avg:1M:7d;max:1h:0d");
    for text in ["max:1m", "max:0m:1h", "max:1:1", "max:0:1h", "x:1m:1h", "max:1m:999999999999999999d"] {
        assert_eq!(parse_policy(text), None, "{text}");
    }
}

#[test]
fn retention_bounds_the_stored_samples_in_any_order_of_arrival() {
    for (retention, stored_max) in [(60, 420), (200, 700), (3000, 4800)] {
        for order in ["oldest first", "newest first", "shuffled"] {
            let (mut series, mut rng) = (TimeSeries::default(), Rng::with_seed(retention));
            series.settings.retention = retention;
            let mut times = Vec::from_iter(0..9000);
            for batch in times.chunks_mut(60) {
                match order {
                    "newest first" => batch.reverse(),
                    "shuffled" => rng.shuffle(batch),
                    _ => {}
                }
            }
            for time in times {
                series
                    .add(Sample { time, value: 1.5 }, DuplicatePolicy::Block, &mut Compaction::default())
                    .unwrap();
                assert!(
                    series.samples.len() <= stored_max,
                    "{} of {retention}, {order}",
                    series.samples.len()
                );
            }
            assert_eq!(series.first_time_and_len(), (Some(8999 - retention), retention as usize + 1));
            assert_eq!(series.iter(0..=u64::MAX, Direction::Forward).count(), retention as usize + 1);
        }
    }
}

#[test]
fn series_that_are_written_together_compress_at_different_times() {
    let named = |number| TimeSeries {
        name: format!("{{host}}s{number:05}").as_bytes().into(),
        ..TimeSeries::default()
    };
    let mut all = Vec::from_iter((0..1000).map(named));
    for time in 0..800 {
        let mut closed = 0;
        for series in &mut all {
            let open_len = |series: &TimeSeries| series.samples.chunks().last().map_or(0, |open| open.len);
            let before = open_len(series);
            series
                .add(Sample { time, value: 1.5 }, DuplicatePolicy::Block, &mut Compaction::default())
                .unwrap();
            closed += usize::from(open_len(series) < before);
        }
        assert!(closed <= 25, "{closed} series at {time}");
    }
    assert!(all.iter().all(|series| series.samples.chunk_count() > 1));
}

#[test]
fn unordered_chunks_are_sorted_and_keep_the_last_of_each_time() {
    for seed in 0..10 {
        let mut rng = Rng::with_seed(seed);
        let time = |at| if at > 300 * seed && rng.u8(..50) == 0 { rng.u64(..at) } else { at };
        let saved = Vec::from_iter(
            (0..5000).map(time).zip(0..).map(|(time, at)| Sample { time, value: f64::from(at) }),
        );
        let (mut series, mut chunks) = (TimeSeries::default(), saved.chunks(200));
        let Ok(()) =
            series.load(|out| Ok::<_, Infallible>(chunks.next().map(|chunk| out.extend(chunk)).is_some()));
        let expected = BTreeMap::from_iter(bits(saved.iter().copied()));
        assert_eq!((series.samples.was_unordered(), series.samples.len()), (true, expected.len()));
        assert_eq!(bits(series.iter(0..=u64::MAX, Direction::Forward)), Vec::from_iter(expected));
    }
}

#[test]
fn the_first_equals_sign_ends_the_name_in_a_filter() {
    let labels = Labels::of([(&b"url"[..], &b"/list?page=2"[..]), (b"test", b"a!=b!"), (b"kind", b"x")]);
    let matches =
        |word: &str| LabelFilter::parse(&[word.as_bytes(), b"kind=x"]).map(|it| it.matches(&labels));
    for word in
        ["url=/list?page=2", "url=(/,/list?page=2)", "url!=/list?page", "test=a!=b!", "test!=a", "url!="]
    {
        assert_eq!(matches(word), Ok(true), "{word}");
    }
    for word in ["url=/list?page", "url!=/list?page=2", "test!=a!=b!", "url=", "kind==x"] {
        assert_eq!(matches(word), Ok(false), "{word}");
    }
    assert!(["url", "=x", "!=x", "url=(a"].into_iter().all(|word| matches(word).is_err()));
}
