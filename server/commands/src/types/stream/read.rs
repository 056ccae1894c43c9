//! XREAD and XREADGROUP.

use super::budget::ReplyBudget;
use super::group::touch_consumer;
use super::log;
use super::log::GroupPosition;
use super::*;
use crate::common::deadline;
use keyspace::types::stream::{ConsumerGroup, PendingEntry};
use protocol::{ArgVec, RespVersion};
use session::BlockedOn;

/// The arguments of XREAD or XREADGROUP.
struct ReadArgs<'a> {
    budget: ReplyBudget,
    /// The deadline if BLOCK is given. `Some(None)` blocks without a timeout.
    block: Option<Option<i64>>,
    /// Whether delivered entries stay pending until they are acknowledged. False with NOACK.
    ack: bool,
    /// CLAIM: pending entries that were idle for this long are delivered before new ones.
    min_idle_ms: Option<i64>,
    reader: Option<GroupConsumer<'a>>,
    keys: Vec<&'a [u8]>,
    ids: Vec<&'a [u8]>,
}

/// A consumer and its group.
#[derive(Clone, Copy)]
struct GroupConsumer<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
}

/// Represents XREADGROUP's `>` ID: entries that the group has not read yet.
const NEW: StreamId = StreamId::MAX;

impl<'a> ReadArgs<'a> {
    fn parse(cx: &Cx<'_>, args: &mut Args<'a>, is_group: bool) -> Result<ReadArgs<'a>, ReplyError> {
        let name = cx.name();
        let now_ms = cx.now_ms;
        let mut query = ReadArgs {
            budget: ReplyBudget::unlimited(&cx.reply),
            block: None,
            ack: true,
            min_idle_ms: None,
            reader: None,
            keys: vec![],
            ids: vec![],
        };
        loop {
            if option(args, "BLOCK") {
                let timeout_ms = args.i64_in(i64::MIN..=i64::MAX, ReplyError::TIMEOUT_NOT_INTEGER)?;
                query.block = Some(deadline(timeout_ms, now_ms)?);
            } else if args.left() >= 2 && args.flag("STREAMS") {
                break;
            } else if args.left() >= 3 && args.flag("GROUP") {
                if !is_group {
                    return Err(group_only("GROUP"));
                }
                query.reader = Some(GroupConsumer { group: args.bytes()?, consumer: args.bytes()? });
            } else if args.flag("NOACK") {
                if !is_group {
                    return Err(group_only("NOACK"));
                }
                query.ack = false;
            } else if option(args, "CLAIM") {
                query.min_idle_ms = Some(min_idle_ms(args, is_group)?);
            } else if !query.budget.read(args)? {
                return Err(ReplyError::SYNTAX);
            }
        }
        let first = args.position();
        let mut words: Vec<&[u8]> = args.rest().collect();
        if !words.len().is_multiple_of(2) {
            let symbol = if is_group { '>' } else { '$' };
            return Err(stream_error(format_args!(
                "Unbalanced '{name}' list of streams: for each stream key an ID or '{symbol}' must be specified."
            )));
        }
        if is_group && query.reader.is_none() {
            return Err(ReplyError::fixed("ERR Missing GROUP option for XREADGROUP"));
        }
        if first != first_key(args, is_group) {
            return Err(ReplyError::SYNTAX);
        }
        query.ids = words.split_off(words.len() / 2);
        query.keys = words;
        Ok(query)
    }
}

fn min_idle_ms(args: &mut Args<'_>, is_group: bool) -> Result<i64, ReplyError> {
    const NOT_INTEGER: ReplyError = ReplyError::fixed("ERR min-idle-time is not an integer or out of range");
    if !is_group {
        return Err(group_only("CLAIM"));
    }
    match args.i64_in(i64::MIN..=i64::MAX, NOT_INTEGER)? {
        ..0 => Err(ReplyError::fixed("ERR min-idle-time must be a positive integer")),
        min_idle_ms => Ok(min_idle_ms),
    }
}

/// Returns the position of the first key according to the command's key spec, which simply searches for the word
/// STREAMS. That search stops too early if GROUP follows other options and the group or consumer is named "streams".
/// The wrong slots are then locked, so the caller rejects the command if this differs from the parsed position.
fn first_key(args: &Args<'_>, is_group: bool) -> usize {
    let skipped = if is_group { 4 } else { 1 };
    let found = args.argv().iter().skip(skipped).position(|word| word.eq_ignore_ascii_case(b"STREAMS"));
    found.map_or(0, |at| skipped + at + 1)
}

fn group_only(option: &str) -> ReplyError {
    stream_error(format_args!(
        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
    ))
}

/// Returns the ID after which to read a stream. Fails if the group does not exist, or if the ID is not
/// allowed.
fn position(
    cx: &mut Cx<'_>,
    key: &[u8],
    reader: Option<GroupConsumer<'_>>,
    text: &[u8],
) -> Result<StreamId, ReplyError> {
    let stream = cx.keys.stream(key)?;
    if let Some(GroupConsumer { group, .. }) = reader
        && stream.is_none_or(|stream| stream.group(group).is_none())
    {
        let key = String::from_utf8_lossy(key);
        let group = String::from_utf8_lossy(group);
        return Err(ReplyError::new(format!(
            "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
        ))
        .with_kind(ErrorKind::State));
    }
    match (text, reader.is_some()) {
        (b"$", false) => Ok(stream.map_or(StreamId::MIN, |stream| stream.metadata().last_id)),
        (b"+", false) => Ok(stream.and_then(|stream| stream.top_id()?.previous()).unwrap_or(StreamId::MIN)),
        (&[symbol @ (b'$' | b'+')], true) => Err(stream_error(format_args!(
            "The {0} ID is meaningless in the context of XREADGROUP: pass > for new entries, or an ID for \
             the consumer's pending entries after it.",
            char::from(symbol)
        ))),
        (b">", true) => Ok(NEW),
        (b">", false) => Err(ReplyError::fixed(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        (text, _) => id(text),
    }
}

fn read(cx: &mut Cx<'_>, args: &mut Args<'_>, is_group: bool) -> HandlerResult {
    let query = ReadArgs::parse(cx, args, is_group)?;
    let each = query.keys.iter().zip(&query.ids);
    let after =
        each.map(|(key, text)| position(cx, key, query.reader, text)).collect::<Result<Vec<_>, _>>()?;
    let start = cx.reply.out.len();
    let mut served = 0;
    for (key, &after) in query.keys.iter().zip(&after).take_while(|_| query.budget.has_room()) {
        let found = match query.reader {
            Some(reader) if after == NEW && query.min_idle_ms.is_some() => {
                claim_and_deliver(cx, key, reader, &query)?
            }
            Some(reader) => serve_group(cx, key, reader, after, &query)?,
            None => serve(cx, key, after, &query.budget)?,
        };
        served += usize::from(found);
    }
    // Do not propagate the command itself: its deliveries have already been propagated as XCLAIM and XGROUP commands.
    cx.keys.effects().keep_out_of_log();
    match served {
        0 => wait(cx, &query, &after),
        _ => insert_header(&mut cx.reply, start, |reply| match reply.resp {
            RespVersion::V2 => reply.array(served),
            RespVersion::V3 => reply.map(served),
        }),
    }
    Ok(())
}

/// Blocks the client if BLOCK is given and the command may block. Otherwise replies with null.
fn wait(cx: &mut Cx<'_>, query: &ReadArgs<'_>, after: &[StreamId]) {
    let Some(deadline_ms) = query.block.filter(|_| cx.may_wait()) else {
        return cx.reply.null_array();
    };
    let (awaits, argv) = match query.reader {
        Some(_) => (BlockedOn::Group, cx.argv.into()),
        None => (BlockedOn::Stream, with_last_ids(cx, after)),
    };
    crate::exec::wait::wait(cx, awaits, &query.keys, deadline_ms, argv);
    if let (Some(reader), Some(min_idle_ms)) = (query.reader, query.min_idle_ms) {
        // Retry when the oldest pending entry becomes claimable. Entries delivered in the meantime cannot become
        // claimable any sooner.
        let groups = query.keys.iter().filter_map(|key| cx.keys.held_stream(key)?.group(reader.group));
        let oldest_ms =
            groups.filter_map(ConsumerGroup::next_claim_delivery_time_ms).fold(cx.now_ms, i64::min);
        cx.server.data.waiters().retry_at(cx.session.id(), oldest_ms.saturating_add(min_idle_ms));
    }
}

/// Returns the command with each `$` replaced by the stream's current last ID. The command is retried after new entries
/// arrive, and `$` would then skip them.
fn with_last_ids(cx: &Cx<'_>, after: &[StreamId]) -> ArgVec {
    let first = cx.argv.len() - after.len();
    let mut argv = ArgVec::default();
    for (at, arg) in cx.argv.iter().enumerate() {
        match at.checked_sub(first) {
            Some(i) if arg == b"$" => argv.push(after[i].to_string().as_bytes()),
            _ => argv.push(arg),
        }
    }
    argv
}

/// Writes the header and key name that begin one stream's part of the reply.
fn reply_key(reply: &mut ReplyWriter<'_>, key: &[u8]) {
    if reply.resp == RespVersion::V2 {
        reply.array(2);
    }
    reply.bulk(key);
}

/// Replies with the entries after an ID. Returns whether there are any.
fn serve(cx: &mut Cx<'_>, key: &[u8], after: StreamId, budget: &ReplyBudget) -> Result<bool, ReplyError> {
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(stream) = keys.stream(key)? else { return Ok(false) };
    let is_newer = stream.top_id().is_some_and(|top| top > after);
    let Some(start) = after.next().filter(|_| is_newer) else { return Ok(false) };
    reply_key(reply, key);
    reply_counted(reply, |reply| {
        let (count, mut len) = (budget.count(), 0);
        stream.visit_range(start, StreamId::MAX, |entry| {
            reply_entry(reply, entry);
            len += 1;
            budget.spend(reply) && len < count
        });
        len
    });
    Ok(true)
}

/// Delivers new entries to a consumer if `after` is `NEW`, and otherwise redelivers its pending entries. Returns
/// whether the stream was added to the reply, which is always the case for a redelivery.
fn serve_group(
    cx: &mut Cx<'_>,
    key: &[u8],
    reader: GroupConsumer<'_>,
    after: StreamId,
    query: &ReadArgs<'_>,
) -> Result<bool, ReplyError> {
    let stream = cx.keys.stream(key)?;
    let had = stream.and_then(|stream| Some((stream.top_id()?, stream.group(reader.group)?.last_id())));
    let has_new = had.is_some_and(|(top, last_id)| top > last_id);
    let gets_pending = after == NEW && has_new && query.ack;
    if touch_consumer(cx, key, reader.group, reader.consumer) && !gets_pending {
        log::new_consumer(cx, key, reader.group, reader.consumer);
    }
    if after == NEW && !has_new {
        return Ok(false);
    }
    reply_key(&mut cx.reply, key);
    let has_delivered = match after {
        NEW => deliver(cx, key, reader, query).map(|()| true)?,
        after => deliver_again(cx, key, reader, after, &query.budget)? > 0,
    };
    cx.keys.changed_metadata(usize::from(has_delivered));
    Ok(true)
}

fn deliver(cx: &mut Cx<'_>, key: &[u8], reader: GroupConsumer<'_>, query: &ReadArgs<'_>) -> HandlerResult {
    let GroupConsumer { group, consumer } = reader;
    let now_ms = cx.now_ms;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(stream) = keys.stream_mut(key)? else { return Ok(()) };
    let mut ids = Vec::new();
    let mut progress = None;
    reply_counted(reply, |reply| {
        let after = stream.deliver(group, consumer, query.budget.count(), query.ack, now_ms, |entry| {
            reply_entry(reply, entry);
            ids.push(entry.id);
            query.budget.spend(reply)
        });
        progress = after.map(GroupPosition::of);
        ids.len()
    });
    log_delivery(cx, key, reader, query, &ids, progress);
    Ok(())
}

#[inline]
fn log_delivery(
    cx: &mut Cx<'_>,
    key: &[u8],
    reader: GroupConsumer<'_>,
    query: &ReadArgs<'_>,
    ids: &[StreamId],
    progress: Option<GroupPosition>,
) {
    match progress.filter(|_| cx.keys.is_logged()) {
        Some(progress) if query.ack => log::delivery(cx, key, (reader.group, reader.consumer), ids, progress),
        Some(progress) => log::progress(cx, key, reader.group, progress),
        None => {}
    }
}

/// Delivers idle pending entries and then new ones, for CLAIM. Returns whether there are any.
#[inline(never)]
fn claim_and_deliver(
    cx: &mut Cx<'_>,
    key: &[u8],
    reader: GroupConsumer<'_>,
    query: &ReadArgs<'_>,
) -> Result<bool, ReplyError> {
    // A blocked command is normally retried by a write, so never during a write pause. With CLAIM, a timer can also
    // trigger the retry. Delivering entries modifies the group, so deliver nothing if writes are paused.
    if cx.is_retry && cx.server.data.are_writes_paused() {
        return Ok(false);
    }
    let GroupConsumer { group, consumer } = reader;
    let now_ms = cx.now_ms;
    if touch_consumer(cx, key, group, consumer) {
        log::new_consumer(cx, key, group, consumer);
    }
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(stream) = keys.stream_mut(key)? else { return Ok(false) };
    let start = reply.out.len();
    let latest_ms = now_ms - query.min_idle_ms.unwrap_or(0);
    let visit = |entry: &StreamEntry<'_>, before: &PendingEntry| {
        reply_with_history(
            reply,
            entry,
            now_ms.saturating_sub(before.delivery_time_ms),
            before.delivery_count,
        );
        query.budget.spend(reply)
    };
    let count = query.budget.count();
    let claimed = stream.deliver_idle((group, consumer), latest_ms, count, now_ms, visit).unwrap_or_default();
    let mut new = Vec::new();
    let mut progress = None;
    if claimed.len() < count && query.budget.has_room() {
        let left = count - claimed.len();
        let after = stream.deliver(group, consumer, left, query.ack, now_ms, |entry| {
            reply_with_history(reply, entry, 0, 0);
            new.push(entry.id);
            query.budget.spend(reply)
        });
        progress = after.map(GroupPosition::of).filter(|_| !new.is_empty());
    }
    if claimed.is_empty() && new.is_empty() {
        cx.keys.unchanged();
        return Ok(false);
    }
    reply.insert_at(start, |reply| {
        reply_key(reply, key);
        reply.array(claimed.len() + new.len());
    });
    if cx.keys.is_logged() {
        log::redelivery(cx, key, (group, consumer), &claimed);
    }
    log_delivery(cx, key, reader, query, &new, progress);
    cx.keys.changed_metadata(1);
    Ok(true)
}

/// Replies with an entry, the time since its last delivery, and the number of earlier deliveries.
fn reply_with_history(reply: &mut ReplyWriter<'_>, entry: &StreamEntry<'_>, idle_ms: i64, deliveries: u64) {
    reply.array(4);
    reply_id_and_fields(reply, entry);
    reply.integer(idle_ms);
    reply.integer(deliveries as i64);
}

fn deliver_again(
    cx: &mut Cx<'_>,
    key: &[u8],
    reader: GroupConsumer<'_>,
    after: StreamId,
    budget: &ReplyBudget,
) -> Result<usize, ReplyError> {
    let now_ms = cx.now_ms;
    let is_logged = cx.keys.is_logged();
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(stream) = keys.stream_mut(key)? else { return Ok(0) };
    let mut logged_ids = Vec::new();
    let delivered = reply_counted(reply, |reply| {
        let visit = |id, entry: Option<&StreamEntry<'_>>| {
            match entry {
                Some(entry) => {
                    reply_entry(reply, entry);
                    if is_logged {
                        logged_ids.push(id);
                    }
                }
                None => {
                    reply.array(2);
                    reply_id(reply, id);
                    reply.null_array();
                }
            }
            budget.spend(reply)
        };
        stream.deliver_again(reader.group, reader.consumer, after, budget.count(), now_ms, visit).unwrap_or(0)
    });
    if !logged_ids.is_empty() {
        log::redelivery(cx, key, (reader.group, reader.consumer), &logged_ids);
    }
    Ok(delivered)
}

fn xread(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    read(cx, args, false)
}

fn xreadgroup(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    read(cx, args, true)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xread", -4, flags!(BLOCKING | READONLY), xread)
        .keys(&[KeySpec::keyword("STREAMS", 1).range(-1, 1, 2).flags(key!(RO | ACCESS))])
        .since("5.0.0")
        .summary("Returns the stream entries after given IDs, and optionally blocks for new ones.")
        .complexity("O(log N + M) per stream, to return M of N entries.")
        .syntax(
            "[COUNT=count:integer] [MAXCOUNT=maxcount:integer@8.10.0] [MAXSIZE=maxsize:integer@8.10.0] \
             [BLOCK=milliseconds:integer] STREAMS=streams{key:key... id...}",
        ),
    row::stream("xreadgroup", -7, flags!(BLOCKING | WRITE), xreadgroup)
        .keys(&[KeySpec::keyword("STREAMS", 4).range(-1, 1, 2).flags(key!(RO | ACCESS))])
        .since("5.0.0")
        .summary("Returns stream entries for a consumer of a group, and optionally blocks for new ones.")
        .complexity(
            "O(log N + M log P) per stream, to deliver M of N entries in a group with P pending entries.",
        )
        .syntax(
            "GROUP=group-block{group consumer} [COUNT=count:integer] [MAXCOUNT=maxcount:integer@8.10.0] \
             [MAXSIZE=maxsize:integer@8.10.0] [BLOCK=milliseconds:integer] \
             [CLAIM=min-idle-time:integer] [NOACK] STREAMS=streams{key:key... id...}",
        ),
];
