//! Marks some commands of a Redis master for this node's AOF and replicas.
//!
//! Earlier releases of Balas ran these commands differently from Redis, and their logs must keep their results. Without a mark,
//! such a command in a Balas log therefore has the earlier meaning. The mark is a spelling of the command's name, which
//! preserves the offsets.
//!
//! | command | earlier meaning |
//! |---|---|
//! | VADD with REDUCE | Balas 0.6.0 rounds the projection matrix twice |
//! | SMOVE | in Balas 0.7.0, a member that is already in the destination keeps its expiry there |

use protocol::Argv;
use session::Session;

const VADD: &[u8] = b"vAdD";
const SMOVE: &[u8] = b"sMoVe";

/// Whether a logged command was first run by Redis.
pub fn is_of_redis(session: &Session, argv: Argv<'_>) -> bool {
    session.json_writer().is_redis() || [VADD, SMOVE].contains(&argv.name())
}

/// Returns the marked form of the encoded command `bytes`, if it needs a mark.
#[inline]
pub(crate) fn marked(argv: Argv<'_>, bytes: &[u8]) -> Option<Vec<u8>> {
    let mark = [VADD, SMOVE].into_iter().find(|mark| argv.name().eq_ignore_ascii_case(mark))?;
    let is_needed = mark == SMOVE || argv.len() > 2 && argv.get(2).eq_ignore_ascii_case(b"REDUCE");
    let at = is_needed.then(|| bytes.windows(mark.len()).position(|word| word == argv.name()))??;
    let mut bytes = bytes.to_vec();
    bytes.get_mut(at..at + mark.len())?.copy_from_slice(mark);
    Some(bytes)
}
