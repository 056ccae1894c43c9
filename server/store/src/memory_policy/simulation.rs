//! Runs the policy against a model of a cache in a container. A seed determines the load, the snapshots and the replicas.

use super::*;
use config::ParamValues;

const MB: u64 = 1 << 20;
const LIMIT_BYTES: u64 = 400 * MB;
const EMPTY_BYTES: u64 = 2 * MB;
const TICK_MS: i64 = 10;

/// The workload for a few simulated seconds. Amounts are in bytes per tick.
#[derive(Clone, Copy, Debug)]
struct WorkloadPhase {
    written: u64,
    /// The percentage of evicted memory that stays resident because it shares pages with live keys.
    gaps_percent: u64,
    /// How fast a snapshot is written, if one begins.
    saved: Option<u64>,
    /// How fast the replica reads the log.
    replicated: u64,
}

impl WorkloadPhase {
    fn draw(rng: &mut fastrand::Rng) -> WorkloadPhase {
        let speed = |rng: &mut fastrand::Rng| [0, MB / 10, MB, 4 * MB][rng.usize(..4)];
        WorkloadPhase {
            written: [0, MB / 50, MB / 2, 2 * MB][rng.usize(..4)],
            gaps_percent: [0, 0, 10][rng.usize(..3)],
            saved: rng.bool().then(|| speed(rng)),
            replicated: speed(rng),
        }
    }
}

#[derive(Debug)]
struct SimulatedSnapshot {
    kept_bytes: u64,
    unsaved_bytes: u64,
    speed: u64,
}

#[derive(Default, Debug)]
struct SimulatedNode {
    now_ms: i64,
    key_bytes: u64,
    /// Memory in free pages, which can be returned to the operating system.
    free_bytes: u64,
    /// Free memory in partly used pages, which only defragmentation can release.
    gap_bytes: u64,
    lag_bytes: u64,
    snapshot: Option<SimulatedSnapshot>,
    /// The size of the keys that the running defragmentation pass has not visited.
    unvisited_bytes: Option<u64>,
    is_written: bool,
    waited_ms: i64,
    plan: MemoryPlan,
}

impl SimulatedNode {
    fn sample(&self, is_purged: bool) -> MemorySample {
        let snapshot_bytes = self.snapshot.as_ref().map(|snapshot| snapshot.kept_bytes);
        let used_bytes = self.key_bytes + self.lag_bytes + snapshot_bytes.unwrap_or(0);
        MemorySample {
            now_ms: self.now_ms,
            used_bytes,
            resident_bytes: EMPTY_BYTES + used_bytes + self.free_bytes + self.gap_bytes,
            limits: vec![CgroupLimit { bytes: LIMIT_BYTES, foreign_bytes: 0 }],
            lag_bytes: self.lag_bytes,
            snapshot_bytes,
            pass: match self.unvisited_bytes {
                None => DefragPassState::None,
                Some(0) => DefragPassState::Complete,
                Some(_) => DefragPassState::Running,
            },
            is_written: self.is_written,
            is_purged,
            at_limit: MemoryLimitAction::Evict,
            ..MemorySample::default()
        }
    }

    fn allocate(&mut self, bytes: u64) {
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
    }

    /// Runs the commands of a tick, unless they must wait for the snapshot.
    fn write(&mut self, phase: WorkloadPhase, settings: &Settings) {
        let kept_bytes = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.kept_bytes);
        let must_wait = self.plan.snapshot_limit_bytes.is_some_and(|bytes| kept_bytes > bytes);
        self.waited_ms = if must_wait { self.waited_ms + TICK_MS } else { 0 };
        self.is_written = !must_wait && phase.written > 0;
        let written = if self.is_written { phase.written } else { 0 };
        let maxmemory = Some(settings.maxmemory_bytes).filter(|&bytes| bytes > 0);
        let limit_bytes = maxmemory.into_iter().chain(self.plan.ceiling_bytes).min().unwrap_or(u64::MAX);
        let evicted = (self.key_bytes + written).saturating_sub(limit_bytes);
        let kept = self.snapshot.as_mut().map_or(0, |snapshot| {
            let kept = evicted.min(snapshot.unsaved_bytes);
            snapshot.unsaved_bytes -= kept;
            snapshot.kept_bytes += kept;
            kept
        });
        let gaps = (evicted - kept) * phase.gaps_percent / 100;
        self.gap_bytes += gaps;
        self.free_bytes += evicted - kept - gaps;
        self.key_bytes = self.key_bytes + written - evicted;
        self.lag_bytes += written;
        self.allocate(2 * written);
    }

    /// Advances the snapshot, replication and defragmentation by one tick.
    fn work(&mut self, phase: WorkloadPhase) {
        let replicated = self.lag_bytes.min(phase.replicated);
        self.lag_bytes -= replicated;
        self.free_bytes += replicated;
        if let Some(snapshot) = &mut self.snapshot {
            let drained = snapshot.kept_bytes.min(snapshot.speed);
            snapshot.kept_bytes -= drained;
            snapshot.unsaved_bytes = snapshot.unsaved_bytes.saturating_sub(snapshot.speed - drained);
            self.free_bytes += drained;
        }
        self.snapshot.take_if(|snapshot| snapshot.kept_bytes + snapshot.unsaved_bytes == 0);
        if let (Some(bytes), Some(pace)) = (&mut self.unvisited_bytes, self.plan.pass) {
            *bytes = bytes.saturating_sub(u64::from(pace.cpu_percent) * MB / 10);
            if *bytes == 0 {
                self.free_bytes += std::mem::take(&mut self.gap_bytes);
            }
        }
    }

    fn follow(&mut self, policy: &mut MemoryPolicy, settings: &Settings) {
        self.plan = match policy.decide(&self.sample(false), settings) {
            MemoryDecision::Plan(plan) => plan,
            MemoryDecision::Purge => {
                self.free_bytes = 0;
                let MemoryDecision::Plan(plan) = policy.decide(&self.sample(true), settings) else {
                    panic!("a purge follows a purge: {self:?}")
                };
                plan
            }
        };
        if let Some(snapshot) = self.snapshot.take_if(|_| self.plan.gives_up_snapshot) {
            let is_critical =
                self.sample(false).resident_bytes + snapshot.kept_bytes > LIMIT_BYTES / 100 * 97;
            assert!(
                snapshot.speed < MB || is_critical,
                "a fast snapshot is given up: {snapshot:?} of {self:?}"
            );
            self.free_bytes += snapshot.kept_bytes;
        }
        if self.plan.lag_limit_bytes.is_some() {
            self.free_bytes += std::mem::take(&mut self.lag_bytes);
        }
        if self.plan.purges_all_threads {
            self.free_bytes = 0;
        }
        self.unvisited_bytes = self.plan.pass.map(|_| self.unvisited_bytes.unwrap_or(self.key_bytes));
    }
}

/// Runs one simulation. Returns the number of ticks with each of these events: writes paused, snapshot aborted, replica
/// disconnected, defragmentation running.
fn run(seed: u64) -> [usize; 4] {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut settings = Settings::from_values(&ParamValues::default());
    settings.maxmemory_bytes = LIMIT_BYTES / 100 * [0, 50, 75][rng.usize(..3)];
    let (mut node, mut seen, mut has_had_gaps) = (SimulatedNode::default(), [0; 4], false);
    let mut policy = MemoryPolicy::new(&node.sample(false));
    let mut sample_at_ms = 0;
    for _ in 0..12 {
        let phase = WorkloadPhase::draw(&mut rng);
        has_had_gaps |= phase.gaps_percent > 0;
        if let Some(speed) = phase.saved.filter(|_| node.snapshot.is_none()) {
            node.snapshot = Some(SimulatedSnapshot { kept_bytes: 0, unsaved_bytes: node.key_bytes, speed });
        }
        for _ in 0..rng.usize(50..500) {
            let before_bytes = node.key_bytes;
            node.now_ms += TICK_MS;
            let resident_bytes = node.sample(false).resident_bytes;
            if node.now_ms >= sample_at_ms
                || node.unvisited_bytes == Some(0)
                || node.plan.outdated_above_bytes.is_some_and(|bytes| resident_bytes > bytes)
            {
                node.follow(&mut policy, &settings);
                sample_at_ms = node.now_ms + node.plan.interval.as_millis() as i64;
            }
            node.write(phase, &settings);
            node.work(phase);
            let context = || format!("seed {seed}: {phase:?} {node:?}");
            assert!(node.sample(false).resident_bytes < LIMIT_BYTES, "killed: {}", context());
            assert!(node.waited_ms <= 2100, "writes wait too long: {}", context());
            assert!(has_had_gaps || node.key_bytes + MB >= before_bytes, "evicted for work: {}", context());
            let plan = &node.plan;
            let events = [
                node.waited_ms > 0,
                plan.gives_up_snapshot,
                plan.lag_limit_bytes.is_some(),
                plan.pass.is_some(),
            ];
            seen.iter_mut().zip(events).for_each(|(count, has_happened)| *count += usize::from(has_happened));
        }
    }
    seen
}

#[test]
fn a_cache_stays_inside_its_container_and_loses_no_keys_to_work_in_progress() {
    let runs: Vec<_> = (0..300).map(run).collect();
    assert!((0..4).all(|event| runs.iter().any(|seen| seen[event] > 0)), "each kind of decision occurs");
}

#[test]
fn the_snapshot_of_a_replica_is_given_up_at_once_and_then_holds_no_writes() {
    let mut settings = Settings::from_values(&ParamValues::default());
    settings.snapshot_buffer_limit_bytes = 10 * MB;
    let plan = |sample: &MemorySample| match MemoryPolicy::new(sample).decide(sample, &settings) {
        MemoryDecision::Plan(plan) => (plan.snapshot_limit_bytes, plan.gives_up_snapshot),
        MemoryDecision::Purge => panic!("there is no waste"),
    };
    let full = MemorySample {
        snapshot_bytes: Some(11 * MB),
        at_limit: MemoryLimitAction::Evict,
        ..MemorySample::default()
    };
    assert_eq!(plan(&full), (Some(10 * MB), false));
    assert_eq!(plan(&MemorySample { is_replica: true, ..full.clone() }), (Some(10 * MB), true));
    assert_eq!(plan(&MemorySample { is_snapshot_given_up: true, ..full }), (None, false));
}

#[test]
fn writes_wait_only_briefly_for_a_tool_that_does_not_read() {
    let mut settings = Settings::from_values(&ParamValues::default());
    settings.snapshot_buffer_limit_bytes = 10 * MB;
    let given_up_at_ms = |is_snapshot_for_tools| {
        let full =
            MemorySample { snapshot_bytes: Some(11 * MB), is_snapshot_for_tools, ..MemorySample::default() };
        let (mut limits, mut plan) = (WorkMemoryLimiter::default(), MemoryPlan::default());
        (0..5000).find(|&now_ms| {
            limits.plan(&MemorySample { now_ms, ..full.clone() }, &settings, &mut plan);
            plan.gives_up_snapshot
        })
    };
    assert_eq!([true, false].map(given_up_at_ms), [Some(800), Some(2000)]);
}

#[test]
fn a_snapshot_that_shrinks_is_not_given_up_if_its_memory_stays_resident() {
    let (settings, mut limits) =
        (Settings::from_values(&ParamValues::default()), WorkMemoryLimiter::default());
    let mut sample = MemorySample {
        machine_bytes: 1000 * MB,
        resident_bytes: 945 * MB,
        at_limit: MemoryLimitAction::Evict,
        ..MemorySample::default()
    };
    for snapshot_mb in (100..200).rev() {
        let mut plan = MemoryPlan::default();
        (sample.now_ms, sample.snapshot_bytes) = (sample.now_ms + 100, Some(snapshot_mb * MB));
        limits.plan(&sample, &settings, &mut plan);
        assert!(!plan.gives_up_snapshot, "{snapshot_mb}");
    }
}

#[test]
fn a_link_of_the_bus_may_use_the_room_that_the_keys_leave() {
    let settings = Settings::from_values(&ParamValues::default());
    let link_limit = |key_mb: u64, bus_mb: u64| {
        let (used_bytes, bus_bytes) = ((key_mb + bus_mb) * MB, bus_mb * MB);
        let sample = MemorySample {
            machine_bytes: 1000 * MB,
            used_bytes,
            resident_bytes: used_bytes,
            bus_bytes,
            at_limit: MemoryLimitAction::Evict,
            ..MemorySample::default()
        };
        let MemoryDecision::Plan(plan) = MemoryPolicy::new(&sample).decide(&sample, &settings) else {
            panic!("there is no waste")
        };
        plan.link_limit_bytes.map(|bytes| bytes / MB)
    };
    assert_eq!([link_limit(100, 800), link_limit(100, 850), link_limit(950, 10)], [None, Some(10), None]);
}
