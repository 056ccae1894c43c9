//! Divides time into buckets of equal duration.

use std::ops::RangeInclusive;

/// Buckets are numbered from 0. The first one is cut off at time 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Buckets {
    /// At least 1.
    pub duration: u64,
    /// A time at which a bucket starts.
    pub alignment: u64,
}

impl Buckets {
    /// Returns how much of the first bucket is cut off.
    fn cut_off(self) -> u64 {
        if self.alignment == 0 { 0 } else { (self.duration - self.alignment % self.duration) % self.duration }
    }

    pub(crate) fn number_of(self, time: u64) -> u64 {
        time / self.duration + u64::from(time % self.duration >= self.duration - self.cut_off())
    }

    pub(crate) fn times(self, number: u64) -> RangeInclusive<u64> {
        let (start, cut_off) = (u128::from(number) * u128::from(self.duration), u128::from(self.cut_off()));
        let last = start + u128::from(self.duration) - 1 - cut_off;
        let time = |wide| u64::try_from(wide).unwrap_or(u64::MAX);
        time(start.saturating_sub(cut_off))..=time(last)
    }

    /// Returns the times of the bucket that contains `time`.
    pub fn around(self, time: u64) -> RangeInclusive<u64> {
        self.times(self.number_of(time))
    }
}
