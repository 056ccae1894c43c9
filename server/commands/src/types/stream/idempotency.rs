//! Idempotent stream writes: XCFGSET, XIDMPRECORD, and the IDMP and IDMPAUTO options of XADD.
//!
//! A stream keeps an *idempotency record* for each recent message, which maps its producer and message ID to the entry
//! that it created. XADD uses these records to detect duplicates.

use super::log;
use super::*;
use keyspace::types::stream::{IdmpKey, IdmpLimits};
use std::ops::RangeInclusive;

/// `IDMP producer id` or `IDMPAUTO producer`.
#[derive(Clone, Copy)]
pub(super) struct IdmpOption<'a> {
    pub producer: &'a [u8],
    /// The message ID given with IDMP, or `None` for IDMPAUTO, which derives it from the entry's content.
    pub idempotent_id: Option<&'a [u8]>,
}

/// Parses IDMP or IDMPAUTO into `sender`. Returns false if the next argument is neither.
pub(super) fn take_idmp_option<'a>(
    args: &mut Args<'a>,
    sender: &mut Option<IdmpOption<'a>>,
) -> Result<bool, ReplyError> {
    let is_auto = option(args, "IDMPAUTO");
    if !(is_auto || args.left() >= 3 && args.flag("IDMP")) {
        return Ok(false);
    }
    if sender.is_some() {
        return Err(ReplyError::fixed("ERR syntax error, IDMP/IDMPAUTO specified multiple times"));
    }
    let producer = args.bytes()?;
    let idempotent_id = if is_auto { None } else { Some(args.bytes()?) };
    if producer.is_empty() {
        let option = if is_auto { "IDMPAUTO" } else { "IDMP" };
        return Err(stream_error(format_args!("syntax error, {option} requires a non-empty producer ID")));
    }
    if idempotent_id.is_some_and(<[u8]>::is_empty) {
        return Err(ReplyError::fixed("ERR syntax error, IDMP requires a non-empty idempotent ID"));
    }
    *sender = Some(IdmpOption { producer, idempotent_id });
    Ok(true)
}

/// Parses the value of an XCFGSET option into `value`. Fails if the option is repeated or the value is outside `range`.
fn take_limit(
    args: &mut Args<'_>,
    value: &mut Option<u64>,
    (name, unit): (&str, &str),
    range: RangeInclusive<u64>,
) -> HandlerResult {
    if value.is_some() {
        return Err(stream_error(format_args!("{name} specified multiple times")));
    }
    *value = u64::try_from(args.i64()?).ok().filter(|number| range.contains(number));
    let (least, most) = range.into_inner();
    value
        .map(drop)
        .ok_or_else(|| stream_error(format_args!("{name} must be between {least} and {most} {unit}")))
}

fn xcfgset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let stream = cx.keys.stream_mut(key)?.ok_or(ReplyError::NO_SUCH_KEY)?;
    if args.is_empty() {
        return Err(ReplyError::fixed("ERR At least one parameter must be specified"));
    }
    let mut duration = None;
    let mut size = None;
    while !args.is_empty() {
        if option(args, "IDMP-DURATION") {
            take_limit(args, &mut duration, ("IDMP-DURATION", "seconds"), IdmpLimits::DURATIONS)?;
        } else if option(args, "IDMP-MAXSIZE") {
            take_limit(args, &mut size, ("IDMP-MAXSIZE", "entries"), IdmpLimits::SIZES)?;
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    let before = stream.idmp_limits();
    let duration_seconds = duration.unwrap_or(before.duration_seconds);
    let limits = IdmpLimits { duration_seconds, max_size: size.unwrap_or(before.max_size) };
    if limits != before {
        stream.idempotency_mut().set_limits(limits);
        report_change(cx, key);
        log::wrapped(cx, key, |log| log.set_limits(limits));
    } else {
        cx.keys.unchanged();
    }
    cx.reply.ok();
    Ok(())
}

/// XIDMPRECORD: adds an idempotency record for an existing entry. Checks are relaxed for the master and the AOF, whose
/// command may refer to a deleted entry, or replace a record that has not expired on this node yet.
fn xidmprecord(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let message = IdmpKey { producer: args.bytes()?, idempotent_id: args.bytes()? };
    let entry = id(args.bytes()?)?;
    let obeys = cx.session.must_obey();
    let stream = cx.keys.stream_mut(key)?.ok_or(ReplyError::NO_SUCH_KEY)?;
    if message.producer.is_empty() {
        return Err(ReplyError::fixed("ERR producer ID must be non-empty"));
    }
    if message.idempotent_id.is_empty() {
        return Err(ReplyError::fixed("ERR idempotent ID must be non-empty"));
    }
    if !obeys && !stream.contains(entry) {
        return Err(ReplyError::of_state("ERR No such message in stream"));
    }
    match stream.idempotency().and_then(|records| records.find(message)) {
        Some(known) if known == entry => cx.keys.unchanged(),
        Some(_) if !obeys => {
            return Err(ReplyError::of_state(
                "ERR IID already exists for this producer with a different stream ID",
            ));
        }
        _ => {
            stream.idempotency_mut().record(message, entry, cx.now_ms);
            report_change(cx, key);
            log::wrapped(cx, key, |log| log.record(message, entry));
        }
    }
    cx.reply.ok();
    Ok(())
}

/// Counts a change to the idempotency records or their limits. Suppresses propagation of the
/// running command, so the caller must propagate the change itself.
pub(super) fn report_change(cx: &mut Cx<'_>, key: &[u8]) {
    cx.keys.note_extended_stream(key);
    cx.keys.changed_metadata(1);
    cx.keys.effects().keep_out_of_log();
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xcfgset", -2, flags!(WRITE | FAST), xcfgset)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.6.0")
        .summary("Sets how many message IDs a stream keeps to detect duplicates, and for how long.")
        .complexity("O(1)")
        .syntax("key:key [IDMP-DURATION=idmp-duration:integer] [IDMP-MAXSIZE=idmp-maxsize:integer]"),
    row::stream("xidmprecord", 5, flags!(WRITE | DENYOOM | FAST), xidmprecord)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.6.2")
        .summary("Records the producer and the message ID of an entry (internal).")
        .complexity("O(1)")
        .syntax("key:key pid iid stream-id"),
];
