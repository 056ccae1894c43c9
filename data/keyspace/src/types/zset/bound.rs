//! Positions in the sort order of a sorted set, and the search for them.

use std::hint::select_unpredictable;

/// A search bound in the sort order. [`is_before`](SearchBound::is_before) returns true for the elements that precede it.
pub(super) trait SearchBound {
    /// Returns the bound's score, or `None` for a lexicographic bound. An element with a different score can be ordered
    /// without comparing its member.
    fn score(&self) -> Option<f64>;

    /// Breaks a tie on score: returns whether the element precedes this bound. Calls `member` only if necessary.
    fn is_passed_by<'a>(&self, member: impl FnOnce() -> &'a [u8]) -> bool;

    #[inline]
    fn is_before<'a>(&self, score: f64, member: impl FnOnce() -> &'a [u8]) -> bool {
        match self.score() {
            Some(own) if own != score => score < own,
            _ => self.is_passed_by(member),
        }
    }

    /// Returns how many of `len` sorted elements precede this bound.
    #[inline]
    fn partition<'a>(
        &self,
        len: usize,
        score: impl Fn(usize) -> f64,
        member: impl Fn(usize) -> &'a [u8],
    ) -> usize {
        // Search by score alone first, which needs no unpredictable branches.
        let (mut low, mut high) = match self.score() {
            None => (0, len),
            Some(own) => {
                let low = partition_point(len, |index| score(index) < own);
                let is_tied = |index| index < len && score(index) == own;
                if !is_tied(low) {
                    return low;
                }
                // Skip the second binary search in the common case that only one element has this score.
                let has_more = is_tied(low + 1);
                (low, if has_more { partition_point(len, |index| score(index) <= own) } else { low + 1 })
            }
        };
        while low < high {
            let middle = low + (high - low) / 2;
            if self.is_passed_by(|| member(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

/// Like [`slice::partition_point`], for the indices in `0..len`.
#[inline]
fn partition_point(mut len: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let mut low = 0;
    while len > 1 {
        let half = len / 2;
        low = select_unpredictable(is_before(low + half), low + half, low);
        len -= half;
    }
    low + usize::from(len == 1 && is_before(low))
}

/// The bound just before the element with this score and member.
pub(super) struct ElementBound<'m>(pub f64, pub &'m [u8]);

impl SearchBound for ElementBound<'_> {
    fn score(&self) -> Option<f64> {
        Some(self.0)
    }

    fn is_passed_by<'a>(&self, member: impl FnOnce() -> &'a [u8]) -> bool {
        member() < self.1
    }
}
