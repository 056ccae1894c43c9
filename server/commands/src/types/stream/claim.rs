//! XCLAIM and XAUTOCLAIM.

use super::group::touch_consumer;
use super::log;
use super::log::{GroupPosition, PendingEntryState};
use super::*;
use keyspace::types::stream::{AutoClaimOptions, ClaimOptions, ClaimOutcome, DeletedEntry};

/// The key, the group and the new consumer of claimed entries.
struct ClaimTarget<'a> {
    key: &'a [u8],
    group: &'a [u8],
    consumer: &'a [u8],
}

impl<'a> ClaimTarget<'a> {
    fn parse(args: &mut Args<'a>) -> Result<ClaimTarget<'a>, ReplyError> {
        Ok(ClaimTarget { key: args.key()?, group: args.bytes()?, consumer: args.bytes()? })
    }

    fn check(&self, cx: &mut Cx<'_>) -> HandlerResult {
        let stream = cx.keys.stream(self.key)?;
        let found = stream.is_some_and(|stream| stream.group(self.group).is_some());
        if found { Ok(()) } else { Err(no_key_or_group(self.key, self.group)) }
    }

    /// Propagates the outcome of a claim attempt, unless the entry was left unchanged.
    fn log(&self, cx: &mut Cx<'_>, id: StreamId, claimed: &ClaimOutcome, last_id: StreamId) {
        let (consumer, delivery_time_ms, delivery_count) = match claimed {
            ClaimOutcome::Left => return,
            ClaimOutcome::Taken { delivery_time_ms, delivery_count } => {
                (self.consumer, *delivery_time_ms, *delivery_count)
            }
            ClaimOutcome::DeletedEntry(DeletedEntry {
                owner: Some(owner),
                delivery_time_ms,
                delivery_count,
            }) => (&owner[..], *delivery_time_ms, *delivery_count),
            ClaimOutcome::DeletedEntry(DeletedEntry { owner: None, .. }) => {
                cx.keys.changed_metadata(1);
                return log::with_ids(cx, &[b"XACK", self.key, self.group], &[id]);
            }
        };
        let owned = PendingEntryState { consumer, id, delivery_time_ms, delivery_count, last_id };
        cx.keys.changed_metadata(1);
        log::claim(cx, self.key, self.group, &owned);
    }

    fn stream<'k>(&self, cx: &'k mut Cx<'_>) -> Result<&'k mut StreamValue, ReplyError> {
        cx.keys.stream_mut(self.key)?.ok_or_else(|| no_key_or_group(self.key, self.group))
    }

    fn progress(&self, cx: &Cx<'_>) -> Result<GroupPosition, ReplyError> {
        let group = cx.keys.held_stream(self.key).and_then(|stream| stream.group(self.group));
        group.map(GroupPosition::of).ok_or_else(|| no_key_or_group(self.key, self.group))
    }

    /// Updates the consumer's seen time, creating the consumer if necessary.
    fn touch_consumer(&self, cx: &mut Cx<'_>) {
        if touch_consumer(cx, self.key, self.group, self.consumer) {
            log::new_consumer(cx, self.key, self.group, self.consumer);
        }
    }

    /// Replies with a claimed entry, or with its ID for JUSTID.
    fn reply(&self, cx: &mut Cx<'_>, id: StreamId, just_id: bool) {
        let keys = &cx.keys;
        let reply = &mut cx.reply;
        let mut entries = keys.held_stream(self.key).filter(|_| !just_id).map(StreamValue::finder);
        match entries.as_mut().and_then(|entries| entries.find(id)) {
            Some(entry) => reply_entry(reply, &entry),
            None => reply_id(reply, id),
        }
    }
}

fn integer(args: &mut Args<'_>, error: &'static str) -> Result<i64, ReplyError> {
    args.i64_in(i64::MIN..=i64::MAX, ReplyError::fixed(error))
}

/// The options of XCLAIM.
#[derive(Default)]
struct XclaimOptions {
    /// The delivery time from IDLE or TIME, whichever came last.
    delivery_time_ms: Option<i64>,
    delivery_count: Option<u64>,
    force: bool,
    just_id: bool,
    last_id: StreamId,
}

impl XclaimOptions {
    fn parse(args: &mut Args<'_>, now_ms: i64) -> Result<XclaimOptions, ReplyError> {
        let mut options = XclaimOptions::default();
        while !args.is_empty() {
            if args.flag("FORCE") {
                options.force = true;
            } else if args.flag("JUSTID") {
                options.just_id = true;
            } else if option(args, "IDLE") {
                let idle_ms = integer(args, "ERR Invalid IDLE option argument for XCLAIM")?;
                options.delivery_time_ms = Some(now_ms.saturating_sub(idle_ms));
            } else if option(args, "TIME") {
                options.delivery_time_ms =
                    Some(integer(args, "ERR Invalid TIME option argument for XCLAIM")?);
            } else if option(args, "RETRYCOUNT") {
                let count = integer(args, "ERR Invalid RETRYCOUNT option argument for XCLAIM")?;
                options.delivery_count = u64::try_from(count).ok();
            } else if option(args, "LASTID") {
                options.last_id = id(args.bytes()?)?;
            } else {
                return Err(error_with_arguments(&[
                    b"ERR Unrecognized XCLAIM option '",
                    args.bytes()?,
                    b"'",
                ]));
            }
        }
        Ok(options)
    }

    /// Builds the `ClaimOptions`. A delivery time that is negative or in the future is replaced with the current time
    /// rather than rejected, because the sender's clock may differ from ours.
    fn claim(&self, cx: &Cx<'_>, min_idle_ms: i64) -> ClaimOptions {
        let now_ms = cx.now_ms;
        let time_ms = self.delivery_time_ms.filter(|time_ms| (0..=now_ms).contains(time_ms));
        ClaimOptions {
            min_idle_ms,
            delivery_time_ms: time_ms.unwrap_or(now_ms),
            delivery_count: self.delivery_count,
            force: self.force,
            just_id: self.just_id,
            // Rewritten AOFs and Valkey's slot migrations rebuild all pending entries with these options.
            restores_deleted: self.force && self.just_id && cx.session.must_obey(),
        }
    }
}

fn xclaim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let target = ClaimTarget::parse(args)?;
    target.check(cx)?;
    let min_idle_ms = integer(args, "ERR Invalid min-idle-time argument for XCLAIM")?.max(0);
    // The options begin after the last valid ID.
    let mut ids = Vec::new();
    while let Some(id) = args.peek().and_then(|text| StreamId::parse(text, 0)) {
        ids.push(id);
        args.bytes()?;
    }
    let now_ms = cx.now_ms;
    let options = XclaimOptions::parse(args, now_ms)?;
    let claim = options.claim(cx, min_idle_ms);
    let advanced = target.stream(cx)?.advance_group(target.group, options.last_id);
    cx.keys.changed_metadata(usize::from(advanced));
    let progress = target.progress(cx)?;
    target.touch_consumer(cx);
    let start = cx.reply.out.len();
    let mut taken = 0;
    for id in ids {
        let claimed = target.stream(cx)?.claim(target.group, target.consumer, id, &claim, now_ms);
        let claimed = claimed.unwrap_or(ClaimOutcome::Left);
        target.log(cx, id, &claimed, progress.last_id);
        if let ClaimOutcome::Taken { .. } = claimed {
            target.reply(cx, id, options.just_id);
            taken += 1;
        }
    }
    if taken > 0 && claim.delivery_time_ms < now_ms {
        // The delivery time was backdated, so the entries become claimable earlier than a blocked XREADGROUP CLAIM
        // expects. Wake such clients so that they check again.
        cx.keys.wake(target.key);
    }
    if advanced {
        log::progress(cx, target.key, target.group, progress);
    }
    cx.keys.unchanged();
    insert_header(&mut cx.reply, start, |reply| reply.array(taken));
    cx.keys.effects().keep_out_of_log();
    Ok(())
}

fn xautoclaim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    /// Redis' maximum COUNT, above which its counters would overflow.
    const COUNT_MAX: i64 = i64::MAX / 16;
    let target = ClaimTarget::parse(args)?;
    // As in Redis, look up the key first, but report a failed lookup only after the arguments have been validated.
    let found = target.check(cx);
    let min_idle_ms = integer(args, "ERR Invalid min-idle-time argument for XAUTOCLAIM")?.max(0);
    let start = StreamId::parse_start(args.bytes()?).map_err(stream_error)?;
    let mut how = AutoClaimOptions { start, min_idle_ms, count: 100, just_id: false };
    while !args.is_empty() {
        if option(args, "COUNT") {
            how.count = args.i64_in(1..=COUNT_MAX, ReplyError::fixed("ERR COUNT must be > 0"))? as usize;
        } else if args.flag("JUSTID") {
            how.just_id = true;
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    found?;
    target.touch_consumer(cx);
    let last_id = target.progress(cx)?.last_id;
    let now_ms = cx.now_ms;
    let claimed = target.stream(cx)?.claim_idle(target.group, target.consumer, &how, now_ms);
    let claimed = claimed.ok_or_else(|| no_key_or_group(target.key, target.group))?;
    for (id, outcome) in &claimed.entries {
        target.log(cx, *id, outcome, last_id);
    }
    cx.keys.unchanged();
    let is_gone = |(_, outcome): &&(StreamId, ClaimOutcome)| matches!(outcome, ClaimOutcome::DeletedEntry(_));
    let (gone, taken): (Vec<_>, Vec<_>) = claimed.entries.iter().partition(is_gone);
    cx.reply.array(3);
    reply_id(&mut cx.reply, claimed.next);
    cx.reply.array(taken.len());
    let stream = cx.keys.held_stream(target.key).filter(|_| !how.just_id);
    let mut entries = stream.map(StreamValue::finder);
    for (id, _) in taken {
        match entries.as_mut().and_then(|entries| entries.find(*id)) {
            Some(entry) => reply_entry(&mut cx.reply, &entry),
            None => reply_id(&mut cx.reply, *id),
        }
    }
    cx.reply.array(gone.len());
    gone.iter().for_each(|(id, _)| reply_id(&mut cx.reply, *id));
    cx.keys.effects().keep_out_of_log();
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xclaim", -6, flags!(WRITE | FAST), xclaim)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("5.0.0")
        .summary("Transfers pending entries to another consumer.")
        .complexity("O(M log N) for M IDs, with N entries in the stream or pending.")
        .syntax(
            "key:key group consumer min-idle-time id... [IDLE=ms:integer] \
             [TIME=unix-time-milliseconds:unix-time] [RETRYCOUNT=count:integer] [FORCE] [JUSTID] \
             [LASTID=lastid]",
        )
        .tips(&[CommandTip::NondeterministicOutput]),
    row::stream("xautoclaim", -6, flags!(WRITE | FAST), xautoclaim)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("6.2.0")
        .summary("Transfers entries that have been pending too long to another consumer.")
        .complexity(
            "O(COUNT log N) with N entries in the stream or pending. It examines up to 10 times COUNT \
             pending entries.",
        )
        .syntax("key:key group consumer min-idle-time start [COUNT=count:integer] [JUSTID]")
        .tips(&[CommandTip::NondeterministicOutput]),
];
