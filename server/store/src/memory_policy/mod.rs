//! The policy for memory, without IO: a [`Sample`] of all figures goes in, and a [`Decision`] comes out. Only the `memory`
//! thread calls it, and carries the decision out.
//!
//! | kind of memory | examples | at its limit |
//! |---|---|---|
//! | data | keys and values | eviction, or OOM |
//! | clients | query and reply buffers, scripts | counts for `maxmemory`, as in Redis |
//! | work in progress | what a snapshot keeps, the log for lagging replicas, the queues of the bus | writes wait, or the work is given up |
//! | waste | free memory in resident pages | a purge, or a pass of defragmentation |

mod ceiling;
mod passes;
mod growth;
mod purges;
mod work;
#[cfg(test)]
mod simulation;

pub use passes::{Help, Pace, URGENT_PERCENT};

use crate::AtLimit;
use ceiling::{GroupMemory, Pressure, TIGHT_PERCENT, percent_of};
use config::Settings;
use growth::GrowthLimit;
use passes::{Schedule, Usage};
use purges::Purges;
use std::time::Duration;
use work::WorkLimits;

/// The time between two samples while memory is tight, or can grow without commands. A client can write 10 MB in it.
pub const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Near a limit, another sample is due when the process has grown by this fraction, and by at least so many bytes.
const GROWTH_FRACTION: u64 = 128;
const MIN_GROWTH_BYTES: u64 = 1 << 20;
const WARNING_INTERVAL_MS: i64 = 3_600_000;

/// A control group with a limit.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub bytes: u64,
    /// The occupied memory that is not this process's.
    pub foreign_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PassState {
    #[default]
    None,
    Running,
    Complete,
}

/// The memory of the node at one moment.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub now_ms: i64,
    pub used_bytes: u64,
    /// Without the program's code.
    pub resident_bytes: u64,
    /// 0 if it is unknown.
    pub machine_bytes: u64,
    pub limits: Vec<Limit>,
    /// The memory of clients, scripts and the replication backlog.
    pub buffer_bytes: u64,
    /// Messages for clients, garbage, Lua, and a backlog that is only offered. They do not count for `maxmemory`.
    pub queued_bytes: u64,
    /// The queues of the cluster bus.
    pub bus_bytes: u64,
    /// The part of the write log that only lagging readers need.
    pub lag_bytes: u64,
    /// What only the running snapshot needs. `None` if there is none.
    pub snapshot_bytes: Option<u64>,
    /// The memory that counted for `maxmemory` when the snapshot was measured. `None` without a new measurement.
    pub measured_bytes: Option<u64>,
    /// The snapshot has freed its queue, and ends when its thread has stopped waiting.
    pub is_snapshot_given_up: bool,
    /// The snapshot is streamed to tools such as `balas backup`, and to no replica.
    pub is_snapshot_for_tools: bool,
    pub pass: PassState,
    /// The dataset has changed since the last sample that led to a plan.
    pub is_written: bool,
    pub is_loading: bool,
    pub is_replica: bool,
    pub at_limit: AtLimit,
    /// `maxmemory` was lowered, or the time of a command was not enough to evict.
    pub is_eviction_unfinished: bool,
    /// Writes wait, because a command has found the process beyond [`Plan::resident_limit_bytes`].
    pub is_outgrown: bool,
    /// This sample follows [`Decision::Purge`].
    pub is_purged: bool,
    /// The purge of [`Plan::purges_all_threads`] has not ended.
    pub is_purging: bool,
}

impl Sample {
    /// Returns the work in progress that the policy limits.
    fn work_bytes(&self) -> u64 {
        self.lag_bytes + self.bus_bytes + self.snapshot_bytes.unwrap_or(0)
    }

    /// Returns the memory that counts for `maxmemory`.
    fn counted_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.work_bytes() + self.queued_bytes)
    }

    /// Returns the memory in a group, as if there were no work in progress.
    fn group(&self, limit: Limit) -> GroupMemory {
        let used_bytes = self.used_bytes.saturating_sub(self.work_bytes());
        let resident_bytes = self.resident_bytes.saturating_sub(self.work_bytes());
        let buffer_bytes = (self.buffer_bytes + self.queued_bytes).min(used_bytes);
        // A buffer takes no physical memory before it is filled.
        let filled_bytes = buffer_bytes.saturating_sub(used_bytes.saturating_sub(resident_bytes));
        GroupMemory {
            limit_bytes: limit.bytes,
            fixed_bytes: limit.foreign_bytes + filled_bytes,
            used_bytes: used_bytes - buffer_bytes,
            resident_bytes: resident_bytes.saturating_sub(filled_bytes),
        }
    }

    fn groups(&self) -> impl Iterator<Item = GroupMemory> {
        self.limits.iter().map(|&limit| self.group(limit))
    }

    /// Returns the pressure in the fullest group. Work in progress can make it tight, but commands wait only for the keys.
    fn container_pressure(&self) -> Pressure {
        let pressure = |group: GroupMemory| {
            let with_work = GroupMemory { fixed_bytes: group.fixed_bytes + self.work_bytes(), ..group };
            group.pressure().max(with_work.pressure().min(Pressure::Tight))
        };
        self.groups().map(pressure).fold(Pressure::Low, Pressure::max)
    }

    /// Tight if waste takes room that a snapshot may need in the machine.
    fn snapshot_pressure(&self) -> Pressure {
        let is_tight = (1..self.resident_bytes).contains(&percent_of(self.machine_bytes, TIGHT_PERCENT));
        if is_tight && self.snapshot_bytes.is_some() { Pressure::Tight } else { Pressure::Low }
    }
}

#[derive(Debug)]
pub enum Decision {
    /// Return the free pages to the system, and take another sample at once.
    Purge,
    Plan(Plan),
}

/// What holds until the next sample.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Keys are evicted while more than this counts for `maxmemory`, to stay inside the container. No command is refused for it.
    pub ceiling_bytes: Option<u64>,
    /// The log must say that keys are evicted for the ceiling.
    pub warns_of_ceiling: bool,
    /// The dataset is beyond `maxmemory`, even without what the snapshot keeps of large values. `None` if this is not known.
    pub exceeds_maxmemory: Option<bool>,
    /// Keys must be evicted, even if no command arrives.
    pub evicts_while_idle: bool,
    /// Writes wait if the process grows beyond this although they evict. Small keys leave gaps into which no large one fits.
    pub resident_limit_bytes: Option<u64>,
    /// The process is within that limit.
    pub resumes_writes: bool,
    /// Writes wait while the snapshot keeps more.
    pub snapshot_limit_bytes: Option<u64>,
    pub gives_up_snapshot: bool,
    /// Replicas that lag by more are disconnected.
    pub lag_limit_bytes: Option<u64>,
    /// A link of the cluster bus is closed if its unsent messages are larger, unless `cluster-link-sendbuf-limit` is set.
    pub link_limit_bytes: Option<u64>,
    /// `None` if no pass of defragmentation runs.
    pub pass: Option<Pace>,
    /// All threads must give their free pages back, and a purge in the background follows.
    pub purges_all_threads: bool,
    /// The time until the next sample.
    pub interval: Duration,
    /// Commands ask for it sooner if the resident memory exceeds this. In a full cache, it usually stays the same.
    pub outdated_above_bytes: Option<u64>,
}

#[derive(Default)]
pub struct Policy {
    /// The physical memory beyond the used memory in the empty process.
    empty_waste_bytes: u64,
    purges: Purges,
    schedule: Schedule,
    /// A pass begins after the present purge, if enough waste is left.
    is_pass_due: bool,
    /// [`GroupMemory::used_bytes`] when the container became overfull, or when a pass has ended since.
    overfull_used_bytes: Option<u64>,
    /// The last ceiling, without buffers.
    key_ceiling_bytes: u64,
    warned_at_ms: Option<i64>,
    growth_limit: GrowthLimit,
    work_limits: WorkLimits,
}

impl Policy {
    /// `empty` is a sample of the process before it has keys.
    pub fn new(empty: &Sample) -> Policy {
        Policy {
            empty_waste_bytes: empty.resident_bytes.saturating_sub(empty.used_bytes),
            ..Policy::default()
        }
    }

    pub fn decide(&mut self, sample: &Sample, settings: &Settings) -> Decision {
        let waste_bytes = sample.resident_bytes.saturating_sub(sample.used_bytes + self.empty_waste_bytes);
        let usage = Usage { used_bytes: sample.used_bytes, waste_bytes };
        let pressure = sample
            .container_pressure()
            .max(usage.pressure(settings.maxmemory_bytes))
            .max(sample.snapshot_pressure());
        let is_complete = sample.pass == PassState::Complete;
        if self.purges.is_due_near_limit(usage, pressure, sample.is_purged)
            || is_complete && !sample.is_purged
        {
            return Decision::Purge;
        }
        // Later commands of the AOF may fill the gaps, so only a limit is a reason to delay the load.
        let may_begin = sample.pass == PassState::None && !(sample.is_loading && pressure == Pressure::Low);
        if may_begin && settings.activedefrag && !settings.defrag_always && !self.is_pass_due {
            self.is_pass_due = self.schedule.is_due(usage, pressure, settings, sample.now_ms);
            // Free pages need no pass.
            if self.is_pass_due && !sample.is_purged {
                return Decision::Purge;
            }
        }
        let is_near = settings.maxmemory_bytes > 0 && usage.resident_bytes() > settings.maxmemory_bytes / 2
            || sample.groups().any(|group| group.is_half_full());
        let growth_bytes = MIN_GROWTH_BYTES.max(sample.resident_bytes / GROWTH_FRACTION);
        let mut plan = Plan {
            interval: interval(sample, is_near, settings),
            outdated_above_bytes: is_near.then_some(sample.resident_bytes + growth_bytes),
            ..Plan::default()
        };
        if self.continues_pass(sample, may_begin, usage, pressure, settings) {
            plan.pass = Some(self.schedule.pace(usage, pressure, settings));
        }
        // Some of the pages that a pass has emptied belong to the IO threads.
        plan.purges_all_threads = self.purges.is_due(sample) || is_complete && !settings.defrag_always;
        self.plan_eviction(sample, settings, &mut plan);
        self.growth_limit.plan(sample, &mut plan);
        self.work_limits.plan(sample, settings, &mut plan);
        Decision::Plan(plan)
    }

    /// Begins or ends a pass. Returns whether one runs.
    fn continues_pass(
        &mut self,
        sample: &Sample,
        may_begin: bool,
        usage: Usage,
        pressure: Pressure,
        settings: &Settings,
    ) -> bool {
        let is_due = std::mem::take(&mut self.is_pass_due);
        if !settings.activedefrag {
            self.schedule = Schedule::default();
            return false;
        }
        match sample.pass {
            PassState::Running => return true,
            PassState::None if !is_due => return may_begin && settings.defrag_always,
            PassState::None if self.schedule.begin(usage, pressure, settings) => return true,
            PassState::None => {}
            // If the container is still too full, more must be evicted.
            PassState::Complete => self.overfull_used_bytes = None,
        }
        self.schedule.note_end(usage, sample.now_ms);
        false
    }

    fn plan_eviction(&mut self, sample: &Sample, settings: &Settings, plan: &mut Plan) {
        let (counted_bytes, pressure) = (sample.counted_bytes(), sample.container_pressure());
        let used_bytes = sample.groups().next().map(|group| group.used_bytes);
        self.overfull_used_bytes =
            self.overfull_used_bytes.or(used_bytes).filter(|_| pressure == Pressure::Overfull);
        let may_evict = sample.at_limit == AtLimit::Evict;
        let for_keys = sample
            .groups()
            .map(|group| group.ceiling_bytes(self.key_ceiling_bytes, self.overfull_used_bytes))
            .min();
        self.key_ceiling_bytes = for_keys.unwrap_or(0);
        // Used memory exceeds `maxmemory` if commands evict less than they write.
        plan.ceiling_bytes = for_keys.map(|bytes| bytes + sample.buffer_bytes).filter(|&bytes| {
            may_evict && (pressure > Pressure::Low || !(1..=bytes).contains(&settings.maxmemory_bytes))
        });
        let exceeds_ceiling = plan.ceiling_bytes.is_some_and(|bytes| bytes <= counted_bytes);
        plan.exceeds_maxmemory = sample
            .measured_bytes
            .map(|bytes| crate::exceeds(bytes.min(counted_bytes), settings.maxmemory_bytes));
        // Commands may have attributed the excess to the snapshot, and evicted nothing for it.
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

fn interval(sample: &Sample, is_near: bool, settings: &Settings) -> Duration {
    // Each command interrupts the eviction of the `memory` thread until the next sample.
    let is_evicting = sample.is_eviction_unfinished && sample.at_limit == AtLimit::Evict;
    // A snapshot can grow while writes wait for it, or with the first write of a burst.
    if is_evicting
        || sample.is_outgrown
        || sample.snapshot_bytes.is_some()
        || is_near && (sample.is_loading || sample.bus_bytes > MIN_GROWTH_BYTES)
        || sample.is_written && sample.container_pressure() > Pressure::Low
    {
        BUSY_INTERVAL
    } else if sample.is_written && settings.defrag_always {
        // Passes over few keys are short, so the share determines how often they begin.
        (BUSY_INTERVAL * 100 / settings.defrag_cpu_max_percent).min(IDLE_INTERVAL)
    } else {
        IDLE_INTERVAL
    }
}
