//! Decides what a logged CMS.INCRBY does if a counter overflows.
//!
//! Redis 8.12 skips such an increment, whereas earlier versions and Balas 0.7.0 stop the counter at its maximum. All of them
//! log the command unchanged. This release skips the increment and leaves it out of the log, so its own writes need no rule.
//!
//! A replica of Redis 8.12 *marks* the command for its AOF and its replicas. The mark is a spelling of the command's name,
//! which preserves the offsets.

use protocol::Argv;
use session::Session;

const MARKED: &[u8] = b"cMs.INCRBY";

/// Whether the server that first ran this CMS.INCRBY has skipped the increments that overflow.
pub fn skips_overflows(session: &Session, argv: Argv<'_>) -> bool {
    !session.must_obey() || session.skips_overflows || argv.name() == MARKED
}

/// Returns the marked form of the encoded command `bytes`, if it needs a mark.
#[inline]
pub(crate) fn marked(session: &Session, argv: Argv<'_>, bytes: &[u8]) -> Option<Vec<u8>> {
    let is_needed = session.skips_overflows && argv.name().eq_ignore_ascii_case(MARKED);
    let at = is_needed.then(|| bytes.windows(MARKED.len()).position(|word| word == argv.name()))??;
    Some([&bytes[..at], MARKED, &bytes[at + MARKED.len()..]].concat())
}
