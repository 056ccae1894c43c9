//! The latency monitor: events that took longer than `latency-monitor-threshold`, with one sample per second.

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of samples per event.
const SAMPLES_MAX: usize = 160;

/// The events that are monitored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::IntoStaticStr, strum::EnumString)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum LatencyEvent {
    Command,
    FastCommand,
    ExpireCycle,
    EvictionCycle,
    /// The deletion of one key during an eviction cycle.
    EvictionDel,
}

impl LatencyEvent {
    pub fn named(name: &[u8]) -> Option<LatencyEvent> {
        str::from_utf8(name).ok()?.parse().ok()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LatencySample {
    pub unix_seconds: i64,
    pub millis: u64,
}

/// The samples of an event, the oldest first.
#[derive(Clone, Default)]
pub struct LatencySeries {
    pub samples: VecDeque<LatencySample>,
    /// The maximum since startup or the last reset.
    pub max_millis: u64,
    /// The total duration of all events since startup or the last reset.
    pub sum_millis: u64,
    pub count: u64,
}

impl LatencySeries {
    fn add(&mut self, unix_seconds: i64, millis: u64) {
        self.max_millis = self.max_millis.max(millis);
        self.sum_millis += millis;
        self.count += 1;
        match self.samples.back_mut() {
            Some(last) if last.unix_seconds == unix_seconds => last.millis = last.millis.max(millis),
            _ => {
                if self.samples.len() == SAMPLES_MAX {
                    self.samples.pop_front();
                }
                self.samples.push_back(LatencySample { unix_seconds, millis });
            }
        }
    }
}

#[derive(Default)]
pub struct LatencyMonitor {
    events: Mutex<BTreeMap<LatencyEvent, LatencySeries>>,
}

impl LatencyMonitor {
    /// Records an event if it took at least as long as the threshold. A threshold of 0 turns the monitor off.
    #[inline]
    pub fn note(&self, threshold_ms: u64, event: LatencyEvent, micros: u64) {
        if threshold_ms > 0 && micros / 1000 >= threshold_ms {
            self.add(event, micros / 1000);
        }
    }

    #[cold]
    fn add(&self, event: LatencyEvent, millis: u64) {
        let unix_seconds = os::clock::now_ms() / 1000;
        self.events.lock().entry(event).or_default().add(unix_seconds, millis);
    }

    pub fn of(&self, event: LatencyEvent) -> Option<LatencySeries> {
        self.events.lock().get(&event).cloned()
    }

    pub fn all(&self) -> Vec<(LatencyEvent, LatencySeries)> {
        self.events.lock().iter().map(|(event, series)| (*event, series.clone())).collect()
    }

    /// Removes the samples of `event`, or of all events if it is `None`. Returns the number of events whose samples
    /// were removed.
    pub fn reset(&self, event: Option<LatencyEvent>) -> usize {
        let mut events = self.events.lock();
        let before = events.len();
        events.retain(|known, _| event.is_some_and(|event| event != *known));
        before - events.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_sample_per_second_is_kept() {
        let mut series = LatencySeries::default();
        for (second, millis) in [(1, 5), (1, 9), (1, 2), (2, 7)] {
            series.add(second, millis);
        }
        let samples: Vec<_> = series.samples.iter().map(|s| (s.unix_seconds, s.millis)).collect();
        assert_eq!((samples, series.max_millis), (vec![(1, 9), (2, 7)], 9));
        assert_eq!((series.sum_millis, series.count), (23, 4));
        (3..200).for_each(|second| series.add(second, 1));
        assert_eq!((series.samples.len(), series.max_millis), (SAMPLES_MAX, 9));
    }
}
