//! Reads batches of samples in runs, so that the work on each sample is a loop over a slice.

use crate::Sample;

pub(crate) struct SampleCursor<I> {
    batches: I,
    batch: Vec<Sample>,
    /// The position of the next sample in `batch`.
    at: usize,
}

impl<I: Iterator<Item = Vec<Sample>>> SampleCursor<I> {
    pub(crate) fn new(batches: I) -> SampleCursor<I> {
        SampleCursor { batches, batch: Vec::new(), at: 0 }
    }

    #[inline]
    pub(crate) fn peek(&mut self) -> Option<Sample> {
        while self.at == self.batch.len() {
            (self.batch, self.at) = (self.batches.next()?, 0);
        }
        Some(self.batch[self.at])
    }

    /// Visits the next samples for whose times `is_wanted` holds, in runs that are not empty. Requires: it holds for no later one.
    #[inline]
    pub(crate) fn take_while(&mut self, is_wanted: impl Fn(u64) -> bool, mut visit: impl FnMut(&[Sample])) {
        const STRIDE: usize = 16;
        while self.peek().is_some_and(|next| is_wanted(next.time)) {
            let rest = &self.batch[self.at..];
            let is_inside = |sample: &&Sample| is_wanted(sample.time);
            let skipped = STRIDE * rest.iter().skip(STRIDE - 1).step_by(STRIDE).take_while(is_inside).count();
            let len = skipped + rest[skipped..].iter().take_while(is_inside).count();
            visit(&rest[..len]);
            self.at += len;
        }
    }
}
