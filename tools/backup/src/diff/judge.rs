//! Finds a verdict for each key that is not identical on both sides. It reads such a key again, because it may have changed.

use super::args::Args;
use super::progress::Progress;
use super::report::{NAMES, Report};
use super::side::{Side, clocks};
use crate::patience::{sleep, unix_ms};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{Mismatch, Rules, Stage, Suspect, Verdict};
use survey::Error;
use survey::clock::{POLL_MS, Stopwatch};

/// So many keys are rechecked together.
const SUSPECTS_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 8 << 20;
/// After so many rechecks that have found no equality, the further keys get little time.
const THOROUGH_MAX: u64 = 1000;
const QUICK_MS: u64 = 200;
const PAUSE_MS_MAX: u64 = 1000;

pub(super) struct Judge<'j> {
    pub sides: &'j mut [Side; 2],
    pub report: &'j mut Report,
    /// The only database of each side.
    pub databases: Option<[u64; 2]>,
    pub args: &'j Args,
    pub progress: &'j Progress,
}

/// The keys that wait for a verdict.
pub(super) struct Queue {
    slots: [SlotSet; 2],
    suspects: Vec<Suspect>,
    name_bytes: usize,
    unequal: u64,
    watch: Stopwatch,
}

impl Judge<'_> {
    pub(super) fn queue(&self) -> Queue {
        let slots = self.sides.each_ref().map(Side::slots);
        Queue { slots, suspects: Vec::new(), name_bytes: 0, unequal: 0, watch: Stopwatch::start() }
    }

    fn rules(&self, key: &[u8], unix_ms: i64) -> Rules {
        Rules { now_ms: clocks(self.sides, Slot::of(key), unix_ms), tolerance_ms: self.args.ttl_tolerance }
    }

    pub(super) fn add(
        &mut self,
        queue: &mut Queue,
        Mismatch { db, key, sides }: Mismatch<'_>,
    ) -> Result<(), Error> {
        let slot = Slot::of(key);
        if let Some(side) = queue.slots.iter().position(|slots| !slots.contains(slot)) {
            let verdict = Verdict::Unknown(format!("{} lacks the slot. --slots leaves it out", NAMES[side]));
            self.report.add_key(db, key, verdict, [None; 2]);
            return Ok(());
        }
        let [a, b] = sides;
        let saved = [(&self.sides[0], a), (&self.sides[1], b)]
            .map(|(side, key)| side.servers().is_none().then_some(key));
        queue.suspects.push(Suspect::new(db, key.to_vec(), saved));
        queue.name_bytes += key.len();
        if queue.suspects.len() >= SUSPECTS_MAX || queue.name_bytes >= NAME_BYTES_MAX {
            // Keys that change all the time stay until the end, when rounds are short.
            self.decide(queue, queue.suspects.len() / 2)?;
        }
        Ok(())
    }

    /// Rechecks the keys until at most `left` lack a verdict.
    pub(super) fn decide(&mut self, queue: &mut Queue, left: usize) -> Result<(), Error> {
        let began = Stopwatch::start();
        let limit_ms = u64::from(self.args.recheck) * 1000;
        let (early, limit_ms) = match queue.unequal {
            ..THOROUGH_MAX => (Stage::Thorough, limit_ms),
            _ => (Stage::Quick, limit_ms.min(QUICK_MS)),
        };
        for round in 1.. {
            self.progress.line(|| {
                format!(
                    "Rechecking {} keys. Differences so far: {}.",
                    queue.suspects.len(),
                    self.report.differences()
                )
            });
            let watch = Stopwatch::start();
            self.read(queue)?;
            let stage = if round >= 3 && began.elapsed_ms() >= limit_ms { Stage::Last } else { early };
            self.remove_decided(queue, stage);
            if queue.suspects.len() <= left {
                break;
            }
            // A hot key needs many attempts. Slow rounds, as for large values, leave the nodes half of the time.
            let is_urgent = round == 1 || queue.suspects.iter().any(Suspect::is_hot);
            let pause_ms = if is_urgent { watch.elapsed_ms() } else { watch.elapsed_ms().max(POLL_MS) };
            sleep(if round == 1 { 0 } else { pause_ms.min(PAUSE_MS_MAX) });
        }
        queue.name_bytes = queue.suspects.iter().map(|suspect| suspect.key.len()).sum();
        Ok(())
    }

    fn read(&mut self, Queue { suspects, watch, .. }: &mut Queue) -> Result<(), Error> {
        for (number, side) in self.sides.iter_mut().enumerate() {
            let Side::Servers(servers) = side else { continue };
            let mut wanted = Vec::from_iter(suspects.iter_mut().filter(|suspect| suspect.wants(number)));
            let db = self.databases.map(|databases| databases[number]);
            let keys =
                Vec::from_iter(wanted.iter().map(|suspect| (db.unwrap_or(suspect.db), &suspect.key[..])));
            let (readings, at_ms) = (servers.read_keys(&keys)?, watch.elapsed_ms());
            wanted
                .iter_mut()
                .zip(readings)
                .for_each(|(suspect, reading)| suspect.note(number, reading, at_ms));
        }
        Ok(())
    }

    fn remove_decided(&mut self, Queue { suspects, unequal, .. }: &mut Queue, stage: Stage) {
        let unix_ms = unix_ms();
        suspects.retain_mut(|suspect| {
            let rules = self.rules(&suspect.key, unix_ms);
            let Some(verdict) = suspect.decide(&rules, stage) else { return true };
            *unequal += u64::from(matches!(verdict, Verdict::Different(_)) || stage == Stage::Last);
            let db = self.databases.map_or(suspect.db, |[of_a, _]| of_a);
            self.report.add_key(db, &suspect.key, verdict, [suspect.summary(0), suspect.summary(1)]);
            false
        });
    }
}
