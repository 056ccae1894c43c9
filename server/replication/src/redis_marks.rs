//! The logged commands that Redis and earlier releases of Balas run differently. Each log must keep its results.
//!
//! | command | in Redis | without a mark in a log of Balas |
//! |---|---|---|
//! | VADD with REDUCE | rounds the projection matrix once | rounds it twice, as 0.6.0 does |
//! | SMOVE of a member that is in both sets | the source's expiry counts | the destination's counts, as in 0.7.0 |
//! | CMS.INCRBY that overflows | since 8.12, is skipped | stops at the maximum, as in 0.7.0 |
//!
//! This release follows Redis, and as a master logs these cases in forms that need no rule. A replica of Redis *marks* the
//! commands for its AOF and its replicas. The mark is a spelling of the command's name, which preserves the offsets.

use protocol::Argv;
use session::{LogWriter, Session};

const VADD: &[u8] = b"vAdD";
const SMOVE: &[u8] = b"sMoVe";
const CMS_INCRBY: &[u8] = b"cMs.INCRBY";

/// Whether one of these commands has the meaning of the newest Redis.
pub fn follows_redis(session: &Session, argv: Argv<'_>) -> bool {
    !session.must_obey()
        || mark_for(session, argv).is_some()
        || [VADD, SMOVE, CMS_INCRBY].contains(&argv.name())
}

/// Returns the mark for a command whose writer has given it the meaning of the newest Redis.
#[inline]
fn mark_for(session: &Session, argv: Argv<'_>) -> Option<&'static [u8]> {
    let mark = [VADD, SMOVE, CMS_INCRBY].into_iter().find(|mark| argv.name().eq_ignore_ascii_case(mark))?;
    let has_meaning = match mark {
        VADD => {
            session.json_writer().is_redis() && argv.len() > 2 && argv.get(2).eq_ignore_ascii_case(b"REDUCE")
        }
        // Only members that expire make a difference, and no other server has those.
        SMOVE => session.log_writer != LogWriter::Balas,
        _ => session.log_writer == LogWriter::Redis812,
    };
    has_meaning.then_some(mark)
}

/// Returns the marked form of the encoded command `bytes`, if it needs a mark.
#[inline]
pub(crate) fn marked(session: &Session, argv: Argv<'_>, bytes: &[u8]) -> Option<Vec<u8>> {
    let mark = mark_for(session, argv)?;
    let at = bytes.windows(mark.len()).position(|word| word == argv.name())?;
    Some([&bytes[..at], mark, &bytes[at + mark.len()..]].concat())
}
