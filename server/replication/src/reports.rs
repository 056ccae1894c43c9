//! A master's record of a replica's REPLCONF RECEIVED reports, which the replica sends while it
//! [cannot acknowledge](crate::read_ahead) the stream as applied.
//!
//! A replica that never applies what it receives could not take over. Its reports are therefore ignored while a
//! reported write has been unapplied for the failover timeout.

use crate::read_ahead::APPLYING_PERIOD_MS;
use session::ReceivedReport;

/// How long a report that a write is running stays valid.
const APPLYING_MS: i64 = 3 * APPLYING_PERIOD_MS;

#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedReports {
    /// The highest accepted offset.
    pub offset: u64,
    applies_until_ms: i64,
    /// An offset that the replica has yet to acknowledge as applied, and when its reports stop counting without that.
    due: Option<(u64, i64)>,
}

impl ReceivedReports {
    /// Records a report, unless the replica is overdue. `due` is the offset that it must then apply, if any.
    pub(crate) fn note(&mut self, report: ReceivedReport, due: Option<u64>, now_ms: i64, timeout_ms: i64) {
        if self.due.is_some_and(|(_, due_ms)| now_ms >= due_ms) {
            return;
        }
        self.due = self.due.or(due.map(|offset| (offset, now_ms + timeout_ms)));
        self.offset = self.offset.max(report.offset);
        if report.is_applying {
            self.applies_until_ms = now_ms + APPLYING_MS;
        }
    }

    pub(crate) fn note_applied(&mut self, offset: u64) {
        self.due.take_if(|(due, _)| *due <= offset);
    }

    /// Whether the replica is running one of the master's writes.
    pub(crate) fn is_applying(&self, now_ms: i64) -> bool {
        now_ms < self.applies_until_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT_MS: i64 = 5000;

    fn report(reports: &mut ReceivedReports, offset: u64, now_ms: i64) {
        reports.note(ReceivedReport { offset, is_applying: true }, Some(offset), now_ms, TIMEOUT_MS);
    }

    #[test]
    fn a_write_counts_as_running_only_while_the_replica_says_so() {
        let mut reports = ReceivedReports::default();
        report(&mut reports, 10, 1000);
        assert!(reports.is_applying(1000 + APPLYING_PERIOD_MS) && !reports.is_applying(1000 + APPLYING_MS));
    }

    #[test]
    fn reports_stop_counting_while_an_earlier_one_is_overdue() {
        let mut reports = ReceivedReports::default();
        report(&mut reports, 10, 0);
        report(&mut reports, 20, TIMEOUT_MS - APPLYING_MS);
        reports.note_applied(9);
        report(&mut reports, 30, TIMEOUT_MS);
        assert_eq!((reports.offset, reports.is_applying(TIMEOUT_MS)), (20, false));
        reports.note_applied(10);
        report(&mut reports, 40, TIMEOUT_MS);
        assert_eq!((reports.offset, reports.is_applying(TIMEOUT_MS)), (40, true));
    }
}
