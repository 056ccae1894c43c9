//! Tracks a `balas restore` into this dataset.
//!
//! The *note* is metadata that marks a restore as unfinished. It is part of the dataset, so it is saved and replicated.
//! The *claim* reserves this node for the connections of one `balas restore` run, and allows memory usage to exceed
//! `maxmemory`.
//!
//! **Invariant:** a restore never causes other clients' commands to be rejected or paused. Without a claim, the normal
//! limits apply.

use config::Settings;
use config::container::usable_memory_bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The minimum headroom that other clients get above the restore's limit, to cover the restore's in-flight command.
const MARGIN_BYTES: u64 = 4 << 20;

/// The progress of a restore.
///
/// ```text
///  None ── note ──▶ Running ── end ──▶ Saving ── the files have the data ──▶ None
///                     ▲ │ disconnect     ▲
///               claim │ ▼                │
///                  Unfinished ── end ────╯
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreState {
    None,
    Running,
    Unfinished,
    Saving,
}

impl RestoreState {
    pub fn name(self) -> &'static str {
        match self {
            RestoreState::None => "none",
            RestoreState::Running => "running",
            RestoreState::Unfinished => "unfinished",
            RestoreState::Saving => "saving",
        }
    }
}

/// The change count and write log offset just before a restore ended. The restore is durable once the RDB file or AOF
/// has advanced past that point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct UnsavedRestore {
    /// The value of [`Dataset::changes`](crate::Dataset::changes) at that point.
    pub changes: u64,
    pub log_offset: u64,
}

#[derive(Default)]
struct RestoreTrackerInner {
    note: Option<Vec<u8>>,
    unsaved: Option<UnsavedRestore>,
    /// The name of the run that holds the claim. `clients` lists the run's connections; there can be two during a
    /// reconnect.
    run: Vec<u8>,
    clients: BTreeSet<u64>,
    /// The run has chosen the compression dictionary.
    has_dictionary: bool,
}

#[derive(Default)]
pub struct RestoreTracker {
    inner: Mutex<RestoreTrackerInner>,
    own_spare_bytes: AtomicU64,
    spare_bytes: AtomicU64,
}

impl RestoreTracker {
    pub fn state(&self) -> RestoreState {
        match &*self.inner.lock() {
            RestoreTrackerInner { unsaved: Some(_), .. } => RestoreState::Saving,
            RestoreTrackerInner { note: None, .. } => RestoreState::None,
            RestoreTrackerInner { clients, .. } if clients.is_empty() => RestoreState::Unfinished,
            RestoreTrackerInner { .. } => RestoreState::Running,
        }
    }

    pub fn note(&self) -> Option<Vec<u8>> {
        self.inner.lock().note.clone()
    }

    /// Sets the note. Returns true if there was none, which means that a restore is starting.
    pub fn set_note(&self, note: &[u8]) -> bool {
        self.inner.lock().note.replace(note.to_vec()).is_none()
    }

    /// Replaces the restore state with the note from a loaded dataset.
    pub fn replace(&self, note: Option<Vec<u8>>) {
        let mut inner = self.inner.lock();
        inner.note = note;
        inner.unsaved = None;
    }

    /// Removes the note, and returns whether there was one. Releases the claim for all clients except `client`.
    pub fn end(&self, client: u64, unsaved: UnsavedRestore) -> bool {
        self.keep_clients(|other| *other == client);
        let mut inner = self.inner.lock();
        inner.note.take().inspect(|_| inner.unsaved = Some(unsaved)).is_some()
    }

    pub fn unsaved(&self) -> Option<UnsavedRestore> {
        self.inner.lock().unsaved
    }

    pub fn note_saved(&self, saved: UnsavedRestore) {
        self.inner.lock().unsaved.take_if(|unsaved| *unsaved == saved);
    }

    /// Grants `client` the claim, which lets it exceed `maxmemory` by `bytes`, within the machine's capacity. If
    /// another run holds the claim, returns that run's client ID as the error.
    pub fn claim(&self, client: u64, run: &[u8], bytes: u64, settings: &Settings) -> Result<(), u64> {
        let bytes_max = RestoreTracker::claimable_bytes(settings);
        let own = bytes.min(bytes_max);
        let margin = if own == 0 { 0 } else { own.max(settings.maxmemory_bytes / 4) + MARGIN_BYTES };
        let mut inner = self.inner.lock();
        if let Some(other) = inner.clients.first().filter(|_| inner.run != run) {
            return Err(*other);
        }
        inner.run = run.to_vec();
        inner.clients.insert(client);
        self.own_spare_bytes.store(own, Relaxed);
        self.spare_bytes.store((own + margin).min(bytes_max / 3 * 4), Relaxed);
        Ok(())
    }

    /// Returns the most that a claim may exceed `maxmemory` by. The claim and the headroom for other clients together
    /// use at most half of the gap between `maxmemory` and the container's or machine's capacity.
    pub fn claimable_bytes(settings: &Settings) -> u64 {
        match settings.maxmemory_bytes {
            0 => 0,
            limit => usable_memory_bytes().saturating_sub(limit) / 8 * 3,
        }
    }

    pub fn is_claimed_by(&self, client: u64) -> bool {
        self.inner.lock().clients.contains(&client)
    }

    /// Records that the run with the claim has chosen the compression dictionary.
    pub fn note_dictionary(&self) {
        self.inner.lock().has_dictionary = true;
    }

    pub(crate) fn has_dictionary(&self) -> bool {
        self.inner.lock().has_dictionary
    }

    pub fn release(&self, client: u64) {
        self.keep_clients(|other| *other != client);
    }

    fn keep_clients(&self, stays: impl FnMut(&u64) -> bool) {
        let mut inner = self.inner.lock();
        inner.clients.retain(stays);
        if inner.clients.is_empty() {
            inner.has_dictionary = false;
            self.own_spare_bytes.store(0, Relaxed);
            self.spare_bytes.store(0, Relaxed);
        }
    }

    /// Returns how far memory may exceed `maxmemory` before the writes of the restore fail.
    pub(crate) fn own_spare_bytes(&self) -> u64 {
        self.own_spare_bytes.load(Relaxed)
    }

    /// Returns how far memory may exceed `maxmemory` before [`MemoryLimitAction`](crate::MemoryLimitAction) applies to other clients.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.spare_bytes.load(Relaxed)
    }
}
