//! Measures how far away a replica is.
//!
//! A *probe* measures a replica's round trip. It consists of two GETACK commands, so the replica answers with the
//! offset between them. A periodic acknowledgment never has that offset, so a probe also identifies the readers of the
//! stream that do not answer GETACK.
//!
//! ```text
//!  unknown ── a fast probe ──▶ nearby ── writes wait for seconds, and no acknowledgment is prompt ──▶ expired
//!                                 ▲                                                                     │
//!                                 ╰───────────────────────────── a fast probe ──────────────────────────╯
//! ```
//!
//! One fast answer is enough in both directions, because most round trips are slow on a busy host.

use os::clock;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The longest round trip that `auto` adds to a write. This covers the zones of a region, but not other regions.
pub(crate) const NEARBY: Duration = Duration::from_millis(5);
/// An acknowledgment is *prompt* if it follows its request within this time.
const PROMPT_MS: i64 = 10;
/// How long writes wait for a replica in total, without a prompt acknowledgment, before it stops being nearby.
const EXPIRY_MS: i64 = 3000;
/// After this many slow probes, a replica is reported as distant.
const DISTANT_PROBES: u32 = 20;
/// How many probes a replica gets while the stream is idle. Further ones follow only writes and pings. On a busy host,
/// most round trips are slow.
const IDLE_PROBES: u32 = 300;

/// The round trips to one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundTrips {
    /// The fastest probe since the replica connected, or since it was last nearby.
    pub lowest: Option<Duration>,
    probes: u32,
    /// The offset that answers the outstanding probe, and when that probe was sent.
    pending: Option<(u64, Instant)>,
    /// The request whose acknowledgment is being timed.
    timed: Option<AckRequest>,
    /// How long writes have waited for the replica since its last prompt acknowledgment.
    waited_ms: i64,
}

/// A GETACK in the master's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckRequest {
    /// The log offset after the request.
    pub offset: u64,
    pub sent_ms: i64,
}

impl RoundTrips {
    pub(crate) fn is_nearby(&self) -> bool {
        self.lowest.is_some_and(|lowest| lowest < NEARBY)
    }

    /// Whether the replica has delayed writes for too long, and has answered no probe quickly since.
    pub(crate) fn has_expired(&self) -> bool {
        self.waited_ms >= EXPIRY_MS
    }

    /// Records that writes have waited for this replica.
    pub(crate) fn note_wait(&mut self, ms: i64) {
        if self.has_expired() {
            return;
        }
        self.waited_ms += ms;
        if self.has_expired() {
            *self = RoundTrips { waited_ms: EXPIRY_MS, ..RoundTrips::default() };
        }
    }

    /// Records that the replica has confirmed the offsets in `confirmed`. `latest` is the master's newest request.
    pub(crate) fn note_progress(&mut self, confirmed: Range<u64>, latest: AckRequest, now_ms: i64) {
        if latest.offset > confirmed.start {
            self.timed.get_or_insert(latest);
        }
        let answered = self.timed.take_if(|timed| timed.offset <= confirmed.end);
        if answered.is_some_and(|timed| now_ms - timed.sent_ms < PROMPT_MS) && !self.has_expired() {
            self.waited_ms = 0;
        }
    }

    pub(crate) fn seems_distant(&self) -> bool {
        !self.is_nearby() && self.probes >= DISTANT_PROBES
    }

    /// Whether a probe may be sent. `has_grown` means that the stream has grown since the last one.
    pub(crate) fn is_probe_due(&self, has_grown: bool) -> bool {
        !self.is_nearby() && self.pending.is_none() && (has_grown || self.probes < IDLE_PROBES)
    }

    /// Records a probe that the offset `answer` answers.
    pub(crate) fn note_probe(&mut self, answer: u64, sent: Instant) {
        self.pending = Some((answer, sent));
        self.probes = self.probes.saturating_add(1);
    }

    /// Records an acknowledgment. Returns whether it shows that the replica is nearby.
    pub(crate) fn note_ack(&mut self, offset: u64) -> bool {
        let answered = self.pending.take_if(|(answer, _)| *answer <= offset);
        answered
            .is_some_and(|(answer, sent)| answer == offset && self.note_round_trip(clock::monotonic() - sent))
    }

    /// Like [`RoundTrips::note_ack`], for a received offset. It answers every probe that it covers.
    pub(crate) fn note_received(&mut self, offset: u64) -> bool {
        self.pending.is_some_and(|(answer, _)| self.note_ack(answer.min(offset)))
    }

    /// Records a probe's result. Returns whether the replica is nearby.
    fn note_round_trip(&mut self, elapsed: Duration) -> bool {
        self.lowest = Some(self.lowest.map_or(elapsed, |lowest| lowest.min(elapsed)));
        if self.is_nearby() {
            self.waited_ms = 0;
        }
        self.is_nearby()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nearby() -> RoundTrips {
        let mut trips = RoundTrips::default();
        assert!(trips.note_round_trip(Duration::from_millis(1)));
        trips
    }

    /// Lets writes wait for each of these acknowledgments in turn.
    fn wait_for_acks(trips: &mut RoundTrips, delays_ms: impl IntoIterator<Item = i64>) {
        for delay_ms in delays_ms {
            trips.note_wait(delay_ms);
            trips.note_progress(0..100, AckRequest { offset: 100, sent_ms: 0 }, delay_ms);
        }
    }

    #[test]
    fn a_replica_that_is_never_prompt_needs_a_new_probe() {
        let mut trips = nearby();
        wait_for_acks(&mut trips, [20; 149]);
        assert!(trips.is_nearby() && !trips.is_probe_due(true));
        wait_for_acks(&mut trips, [20, 1]);
        assert!(trips.has_expired() && !trips.is_nearby() && trips.is_probe_due(false));
        assert!(!trips.note_round_trip(Duration::from_millis(7)));
        wait_for_acks(&mut trips, [20]);
        assert_eq!((trips.has_expired(), trips.lowest), (true, Some(Duration::from_millis(7))));
        assert!(trips.note_round_trip(Duration::from_millis(4)) && !trips.has_expired());
    }

    #[test]
    fn a_rare_prompt_acknowledgment_keeps_a_replica_nearby() {
        let mut trips = nearby();
        wait_for_acks(&mut trips, (0..1000).map(|n| if n % 50 == 0 { 9 } else { 50 }));
        assert!(trips.is_nearby());
    }

    #[test]
    fn an_acknowledgment_is_timed_from_its_own_request_if_requests_overlap() {
        for (delay_ms, is_prompt) in [(4, true), (40, false)] {
            let mut trips = nearby();
            for now_ms in 100..5000 {
                let confirmed = (now_ms - delay_ms) as u64;
                let latest = AckRequest { offset: now_ms as u64, sent_ms: now_ms };
                trips.note_wait(1);
                trips.note_progress(confirmed - 1..confirmed, latest, now_ms);
            }
            assert_eq!(trips.is_nearby(), is_prompt);
        }
    }

    #[test]
    fn a_repeated_acknowledgment_is_not_prompt() {
        let mut trips = nearby();
        trips.note_wait(EXPIRY_MS - 1);
        trips.note_progress(100..100, AckRequest { offset: 100, sent_ms: 0 }, 1);
        trips.note_wait(1);
        assert!(trips.has_expired());
    }
}
