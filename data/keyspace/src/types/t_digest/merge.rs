//! The order of centroids, and the rule by which neighbors are merged.

use super::{Centroid, DigestTotals};
use std::cmp::Ordering;
use std::f64::consts::TAU;

/// Sorts by mean, and then by weight. Only identical centroids are equal.
#[inline]
fn order(a: &Centroid, b: &Centroid) -> Ordering {
    if a.mean < b.mean {
        Ordering::Less
    } else if a.mean > b.mean {
        Ordering::Greater
    } else {
        a.mean.total_cmp(&b.mean).then(a.weight.total_cmp(&b.weight))
    }
}

pub(super) fn sort(centroids: &mut [Centroid]) {
    centroids.sort_by(order);
}

/// Visits the centroids of two sorted lists in their common order.
#[inline(always)]
fn interleave(mut left: &[Centroid], right: impl Iterator<Item = Centroid>, mut visit: impl FnMut(Centroid)) {
    for next in right {
        while let Some((first, rest)) = left.split_first().filter(|(first, _)| order(first, &next).is_lt()) {
            visit(*first);
            left = rest;
        }
        visit(next);
    }
    left.iter().copied().for_each(visit);
}

/// Returns the centroids of two sorted lists, sorted.
pub(super) fn joined(left: &[Centroid], right: impl Iterator<Item = Centroid>, len: usize) -> Vec<Centroid> {
    let mut all = Vec::with_capacity(len);
    interleave(left, right, |centroid| all.push(centroid));
    all
}

/// Like [`joined`], but merges neighbors while their weight is small enough for their quantile.
pub(super) fn merged(
    left: &[Centroid],
    right: impl Iterator<Item = Centroid>,
    &DigestTotals { compression, weight: total, .. }: &DigestTotals,
) -> Vec<Centroid> {
    let scale = f64::from(compression) / (TAU * total * total.ln());
    let limit_at = |weight: f64| weight / total * (1.0 - weight / total);
    let mut all = Vec::with_capacity(left.len() + 32);
    // Nothing fits into this empty centroid, which is removed at the end.
    let (mut current, mut left_limit) = (Centroid { mean: 0.0, weight: 0.0 }, f64::NEG_INFINITY);
    let mut before = 0.0;
    interleave(
        left,
        right,
        #[inline(always)]
        |next| {
            let weight = current.weight + next.weight;
            if weight * scale <= left_limit && weight * scale <= limit_at(before + weight) {
                let mean = current.mean + (next.mean - current.mean) * next.weight / weight;
                let mean = if mean.is_finite() { mean } else { mean_of_huge(current, next) };
                current = Centroid { mean, weight };
            } else {
                before += current.weight;
                left_limit = limit_at(before);
                all.push(std::mem::replace(&mut current, next));
            }
        },
    );
    all.push(current);
    all.remove(0);
    all
}

/// Returns the common mean of two centroids whose difference overflows.
#[cold]
fn mean_of_huge(low: Centroid, high: Centroid) -> f64 {
    let weight = low.weight + high.weight;
    (low.mean * (low.weight / weight) + high.mean * (high.weight / weight)).min(high.mean).max(low.mean)
}
