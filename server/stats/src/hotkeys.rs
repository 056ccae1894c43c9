//! HOTKEYS: finds the keys that take the most CPU time and traffic.
//!
//! ```text
//!  no recording ──START──▶ running ──STOP, or its duration ends──▶ stopped ──RESET──▶ no recording
//!                          ▲─────────────────START─────────────────┘
//! ```

use crate::top_keys::TopKeys;
use os::limits::{CpuSeconds, cpu_of_process};
use parking_lot::{Mutex, MutexGuard};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::ops::AddAssign;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The options of HOTKEYS START.
pub struct HotKeysOptions {
    pub by_cpu: bool,
    pub by_net: bool,
    /// The number of top keys to report.
    pub count: usize,
    pub duration_ms: Option<i64>,
    /// One in `sample_ratio` commands is sampled.
    pub sample_ratio: u32,
    /// The slots to track, or `None` for all slots.
    pub slots: Option<SlotSet>,
}

/// The CPU time and network traffic of commands.
#[derive(Clone, Copy, Default)]
pub struct CpuAndNetUsage {
    pub nanos: u64,
    /// The total size of requests and replies.
    pub bytes: u64,
}

impl AddAssign for CpuAndNetUsage {
    fn add_assign(&mut self, more: CpuAndNetUsage) {
        self.nanos += more.nanos;
        self.bytes += more.bytes;
    }
}

/// The state and the results of one HOTKEYS START.
pub struct HotKeysRecording {
    pub options: HotKeysOptions,
    pub started_ms: i64,
    cpu_at_start: CpuSeconds,
    /// The wall-clock time and process CPU time when the recording stopped.
    end: Option<(i64, CpuSeconds)>,
    /// The total for all commands with keys.
    pub all: CpuAndNetUsage,
    /// The total for commands in the selected slots.
    pub selected: CpuAndNetUsage,
    /// The total for sampled commands in the selected slots.
    pub sampled: CpuAndNetUsage,
    pub by_nanos: TopKeys,
    pub by_bytes: TopKeys,
    rng: fastrand::Rng,
}

impl HotKeysRecording {
    pub fn is_running(&self) -> bool {
        self.end.is_none()
    }

    /// Returns the recording's duration, and the CPU time that the process used during it.
    pub fn elapsed(&self, now_ms: i64) -> (i64, CpuSeconds) {
        let (end_ms, cpu) = self.end.unwrap_or_else(|| (now_ms, cpu_of_process()));
        let system = cpu.system - self.cpu_at_start.system;
        let user = cpu.user - self.cpu_at_start.user;
        ((end_ms - self.started_ms).max(0), CpuSeconds { system, user })
    }

    /// Divides the usage of a command among its keys.
    fn add(&mut self, keys: &[&[u8]], usage: CpuAndNetUsage) {
        let Some(first) = keys.first() else { return };
        self.all += usage;
        if self.options.slots.as_ref().is_some_and(|slots| !slots.contains(Slot::of(first))) {
            return;
        }
        self.selected += usage;
        if self.rng.u32(..self.options.sample_ratio) != 0 {
            return;
        }
        self.sampled += usage;
        for key in keys {
            if self.options.by_cpu {
                self.by_nanos.add(key, usage.nanos / keys.len() as u64);
            }
            if self.options.by_net {
                self.by_bytes.add(key, usage.bytes / keys.len() as u64);
            }
        }
    }
}

#[derive(Default)]
pub struct HotKeysTracker {
    recording: Mutex<Option<HotKeysRecording>>,
    /// Whether the recording is running. Can be read without the lock.
    is_running: AtomicBool,
}

impl HotKeysTracker {
    #[inline]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Relaxed)
    }

    /// Locks and returns the recording, stopping it first if its duration has elapsed.
    pub fn recording(&self, now_ms: i64) -> MutexGuard<'_, Option<HotKeysRecording>> {
        let mut guard = self.recording.lock();
        if let Some(recording) = guard.as_mut().filter(|recording| recording.is_running())
            && let Some(end_ms) = recording.options.duration_ms.map(|ms| recording.started_ms + ms)
            && end_ms <= now_ms
        {
            self.end(recording, end_ms);
        }
        guard
    }

    fn end(&self, recording: &mut HotKeysRecording, now_ms: i64) {
        recording.end = Some((now_ms, cpu_of_process()));
        self.is_running.store(false, Relaxed);
    }

    /// Starts a new recording, discarding any previous one.
    pub fn start(&self, options: HotKeysOptions, now_ms: i64, seed: u64) {
        let mut guard = self.recording.lock();
        *guard = Some(HotKeysRecording {
            options,
            started_ms: now_ms,
            cpu_at_start: cpu_of_process(),
            end: None,
            all: CpuAndNetUsage::default(),
            selected: CpuAndNetUsage::default(),
            sampled: CpuAndNetUsage::default(),
            by_nanos: TopKeys::default(),
            by_bytes: TopKeys::default(),
            rng: fastrand::Rng::with_seed(seed),
        });
        self.is_running.store(true, Relaxed);
    }

    /// Stops the recording. Returns false if none is running.
    pub fn stop(&self, now_ms: i64) -> bool {
        let mut guard = self.recording(now_ms);
        let running = guard.as_mut().filter(|recording| recording.is_running());
        running.map(|recording| self.end(recording, now_ms)).is_some()
    }

    /// Discards the recording. Does nothing and returns false if it is still running.
    pub fn reset(&self, now_ms: i64) -> bool {
        let mut guard = self.recording(now_ms);
        guard.take_if(|recording| !recording.is_running());
        guard.is_none()
    }

    /// Records a command with these keys.
    pub fn note(&self, now_ms: i64, keys: &[&[u8]], usage: CpuAndNetUsage) {
        if let Some(recording) = self.recording(now_ms).as_mut().filter(|recording| recording.is_running()) {
            recording.add(keys, usage);
        }
    }
}
