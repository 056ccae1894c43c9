//! Decides when to *review* the compression dictionary: sample the values, and train a new dictionary if that would
//! help. A review can be followed by a *conversion*, which recompresses the existing strings.

use keyspace::compression::DictionaryPreference;

/// The minimum number of new keys that triggers a review.
const MIN_NEW_KEYS: usize = 64;
/// Above half the memory limit, a review is due when usage grows by `1 / TIGHT_GROWTH_DIVISOR`. Below that, usage must
/// double.
const TIGHT_GROWTH_DIVISOR: u64 = 16;
/// The pauses after a review and after a conversion, as multiples of their durations.
const REVIEW_REST_FACTOR: i64 = 200;
const CONVERSION_REST_FACTOR: i64 = 20;
const MIN_REST_MS: i64 = 1000;
const MAX_REVIEW_REST_MS: i64 = 10_000;
/// With fewer than `keys / FEW_CHANGES_DIVISOR` changes, the pause is multiplied by this value.
const FEW_CHANGES_DIVISOR: u64 = 8;
/// Otherwise, the pause is multiplied by this value unless the memory per key has grown by `1 / KEY_GROWTH_DIVISOR`.
/// Values that the dictionary does not suit cause such growth.
const STEADY_REST_FACTOR: i64 = 4;
const KEY_GROWTH_DIVISOR: u64 = 32;
/// The age at which a dictionary is replaced, so that it does not retain fragments of deleted values.
const MAX_AGE_MS: i64 = 24 * 3600 * 1000;

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct DatasetMetrics {
    pub now_ms: i64,
    pub used_bytes: u64,
    /// The smallest of `maxmemory`, the container's memory limit and the machine's physical memory.
    pub limit_bytes: u64,
    pub keys: usize,
    pub changes: u64,
}

impl DatasetMetrics {
    pub(super) fn is_tight(&self) -> bool {
        self.used_bytes > self.limit_bytes / 2
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.used_bytes > self.limit_bytes
    }

    fn bytes_per_key(&self) -> u64 {
        self.used_bytes / self.keys.max(1) as u64
    }
}

#[derive(Clone, Copy)]
pub(super) struct CompressionReviewSchedule {
    /// The metrics recorded for the last review or its conversion.
    last: DatasetMetrics,
    rest_ms: i64,
    renew_at_ms: i64,
}

impl CompressionReviewSchedule {
    /// Creates a schedule in which all existing keys count as new.
    pub(super) fn new(metrics: DatasetMetrics) -> CompressionReviewSchedule {
        let last = DatasetMetrics { keys: 0, ..metrics };
        CompressionReviewSchedule { last, rest_ms: MIN_REST_MS, renew_at_ms: metrics.now_ms + MAX_AGE_MS }
    }

    /// Whether the dataset has grown so much that the last sample is no longer representative.
    pub(super) fn is_outgrown(&self, now: &DatasetMetrics) -> bool {
        let divisor = if now.is_tight() { TIGHT_GROWTH_DIVISOR } else { 1 };
        now.keys >= self.last.keys + self.last.keys.max(MIN_NEW_KEYS)
            || now.used_bytes > self.last.used_bytes + self.last.used_bytes / divisor
    }

    pub(super) fn has_changed(&self, now: &DatasetMetrics) -> bool {
        self.changes(now) > 0
    }

    /// Returns the number of changes since the last review. Also compares key counts, because loading keys does not
    /// increment the change counter.
    fn changes(&self, now: &DatasetMetrics) -> u64 {
        now.changes.abs_diff(self.last.changes).max(now.keys.abs_diff(self.last.keys) as u64)
    }

    /// Returns the multiplier for the pause between reviews, which is higher if a review is unlikely to help.
    fn rest_factor(&self, now: &DatasetMetrics) -> i64 {
        let reviewed_bytes = self.last.bytes_per_key();
        if self.changes(now) < now.keys as u64 / FEW_CHANGES_DIVISOR {
            FEW_CHANGES_DIVISOR as i64
        } else if now.bytes_per_key() <= reviewed_bytes + reviewed_bytes / KEY_GROWTH_DIVISOR {
            STEADY_REST_FACTOR
        } else {
            1
        }
    }

    /// If a review is due, returns whether it should prefer the current dictionary or a new one.
    pub(super) fn due(&self, now: &DatasetMetrics) -> Option<DictionaryPreference> {
        if now.now_ms >= self.renew_at_ms {
            return Some(DictionaryPreference::New);
        }
        let rest_ms = self.rest_ms * self.rest_factor(now);
        let has_rested = self.has_changed(now) && now.now_ms >= self.last.now_ms + rest_ms;
        (has_rested || self.is_outgrown(now)).then_some(DictionaryPreference::Current)
    }

    /// Records a finished review. `is_renewed` means that it replaced the dictionary, or tried to because of the
    /// dictionary's age.
    pub(super) fn note_review(&mut self, metrics: DatasetMetrics, took_ms: i64, is_renewed: bool) {
        self.last = metrics;
        self.rest_ms = (took_ms * REVIEW_REST_FACTOR).clamp(MIN_REST_MS, MAX_REVIEW_REST_MS);
        if is_renewed {
            self.renew_at_ms = metrics.now_ms + MAX_AGE_MS;
        }
    }

    /// Records a finished conversion. Keys written during it were not in the review's sample, so they still count as
    /// changes and as growth.
    pub(super) fn note_conversion(&mut self, metrics: DatasetMetrics, took_ms: i64, freed_bytes: u64) {
        self.last.now_ms = metrics.now_ms;
        self.last.used_bytes = self.last.used_bytes.saturating_sub(freed_bytes).min(metrics.used_bytes);
        self.rest_ms += took_ms * CONVERSION_REST_FACTOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REVIEWED: DatasetMetrics =
        DatasetMetrics { now_ms: 0, used_bytes: 1600, limit_bytes: 10_000, keys: 800, changes: 0 };

    fn due(now: DatasetMetrics) -> Option<DictionaryPreference> {
        let mut schedule = CompressionReviewSchedule::new(DatasetMetrics::default());
        schedule.note_review(REVIEWED, 30, false);
        schedule.due(&now)
    }

    #[test]
    fn less_growth_causes_a_review_near_the_limit() {
        let is_due =
            |used_bytes, limit_bytes| due(DatasetMetrics { used_bytes, limit_bytes, ..REVIEWED }).is_some();
        assert_eq!([is_due(3200, 10_000), is_due(3201, 10_000)], [false, true]);
        assert_eq!([is_due(1700, 2000), is_due(1701, 2000)], [false, true]);
        assert_eq!(
            [1599, 1600].map(|keys| due(DatasetMetrics { keys, ..REVIEWED }).is_some()),
            [false, true]
        );
    }

    #[test]
    fn keys_that_fill_the_room_of_a_conversion_count_as_growth() {
        let (full, mut schedule) =
            (DatasetMetrics { limit_bytes: 1600, ..REVIEWED }, CompressionReviewSchedule::new(REVIEWED));
        schedule.note_review(full, 30, true);
        assert!(!schedule.is_outgrown(&full));
        schedule.note_conversion(full, 30, 500);
        assert!(schedule.is_outgrown(&full));
    }

    #[test]
    fn a_full_cache_is_reviewed_after_a_rest() {
        let is_due = |now_ms, changes| due(DatasetMetrics { now_ms, changes, ..REVIEWED }).is_some();
        assert_eq!([is_due(23_999, 100), is_due(24_000, 100)], [false, true]);
        assert_eq!([is_due(47_999, 99), is_due(48_000, 1)], [false, true]);
    }

    #[test]
    fn a_full_cache_is_reviewed_sooner_if_fewer_keys_fit() {
        let is_due = |now_ms| due(DatasetMetrics { now_ms, changes: 100, keys: 500, ..REVIEWED }).is_some();
        assert_eq!([is_due(5999), is_due(6000)], [false, true]);
    }

    #[test]
    fn without_changes_only_the_age_counts() {
        let at = |now_ms| due(DatasetMetrics { now_ms, ..REVIEWED });
        assert_eq!([at(MAX_AGE_MS - 1), at(MAX_AGE_MS)], [None, Some(DictionaryPreference::New)]);
    }
}
