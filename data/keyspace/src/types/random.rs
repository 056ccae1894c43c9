//! Random selection of elements.

/// Returns up to `count` distinct random indices below `len`, in ascending order. Every subset is equally likely.
pub(super) fn distinct_indices(len: usize, count: usize, rng: &mut fastrand::Rng) -> Vec<usize> {
    if count >= len {
        return (0..len).collect();
    }
    // For a small sample, draw the indices directly (Floyd's algorithm). For a large one, make a random decision for
    // each index.
    if count < len / 16 {
        let mut chosen = std::collections::BTreeSet::new();
        for top in len - count..len {
            let drawn = rng.usize(..=top);
            if !chosen.insert(drawn) {
                chosen.insert(top);
            }
        }
        return chosen.into_iter().collect();
    }
    let mut selection = SelectionSampler::new(len, count);
    (0..len).filter(|_| selection.takes_next(rng)).collect()
}

/// Returns the elements at `indices`, which must be strictly ascending.
pub(super) fn at_indices<T>(
    mut elements: impl Iterator<Item = T>,
    indices: Vec<usize>,
) -> impl Iterator<Item = T> {
    let mut next = 0;
    indices.into_iter().map_while(move |index| elements.nth(index - std::mem::replace(&mut next, index + 1)))
}

/// Selection sampling: picks `count` of `len` elements at random in a single pass.
pub(super) struct SelectionSampler {
    left: usize,
    wanted: usize,
}

impl SelectionSampler {
    pub(super) fn new(len: usize, count: usize) -> Self {
        SelectionSampler { left: len, wanted: count.min(len) }
    }

    /// Whether the next element is selected.
    pub(super) fn takes_next(&mut self, rng: &mut fastrand::Rng) -> bool {
        let takes = self.wanted > 0 && rng.usize(..self.left.max(1)) < self.wanted;
        self.left = self.left.saturating_sub(1);
        self.wanted -= usize::from(takes);
        takes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_indices_are_selected_without_duplicates() {
        let mut rng = fastrand::Rng::with_seed(7);
        for (len, count) in [(10, 3), (10, 10), (10, 20), (1000, 5), (1, 1), (0, 3), (100, 99)] {
            let mut seen = vec![false; len];
            for _ in 0..2000 {
                let drawn = distinct_indices(len, count, &mut rng);
                assert_eq!(drawn.len(), count.min(len));
                assert!(drawn.is_sorted_by(|left, right| left < right));
                drawn.iter().for_each(|&index| seen[index] = true);
            }
            assert!(seen.iter().all(|&seen| seen), "{count} of {len}");
        }
    }
}
