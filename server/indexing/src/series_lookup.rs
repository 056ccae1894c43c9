//! Finds and locks the time series of a query, while commands may run on other threads.

use crate::{Deadline, Result, SearchError};
use keyspace::{Db, SlotGuard};
use protocol::Slot;
use series::{KeyName, LabelFilter};
use std::time::Duration;
use store::{Dataset, IndexerLockMode};

/// How long to wait for a slot before checking the deadline, and letting commands with exclusive access run.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);
/// The number of series between two checks of the deadline.
const STEP_SERIES: usize = 64;

pub(crate) struct SeriesLookup<'q> {
    pub data: &'q Dataset,
    pub db: usize,
    pub access: IndexerLockMode,
    pub deadline: &'q Deadline,
}

impl SeriesLookup<'_> {
    /// Visits the keys of all series that match `filter`, and maybe others. With a filter, they are in order.
    pub(crate) fn each_candidate(
        &self,
        filter: Option<&LabelFilter>,
        mut visit: impl FnMut(&KeyName) -> Result<()>,
    ) -> Result<()> {
        let keys = self.until_ready(|db| {
            Some(filter.map_or_else(|| db.labeled_series(), |filter| db.series_candidates(filter)))
        })?;
        for (index, key) in keys.iter().enumerate() {
            if index % STEP_SERIES == STEP_SERIES - 1 && self.deadline.has_passed() {
                return Err(SearchError::TIMEOUT);
            }
            visit(key)?;
        }
        Ok(())
    }

    /// Calls `read` with the locked slot of `key`.
    pub(crate) fn with_slot<T>(&self, key: &[u8], read: impl Fn(SlotGuard<'_>) -> T) -> Result<T> {
        self.until_ready(|db| db.try_lock_for(Slot::of(key), LOCK_TIMEOUT).map(&read))
    }

    fn until_ready<T>(&self, attempt: impl Fn(&Db) -> Option<T>) -> Result<T> {
        loop {
            // SWAPDB can run between the steps, so each step looks up the database.
            let step = || attempt(&self.data.keyspace().dbs()[self.db]);
            match self.data.beside_commands(self.access, step).flatten() {
                Some(result) => return Ok(result),
                None if self.deadline.has_passed() => return Err(SearchError::TIMEOUT),
                None => {}
            }
        }
    }
}
