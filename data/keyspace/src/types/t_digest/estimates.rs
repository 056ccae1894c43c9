//! The queries of a t-digest.
//!
//! Half of a centroid's observations count as lying on each side of its mean, spread evenly up to the neighbor's. A centroid
//! with one observation is exact.

use super::Centroid;

/// The merged centroids of a digest with at least one observation.
#[derive(Clone, Copy)]
pub struct Distribution<'a> {
    pub(super) centroids: &'a [Centroid],
    pub min: f64,
    pub max: f64,
    /// The number of observations.
    pub weight: f64,
}

/// Returns the weight on one side of a centroid that lies exactly at its mean.
fn exact_half(centroid: Centroid) -> f64 {
    if centroid.weight == 1.0 { 0.5 } else { 0.0 }
}

/// Returns how far `value` lies between two numbers, from 0 to 1. Halving keeps the differences finite.
fn share_between(low: f64, value: f64, high: f64) -> f64 {
    if (high - low).is_finite() {
        (value - low) / (high - low)
    } else {
        (value / 2.0 - low / 2.0) / (high / 2.0 - low / 2.0)
    }
}

impl Distribution<'_> {
    fn neighbors(&self) -> impl Iterator<Item = (Centroid, Centroid)> {
        self.centroids.windows(2).map(|pair| (pair[0], pair[1]))
    }

    /// Returns the value that `rank` observations precede.
    pub fn value_at(&self, rank: f64) -> f64 {
        if rank < 1.0 {
            return self.min;
        }
        if rank > self.weight - 1.0 {
            return self.max;
        }
        let mut center = self.centroids[0].weight / 2.0;
        for (left, right) in self.neighbors() {
            let next_center = center + (left.weight + right.weight) / 2.0;
            if next_center > rank {
                let after_left = rank - center - exact_half(left);
                let before_right = next_center - rank - exact_half(right);
                if after_left < 0.0 {
                    return left.mean;
                }
                if before_right <= 0.0 {
                    return right.mean;
                }
                let between =
                    (left.mean * before_right + right.mean * after_left) / (before_right + after_left);
                return between.min(right.mean).max(left.mean);
            }
            center = next_center;
        }
        self.max
    }

    /// Returns the share of the observations that are below `value`, plus half of those that equal it.
    pub fn share_below(&self, value: f64) -> f64 {
        if value < self.min || value > self.max {
            return if value < self.min { 0.0 } else { 1.0 };
        }
        let mut below = 0.0;
        for (at, (left, right)) in self.neighbors().enumerate() {
            if left.mean >= value {
                let equal = self.centroids[at..].iter().take_while(|centroid| centroid.mean == value);
                return (below + equal.map(|centroid| centroid.weight).sum::<f64>().max(1.0) / 2.0)
                    / self.weight;
            }
            if value < right.mean {
                let spread = (left.weight + right.weight) / 2.0 - exact_half(left) - exact_half(right);
                let passed = spread * share_between(left.mean, value, right.mean);
                return (below + left.weight / 2.0 + exact_half(left) + passed) / self.weight;
            }
            below += left.weight;
        }
        1.0 - 0.5 / self.weight
    }

    /// Returns the mean of the observations between two quantiles.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let (first, end) = ((self.weight * low).floor(), (self.weight * high).ceil());
        let (mut below, mut sum, mut count) = (0.0, 0.0, 0.0);
        for centroid in self.centroids {
            let included =
                (centroid.weight - (first - below).max(0.0).min(centroid.weight)).min((end - below).max(0.0));
            below += centroid.weight;
            sum += centroid.mean * included;
            count += included;
            if below >= end {
                break;
            }
        }
        sum / count
    }
}
