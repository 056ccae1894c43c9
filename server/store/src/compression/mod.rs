//! Keeps the [compression](keyspace::compression) of strings fit for the data: reviews the dictionary, and converts the keys.
//!
//! The `compression` thread does this beside the commands. But a writer can be faster than that thread. So a loader does the
//! work itself, and a writer that would fail for lack of memory first helps.
//!
//! **Invariant:** who has the lock of an [`Upkeep`] waits for nothing but slots, and for those only briefly.

mod schedule;

use crate::{Dataset, Throttle, exceeds};
use config::container::{Container, system_memory_bytes};
use keyspace::Keyspace;
use keyspace::compression::{Conversion, Preference, Totals, Verdict};
use keyspace::defrag::Progress;
use os::work_memory::QUEUED;
use os::{clock, log};
use parking_lot::{Mutex, MutexGuard};
use schedule::{Figures, Schedule};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use threads::Loading;

/// The time between two looks of the `compression` thread, while keys are written and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait of a writer for a review that another thread makes.
const REVIEW_PATIENCE: Duration = Duration::from_secs(1);
/// A loader looks at the memory after so many keys or commands.
const LOADED_PER_LOOK: u32 = 16;
/// A loader converts for so long at each look. A master gives up a replica that reads nothing, or confirms nothing after its load.
const LOADER_TURN: Duration = Duration::from_millis(10);
const REPLICA_PATIENCE: Duration = Duration::from_secs(5);
/// If a loaded dataset exceeds `maxmemory` by up to an eighth, so many more dictionaries are tried.
const FURTHER_ATTEMPTS: usize = 4;

#[derive(Default)]
pub struct CompressionWork {
    upkeep: Mutex<Option<Upkeep>>,
    /// For a dataset that a replica loads beside its own.
    staged: Mutex<Option<Upkeep>>,
    is_converting: AtomicBool,
    trainings: AtomicU64,
}

impl CompressionWork {
    pub fn is_converting(&self) -> bool {
        self.is_converting.load(Relaxed)
    }

    /// Returns how often a new dictionary was taken.
    pub fn trainings(&self) -> u64 {
        self.trainings.load(Relaxed)
    }
}

/// How long a writer helps with a conversion before it gives up.
#[derive(Clone, Copy)]
pub enum Helper {
    /// One refused write is no disaster, and the reads of other clients wait meanwhile.
    Client,
    /// A restore or an import, which would fail as a whole.
    Bulk,
}

impl Helper {
    fn patience(self) -> Duration {
        Duration::from_millis(match self {
            Helper::Client => 2,
            Helper::Bulk => 100,
        })
    }
}

/// The work for one [generation](keyspace::compression::Compression::generation) of a keyspace.
struct Upkeep {
    generation: u64,
    schedule: Schedule,
    /// With the time that it has taken so far.
    conversion: Option<(Conversion, Duration)>,
    /// The keys may be from before compression was turned on. A sample can miss those that gain most.
    has_unvisited_keys: bool,
    rng: fastrand::Rng,
}

/// An [`Upkeep`] with what it works on.
struct Worker<'a> {
    data: &'a Dataset,
    keyspace: &'a Keyspace,
    upkeep: &'a mut Upkeep,
}

impl<'a> Worker<'a> {
    fn new(data: &'a Dataset, keyspace: &'a Keyspace, upkeep: &'a mut Option<Upkeep>) -> Worker<'a> {
        let generation = keyspace.compression().generation();
        upkeep.take_if(|upkeep| upkeep.generation != generation);
        let upkeep = upkeep.get_or_insert_with(|| {
            data.compression.is_converting.store(false, Relaxed);
            Upkeep {
                generation,
                schedule: Schedule::new(data.compression_figures(keyspace)),
                conversion: None,
                has_unvisited_keys: !keyspace.is_empty(),
                rng: fastrand::Rng::with_seed(os::random::seed()),
            }
        });
        Worker { data, keyspace, upkeep }
    }

    fn figures(&self) -> Figures {
        self.data.compression_figures(self.keyspace)
    }

    fn is_outgrown(&self) -> bool {
        self.upkeep.schedule.is_outgrown(&self.figures())
    }

    fn review(&mut self, preference: Preference, mut pause: impl FnMut()) {
        let (before, mut charge) = (self.figures(), QUEUED.charge(0));
        let mut pace = |work_bytes| {
            charge.set(work_bytes);
            pause();
        };
        let verdict =
            self.keyspace.compression().review(self.keyspace, preference, &mut self.upkeep.rng, &mut pace);
        let now_ms = clock::steady_ms();
        let is_renewed = verdict == Verdict::Replaced || preference == Preference::New;
        self.upkeep.schedule.note_review(Figures { now_ms, ..before }, now_ms - before.now_ms, is_renewed);
        self.data.compression.trainings.fetch_add(u64::from(verdict == Verdict::Replaced), Relaxed);
        if std::mem::take(&mut self.upkeep.has_unvisited_keys) || is_renewed || verdict == Verdict::Convert {
            self.upkeep.conversion = Some(Default::default());
            self.data.compression.is_converting.store(true, Relaxed);
        }
    }

    /// Makes a step of the running conversion.
    fn convert(&mut self) -> Progress {
        let Some((conversion, took)) = &mut self.upkeep.conversion else { return Progress::Complete };
        let began = clock::monotonic();
        let progress = conversion.step(self.keyspace);
        if progress != Progress::Blocked {
            *took += began.elapsed();
        }
        if progress == Progress::Complete {
            let took_ms = took.as_millis() as i64;
            self.upkeep.schedule.note_conversion(self.data.compression_figures(self.keyspace), took_ms);
            self.upkeep.conversion = None;
            self.data.compression.is_converting.store(false, Relaxed);
        }
        progress
    }

    /// Continues the conversion while `continues` returns true. Returns whether none is left.
    fn convert_while(&mut self, continues: impl Fn() -> bool) -> bool {
        while self.upkeep.conversion.is_some() && continues() {
            self.convert();
        }
        self.upkeep.conversion.is_none()
    }
}

impl Dataset {
    fn compression_figures(&self, keyspace: &Keyspace) -> Figures {
        let container_bytes = Container::own().last_limit_bytes().unwrap_or(0);
        let limits = [self.config.settings().maxmemory_bytes, container_bytes, system_memory_bytes()];
        let limit_bytes = limits.into_iter().filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX);
        let (now_ms, used_bytes) = (clock::steady_ms(), self.counted_bytes());
        Figures { now_ms, used_bytes, limit_bytes, keys: keyspace.len(), changes: self.changes() }
    }

    /// Applies `value-compression`. The `memory` thread starts the `compression` thread.
    pub fn set_compression(&self, is_on: bool) {
        self.keyspace.compression().set_on(is_on);
        self.limits.outdate();
        let plain_bytes = self.counted_bytes() + Totals::now().saved_bytes();
        if !is_on
            && Totals::now().strings > 0
            && plain_bytes > self.compression_figures(&self.keyspace).limit_bytes
        {
            log::warning(&format!(
                "WARNING: value-compression is off. The dataset needs about {plain_bytes} bytes when its strings are written or \
                 loaded again, which is more than the memory limit."
            ));
        }
    }

    /// The `compression` thread. Runs until the process ends.
    pub fn run_compression(&self) {
        os::memory::use_own_counter();
        let (compression, mut changes) = (self.keyspace.compression(), 0);
        loop {
            if !compression.is_on() {
                compression.drop_unused_dictionary();
                self.compression.is_converting.store(false, Relaxed);
            }
            let mut throttle = Throttle::new(self.gate.threads());
            while compression.is_on()
                && self.loading.get() == Loading::No
                && self.compress_some(&mut throttle)
            {
                throttle.pause_if_due();
            }
            let is_written = std::mem::replace(&mut changes, self.changes()) != changes;
            std::thread::sleep(if is_written && compression.is_on() { BUSY_INTERVAL } else { IDLE_INTERVAL });
        }
    }

    /// Returns whether more can be done at once.
    fn compress_some(&self, throttle: &mut Throttle) -> bool {
        let mut guard = self.compression.upkeep.lock();
        let mut worker = Worker::new(self, &self.keyspace, &mut guard);
        let continues = match worker.convert() {
            Progress::Complete => {
                let due = worker.upkeep.schedule.due(&worker.figures());
                due.map(|preference| worker.review(preference, || _ = throttle.pause_if_due())).is_some()
            }
            progress => progress == Progress::Continues,
        };
        MutexGuard::unlock_fair(guard);
        continues
    }

    /// Helps with pending compression while so many more bytes would exceed `maxmemory` or the container's ceiling. Returns
    /// whether they fit afterwards, and false at once if compression is off.
    ///
    /// Requires: no slot is locked.
    #[cold]
    pub fn compress_for_room(&self, bytes: u64, helper: Helper) -> bool {
        let has_room = || {
            !exceeds(
                self.certainly_counted_bytes().saturating_add(bytes),
                self.config.settings().maxmemory_bytes,
            ) && !self.lacks_room_for(bytes)
        };
        if !self.keyspace.compression().is_on() {
            return false;
        }
        if has_room() {
            return true;
        }
        clock::note_wait();
        let Some(mut guard) = self.compression.upkeep.try_lock_for(REVIEW_PATIENCE) else { return false };
        let mut worker = Worker::new(self, &self.keyspace, &mut guard);
        if worker.upkeep.conversion.is_none() && worker.is_outgrown() {
            worker.review(Preference::Current, || ());
        }
        let began = clock::monotonic();
        worker.convert_while(|| !has_room() && began.elapsed() < helper.patience());
        has_room()
    }

    fn upkeep_of(&self, keyspace: &Keyspace) -> MutexGuard<'_, Option<Upkeep>> {
        let CompressionWork { upkeep, staged, .. } = &self.compression;
        if std::ptr::eq(keyspace, &self.keyspace) { upkeep.lock() } else { staged.lock() }
    }

    /// Must be called for each key or command that is loaded into `keyspace`. Continues a conversion. If it returns true, the loader
    /// calls [`Dataset::review_loaded`] with all its keys in the keyspace.
    ///
    /// Requires: no slot is locked.
    #[inline]
    pub fn compress_while_loading(&self, keyspace: &Keyspace) -> bool {
        thread_local!(static CALLS: Cell<u32> = const { Cell::new(0) });
        if !keyspace.compression().is_on()
            || !CALLS.replace(CALLS.get().wrapping_add(1)).is_multiple_of(LOADED_PER_LOOK)
        {
            return false;
        }
        let (mut guard, began) = (self.upkeep_of(keyspace), clock::monotonic());
        let mut worker = Worker::new(self, keyspace, &mut guard);
        worker.convert_while(|| began.elapsed() < LOADER_TURN) && worker.is_outgrown()
    }

    /// Requires: no slot is locked.
    pub fn review_loaded(&self, keyspace: &Keyspace) {
        Worker::new(self, keyspace, &mut self.upkeep_of(keyspace)).review(Preference::Current, || ());
    }

    /// Makes the loaded keys as small as it can, before commands may evict them. Far from the limit, it leaves the work to the
    /// `compression` thread.
    ///
    /// Requires: no slot is locked.
    pub fn finish_compressing_loaded(&self, keyspace: &Keyspace) {
        if !keyspace.compression().is_on() {
            return;
        }
        let (mut guard, began) = (self.upkeep_of(keyspace), clock::monotonic());
        let has_time = || !self.is_replica() || began.elapsed() < REPLICA_PATIENCE;
        let mut worker = Worker::new(self, keyspace, &mut guard);
        let figures = worker.figures();
        if !figures.is_tight()
            || !worker.convert_while(has_time)
            || !worker.upkeep.schedule.has_changed(&figures)
        {
            return;
        }
        worker.review(Preference::Current, || ());
        // Each sample gives another dictionary, and the node that had these keys may have had a good one.
        let mut attempts = 0..FURTHER_ATTEMPTS;
        while worker.convert_while(has_time)
            && worker.figures().is_just_over_limit()
            && attempts.next().is_some()
        {
            worker.review(Preference::Better, || ());
        }
    }
}
