//! Consumer groups: XGROUP and XACK.

use super::log;
use super::*;
use crate::common::help::help;
use config::Identity;
use keyspace::types::stream::ConsumerGroup;

const NO_KEY: ReplyError = ReplyError::of_state(
    "ERR The XGROUP subcommand requires the key to exist. XGROUP CREATE with MKSTREAM also creates the \
     stream.",
);

/// The options of XGROUP CREATE and XGROUP SETID.
#[derive(Default)]
struct XgroupOptions {
    mkstream: bool,
    /// ENTRIESREAD: the number of entries that the group has read, or `None` if unknown (-1 in the command).
    entries_read: Option<i64>,
}

impl XgroupOptions {
    fn parse(args: &mut Args<'_>, creates: bool) -> Result<XgroupOptions, ReplyError> {
        let mut options = XgroupOptions::default();
        while !args.is_empty() {
            if creates && args.flag("MKSTREAM") {
                options.mkstream = true;
            } else if option(args, "ENTRIESREAD") {
                let read = args.i64()?;
                if read < -1 {
                    return Err(ReplyError::fixed("ERR value for ENTRIESREAD must be positive or -1"));
                }
                options.entries_read = Some(read).filter(|&read| read >= 0);
            } else {
                return Err(subcommand_syntax(args));
            }
        }
        Ok(options)
    }
}

/// Records a consumer group change and publishes `event`, if `has_changed` is set.
fn report_change(cx: &mut Cx<'_>, key: &[u8], has_changed: bool, event: &str) {
    cx.keys.changed_metadata(usize::from(has_changed));
    if has_changed {
        cx.keys.event(EventClasses::STREAM, event, key);
    }
}

/// Parses the ID after which a group starts; `$` is the last ID. With `edges`, `-` and `+` are allowed too.
fn start(text: &[u8], stream: Option<&StreamValue>, edges: bool) -> Result<StreamId, ReplyError> {
    match text {
        b"$" => Ok(stream.map_or(StreamId::MIN, |stream| stream.metadata().last_id)),
        text if edges => StreamId::parse_edge(text, 0).ok_or(INVALID_ID),
        text => id(text),
    }
}

/// Returns a group of an existing stream.
fn group_mut<'k>(cx: &'k mut Cx<'_>, key: &[u8], name: &[u8]) -> Result<&'k mut ConsumerGroup, ReplyError> {
    let stream = cx.keys.stream_mut(key)?.ok_or(NO_KEY)?;
    stream.group_mut(name).ok_or_else(|| no_group_for_key(key, name))
}

/// Caps the group's ENTRIESREAD at the number of entries ever added to the stream, as Redis 8 does. Valkey has no such
/// cap, so this applies only if `server-identity` is Redis.
fn limit_entries_read(cx: &mut Cx<'_>, args: &Args<'_>, key: &[u8], name: &[u8]) -> HandlerResult {
    let Some(stream) = cx.keys.held_stream(key).filter(|_| cx.settings.identity == Identity::Redis) else {
        return Ok(());
    };
    let added = i64::try_from(stream.metadata().entries_added).ok();
    if added.is_some() && stream.group(name).and_then(ConsumerGroup::entries_read) > added {
        let group = group_mut(cx, key, name)?;
        group.set_id(group.last_id(), added);
        let progress = log::GroupPosition::of(group);
        cx.keys.rewrite(&args.argv().iter().collect::<Vec<_>>());
        log::progress(cx, key, name, progress);
    }
    Ok(())
}

fn xgroup_create(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    /// The number of arguments if each option is given once.
    const ARGS_MAX: usize = 8;
    let key = args.key()?;
    let name = args.bytes()?;
    let from = args.bytes()?;
    let options = XgroupOptions::parse(args, true)?;
    let stream = cx.keys.stream_mut(key)?;
    if stream.is_none() && !options.mkstream {
        return Err(NO_KEY);
    }
    if args.argv().len() > ARGS_MAX {
        return Err(subcommand_syntax(args));
    }
    let is_new = stream.is_none();
    let last_id = start(from, stream.as_deref(), false)?;
    if is_new {
        cx.keys.get_or_create_stream(key)?.inherit_idmp_limits(&cx.settings.limits);
    }
    let stream = cx.keys.get_or_create_stream(key)?;
    if !stream.create_group(name, last_id, options.entries_read) {
        return Err(ReplyError::of_state("BUSYGROUP Consumer Group name already exists"));
    }
    limit_entries_read(cx, args, key, name)?;
    if is_new {
        cx.keys.changed(key, EventClasses::STREAM, "xgroup-create");
    } else {
        report_change(cx, key, true, "xgroup-create");
    }
    cx.reply.ok();
    Ok(())
}

fn xgroup_setid(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let name = args.bytes()?;
    let from = args.bytes()?;
    let options = XgroupOptions::parse(args, false)?;
    group_mut(cx, key, name)?;
    if !matches!(args.argv().len(), 5 | 7) {
        return Err(subcommand_syntax(args));
    }
    let last_id = start(from, cx.keys.held_stream(key), true)?;
    group_mut(cx, key, name)?.set_id(last_id, options.entries_read);
    limit_entries_read(cx, args, key, name)?;
    report_change(cx, key, true, "xgroup-setid");
    cx.reply.ok();
    Ok(())
}

fn xgroup_destroy(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    let destroyed = cx.keys.stream_mut(key)?.ok_or(NO_KEY)?.destroy_group(name);
    report_change(cx, key, destroyed, "xgroup-destroy");
    if destroyed {
        // Wake the clients blocked on this group so that they receive an error.
        cx.keys.wake(key);
    }
    cx.reply.integer(i64::from(destroyed));
    Ok(())
}

fn xgroup_createconsumer(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let name = args.bytes()?;
    let consumer = args.bytes()?;
    let now_ms = cx.now_ms;
    let created = group_mut(cx, key, name)?.create_consumer(consumer, now_ms);
    report_change(cx, key, created, "xgroup-createconsumer");
    cx.reply.integer(i64::from(created));
    Ok(())
}

fn xgroup_delconsumer(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let name = args.bytes()?;
    let consumer = args.bytes()?;
    let group = group_mut(cx, key, name)?;
    let pending = group.remove_consumer(consumer);
    if pending.is_some() {
        // Entries released by XNACK are pending but have no owner. A replica without XNACK support stores them under
        // the consumer with the empty name, so deleting that consumer would drop them there. In that case, propagate
        // the released entries again after the deletion.
        let released = consumer.is_empty().then(|| group.released()).into_iter().flatten();
        let released: Vec<_> = released.map(|(id, pending)| (id, pending.delivery_count)).collect();
        if !released.is_empty() {
            cx.keys.rewrite(&args.argv().iter().collect::<Vec<_>>());
            log::release(cx, key, name, &released);
        }
    }
    report_change(cx, key, pending.is_some(), "xgroup-delconsumer");
    cx.reply.integer(pending.unwrap_or(0) as i64);
    Ok(())
}

/// Updates a consumer's seen time, creating the consumer if necessary. Returns whether it was created.
pub(super) fn touch_consumer(cx: &mut Cx<'_>, key: &[u8], group: &[u8], consumer: &[u8]) -> bool {
    let now_ms = cx.now_ms;
    let is_new = group_mut(cx, key, group).is_ok_and(|group| group.touch_consumer(consumer, now_ms));
    report_change(cx, key, is_new, "xgroup-createconsumer");
    is_new
}

fn xack(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    let exists = cx.keys.stream(key)?.is_some_and(|stream| stream.group(name).is_some());
    let acknowledged = match exists.then(|| group_mut(cx, key, name)).transpose()? {
        Some(group) => ids(args)?.into_iter().filter(|&id| group.acknowledge(id)).count(),
        None => 0,
    };
    cx.keys.changed_metadata(acknowledged);
    cx.reply.integer(acknowledged as i64);
    Ok(())
}

fn xgroup_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "CREATE <key> <groupname> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
            "    Creates a consumer group that reads the entries after the ID. MKSTREAM creates the stream if it",
            "    does not exist. ENTRIESREAD sets the number of entries that the group has read.",
            "CREATECONSUMER <key> <groupname> <consumer>",
            "    Creates a consumer in a group.",
            "DELCONSUMER <key> <groupname> <consumer>",
            "    Deletes a consumer and its pending entries.",
            "DESTROY <key> <groupname>",
            "    Deletes a consumer group.",
            "SETID <key> <groupname> <id|$> [ENTRIESREAD <count>]",
            "    Sets the ID after which a consumer group continues reading.",
        ],
    )
}

const XGROUP: &[CommandSpec] = &[
    row::stream("create", -5, flags!(WRITE | DENYOOM), xgroup_create)
        .keys(&[KeySpec::index(2).flags(key!(RW | INSERT))])
        .since("5.0.0")
        .summary("Creates a consumer group.")
        .complexity("O(log G) for G groups.")
        .syntax("key:key group id-selector(id|$=new-id:token) [MKSTREAM] [ENTRIESREAD=entries-read:integer]"),
    row::stream("setid", -5, flags!(WRITE), xgroup_setid)
        .keys(&[KeySpec::index(2).flags(key!(RW | UPDATE))])
        .since("5.0.0")
        .summary("Sets the ID after which a consumer group continues reading.")
        .complexity("O(log G) for G groups.")
        .syntax(
            "key:key group id-selector(id|$=new-id:token) [ENTRIESREAD=entriesread:integer/entries-read]",
        ),
    row::stream("destroy", 4, flags!(WRITE), xgroup_destroy)
        .keys(&[KeySpec::index(2).flags(key!(RW | DELETE))])
        .since("5.0.0")
        .summary("Deletes a consumer group.")
        .complexity("O(P+C) to free P pending entries and C consumers.")
        .syntax("key:key group"),
    row::stream("createconsumer", 5, flags!(WRITE | DENYOOM), xgroup_createconsumer)
        .keys(&[KeySpec::index(2).flags(key!(RW | INSERT))])
        .since("6.2.0")
        .summary("Creates a consumer in a group.")
        .complexity("O(log C) for C consumers.")
        .syntax("key:key group consumer"),
    row::stream("delconsumer", 5, flags!(WRITE), xgroup_delconsumer)
        .keys(&[KeySpec::index(2).flags(key!(RW | DELETE))])
        .since("5.0.0")
        .summary("Deletes a consumer and its pending entries.")
        .complexity("O(M log P) if the consumer has M of the group's P pending entries.")
        .syntax("key:key group consumer"),
    row::stream("help", 2, flags!(LOADING | STALE), xgroup_help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xack", -4, flags!(WRITE | FAST), xack)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("5.0.0")
        .summary("Acknowledges pending entries of a consumer group.")
        .complexity("O(M log P) for M IDs and P pending entries.")
        .syntax("key:key group id..."),
    row::container("xgroup", flags!(), XGROUP).since("5.0.0").summary("Manages consumer groups."),
];
