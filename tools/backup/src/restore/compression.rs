//! Estimates the memory that masters with `value-compression` save, by compressing a sample of the strings that each gets.

use super::Job;
use super::target::Target;
use keyspace::compression::Estimator;
use std::collections::BTreeMap;
use survey::Error;

/// Returns the saved memory by the first slot of each master that compresses.
pub(super) fn savings(target: &Target, job: &Job) -> Result<BTreeMap<u16, u64>, Error> {
    let compressing =
        target.masters.iter().filter(|master| master.info.number("compression_enabled") == Some(1));
    let mut estimators = Vec::from_iter(compressing.map(|master| (&master.slots, Estimator::new(0))));
    if !estimators.is_empty() {
        job.for_each_saved_key(|key, is_restored| {
            let found = estimators.iter_mut().find(|(slots, _)| is_restored && slots.contains(key.slot));
            Ok(found.map_or(Ok(()), |(_, estimator)| key.raw.add_to(estimator))?)
        })?;
    }
    let saving = |(slots, estimator): (&protocol::slot_set::SlotSet, Estimator)| {
        Some((slots.numbers().next()?, estimator.finish().saved_bytes()))
    };
    Ok(estimators.into_iter().filter_map(saving).collect())
}
