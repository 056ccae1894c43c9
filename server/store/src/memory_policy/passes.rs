//! Decides when a defragmentation pass begins, and how much CPU time it gets.
//!
//! A *pass* traverses all keys to reduce *waste*: resident memory that is not in use. It cannot free all waste, because
//! some allocations never move and others belong to a snapshot. Leftover waste therefore triggers another pass only
//! after an exponential backoff. New waste is not subject to the backoff.

use super::ceiling::MemoryPressure;
use config::Settings;

/// The percentage of a core used by an *urgent* pass, which runs without pauses because memory is short.
pub const URGENT_PERCENT: u32 = 100;

/// How long waste must persist before a pass starts under low pressure. In the meantime, returning free pages to the
/// operating system may make the pass unnecessary.
const MIN_WASTE_AGE_MS: i64 = 1000;
const FIRST_RETRY_MS: i64 = 1000;
const LAST_RETRY_MS: i64 = 1024 * FIRST_RETRY_MS;
/// The new waste, as a percentage of used memory, that starts a pass under [`MemoryPressure::Tight`]. Steady eviction leaves
/// about this much free.
const TIGHT_WASTE_PERCENT: f64 = 6.25;
const OVERFULL_WASTE_PERCENT: f64 = 2.0;

/// How fast a pass runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DefragPace {
    /// The share of a core for the `memory` thread.
    pub cpu_percent: u32,
    /// The work that commands contribute. Applies only at [`URGENT_PERCENT`].
    pub help: DefragAssist,
}

/// How much defragmentation work a command does during an urgent pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DefragAssist {
    /// The number of allocations that the pass must visit for each evicted key.
    pub visits_per_eviction: usize,
    pub at_most_ms: u64,
}

/// The work that commands contribute unless the container is overfull. At this rate, a pass completes before a
/// sixteenth of the keys have been evicted.
const USUAL_HELP: DefragAssist = DefragAssist { visits_per_eviction: 16, at_most_ms: 1 };
/// In an overfull container, commands do so much of the work that clients effectively wait for the pass to finish.
const OVERFULL_HELP: DefragAssist = DefragAssist { visits_per_eviction: 256, at_most_ms: 64 };

/// The process's used and wasted memory.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct MemoryUsage {
    pub used_bytes: u64,
    /// Resident memory minus used memory, minus the empty process's baseline waste.
    pub waste_bytes: u64,
}

impl MemoryUsage {
    fn waste_percent(&self) -> f64 {
        self.waste_bytes as f64 * 100.0 / self.used_bytes.max(1) as f64
    }

    pub(super) fn resident_bytes(&self) -> u64 {
        self.used_bytes + self.waste_bytes
    }

    /// Returns `Tight` if waste pushes the process more than an eighth above `maxmemory`. The threshold is low because
    /// waste keeps growing until the pass ends.
    pub(crate) fn pressure(&self, maxmemory_bytes: u64) -> MemoryPressure {
        let beyond_bytes = self.waste_bytes.saturating_sub(maxmemory_bytes.saturating_sub(self.used_bytes));
        if maxmemory_bytes > 0 && beyond_bytes > maxmemory_bytes / 8 {
            MemoryPressure::Tight
        } else {
            MemoryPressure::Low
        }
    }

    /// Whether there is enough waste to justify a pass, ignoring an amount equal to `known_percent` of used memory.
    fn exceeds(&self, known_percent: f64, pressure: MemoryPressure, settings: &Settings) -> bool {
        let lower_percent = f64::from(settings.defrag_lower_percent);
        let (percent, bytes) = match pressure {
            MemoryPressure::Low => (lower_percent, settings.defrag_ignored_bytes),
            MemoryPressure::Tight => (lower_percent.min(TIGHT_WASTE_PERCENT), settings.defrag_ignored_bytes),
            MemoryPressure::Overfull => (OVERFULL_WASTE_PERCENT, 0),
        };
        let new_percent = self.waste_percent() - known_percent;
        new_percent > percent && new_percent / 100.0 * self.used_bytes as f64 > bytes as f64
    }

    /// Returns the share of a core for a pass that is not urgent.
    fn cpu_percent(&self, settings: &Settings) -> u32 {
        let lower = f64::from(settings.defrag_lower_percent);
        let upper = f64::from(settings.defrag_upper_percent);
        let level = ((self.waste_percent() - lower) / (upper - lower).max(1.0)).clamp(0.0, 1.0);
        let range = settings.defrag_cpu_max_percent.saturating_sub(settings.defrag_cpu_min_percent);
        settings.defrag_cpu_min_percent + (level * f64::from(range)) as u32
    }
}

#[derive(Default)]
pub(super) struct DefragSchedule {
    /// The waste left by the last pass, as a percentage of used memory.
    left_percent: f64,
    /// The memory usage when the running pass began.
    before: MemoryUsage,
    /// The current backoff: the delay between the end of a pass and a retry.
    retry_delay_ms: i64,
    retry_at_ms: i64,
    wanted_since_ms: Option<i64>,
}

impl DefragSchedule {
    /// Returns whether a pass should begin. If so, the caller must release free pages to the operating system, and then
    /// call [`DefragSchedule::begin`]. Must be called regularly while no pass runs.
    pub(super) fn is_due(
        &mut self,
        usage: MemoryUsage,
        pressure: MemoryPressure,
        settings: &Settings,
        now_ms: i64,
    ) -> bool {
        self.left_percent = self.left_percent.min(usage.waste_percent());
        let is_new = usage.exceeds(self.left_percent, pressure, settings);
        let is_retried = now_ms >= self.retry_at_ms && usage.exceeds(0.0, MemoryPressure::Low, settings);
        if !is_new && !is_retried {
            self.wanted_since_ms = None;
            return false;
        }
        if pressure == MemoryPressure::Low
            && now_ms - *self.wanted_since_ms.get_or_insert(now_ms) < MIN_WASTE_AGE_MS
        {
            return false;
        }
        let longer_ms = (4 * self.retry_delay_ms).clamp(FIRST_RETRY_MS, LAST_RETRY_MS);
        self.retry_delay_ms = if is_new { FIRST_RETRY_MS } else { longer_ms };
        self.wanted_since_ms = None;
        true
    }

    /// Begins a pass, and returns whether enough waste remains to justify it. If not, the caller must end the pass.
    pub(super) fn begin(
        &mut self,
        usage: MemoryUsage,
        pressure: MemoryPressure,
        settings: &Settings,
    ) -> bool {
        self.before = usage;
        usage.exceeds(0.0, pressure, settings)
    }

    /// Returns the pace of the running pass.
    pub(super) fn pace(
        &self,
        usage: MemoryUsage,
        pressure: MemoryPressure,
        settings: &Settings,
    ) -> DefragPace {
        let cpu_percent = if settings.defrag_always {
            settings.defrag_cpu_max_percent
        } else if self.is_urgent(usage, pressure) {
            URGENT_PERCENT
        } else {
            usage.cpu_percent(settings)
        };
        DefragPace {
            cpu_percent,
            help: if pressure == MemoryPressure::Overfull { OVERFULL_HELP } else { USUAL_HELP },
        }
    }

    /// Whether the pass must run without pauses: the container is overfull, or memory is tight and the process has
    /// grown by 1% since the pass began.
    fn is_urgent(&self, usage: MemoryUsage, pressure: MemoryPressure) -> bool {
        let has_grown = usage.resident_bytes() > self.before.resident_bytes() / 100 * 101;
        pressure == MemoryPressure::Overfull || pressure == MemoryPressure::Tight && has_grown
    }

    /// Must be called when a pass has ended, and its free pages have been returned.
    pub(super) fn note_end(&mut self, usage: MemoryUsage, now_ms: i64) {
        // If waste grew during the pass, concurrent commands caused the increase. Exclude it from the leftover waste,
        // so that it can trigger another pass without the backoff.
        self.left_percent = usage.waste_percent().min(self.before.waste_percent());
        self.retry_at_ms = now_ms + self.retry_delay_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::ParamValues;

    fn usage(used_mb: u64, waste_mb: u64) -> MemoryUsage {
        MemoryUsage { used_bytes: used_mb << 20, waste_bytes: waste_mb << 20 }
    }

    /// Returns the seconds in which passes begin. They take no time, and gain nothing.
    fn passes(seconds: i64, pressure: MemoryPressure, usage_at: impl Fn(i64) -> MemoryUsage) -> Vec<i64> {
        let (mut schedule, settings) =
            (DefragSchedule::default(), Settings::from_values(&ParamValues::default()));
        let is_start = |&second: &i64| {
            let is_due = schedule.is_due(usage_at(second), pressure, &settings, second * 1000);
            if is_due {
                assert!(schedule.begin(usage_at(second), pressure, &settings));
                schedule.note_end(usage_at(second), second * 1000);
            }
            is_due
        };
        (0..seconds).filter(is_start).collect()
    }

    #[test]
    fn little_or_brief_waste_starts_no_pass() {
        assert!(passes(100, MemoryPressure::Low, |_| usage(1000, 99)).is_empty());
        assert!(passes(100, MemoryPressure::Tight, |_| usage(2, 3)).is_empty());
        assert!(passes(100, MemoryPressure::Low, |second| usage(100, second as u64 % 2 * 500)).is_empty());
    }

    #[test]
    fn in_an_overfull_container_little_waste_starts_a_pass() {
        assert_eq!(passes(100, MemoryPressure::Overfull, |_| usage(80, 2)), [0]);
    }

    #[test]
    fn waste_that_no_pass_can_free_is_tried_less_and_less_often() {
        assert_eq!(passes(3000, MemoryPressure::Low, |_| usage(100, 50)), [1, 3, 8, 25, 90, 347, 1372, 2397]);
        assert_eq!(passes(100, MemoryPressure::Tight, |_| usage(100, 50)), [0, 1, 5, 21, 85]);
    }

    #[test]
    fn new_waste_ends_the_delay() {
        for later in [usage(100, 70), usage(50, 50)] {
            let found =
                passes(403, MemoryPressure::Low, |second| if second < 400 { usage(100, 50) } else { later });
            assert_eq!(found.last(), Some(&401));
        }
    }

    #[test]
    fn what_a_nearly_empty_node_has_left_hides_no_later_waste() {
        let usage_at = |second| match second {
            ..400 => usage(3, 5),
            400..410 => usage(200, 5),
            _ => usage(200, 100),
        };
        assert_eq!(passes(413, MemoryPressure::Low, usage_at).last(), Some(&411));
    }

    #[test]
    fn free_pages_need_no_pass_and_only_growth_near_a_limit_is_urgent() {
        let (mut schedule, settings) =
            (DefragSchedule::default(), Settings::from_values(&ParamValues::default()));
        assert!(!schedule.begin(usage(200, 5), MemoryPressure::Tight, &settings));
        assert!(schedule.begin(usage(200, 30), MemoryPressure::Tight, &settings));
        assert!(!schedule.is_urgent(usage(100, 130), MemoryPressure::Tight));
        assert!(!schedule.is_urgent(usage(200, 90), MemoryPressure::Low));
        assert!(schedule.is_urgent(usage(200, 33), MemoryPressure::Tight));
    }

    #[test]
    fn the_share_of_time_grows_with_the_waste() {
        let mut settings = Settings::from_values(&ParamValues::default());
        assert_eq!([0, 10, 64, 100, 900].map(|mb| usage(100, mb).cpu_percent(&settings)), [5, 5, 8, 10, 10]);
        (settings.defrag_cpu_min_percent, settings.defrag_upper_percent) = (30, 10);
        assert_eq!([10, 900].map(|mb| usage(100, mb).cpu_percent(&settings)), [30, 30]);
    }

    #[test]
    fn only_waste_takes_a_process_beyond_maxmemory() {
        let is_beyond =
            |used_mb, waste_mb| usage(used_mb, waste_mb).pressure(200 << 20) == MemoryPressure::Tight;
        assert!(is_beyond(200, 26) && is_beyond(40, 190));
        assert!(!is_beyond(200, 24) && !is_beyond(40, 170) && !is_beyond(900, 10));
        assert_eq!([0, u64::MAX].map(|bytes| usage(1, 900).pressure(bytes)), [MemoryPressure::Low; 2]);
    }
}
