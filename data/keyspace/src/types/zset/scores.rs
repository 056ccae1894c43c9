//! How a leaf stores its scores. Neighbors in a sorted set differ in only a few bits of their doubles: they share the
//! high bits because they are close, and integers also share the low bits, which are zero. A leaf stores the shared
//! bits once, and for each score a *window* of whole bytes that covers the others.
//!
//! | scores of a leaf | bytes for each |
//! |---|---|
//! | all equal | 0 |
//! | points, counters or timestamps | 1 to 3 |
//! | geohashes, or fractions | 4 to 8 |

/// The window of a leaf's scores, and the bits outside it.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ScoreCoding {
    /// The shared bits, with zeros in the window. An array needs no alignment, which keeps a leaf small.
    shared: [u8; 8],
    /// The position of the window's lowest bit.
    shift: u8,
    width: u8,
}

impl ScoreCoding {
    /// Returns the narrowest coding for `scores`.
    #[inline]
    pub(super) fn of(mut scores: impl Iterator<Item = f64>) -> ScoreCoding {
        let first = scores.next().map_or(0, f64::to_bits);
        let different = scores.fold(0, |different, score| different | (score.to_bits() ^ first));
        let mut coding = ScoreCoding::default();
        if let Some(low) = different.lowest_one() {
            let bits = u64::BITS - different.leading_zeros() - low;
            let window_bits = bits.next_multiple_of(8);
            // Later scores can need the spare bits at either end.
            coding.shift = low.saturating_sub((window_bits - bits) / 2).min(u64::BITS - window_bits) as u8;
            coding.width = (window_bits / 8) as u8;
        }
        ScoreCoding { shared: (first & !coding.window()).to_le_bytes(), ..coding }
    }

    /// Returns the number of bytes for each score.
    #[inline]
    pub(super) fn width(self) -> usize {
        self.width.into()
    }

    #[inline]
    fn window(self) -> u64 {
        !u64::MAX.unbounded_shl(8 * u32::from(self.width)) << self.shift
    }

    #[inline]
    pub(super) fn covers(self, score: f64) -> bool {
        score.to_bits() & !self.window() == u64::from_le_bytes(self.shared)
    }

    /// Returns a score's window in the first [`width`](Self::width) bytes. Requires: the coding covers the score.
    #[inline]
    pub(super) fn encode(self, score: f64) -> [u8; 8] {
        (score.to_bits() >> self.shift).to_le_bytes()
    }

    /// Returns the score whose window is at the start of `bytes`.
    #[inline]
    pub(super) fn decode(self, bytes: [u8; 8]) -> f64 {
        f64::from_bits(
            (u64::from_le_bytes(bytes) << self.shift) & self.window() | u64::from_le_bytes(self.shared),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_of_a_score_is_kept() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..5000 {
            let (first, varying) = (rng.u64(..), u64::MAX >> rng.u32(..64) << rng.u32(..64));
            let scores = [(); 4].map(|()| f64::from_bits(first ^ rng.u64(..) & varying));
            let coding = ScoreCoding::of(scores.into_iter());
            assert!(coding.width() <= varying.count_ones().div_ceil(8) as usize);
            for score in scores {
                let mut bytes = coding.encode(score);
                rng.fill(&mut bytes[coding.width()..]);
                assert!(coding.covers(score));
                assert_eq!(coding.decode(bytes).to_bits(), score.to_bits());
            }
        }
        assert!(!ScoreCoding::of([0.0].into_iter()).covers(-0.0));
    }
}
