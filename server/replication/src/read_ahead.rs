//! Keeps the master's stream flowing while IO thread 0 is held up, as by a slow read or a pause.
//!
//! Normally, IO thread 0 reads, applies and acknowledges the stream alone, which needs no thread switch. The
//! `replication` thread only samples its progress. After a hold-up, that thread reads ahead into the [`SharedLink`], and
//! reports the received offset.
//!
//! ```text
//!  sampling ── input has waited for 2 ms ──▶ reading ahead ── no input has waited for 250 ms ──▶ sampling
//! ```

use crate::Replication;
use os::{Socket, clock};
use session::{IoThreadMessage, SharedLink, SharedLinkStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use threads::ExclusiveProof;

/// The capability announced by a replica that can send REPLCONF RECEIVED.
pub const REPORTS_RECEIVED: &str = "balas-received";
/// The reply to REPLCONF CAPA from a master that accepts those reports.
pub const REPORTS_REPLY: &str = "OK balas received";

/// The interval between samples while the stream is active.
const SAMPLE_PERIOD: Duration = Duration::from_millis(10);
/// How long to wait for data on an idle stream.
const IDLE_PERIOD: Duration = Duration::from_millis(100);
/// How long input must wait for IO thread 0 to count as a hold-up.
const HOLD_UP: Duration = Duration::from_millis(2);
/// The same while that thread is applying earlier input. A replica that is merely saturated slows its master down,
/// instead of falling behind by a whole buffer.
const HOLD_UP_IN_WRITES: Duration = Duration::from_millis(5);
/// How long reading ahead continues after a hold-up, so that the next one delays nothing.
const LINGER: Duration = Duration::from_millis(250);
/// The interval between reports that a write is still running.
pub(crate) const APPLYING_PERIOD_MS: i64 = 100;
/// How often a thread checks whether the reported writes are applied.
const APPLIED_POLL: Duration = Duration::from_millis(1);

/// Decides when to read ahead. Times are relative to the start of the link.
#[derive(Default)]
struct HoldUpDetector {
    /// The processed offset that input was seen waiting at, and since when.
    waiting: Option<(u64, Duration)>,
    reads_until: Duration,
}

impl HoldUpDetector {
    /// Returns whether to read ahead. `waits_at` is the processed offset, if there is input beyond it.
    fn sample(&mut self, now: Duration, waits_at: Option<u64>, is_in_writes: bool) -> bool {
        match self.waiting {
            None => self.waiting = waits_at.map(|offset| (offset, now)),
            Some((offset, _)) if waits_at != Some(offset) => self.waiting = None,
            Some((_, since)) if now - since >= if is_in_writes { HOLD_UP_IN_WRITES } else { HOLD_UP } => {
                self.reads_until = now + LINGER;
            }
            Some(_) => {}
        }
        now < self.reads_until
    }

    /// Returns the time until the next sample.
    fn period(&self, now: Duration) -> Duration {
        let is_undecided = self.waiting.is_some_and(|(_, since)| now - since < HOLD_UP_IN_WRITES);
        if is_undecided { HOLD_UP } else { SAMPLE_PERIOD }
    }
}

/// The `replication` thread's handle to an established link.
pub(crate) struct LinkReader {
    /// The client ID of the connection.
    pub client: u64,
    pub link: Arc<SharedLink>,
    pub socket: Socket,
}

impl LinkReader {
    /// Runs until the link has ended.
    pub(crate) fn run(mut self, replication: &Replication) {
        let began = clock::monotonic();
        let mut detector = HoldUpDetector::default();
        let (mut last_received, mut applying_due_ms) = (0, 0);
        while replication.is_link(self.client) {
            let (now, status) = (clock::monotonic() - began, self.link.status());
            let waits_at = self.has_waiting_input(replication, &status).then_some(status.processed);
            let is_reading =
                detector.sample(now, waits_at, replication.is_in_writes()) && replication.may_read_ahead();
            self.link.set_reading_ahead(is_reading);
            if is_reading {
                self.read(replication, &mut applying_due_ms);
            }
            if status.is_ended {
                // No socket event announces an end that this thread has read, or that another thread has asked for.
                replication.mailboxes.post(0, IoThreadMessage::Wake);
            }
            if is_reading && status.has_room() {
                peers::is_readable(&self.socket, detector.period(now));
                continue;
            }
            self.sleep(replication, if is_reading { HOLD_UP } else { detector.period(now) });
            let is_idle = std::mem::replace(&mut last_received, status.received) == status.received;
            if is_idle
                && waits_at.is_none()
                && !status.is_ended
                && self.link.status().received == last_received
            {
                peers::is_readable(&self.socket, IDLE_PERIOD);
            }
        }
    }

    /// Whether input is waiting for anything but a CPU to run IO thread 0.
    fn has_waiting_input(&self, replication: &Replication, status: &SharedLinkStatus) -> bool {
        status.has_unprocessed_input()
            || replication.gate.is_in_batch(0)
                && (status.buffered_bytes > 0
                    || status.may_have_more
                    || peers::is_readable(&self.socket, Duration::ZERO))
    }

    fn read(&mut self, replication: &Replication, applying_due_ms: &mut i64) {
        let before = self.link.status().received;
        self.link.read_ahead(&mut self.socket);
        let now_ms = clock::steady_ms();
        let is_due = now_ms >= *applying_due_ms;
        if is_due {
            *applying_due_ms = now_ms + APPLYING_PERIOD_MS;
        }
        self.link.report_received(&mut self.socket, is_due && replication.is_running_write());
        if self.link.status().received > before {
            replication.master_io_ms.store(now_ms, Relaxed);
            replication.mailboxes.post(0, IoThreadMessage::Wake);
        }
    }

    /// Sleeps for `at_most`, or until the link ends.
    fn sleep(&self, replication: &Replication, at_most: Duration) {
        let mut target = replication.target.lock();
        if replication.is_link(self.client) {
            target.wait_for(&replication.target_changed, at_most);
        }
    }
}

impl Replication {
    /// False while memory is nearly full, and while a test simulates a lagging replica.
    fn may_read_ahead(&self) -> bool {
        !self.data.limits().holds_writes() && !self.config.switches.replication_paused.load(Relaxed)
    }

    fn link_status(&self) -> Option<SharedLinkStatus> {
        self.shared_link.load().as_ref().map(|link| link.status())
    }

    /// Returns the offset that this node would have if it were promoted now. Elections rank replicas by this offset.
    pub fn reported_offset(&self) -> u64 {
        let open = self.link_status().filter(SharedLinkStatus::has_reported_writes);
        open.map_or(0, |status| status.reported).max(self.data.log().end())
    }

    /// Returns the bytes of the stream that were received, but not applied yet.
    pub fn unapplied_bytes(&self) -> u64 {
        self.input_bytes.load(Relaxed) + self.link_status().map_or(0, |status| status.buffered_bytes)
    }

    /// Whether the master's commands must run even during a pause, because they were reported.
    pub fn must_apply_reported(&self) -> bool {
        self.link_status().is_some_and(|status| status.must_apply)
    }

    /// Stops reporting unapplied writes for a while, and has the reported ones applied. Returns whether they all are.
    pub fn request_role_change(&self) -> bool {
        let Some(link) = &*self.shared_link.load() else { return true };
        let was_requested = link.status().must_apply;
        let is_applied = link.request_role_change(clock::steady_ms());
        if !is_applied && !was_requested {
            self.mailboxes.post(0, IoThreadMessage::Wake);
        }
        is_applied
    }

    /// Whether this node may change its role or its master, or stop, until the exclusive access ends. If not, the caller
    /// must release its access, wait until [`Replication::request_role_change`] returns true, and ask again.
    pub fn may_change_role(&self, proof: ExclusiveProof<'_>) -> bool {
        let is_applied = self.request_role_change();
        if is_applied && let Some(link) = &*self.shared_link.load() {
            link.allow_role_change(proof);
        }
        is_applied
    }

    /// Blocks until the reported writes are applied.
    ///
    /// Requires: this thread holds no lock of the gate.
    pub fn wait_for_reported(&self) {
        while !self.request_role_change() {
            std::thread::sleep(APPLIED_POLL);
        }
    }

    /// Takes exclusive access at a moment when the reported writes are applied.
    pub fn enter_exclusive_for_stop(&self) -> session::ExclusiveGuard<'_> {
        loop {
            let exclusive = self.gate.enter_exclusive();
            if self.may_change_role(exclusive.proof()) {
                return exclusive;
            }
            drop(exclusive);
            self.wait_for_reported();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples for a second. Returns the first and the last millisecond of reading ahead.
    fn reading_ms(is_in_writes: bool, waits_at: impl Fn(u64) -> Option<u64>) -> Option<(u128, u128)> {
        let (mut detector, mut now, mut span) = (HoldUpDetector::default(), Duration::ZERO, None);
        while now < Duration::from_secs(1) {
            if detector.sample(now, waits_at(now.as_millis() as u64), is_in_writes) {
                span.get_or_insert((now.as_millis(), 0)).1 = now.as_millis();
            }
            now += detector.period(now);
        }
        span
    }

    #[test]
    fn a_thread_that_makes_progress_keeps_the_stream_to_itself() {
        assert_eq!(reading_ms(false, |_| None), None);
        assert_eq!(reading_ms(false, Some), None);
        assert_eq!(reading_ms(true, |ms| Some(ms / 4)), None);
    }

    #[test]
    fn reading_ahead_starts_soon_after_a_hold_up_and_outlasts_it() {
        let held_up = |ms| (100..300).contains(&ms).then_some(7);
        assert_eq!(reading_ms(false, held_up), Some((102, 536)));
        assert_eq!(reading_ms(true, held_up), Some((106, 536)));
    }

    #[test]
    fn a_series_of_short_hold_ups_counts_as_one() {
        let (first_ms, last_ms) = reading_ms(false, |ms| Some(ms / 5)).expect("a hold-up");
        assert!(first_ms < 50 && last_ms >= 990, "{first_ms} {last_ms}");
    }
}
