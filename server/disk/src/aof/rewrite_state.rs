//! Tracks whether an AOF rewrite is scheduled or running.

use parking_lot::Mutex;

/// Tracks rewrite requests. At most one rewrite is *wanted*: requested, and neither finished nor canceled.
///
/// A canceled rewrite keeps running until it notices the cancellation. The next one can be requested in the meantime,
/// so rewrites are numbered.
///
/// ```text
///            request               begin           complete, end
///  (none) ────┬──────▶ Scheduled ───────▶ InProgress ─────────▶ (none)
///             └───────────────────────────────▲
/// ```
#[derive(Default)]
pub(super) struct RewriteTracker(Mutex<RewriteTrackerState>);

#[derive(Default)]
struct RewriteTrackerState {
    /// The number of the last requested rewrite.
    last: u64,
    wanted: Option<(u64, RewritePhase)>,
    /// The number of the running rewrite, even if it has been canceled.
    running: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RewritePhase {
    /// The rewrite is waiting for another snapshot to finish.
    Scheduled,
    InProgress,
}

impl RewriteTracker {
    /// Requests a rewrite and returns its number. Returns `None` if a rewrite is already scheduled or in progress.
    pub(super) fn request(&self, phase: RewritePhase) -> Option<u64> {
        let mut state = self.0.lock();
        if state.wanted.is_some() {
            return None;
        }
        state.last += 1;
        state.wanted = Some((state.last, phase));
        Some(state.last)
    }

    /// Marks a requested rewrite as running. Returns false if it has been canceled.
    pub(super) fn begin(&self, number: u64) -> bool {
        let mut state = self.0.lock();
        let is_wanted = state.is_wanted(number);
        if is_wanted {
            state.wanted = Some((number, RewritePhase::InProgress));
            state.running = Some(number);
        }
        is_wanted
    }

    /// Stops wanting the running rewrite, because it has succeeded. Other threads see that and the effect of `publish`
    /// as one step.
    pub(super) fn complete(&self, number: u64, publish: impl FnOnce()) {
        let mut state = self.0.lock();
        publish();
        state.wanted.take_if(|(wanted, _)| *wanted == number);
    }

    /// Marks the running rewrite as finished.
    pub(super) fn end(&self, number: u64) {
        let mut state = self.0.lock();
        state.running = None;
        if state.is_wanted(number) {
            state.wanted = None;
        }
    }

    /// Cancels the wanted rewrite, if there is one.
    pub(super) fn cancel(&self) {
        self.0.lock().wanted = None;
    }

    pub(super) fn is_wanted(&self, number: u64) -> bool {
        self.0.lock().is_wanted(number)
    }

    /// Returns the phase of the wanted rewrite.
    pub(super) fn phase(&self) -> Option<RewritePhase> {
        self.0.lock().wanted.map(|(_, phase)| phase)
    }

    /// Whether a rewrite is running, even if it has been canceled.
    pub(super) fn is_running(&self) -> bool {
        self.0.lock().running.is_some()
    }

    /// Whether a rewrite is running and has not been canceled.
    pub(crate) fn is_running_wanted(&self) -> bool {
        let state = self.0.lock();
        state.running.is_some_and(|number| state.is_wanted(number))
    }
}

impl RewriteTrackerState {
    fn is_wanted(&self, number: u64) -> bool {
        self.wanted.is_some_and(|(wanted, _)| wanted == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_cancelled_rewrite_does_not_end_the_next_one() {
        let rewrites = RewriteTracker::default();
        let first = rewrites.request(RewritePhase::InProgress).expect("the first request");
        assert!(rewrites.begin(first));
        assert_eq!(rewrites.request(RewritePhase::InProgress), None, "one at a time");
        rewrites.cancel();
        assert!(rewrites.is_running() && !rewrites.is_running_wanted());
        let second = rewrites.request(RewritePhase::Scheduled).expect("the first one is cancelled");
        rewrites.end(first);
        assert!(rewrites.phase() == Some(RewritePhase::Scheduled));
        assert!(rewrites.begin(second) && !rewrites.begin(first));
        rewrites.end(second);
        assert!(rewrites.phase().is_none() && !rewrites.is_running());
    }
}
