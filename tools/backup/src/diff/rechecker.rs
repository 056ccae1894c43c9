//! Rechecks keys that differ between the two sides, because they may have changed during the scan.

use super::args::DiffArgs;
use super::progress::DiffProgress;
use super::report::{DiffReport, NAMES};
use super::side::{DiffSide, clocks};
use crate::timeout::{sleep, unix_ms};
use common::Error;
use common::clock::{POLL_MS, Stopwatch};
use common::table::plural;
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{ComparisonVerdict, MismatchedKey, RecheckEffort, SuspectKey, TtlTolerance};

/// The maximum number of keys rechecked in one batch.
const SUSPECTS_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 8 << 20;
/// After this many keys have failed their recheck, the remaining rechecks are limited to `QUICK_MS`, so that comparing
/// very different datasets does not take too long.
const THOROUGH_MAX: u64 = 1000;
const QUICK_MS: u64 = 200;
/// The batch size for hot (frequently changing) keys. It is small to minimize the time between reads of a key.
const HOT_KEYS_MAX: usize = 32;
/// How long one batch waits for a lagging replica before the next batch is tried.
const LAG_MS_MAX: u64 = 2000;
const PAUSE_MS_MAX: u64 = 1000;

pub(super) struct MismatchRechecker<'j> {
    pub sides: &'j mut [DiffSide; 2],
    pub report: &'j mut DiffReport,
    /// The database to compare on each side, or `None` for all databases.
    pub databases: Option<[u64; 2]>,
    pub args: &'j DiffArgs,
    pub progress: &'j DiffProgress,
}

/// The mismatched keys that are waiting to be rechecked.
pub(super) struct RecheckQueue {
    slots: [SlotSet; 2],
    suspects: Vec<SuspectKey>,
    name_bytes: usize,
    unequal: u64,
    watch: Stopwatch,
}

impl RecheckQueue {
    fn stage(&self) -> RecheckEffort {
        if self.unequal < THOROUGH_MAX { RecheckEffort::Thorough } else { RecheckEffort::Quick }
    }
}

impl MismatchRechecker<'_> {
    pub(super) fn queue(&self) -> RecheckQueue {
        let slots = self.sides.each_ref().map(DiffSide::slots);
        RecheckQueue { slots, suspects: Vec::new(), name_bytes: 0, unequal: 0, watch: Stopwatch::start() }
    }

    fn rules(&self, key: &[u8], unix_ms: i64) -> TtlTolerance {
        TtlTolerance {
            now_ms: clocks(self.sides, Slot::of(key), unix_ms),
            tolerance_ms: self.args.ttl_tolerance,
        }
    }

    pub(super) fn add(
        &mut self,
        queue: &mut RecheckQueue,
        MismatchedKey { db, key, sides }: MismatchedKey<'_>,
    ) -> Result<(), Error> {
        let slot = Slot::of(key);
        if let Some(side) = queue.slots.iter().position(|slots| !slots.contains(slot)) {
            let verdict = ComparisonVerdict::Unknown(format!(
                "{} does not have the slot. Use --slots to exclude it",
                NAMES[side]
            ));
            self.report.add_key(db, key, verdict, [None; 2]);
            return Ok(());
        }
        let is_file = self.sides.each_ref().map(|side| side.servers().is_none());
        queue.suspects.push(SuspectKey::new(db, key.to_vec(), sides, is_file));
        queue.name_bytes += key.len();
        if queue.suspects.len() >= SUSPECTS_MAX || queue.name_bytes >= NAME_BYTES_MAX {
            // The queue is full, so make room, but resolve only half of it. Constantly changing keys are the hardest to
            // resolve. This lets them stay queued until all keys have been added, when fewer remain and each can be
            // reread at shorter intervals.
            self.decide(queue, queue.suspects.len() / 2)?;
        }
        Ok(())
    }

    /// Rechecks the queued keys until at most `left` of them remain undecided.
    ///
    /// Large keys are rechecked last, with a separate time limit, so that they do not starve the small keys. Large keys
    /// that keep changing are read one at a time.
    pub(super) fn decide(&mut self, queue: &mut RecheckQueue, left: usize) -> Result<(), Error> {
        let mut all = std::mem::take(&mut queue.suspects);
        self.step(&mut all, queue, queue.stage())?;
        let (mut large, mut small): (Vec<_>, Vec<_>) = all.into_iter().partition(|suspect| suspect.is_large);
        self.recheck(&mut small, queue, left.saturating_sub(large.len()), HOT_KEYS_MAX)?;
        self.recheck(&mut large, queue, left - small.len(), 1)?;
        queue.suspects.extend(small.into_iter().chain(large));
        queue.name_bytes = queue.suspects.iter().map(|suspect| suspect.key.len()).sum();
        Ok(())
    }

    /// Rereads `suspects` in rounds until at most `left` remain undecided. Hot keys are read in batches of
    /// `group_size`.
    fn recheck(
        &mut self,
        suspects: &mut Vec<SuspectKey>,
        queue: &mut RecheckQueue,
        left: usize,
        group_size: usize,
    ) -> Result<(), Error> {
        if suspects.len() <= left {
            return Ok(());
        }
        let began = Stopwatch::start();
        let limit_ms = u64::from(self.args.recheck) * 1000;
        let early = queue.stage();
        let limit_ms = if early == RecheckEffort::Quick { limit_ms.min(QUICK_MS) } else { limit_ms };
        for round in 1.. {
            let keys = suspects.len();
            let differences = self.report.differences();
            self.progress
                .line(|| format!("Rechecking {}. Differences so far: {differences}.", plural(keys, "key")));
            let stage =
                if round >= 2 && began.elapsed_ms() >= limit_ms { RecheckEffort::Last } else { early };
            let (mut hot, mut calm): (Vec<_>, Vec<_>) = suspects.drain(..).partition(SuspectKey::is_hot);
            let watch = Stopwatch::start();
            self.step(&mut calm, queue, stage)?;
            suspects.append(&mut calm);
            let least_pause_ms = if hot.is_empty() { POLL_MS } else { 0 };
            while !hot.is_empty() {
                let mut few = hot.split_off(hot.len().saturating_sub(group_size));
                let wait_ms = limit_ms.saturating_sub(began.elapsed_ms()).min(LAG_MS_MAX);
                self.follow(&mut few, queue, stage, wait_ms)?;
                suspects.append(&mut few);
            }
            if suspects.len() <= left {
                break;
            }
            // Sleep as long as the round took, so that slow rounds (such as for large values) use only half of the
            // nodes' time.
            sleep(watch.elapsed_ms().clamp(least_pause_ms, PAUSE_MS_MAX));
        }
        Ok(())
    }

    /// Rereads a batch of hot keys in quick succession, at least twice. If one side replicates the other, continues
    /// until the replica reaches the replication offset at which the master was read, or `wait_ms` elapses.
    fn follow(
        &mut self,
        few: &mut Vec<SuspectKey>,
        queue: &mut RecheckQueue,
        stage: RecheckEffort,
        wait_ms: u64,
    ) -> Result<(), Error> {
        let watch = Stopwatch::start();
        few.iter_mut().for_each(SuspectKey::begin_anew);
        for steps in 1.. {
            self.step(few, queue, stage)?;
            if steps >= 2 && (watch.elapsed_ms() >= wait_ms || !few.iter().any(SuspectKey::waits_for_replica))
            {
                break;
            }
        }
        Ok(())
    }

    /// Rereads `suspects` once, and moves each key that now has a verdict into the report.
    fn step(
        &mut self,
        suspects: &mut Vec<SuspectKey>,
        queue: &mut RecheckQueue,
        stage: RecheckEffort,
    ) -> Result<(), Error> {
        for number in [0, 1] {
            let DiffSide::Servers(servers) = &mut self.sides[number] else { continue };
            let mut wanted = Vec::from_iter(suspects.iter_mut().filter(|suspect| suspect.wants(number)));
            let db = self.databases.map(|databases| databases[number]);
            let keys =
                Vec::from_iter(wanted.iter().map(|suspect| (db.unwrap_or(suspect.db), &suspect.key[..])));
            let readings = servers.read_keys(&keys)?;
            let at_ms = queue.watch.elapsed_ms();
            for (suspect, reading) in wanted.iter_mut().zip(readings) {
                let now_ms = self.rules(&suspect.key, unix_ms()).now_ms[number];
                suspect.note(number, reading, at_ms, now_ms);
            }
        }
        let unix_ms = unix_ms();
        suspects.retain_mut(|suspect| {
            let rules = self.rules(&suspect.key, unix_ms);
            let Some(verdict) = suspect.decide(&rules, stage) else { return true };
            queue.unequal +=
                u64::from(matches!(verdict, ComparisonVerdict::Different(_)) || stage == RecheckEffort::Last);
            let db = self.databases.map_or(suspect.db, |[of_a, _]| of_a);
            self.report.add_key(db, &suspect.key, verdict, [suspect.summary(0), suspect.summary(1)]);
            false
        });
        Ok(())
    }
}
