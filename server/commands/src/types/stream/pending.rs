//! XPENDING.

use super::*;
use keyspace::types::stream::ConsumerGroup;
use protocol::number::parse_i64;

/// The arguments of XPENDING's extended form, which select the pending entries to list.
struct PendingEntryFilter<'a> {
    start: StreamId,
    end: StreamId,
    count: usize,
    min_idle_ms: i64,
    consumer: Option<&'a [u8]>,
}

impl<'a> PendingEntryFilter<'a> {
    /// Parses the filter, validating the arguments in the same order as Redis. Returns `None` for XPENDING's summary
    /// form.
    fn parse(args: &mut Args<'a>) -> Result<Option<PendingEntryFilter<'a>>, ReplyError> {
        match args.left() {
            0 => return Ok(None),
            3..=6 => {}
            _ => return Err(ReplyError::SYNTAX),
        }
        let mut min_idle_ms = 0;
        if args.flag("IDLE") {
            min_idle_ms = args.i64()?;
            if args.left() < 3 {
                return Err(ReplyError::SYNTAX);
            }
        }
        let start = args.bytes()?;
        let end = args.bytes()?;
        let count = args.bytes()?;
        let count = parse_i64(count).ok_or(ReplyError::NOT_INTEGER)?.max(0) as usize;
        let start = StreamId::parse_start(start).map_err(stream_error)?;
        let end = StreamId::parse_end(end).map_err(stream_error)?;
        Ok(Some(PendingEntryFilter { start, end, count, min_idle_ms, consumer: args.next_opt() }))
    }

    fn reply(&self, reply: &mut ReplyWriter<'_>, group: &ConsumerGroup, now_ms: i64) {
        let range = self.start..=self.end;
        let found: Box<dyn Iterator<Item = _>> = match self.consumer {
            None => Box::new(group.pending_in(range)),
            Some(name) => match group.consumer(name) {
                Some(consumer) => Box::new(group.pending_of(consumer, range)),
                None => Box::new(std::iter::empty()),
            },
        };
        let idle_ms = |time_ms: i64| now_ms.saturating_sub(time_ms);
        let found = found.filter(|(_, pending)| {
            self.min_idle_ms == 0
                || pending.is_released()
                || idle_ms(pending.delivery_time_ms) >= self.min_idle_ms
        });
        reply_counted(reply, |reply| {
            let rows = found.take(self.count).map(|(id, pending)| {
                reply.array(4);
                reply_id(reply, id);
                reply.bulk(group.owner(pending));
                reply.integer(if pending.is_released() {
                    -1
                } else {
                    idle_ms(pending.delivery_time_ms).max(0)
                });
                reply.integer(pending.delivery_count as i64);
            });
            rows.count()
        });
    }
}

fn summary(reply: &mut ReplyWriter<'_>, group: &ConsumerGroup) {
    reply.array(4);
    reply.integer(group.pending_len() as i64);
    let Some((first, last)) = group.pending_edges() else {
        reply.null();
        reply.null();
        reply.null_array();
        return;
    };
    reply_id(reply, first);
    reply_id(reply, last);
    reply_counted(reply, |reply| {
        let busy = group.consumers().filter(|consumer| consumer.pending_len() > 0);
        let rows = busy.map(|consumer| {
            reply.array(2);
            reply.bulk(consumer.name());
            reply.bulk_integer(consumer.pending_len() as i64);
        });
        rows.count()
    });
}

fn xpending(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    let filter = PendingEntryFilter::parse(args)?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let group = keys.stream(key)?.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_key_or_group(key, name))?;
    match filter {
        None => summary(reply, group),
        Some(filter) => filter.reply(reply, group, cx.now_ms),
    }
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[row::stream("xpending", -3, flags!(READONLY), xpending)
    .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
    .since("5.0.0")
    .summary("Returns the unacknowledged entries of a consumer group.")
    .complexity(
        "O(log P + M) to examine M of P pending entries, including those that IDLE skips. The summary is \
             O(C) for C consumers.",
    )
    .syntax("key:key group [filters{[IDLE=min-idle-time:integer@6.2.0] start end count:integer [consumer]}]")
    .tips(&[CommandTip::NondeterministicOutput])];
