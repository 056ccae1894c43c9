//! Search timeouts. A search reports its progress in work units, and a callback is polled at fixed intervals of work to
//! check for a timeout.

use crate::error::Error;
use std::cell::Cell;

/// Work units between timeout checks. One unit is roughly the cost of computing one vector distance, or of testing one
/// condition on one document.
const INTERVAL: usize = 1024;

pub struct TimeoutChecker<'a> {
    is_timed_out: &'a dyn Fn() -> bool,
    work_left: Cell<usize>,
}

impl<'a> TimeoutChecker<'a> {
    pub fn new(is_timed_out: &'a dyn Fn() -> bool) -> TimeoutChecker<'a> {
        TimeoutChecker { is_timed_out, work_left: Cell::new(0) }
    }

    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), Error> {
        match self.work_left.get().checked_sub(work) {
            Some(left) => self.work_left.set(left),
            None if (self.is_timed_out)() => return Err(Error::Timeout),
            None => self.work_left.set(INTERVAL),
        }
        Ok(())
    }
}
