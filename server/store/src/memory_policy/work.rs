//! Limits work in progress to the room that the keys leave in the container, or in the machine.
//!
//! A snapshot comes last, because it gets smaller while writes wait for it. Replicas and links can only be disconnected.

use super::ceiling::{OVERFULL_PERCENT, percent_of};
use super::{Limit, Plan, Sample};
use config::Settings;

/// Each kind of work may always have this much of the limit.
const MIN_ROOM_PERCENT: u64 = 2;
/// A snapshot needs buffers even if no key changes.
const MIN_SNAPSHOT_BYTES: u64 = 1 << 20;
/// With `maxmemory`, the unsent messages of a link may be as large, and at least this large. Redis would have evicted all keys.
const MIN_LINK_BYTES: u64 = 256 << 20;
/// In a group that is fuller, there is no time to wait for a snapshot.
const CRITICAL_PERCENT: u64 = 97;
/// A snapshot is given up when it has kept all writes waiting for this long.
const MAX_WAIT_MS: i64 = 2000;
/// The same for a snapshot that is sent only to tools. Their stores can stall, and no replica depends on it. Less time
/// would fail healthy stores, because a tool reads nothing until the upload of a whole part has ended.
const MAX_WAIT_FOR_TOOL_MS: i64 = 800;

#[derive(Default)]
pub(super) struct WorkLimits {
    /// The time since which the snapshot has been beyond its limit, and nothing has been written.
    stalled_since_ms: Option<i64>,
    /// The limit for which writes wait. It must not fall meanwhile, although what the snapshot frees can stay resident.
    awaited_bytes: Option<u64>,
}

impl WorkLimits {
    pub(super) fn plan(&mut self, sample: &Sample, settings: &Settings, plan: &mut Plan) {
        let lag_room =
            sample.limits.iter().map(|&limit| room_bytes(sample, limit, sample.work_bytes())).min();
        // With half of the lag as the limit, the replicas that lag less can stay.
        plan.lag_limit_bytes =
            lag_room.filter(|&room| sample.lag_bytes > room).map(|room| room.max(sample.lag_bytes / 2));
        let snapshot_bytes = sample.snapshot_bytes.unwrap_or(0);
        let machine =
            Some(Limit { bytes: sample.machine_bytes, foreign_bytes: 0 }).filter(|limit| limit.bytes > 0);
        let limits = || sample.limits.iter().copied().chain(machine);
        let has_no_room =
            |&limit: &Limit| sample.bus_bytes > room_bytes(sample, limit, sample.bus_bytes + snapshot_bytes);
        let by_room = limits().filter(has_no_room).map(|limit| percent_of(limit.bytes, MIN_ROOM_PERCENT) / 2);
        let by_maxmemory =
            (settings.maxmemory_bytes > 0).then(|| settings.maxmemory_bytes.max(MIN_LINK_BYTES));
        plan.link_limit_bytes = by_room.chain(by_maxmemory).min();
        let configured = Some(settings.snapshot_buffer_limit_bytes)
            .filter(|&bytes| bytes > 0)
            .map(|bytes| bytes.max(MIN_SNAPSHOT_BYTES));
        plan.snapshot_limit_bytes = limits()
            .map(|limit| room_bytes(sample, limit, snapshot_bytes).max(self.awaited_bytes.unwrap_or(0)))
            .chain(configured)
            .min()
            .filter(|_| !sample.is_snapshot_given_up);
        let is_full = plan.snapshot_limit_bytes.is_some_and(|bytes| snapshot_bytes > bytes);
        self.awaited_bytes = plan.snapshot_limit_bytes.filter(|_| is_full);
        self.stalled_since_ms =
            self.stalled_since_ms.or(Some(sample.now_ms)).filter(|_| is_full && !sample.is_written);
        let max_wait_ms = if sample.is_snapshot_for_tools { MAX_WAIT_FOR_TOOL_MS } else { MAX_WAIT_MS };
        let has_stalled =
            self.stalled_since_ms.is_some_and(|since_ms| sample.now_ms - since_ms >= max_wait_ms);
        let is_critical = |limit: Limit| {
            limit.foreign_bytes + sample.resident_bytes > percent_of(limit.bytes, CRITICAL_PERCENT)
        };
        // The writes of a master do not wait for the snapshot of its replica.
        plan.gives_up_snapshot = is_full && (has_stalled || sample.is_replica || limits().any(is_critical));
    }
}

/// Returns how much memory a kind of work may have in a group, if it has `own_bytes` now.
fn room_bytes(sample: &Sample, limit: Limit, own_bytes: u64) -> u64 {
    let other_bytes = limit.foreign_bytes + sample.resident_bytes.saturating_sub(own_bytes);
    let left_bytes = percent_of(limit.bytes, OVERFULL_PERCENT).saturating_sub(other_bytes);
    left_bytes.max(percent_of(limit.bytes, MIN_ROOM_PERCENT))
}
