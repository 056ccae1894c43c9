//! XNACK.

use super::log;
use super::*;
use keyspace::types::stream::NackMode;
use protocol::number::parse_i64;

/// The arguments after the group.
struct NackArgs {
    how: NackMode,
    force: bool,
    ids: Vec<StreamId>,
}

impl NackArgs {
    fn parse(args: &mut Args<'_>) -> Result<NackArgs, ReplyError> {
        const NOT_POSITIVE: ReplyError = ReplyError::fixed("ERR numids must be a positive integer");
        const TOO_FEW: ReplyError = ReplyError::fixed("ERR number of IDs doesn't match numids");
        let modes = [("SILENT", NackMode::Silent), ("FAIL", NackMode::Fail), ("FATAL", NackMode::Fatal)];
        let mode = modes.into_iter().find(|(word, _)| args.flag(word));
        let (_, mut how) = mode.ok_or(ReplyError::fixed("ERR mode must be SILENT, FAIL, or FATAL"))?;
        let mut force = false;
        let mut ids = None;
        while !args.is_empty() {
            if option(args, "IDS") {
                if args.peek().and_then(parse_i64) > Some(i64::from(i32::MAX)) {
                    return Err(NOT_POSITIVE);
                }
                ids = Some(IdList::take(args, NOT_POSITIVE, TOO_FEW)?);
            } else if args.flag("FORCE") {
                force = true;
            } else if option(args, "RETRYCOUNT") {
                let count = u64::try_from(args.i64()?);
                how = NackMode::Set(
                    count.map_err(|_| ReplyError::fixed("ERR Invalid RETRYCOUNT value, must be >= 0"))?,
                );
            } else {
                return Err(error_with_arguments(&[b"ERR Unrecognized XNACK option '", args.bytes()?, b"'"]));
            }
        }
        let ids = ids.ok_or(ReplyError::fixed("ERR syntax error, expected IDS keyword"))?;
        Ok(NackArgs { how, force, ids: ids.parse()? })
    }
}

fn xnack(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    let stream = cx.keys.stream_mut(key)?.filter(|stream| stream.group(name).is_some());
    let stream = stream.ok_or_else(|| no_key_or_group(key, name))?;
    let NackArgs { how, force, ids } = NackArgs::parse(args)?;
    let released: Vec<_> =
        ids.into_iter().filter_map(|id| Some((id, stream.release(name, id, how, force)?))).collect();
    cx.reply.integer(released.len() as i64);
    cx.keys.changed_metadata(released.len());
    if !released.is_empty() {
        cx.keys.note_extended_stream(key);
        cx.keys.effects().keep_out_of_log();
        log::release(cx, key, name, &released);
        // Wake clients blocked in XREADGROUP CLAIM.
        cx.keys.wake(key);
    }
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[row::stream("xnack", -7, flags!(WRITE | FAST), xnack)
    .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
    .since("8.8.0")
    .summary("Releases pending entries, so that any consumer can claim them immediately.")
    .complexity("O(M log P) for M IDs and P pending entries.")
    .syntax("key:key group mode(SILENT|FAIL|FATAL) IDS=ids{numids:integer id...} [RETRYCOUNT=count:integer] [FORCE]")];
