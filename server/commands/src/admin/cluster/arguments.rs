//! Argument parsing shared by CLUSTER subcommands.

use crate::common::prelude::*;
use protocol::Slot;
use protocol::number::parse_i64;

/// Fails if more than `most` arguments remain.
pub(super) fn at_most(cx: &Cx<'_>, args: &Args<'_>, most: usize) -> HandlerResult {
    if args.left() <= most {
        return Ok(());
    }
    Err(ReplyError::subcommand_syntax(cx.argv.name(), cx.argv.get(1)))
}

pub(crate) fn slot(bytes: &[u8]) -> Result<Slot, ReplyError> {
    let slot = parse_i64(bytes).and_then(|n| u16::try_from(n).ok()).and_then(Slot::new);
    slot.ok_or(ReplyError::fixed("ERR Invalid or out of range slot"))
}
