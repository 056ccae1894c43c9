//! Reads the [write log](WriteLog) as entries instead of bytes. An entry is one command.

use command_table::{Flags, table};
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use protocol::{Argv, Slot};
use std::ops::Range;
use write_log::WriteLog;

/// The minimum chunk size for reading the log.
const PART_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
pub struct LogEntry<'a> {
    pub argv: Argv<'a>,
    /// The entry is MULTI, or lies between MULTI and EXEC.
    pub in_transaction: bool,
}

/// What an entry changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEntryScope {
    /// Changes no data: PING, SELECT, MULTI, EXEC or a Pub/Sub message.
    WithoutData,
    /// Changes keys in a single slot.
    Slot(Slot),
    /// May change anything, such as keys in several slots, whole databases or functions. Also used for unknown
    /// commands.
    Global,
}

impl LogEntry<'_> {
    pub fn kind(&self) -> LogEntryScope {
        let argv = self.argv;
        let Some(command) = table().resolve(argv).or_else(|| table().find_logged(argv)) else {
            return LogEntryScope::Global;
        };
        if command.has(Flags::LOGGED_WITHOUT_DATA) {
            return LogEntryScope::WithoutData;
        }
        let mut kind = None;
        let add_key = |at, _| {
            let own = LogEntryScope::Slot(Slot::of(argv.get(at)));
            kind = Some(if kind.is_none_or(|kind| kind == own) { own } else { LogEntryScope::Global });
        };
        let has_keys = command.spec.arity_fits(argv) && command.spec.each_key(argv, add_key).is_ok();
        kind.filter(|_| has_keys).unwrap_or(LogEntryScope::Global)
    }
}

/// Whether `stream` consists of complete entries that all pass `test`. Requires: `stream` begins outside a transaction.
pub fn all_entries(stream: &[u8], mut test: impl FnMut(LogEntry<'_>) -> bool) -> bool {
    test_whole_entries(stream, &mut false, &mut test) == Some(stream.len())
}

/// Like [`all_entries`], for a range of the replication stream. Returns false if the log does not contain that range.
pub(crate) fn all_logged(
    log: &WriteLog,
    mut offsets: Range<u64>,
    mut test: impl FnMut(LogEntry<'_>) -> bool,
) -> bool {
    let mut stream = Vec::new();
    let mut in_transaction = false;
    while !offsets.is_empty() {
        let kept = stream.len();
        let wanted = (offsets.end - offsets.start).min(PART_BYTES.max(kept) as u64);
        if log.read(offsets.start, wanted as usize, &mut stream).is_err() || stream.len() == kept {
            return false;
        }
        offsets.start += (stream.len() - kept) as u64;
        let Some(len) = test_whole_entries(&stream, &mut in_transaction, &mut test) else { return false };
        stream.drain(..len);
    }
    stream.is_empty()
}

/// Returns the total length in bytes of the complete entries at the start of `stream`, or `None` if any entry is
/// invalid or fails `test`.
fn test_whole_entries(
    stream: &[u8],
    in_transaction: &mut bool,
    test: &mut impl FnMut(LogEntry<'_>) -> bool,
) -> Option<usize> {
    let limits = RequestLimits { bulk_max: i64::from(u32::MAX), unauthenticated: false };
    let mut passes = |argv: Argv<'_>| {
        let is = |name: &[u8]| argv.name().eq_ignore_ascii_case(name);
        *in_transaction = is(b"MULTI") || *in_transaction && !is(b"EXEC");
        test(LogEntry { argv, in_transaction: *in_transaction }).then_some(())
    };
    let mut rest = stream;
    loop {
        let mut progress = RequestParser::default();
        let consumed = match progress.resume(rest, &limits).ok()? {
            ParseOutcome::Command { consumed } => {
                passes(Argv::new(rest, &progress.ranges)).and(Some(consumed))?
            }
            ParseOutcome::Inline { consumed, args } => passes(args.as_argv()).and(Some(consumed))?,
            ParseOutcome::Nothing { consumed } => consumed,
            ParseOutcome::NeedMore => return Some(stream.len() - rest.len()),
        };
        rest = &rest[consumed..];
    }
}
