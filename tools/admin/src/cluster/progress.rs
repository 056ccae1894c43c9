//! A progress bar, with an estimate of the remaining time, for commands that move slots.

use client::printable;
use common::clock::Stopwatch;
use common::print_line;
use indicatif::{ProgressBar, ProgressStyle};
use operations::event::OperationEvent;
use std::collections::VecDeque;
use std::time::Duration;

/// The minimum measurement time before an estimate is shown.
const MEASURED_MS_MIN: u64 = 1000;
/// The length of the sliding window over which the speed is measured.
const WINDOW_MS: u64 = 30_000;
/// The estimate is hidden after this long without progress.
const STALLED_MS: u64 = 3000;
/// The minimum interval between speed samples, and between text updates.
const UPDATE_MS: u64 = 100;

/// Measures the rate of progress over a sliding window.
#[derive(Default)]
struct RateEstimator {
    /// Samples of (time in milliseconds, total work done). Sampling starts at the first progress event, so setup time
    /// does not skew the rate.
    samples: VecDeque<(u64, u64)>,
}

impl RateEstimator {
    fn record(&mut self, now_ms: u64, done: u64) {
        if self.samples.back().is_none_or(|&(at_ms, before)| done > before && now_ms >= at_ms + UPDATE_MS) {
            self.samples.push_back((now_ms, done));
        }
        while self.samples.get(1).is_some_and(|(at_ms, _)| at_ms + WINDOW_MS <= now_ms) {
            self.samples.pop_front();
        }
    }

    fn left_ms(&self, now_ms: u64, total: u64) -> Option<u64> {
        let (&(first_ms, first), &(last_ms, last)) = self.samples.front().zip(self.samples.back())?;
        let is_known = last_ms - first_ms >= MEASURED_MS_MIN && now_ms - last_ms < STALLED_MS && last < total;
        is_known.then(|| ((total - last) as f64 * (last_ms - first_ms) as f64 / (last - first) as f64) as u64)
    }
}

/// Tracks how many slots and keys have been moved.
#[derive(Default)]
struct ReshardProgress {
    slots: u64,
    slots_total: u64,
    keys: u64,
    /// The total number of keys to move. Unknown during a repair.
    keys_total: Option<u64>,
    /// The number of keys in slots that have finished moving.
    settled_keys: u64,
    /// Whether more keys will be moved one by one after the current atomic migrations. The measured speed does not
    /// apply to them, so no time estimate is shown.
    has_later_keys: bool,
    speed: RateEstimator,
}

impl ReshardProgress {
    fn count(&mut self, event: &OperationEvent<'_>, now_ms: u64) {
        match *event {
            OperationEvent::Begins { keys, later_keys } => {
                self.keys = self.settled_keys;
                self.keys_total = Some(self.keys.saturating_add(keys).saturating_add(later_keys));
                (self.has_later_keys, self.speed) = (later_keys > 0, RateEstimator::default());
                return;
            }
            OperationEvent::SlotMoved { keys, .. } => {
                self.slots += 1;
                self.settled_keys = self.settled_keys.saturating_add(keys);
            }
            OperationEvent::KeysMoved(count @ 1..) => self.keys = self.keys.saturating_add(count as u64),
            _ => return,
        }
        self.speed.record(now_ms, self.work().0);
    }

    /// Returns the completed and total work. Slots vary in size, so work is measured in keys if there are any.
    fn work(&self) -> (u64, u64) {
        match self.keys_total {
            Some(total @ 1..) => (self.keys.min(total), total),
            _ => (self.slots, self.slots_total),
        }
    }

    fn text(&self, now_ms: u64) -> String {
        let total = self.keys_total.map(|total| format!("/{}", total.max(self.keys))).unwrap_or_default();
        let text = format!("{}/{} slots, {}{total} keys", self.slots, self.slots_total, self.keys);
        let left_ms = self.speed.left_ms(now_ms, self.work().1);
        match left_ms
            .filter(|_| self.keys_total.is_some() && !self.has_later_keys)
            .map(|ms| ms.div_ceil(1000))
        {
            None => text,
            Some(seconds @ ..120) => format!("{text}, {seconds} s left"),
            Some(seconds) => format!("{text}, {} min left", seconds.div_ceil(60)),
        }
    }
}

/// A progress bar driven by slot migration events. It is drawn on stderr, if that is a terminal.
pub(super) struct ReshardProgressBar {
    bar: ProgressBar,
    progress: ReshardProgress,
    watch: Stopwatch,
    update_due_ms: u64,
}

impl ReshardProgressBar {
    pub(super) fn new(slots: u64) -> ReshardProgressBar {
        let style = ProgressStyle::with_template("{bar:24} {msg}").expect("the template is valid");
        let bar = ProgressBar::new(slots).with_style(style);
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(UPDATE_MS));
        }
        let progress = ReshardProgress { slots_total: slots, ..ReshardProgress::default() };
        ReshardProgressBar { bar, progress, watch: Stopwatch::start(), update_due_ms: 0 }
    }

    pub(super) fn observe(&mut self, event: OperationEvent<'_>) {
        let now_ms = self.watch.elapsed_ms();
        self.progress.count(&event, now_ms);
        let line = match event {
            OperationEvent::Notice(text) => Some(text),
            OperationEvent::Discarded { key, node } => Some(format!(
                "Dropping the copy of '{}' on {node}: clients see a different value.",
                printable(key)
            )),
            OperationEvent::Recovering(error) => {
                self.progress.speed = RateEstimator::default();
                Some(format!("Waiting: {error}"))
            }
            _ => None,
        };
        if line.is_some() || now_ms >= self.update_due_ms {
            self.update_due_ms = now_ms + UPDATE_MS;
            let (done, total) = self.progress.work();
            self.bar.update(|state| {
                state.set_len(total);
                state.set_pos(done);
            });
            self.bar.set_message(self.progress.text(now_ms));
        }
        if let Some(line) = line {
            self.bar.suspend(|| print_line!("{line}"));
        }
    }

    /// Removes the bar, and returns the number of keys that have moved.
    pub(super) fn finish(self) -> u64 {
        self.bar.finish_and_clear();
        self.progress.keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the progress of 300,000 keys, of which 1,000 move every 100 ms from 5 s on, until `until_ms`.
    fn moving(later_keys: u64, until_ms: u64) -> ReshardProgress {
        let mut progress = ReshardProgress { slots_total: 4096, ..ReshardProgress::default() };
        progress.count(&OperationEvent::Begins { keys: 300_000, later_keys }, 0);
        (5000..=until_ms)
            .step_by(100)
            .for_each(|now_ms| progress.count(&OperationEvent::KeysMoved(1000), now_ms));
        progress
    }

    #[test]
    fn the_estimate_follows_the_speed_of_the_keys() {
        assert_eq!(moving(0, 6000).text(6000), "0/4096 slots, 11000/300000 keys, 29 s left");
        assert_eq!(moving(0, 33_900).text(33_900), "0/4096 slots, 290000/300000 keys, 1 s left");
    }

    #[test]
    fn without_a_measured_speed_there_is_no_estimate() {
        assert_eq!(moving(0, 5900).text(5900), "0/4096 slots, 10000/300000 keys");
        assert_eq!(moving(0, 6000).text(9000), "0/4096 slots, 11000/300000 keys");
        assert_eq!(moving(7, 6000).text(6000), "0/4096 slots, 11000/300007 keys");
    }

    #[test]
    fn the_keys_of_a_failed_migration_count_once() {
        let mut progress = moving(0, 6000);
        let address = &client::Address::local(1);
        progress
            .count(&OperationEvent::SlotMoved { slot: 0, keys: 500, source: address, target: address }, 6000);
        progress.count(&OperationEvent::Begins { keys: 299_500, later_keys: 0 }, 6100);
        assert_eq!(progress.text(6100), "1/4096 slots, 500/300000 keys");
    }
}
