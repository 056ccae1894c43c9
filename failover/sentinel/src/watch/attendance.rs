//! Counts the Sentinels whose hello messages reach a server, so that its dashboard can report a missing quorum. No
//! decision of the server depends on the count.

use super::{NOTICES_MAX, SentinelWatch};
use crate::settings::SentinelId;
use std::collections::BTreeMap;
use std::fmt;

/// A Sentinel counts as absent after this long without a hello message. It sends one every two seconds.
const ABSENT_MS: i64 = 6000;
/// How long an absent Sentinel is remembered. A server cannot tell a lost Sentinel from one that was removed.
const REMEMBERED_MS: i64 = 3_600_000;
/// The votes that a failover needs in the smallest sound group. Redis and Valkey Sentinels do not report the number.
const USUAL_VOTES: usize = 2;

/// Too few Sentinels reach a server to elect a leader.
#[derive(PartialEq, Eq, Debug)]
pub struct MissingQuorum {
    heard: usize,
    needed: usize,
}

impl fmt::Display for MissingQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "heard={},needed={}", self.heard, self.needed)
    }
}

#[derive(Default, Debug)]
pub(super) struct Attendance {
    /// The time of each Sentinel's last hello message.
    heard_ms: BTreeMap<SentinelId, i64>,
    /// The time of the first of these messages.
    since_ms: i64,
}

impl SentinelWatch {
    /// Records that a Sentinel has published a hello message.
    pub fn note_attendance(&mut self, now_ms: i64, sentinel: SentinelId) {
        if self.is_outsider(&sentinel) {
            return;
        }
        let Attendance { heard_ms, since_ms } = &mut self.attendance;
        heard_ms.retain(|id, at_ms| now_ms - *at_ms < REMEMBERED_MS || *id == sentinel);
        if heard_ms.is_empty() {
            *since_ms = now_ms;
        }
        if heard_ms.len() < NOTICES_MAX || heard_ms.contains_key(&sentinel) {
            heard_ms.insert(sentinel, now_ms);
        }
    }

    /// Returns the counts if Sentinels monitor this server, but too few of them reach it.
    pub fn missing_quorum(&self, now_ms: i64) -> Option<MissingQuorum> {
        let Attendance { heard_ms, since_ms } = &self.attendance;
        let within = |ms: i64| heard_ms.values().filter(|at_ms| now_ms - **at_ms < ms).count();
        let (heard, known) = (within(ABSENT_MS), within(REMEMBERED_MS));
        let needed = self.notices().map(|notice| notice.votes_needed).max().unwrap_or(known.min(USUAL_VOTES));
        let is_complete = known > 0 && now_ms - since_ms >= ABSENT_MS;
        (is_complete && heard < needed).then_some(MissingQuorum { heard, needed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_missing_from_the_loss_of_the_sentinels_until_they_are_forgotten() {
        let mut watch = SentinelWatch::new(None);
        let mut hear = |now_ms, ids: &[&str]| {
            ids.iter().for_each(|&id| watch.note_attendance(now_ms, id.to_owned()));
            watch.missing_quorum(now_ms).map(|missing| missing.to_string())
        };
        assert_eq!(hear(0, &["a", "b", "c"]), None);
        assert_eq!(hear(ABSENT_MS, &["a", "b"]), None);
        assert_eq!(hear(2 * ABSENT_MS, &["a"]).as_deref(), Some("heard=1,needed=2"));
        assert_eq!(hear(3 * ABSENT_MS, &[]).as_deref(), Some("heard=0,needed=2"));
        assert_eq!(hear(2 * ABSENT_MS + REMEMBERED_MS, &[]), None);
    }
}
