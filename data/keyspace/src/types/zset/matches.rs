//! Searches of short arrays without branches, which the compiler turns into vector instructions.

/// The most items that [`Matches::of`] tests. The compiler does not vectorize longer runs well.
pub(super) const LANES: usize = 16;

/// The positions of the items that have passed a test, as a bitmask. Yields them in ascending order.
#[derive(Clone, Copy, Default)]
pub(super) struct Matches(u64);

impl Matches {
    #[inline(always)]
    pub(super) fn of<T: Copy, const N: usize>(items: &[T; N], test: impl Fn(T) -> bool) -> Matches {
        const { assert!(N <= LANES) };
        let mask = items.iter().enumerate().fold(0, |mask, (at, &item)| mask | u16::from(test(item)) << at);
        Matches(mask.into())
    }

    /// Returns the positions of `byte` among the first `len` of `bytes`.
    #[inline(always)]
    pub(super) fn of_byte(bytes: &[u8; 64], len: usize, byte: u8) -> Matches {
        let parts = bytes.as_chunks::<LANES>().0.iter().map(|part| Matches::of(part, |held| held == byte));
        let mask = parts.enumerate().fold(0, |mask, (at, part)| mask | part.0 << (at * LANES));
        Matches(mask & !u64::MAX.unbounded_shl(len as u32))
    }

    #[inline]
    pub(super) fn has_several(self) -> bool {
        self.0 & self.0.wrapping_sub(1) != 0
    }
}

impl Iterator for Matches {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let position = self.0.lowest_one()?;
        self.0 &= self.0 - 1;
        Some(position as usize)
    }
}
