//! Computes the resident size at which writes pause in a container. Commands check this limit themselves, so it holds
//! even if the `memory` thread is late with its next measurement or with defragmentation.

use super::ceiling::percent_of;
use super::{CgroupLimit, MemoryPlan, MemorySample, URGENT_PERCENT};

/// Writes may always fill a cgroup to this percentage of its limit.
const FREE_GROWTH_PERCENT: u64 = 95;
/// Above `FREE_GROWTH_PERCENT`, writes may use `1 / ROOM_FRACTION` of the remaining memory.
const ROOM_FRACTION: u64 = 4;
/// How long the limit stays frozen while unused memory is being released. After this time it is recomputed from the
/// current resident size, so that paused writes can resume.
const MAX_WAIT_MS: i64 = 2000;

#[derive(Default)]
pub(super) struct GrowthLimit {
    bytes: Option<u64>,
    set_at_ms: i64,
}

impl GrowthLimit {
    pub(super) fn plan(&mut self, sample: &MemorySample, plan: &mut MemoryPlan) {
        let is_urgent = plan.pass.is_some_and(|pace| pace.cpu_percent == URGENT_PERCENT);
        let is_freeing = is_urgent || plan.purges_all_threads || sample.is_purging;
        if !is_freeing || sample.now_ms - self.set_at_ms >= MAX_WAIT_MS {
            let in_group = |&CgroupLimit { bytes, foreign_bytes }: &CgroupLimit| {
                let room_bytes = bytes.saturating_sub(foreign_bytes + sample.resident_bytes);
                let free_bytes = percent_of(bytes, FREE_GROWTH_PERCENT).saturating_sub(foreign_bytes);
                free_bytes.max(sample.resident_bytes + room_bytes / ROOM_FRACTION)
            };
            self.bytes = sample.limits.iter().map(in_group).min();
            self.set_at_ms = sample.now_ms;
        }
        // Set no limit on a replica, because it cannot pause its master's writes.
        plan.resident_limit_bytes = self.bytes.filter(|_| !sample.is_replica);
        plan.resumes_writes = plan.resident_limit_bytes.is_none_or(|bytes| sample.resident_bytes <= bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_only_while_waste_is_freed_and_not_for_long() {
        let mut limit = GrowthLimit::default();
        let mut plan = |now_ms, resident_bytes, is_purging| {
            let (limits, mut plan) =
                (vec![CgroupLimit { bytes: 1000, foreign_bytes: 100 }], MemoryPlan::default());
            limit.plan(
                &MemorySample { now_ms, resident_bytes, is_purging, limits, ..MemorySample::default() },
                &mut plan,
            );
            (plan.resident_limit_bytes, plan.resumes_writes)
        };
        assert_eq!(plan(0, 500, false), (Some(850), true));
        assert_eq!(plan(10, 860, true), (Some(850), false));
        assert_eq!(plan(MAX_WAIT_MS, 860, true), (Some(870), true));
        assert_eq!(plan(MAX_WAIT_MS + 10, 880, false), (Some(885), true));
    }
}
