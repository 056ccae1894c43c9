//! The memory policy, which turns a [`MemorySample`] of memory metrics into a [`MemoryDecision`] without any IO. The `memory`
//! thread is its only caller, and applies the decisions.
//!
//! | kind of memory | examples | at its limit |
//! |---|---|---|
//! | data | keys and values | eviction, or OOM |
//! | clients | query and reply buffers, scripts | counts toward `maxmemory`, as in Redis |
//! | work in progress | snapshot buffers, the log for lagging replicas, bus queues | writes pause, or the work aborts |
//! | waste | free memory in resident pages | a purge, or a defragmentation pass |
//!
//! A *purge* returns free pages to the operating system. A defragmentation *pass* traverses all keys, and moves their
//! allocations out of sparsely used pages. The *ceiling* is an eviction threshold derived from the container's memory
//! limit.

mod ceiling;
mod passes;
mod growth;
mod purges;
mod work;
#[cfg(test)]
mod simulation;

pub use passes::{DefragAssist, DefragPace, URGENT_PERCENT};

use crate::MemoryLimitAction;
use ceiling::{CgroupMemory, MemoryPressure, TIGHT_PERCENT, percent_of};
use config::Settings;
use growth::GrowthLimit;
use passes::{DefragSchedule, MemoryUsage};
use purges::PurgeSchedule;
use std::time::Duration;
use work::WorkMemoryLimiter;

/// The sampling interval while memory is tight or can grow without commands. A client can write about 10 MB in this
/// time.
pub const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Near a limit, a new sample is due once resident memory grows by `1 / GROWTH_FRACTION`, and by at least
/// `MIN_GROWTH_BYTES`.
const GROWTH_FRACTION: u64 = 128;
const MIN_GROWTH_BYTES: u64 = 1 << 20;
const WARNING_INTERVAL_MS: i64 = 3_600_000;

/// The memory limit of one cgroup.
#[derive(Clone, Copy, Debug)]
pub struct CgroupLimit {
    pub bytes: u64,
    /// Memory charged to the cgroup that does not belong to this process.
    pub foreign_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DefragPassState {
    #[default]
    None,
    Running,
    Complete,
}

/// A point-in-time reading of the node's memory.
#[derive(Clone, Debug, Default)]
pub struct MemorySample {
    pub now_ms: i64,
    pub used_bytes: u64,
    /// Resident anonymous memory, which excludes the executable's code.
    pub resident_bytes: u64,
    /// The machine's physical memory, or 0 if unknown.
    pub machine_bytes: u64,
    pub limits: Vec<CgroupLimit>,
    /// The memory of clients, scripts and the replication backlog.
    pub buffer_bytes: u64,
    /// The memory used by queued client messages, values waiting to be freed, Lua, and a backlog kept only in case a
    /// replica connects. None of it counts toward `maxmemory`.
    pub queued_bytes: u64,
    /// The size of the cluster bus queues.
    pub bus_bytes: u64,
    /// The part of the write log that only lagging readers need.
    pub lag_bytes: u64,
    /// The memory retained only for the running snapshot. `None` if there is no snapshot.
    pub snapshot_bytes: Option<u64>,
    /// The usage that counted toward `maxmemory` when the snapshot's retained memory was measured. `None` if there is
    /// no new measurement.
    pub measured_bytes: Option<u64>,
    /// The snapshot was aborted and its queue freed, but its thread has not finished yet.
    pub is_snapshot_given_up: bool,
    /// The snapshot is streamed only to tools such as `balas backup`, not to replicas.
    pub is_snapshot_for_tools: bool,
    pub pass: DefragPassState,
    /// The dataset has changed since the last sample that led to a plan.
    pub is_written: bool,
    pub is_loading: bool,
    pub is_replica: bool,
    pub at_limit: MemoryLimitAction,
    /// Eviction must continue, because `maxmemory` was lowered or a command's eviction time ran out.
    pub is_eviction_unfinished: bool,
    /// Writes are paused because a command found resident memory above [`MemoryPlan::resident_limit_bytes`].
    pub is_outgrown: bool,
    /// This sample follows [`MemoryDecision::Purge`].
    pub is_purged: bool,
    /// The purge requested by [`MemoryPlan::purges_all_threads`] is still running.
    pub is_purging: bool,
}

impl MemorySample {
    /// Returns the memory used by work in progress.
    fn work_bytes(&self) -> u64 {
        self.lag_bytes + self.bus_bytes + self.snapshot_bytes.unwrap_or(0)
    }

    /// Returns the usage that counts toward `maxmemory`.
    fn counted_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.work_bytes() + self.queued_bytes)
    }

    /// Returns the memory usage under one cgroup limit, excluding work in progress.
    fn group(&self, limit: CgroupLimit) -> CgroupMemory {
        let used_bytes = self.used_bytes.saturating_sub(self.work_bytes());
        let resident_bytes = self.resident_bytes.saturating_sub(self.work_bytes());
        let buffer_bytes = (self.buffer_bytes + self.queued_bytes).min(used_bytes);
        // Count only the filled part of the buffers, because untouched pages are not resident.
        let filled_bytes = buffer_bytes.saturating_sub(used_bytes.saturating_sub(resident_bytes));
        CgroupMemory {
            limit_bytes: limit.bytes,
            fixed_bytes: limit.foreign_bytes + filled_bytes,
            used_bytes: used_bytes - buffer_bytes,
            resident_bytes: resident_bytes.saturating_sub(filled_bytes),
        }
    }

    fn groups(&self) -> impl Iterator<Item = CgroupMemory> {
        self.limits.iter().map(|&limit| self.group(limit))
    }

    /// Returns the pressure in the fullest cgroup. Work in progress can raise the pressure to `Tight` at most, because
    /// `Overfull` would make commands wait for defragmentation, which cannot free that memory.
    fn container_pressure(&self) -> MemoryPressure {
        let pressure = |group: CgroupMemory| {
            let with_work = CgroupMemory { fixed_bytes: group.fixed_bytes + self.work_bytes(), ..group };
            group.pressure().max(with_work.pressure().min(MemoryPressure::Tight))
        };
        self.groups().map(pressure).fold(MemoryPressure::Low, MemoryPressure::max)
    }

    /// Returns `Tight` if a snapshot is running on a nearly full machine, so that waste is reclaimed before the
    /// snapshot needs the memory.
    fn snapshot_pressure(&self) -> MemoryPressure {
        let is_tight = (1..self.resident_bytes).contains(&percent_of(self.machine_bytes, TIGHT_PERCENT));
        if is_tight && self.snapshot_bytes.is_some() { MemoryPressure::Tight } else { MemoryPressure::Low }
    }
}

#[derive(Debug)]
pub enum MemoryDecision {
    /// Return free pages to the operating system, then take another sample immediately.
    Purge,
    Plan(MemoryPlan),
}

/// The limits and actions that apply until the next sample.
#[derive(Clone, Debug, Default)]
pub struct MemoryPlan {
    /// The usage above which keys are evicted to stay within the container limit. Exceeding it never makes a command
    /// fail.
    pub ceiling_bytes: Option<u64>,
    /// Whether to log a warning that keys are being evicted because of the ceiling.
    pub warns_of_ceiling: bool,
    /// Whether the dataset exceeds `maxmemory`, excluding large values retained for a snapshot. `None` if unknown.
    pub exceeds_maxmemory: Option<bool>,
    /// Keys must be evicted, even if no command arrives.
    pub evicts_while_idle: bool,
    /// Writes pause if resident memory exceeds this limit despite eviction. That can happen when new, large values do
    /// not fit in the gaps left by small evicted keys.
    pub resident_limit_bytes: Option<u64>,
    /// Resident memory is within `resident_limit_bytes`, so paused writes can resume.
    pub resumes_writes: bool,
    /// Writes pause while the snapshot retains more than this.
    pub snapshot_limit_bytes: Option<u64>,
    pub gives_up_snapshot: bool,
    /// Replicas that lag by more than this are disconnected.
    pub lag_limit_bytes: Option<u64>,
    /// A cluster bus link is closed if its send queue exceeds this, unless `cluster-link-sendbuf-limit` is set.
    pub link_limit_bytes: Option<u64>,
    /// The pace of the defragmentation pass, or `None` if no pass should run.
    pub pass: Option<DefragPace>,
    /// Every IO thread must release its free pages, after which a background purge returns them to the operating
    /// system.
    pub purges_all_threads: bool,
    /// The time until the next sample.
    pub interval: Duration,
    /// Commands request an early sample if resident memory exceeds this threshold. A full cache rarely reaches it,
    /// because its size is stable.
    pub outdated_above_bytes: Option<u64>,
}

#[derive(Default)]
pub struct MemoryPolicy {
    /// The baseline waste (resident minus used memory) of the process without keys.
    empty_waste_bytes: u64,
    purges: PurgeSchedule,
    schedule: DefragSchedule,
    /// A defragmentation pass begins after the current purge, if enough waste remains.
    is_pass_due: bool,
    /// The value of [`CgroupMemory::used_bytes`] when the container became overfull. Updated after each defragmentation
    /// pass.
    overfull_used_bytes: Option<u64>,
    /// The most recent ceiling, excluding buffers.
    key_ceiling_bytes: u64,
    warned_at_ms: Option<i64>,
    growth_limit: GrowthLimit,
    work_limits: WorkMemoryLimiter,
}

impl MemoryPolicy {
    /// Creates a policy. `empty` is a baseline sample, taken before any keys are loaded.
    pub fn new(empty: &MemorySample) -> MemoryPolicy {
        MemoryPolicy {
            empty_waste_bytes: empty.resident_bytes.saturating_sub(empty.used_bytes),
            ..MemoryPolicy::default()
        }
    }

    pub fn decide(&mut self, sample: &MemorySample, settings: &Settings) -> MemoryDecision {
        let waste_bytes = sample.resident_bytes.saturating_sub(sample.used_bytes + self.empty_waste_bytes);
        let usage = MemoryUsage { used_bytes: sample.used_bytes, waste_bytes };
        let pressure = sample
            .container_pressure()
            .max(usage.pressure(settings.maxmemory_bytes))
            .max(sample.snapshot_pressure());
        let is_complete = sample.pass == DefragPassState::Complete;
        if self.purges.is_due_near_limit(usage, pressure, sample.is_purged)
            || is_complete && !sample.is_purged
        {
            return MemoryDecision::Purge;
        }
        // While loading, defragment only under memory pressure, because later AOF commands may reuse the free space.
        let may_begin =
            sample.pass == DefragPassState::None && !(sample.is_loading && pressure == MemoryPressure::Low);
        if may_begin && settings.activedefrag && !settings.defrag_always && !self.is_pass_due {
            self.is_pass_due = self.schedule.is_due(usage, pressure, settings, sample.now_ms);
            // Purge first, because releasing free pages may make the pass unnecessary.
            if self.is_pass_due && !sample.is_purged {
                return MemoryDecision::Purge;
            }
        }
        let is_near = settings.maxmemory_bytes > 0 && usage.resident_bytes() > settings.maxmemory_bytes / 2
            || sample.groups().any(|group| group.is_half_full());
        let growth_bytes = MIN_GROWTH_BYTES.max(sample.resident_bytes / GROWTH_FRACTION);
        let mut plan = MemoryPlan {
            interval: interval(sample, is_near, settings),
            outdated_above_bytes: is_near.then_some(sample.resident_bytes + growth_bytes),
            ..MemoryPlan::default()
        };
        if self.continues_pass(sample, may_begin, usage, pressure, settings) {
            plan.pass = Some(self.schedule.pace(usage, pressure, settings));
        }
        // Purge all threads after a pass, because some of the pages that it emptied belong to the IO threads.
        plan.purges_all_threads = self.purges.is_due(sample) || is_complete && !settings.defrag_always;
        self.plan_eviction(sample, settings, &mut plan);
        self.growth_limit.plan(sample, &mut plan);
        self.work_limits.plan(sample, settings, &mut plan);
        MemoryDecision::Plan(plan)
    }

    /// Begins or ends a defragmentation pass. Returns whether one should be running.
    fn continues_pass(
        &mut self,
        sample: &MemorySample,
        may_begin: bool,
        usage: MemoryUsage,
        pressure: MemoryPressure,
        settings: &Settings,
    ) -> bool {
        let is_due = std::mem::take(&mut self.is_pass_due);
        if !settings.activedefrag {
            self.schedule = DefragSchedule::default();
            return false;
        }
        match sample.pass {
            DefragPassState::Running => return true,
            DefragPassState::None if !is_due => return may_begin && settings.defrag_always,
            DefragPassState::None if self.schedule.begin(usage, pressure, settings) => return true,
            DefragPassState::None => {}
            // The pass has released the memory of the keys evicted so far. If the container is still overfull, more
            // must be evicted, so let the next ceiling be computed from the current usage.
            DefragPassState::Complete => self.overfull_used_bytes = None,
        }
        self.schedule.note_end(usage, sample.now_ms);
        false
    }

    fn plan_eviction(&mut self, sample: &MemorySample, settings: &Settings, plan: &mut MemoryPlan) {
        let counted_bytes = sample.counted_bytes();
        let pressure = sample.container_pressure();
        let used_bytes = sample.groups().next().map(|group| group.used_bytes);
        self.overfull_used_bytes =
            self.overfull_used_bytes.or(used_bytes).filter(|_| pressure == MemoryPressure::Overfull);
        let may_evict = sample.at_limit == MemoryLimitAction::Evict;
        let for_keys = sample
            .groups()
            .map(|group| group.ceiling_bytes(self.key_ceiling_bytes, self.overfull_used_bytes))
            .min();
        self.key_ceiling_bytes = for_keys.unwrap_or(0);
        // A lower `maxmemory` normally makes the ceiling redundant. Under pressure, keep the ceiling anyway: commands
        // can write faster than they evict for `maxmemory`, and they spend longer evicting once usage exceeds the
        // ceiling.
        plan.ceiling_bytes = for_keys.map(|bytes| bytes + sample.buffer_bytes).filter(|&bytes| {
            may_evict && (pressure > MemoryPressure::Low || !(1..=bytes).contains(&settings.maxmemory_bytes))
        });
        let exceeds_ceiling = plan.ceiling_bytes.is_some_and(|bytes| bytes <= counted_bytes);
        plan.exceeds_maxmemory = sample
            .measured_bytes
            .map(|bytes| crate::exceeds(bytes.min(counted_bytes), settings.maxmemory_bytes));
        // During a snapshot, commands may skip eviction, because an excess over `maxmemory` could be memory that the
        // snapshot retains. If a measurement shows that the excess is real, catch up in the background.
        let is_overdue = plan.exceeds_maxmemory == Some(true) && may_evict && sample.snapshot_bytes.is_some();
        plan.evicts_while_idle = exceeds_ceiling || sample.is_eviction_unfinished || is_overdue;
        if exceeds_ceiling
            && self.warned_at_ms.is_none_or(|at_ms| sample.now_ms - at_ms > WARNING_INTERVAL_MS)
        {
            self.warned_at_ms = Some(sample.now_ms);
            plan.warns_of_ceiling = true;
        }
    }
}

fn interval(sample: &MemorySample, is_near: bool, settings: &Settings) -> Duration {
    // The `memory` thread evicts only while no commands run. Once a command interrupts it, it does not resume until the
    // next sample, so sample often.
    let is_evicting = sample.is_eviction_unfinished && sample.at_limit == MemoryLimitAction::Evict;
    // Also sample often during a snapshot. Its memory can grow while writes are paused, or with the first write of a
    // burst.
    if is_evicting
        || sample.is_outgrown
        || sample.snapshot_bytes.is_some()
        || is_near && (sample.is_loading || sample.bus_bytes > MIN_GROWTH_BYTES)
        || sample.is_written && sample.container_pressure() > MemoryPressure::Low
    {
        BUSY_INTERVAL
    } else if sample.is_written && settings.defrag_always {
        // With `active-defrag-always`, each pass starts at a sample. A pass over a few keys ends almost immediately, so
        // apply the configured CPU share by scaling the sampling interval.
        (BUSY_INTERVAL * 100 / settings.defrag_cpu_max_percent).min(IDLE_INTERVAL)
    } else {
        IDLE_INTERVAL
    }
}
