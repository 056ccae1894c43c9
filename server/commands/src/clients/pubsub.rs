//! SUBSCRIBE and similar commands, PUBLISH, and PUBSUB.

use crate::common::help::help;
use crate::common::prelude::*;
use command_table::ChannelSpec;
use config::text_of;
use node::Sentinel;
use protocol::Slot;
use protocol::reply::command_len;
use sentinel::{HelloMessage, SentinelInput, SentinelMessage};
use session::SubscriptionKind;
use store::confirm_subscription;

/// Subscribes the client, and sends one confirmation per channel or pattern. Inside a transaction, this can break the
/// rule that EXEC's array has one reply per command. Even so, only SSUBSCRIBE is rejected there, to match Redis.
fn subscribe_to(cx: &mut Cx<'_>, args: &mut Args<'_>, space: SubscriptionKind) -> HandlerResult {
    if cx.in_transaction && space == SubscriptionKind::Shard {
        return Err(ReplyError::fixed("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"));
    }
    for name in args.rest() {
        cx.server.data.pubsub().subscribe(cx.session, space, name);
        reply_confirmation(cx, space, space.subscribed(), Some(name));
    }
    Ok(())
}

fn unsubscribe_from(cx: &mut Cx<'_>, args: &mut Args<'_>, space: SubscriptionKind) -> HandlerResult {
    if !args.is_empty() {
        for name in args.rest() {
            cx.server.data.pubsub().unsubscribe(cx.session, space, name);
            reply_confirmation(cx, space, space.unsubscribed(), Some(name));
        }
        return Ok(());
    }
    let names: Vec<_> =
        cx.session.subscriptions().into_iter().flat_map(|own| own.of(space)).cloned().collect();
    for name in &names {
        cx.server.data.pubsub().unsubscribe(cx.session, space, name);
        reply_confirmation(cx, space, space.unsubscribed(), Some(name));
    }
    if names.is_empty() {
        reply_confirmation(cx, space, space.unsubscribed(), None);
    }
    Ok(())
}

fn reply_confirmation(cx: &mut Cx<'_>, space: SubscriptionKind, kind: &[u8], name: Option<&[u8]>) {
    let count = cx.session.subscriptions().map_or(0, |own| own.count(space));
    confirm_subscription(&mut cx.reply, kind, name, count);
}

fn subscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    subscribe_to(cx, args, SubscriptionKind::Channels)
}

fn psubscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    subscribe_to(cx, args, SubscriptionKind::Patterns)
}

fn ssubscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    subscribe_to(cx, args, SubscriptionKind::Shard)
}

fn unsubscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    unsubscribe_from(cx, args, SubscriptionKind::Channels)
}

fn punsubscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    unsubscribe_from(cx, args, SubscriptionKind::Patterns)
}

fn sunsubscribe(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    unsubscribe_from(cx, args, SubscriptionKind::Shard)
}

fn publish(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    match &cx.server.sentinel {
        Some(sentinel) => publish_hello(cx, sentinel, args),
        None if cx.session.is(SessionFlags::SENTINEL) => publish_of_sentinel(cx, args),
        None => publish_to(cx, args, false),
    }
}

/// Handles PUBLISH sent by a Sentinel. Besides hello messages, the hello channel can carry a
/// [notice](sentinel::SentinelNotice): a control message for this server, which is answered here and not delivered to
/// subscribers.
fn publish_of_sentinel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    /// How long INFO keeps warning that a Sentinel authenticated with credentials that are no longer valid. Each
    /// message from that Sentinel renews the warning, so this must exceed the two seconds between messages.
    const REPORT_MS: i64 = 5000;
    if cx.session.has_outdated_login() {
        let until_ms = os::clock::steady_ms() + REPORT_MS;
        cx.server.acl.sentinel_outdated_until_ms.store(until_ms, std::sync::atomic::Ordering::Relaxed);
    }
    let channel = cx.argv.get(1);
    let message = cx.argv.get(2);
    let text = std::str::from_utf8(message).ok().filter(|_| channel == HelloMessage::CHANNEL.as_bytes());
    let (Some(watched), Some(message)) =
        (cx.server.replication.watched(), text.and_then(SentinelMessage::parse))
    else {
        return publish_to(cx, args, false);
    };
    match message {
        SentinelMessage::Hello(hello) => {
            watched.hello(hello, cx.session);
            return publish_to(cx, args, false);
        }
        SentinelMessage::Notice(notice) => {
            cx.reply.text(&watched.notice(notice, cx.session, &cx.server.acl).to_string())
        }
        SentinelMessage::Capability(capability) => {
            watched.capability(&capability, cx.session);
            cx.reply.integer(0);
        }
    }
    Ok(())
}

/// Handles PUBLISH on a Sentinel, which accepts only hello messages from other Sentinels.
fn publish_hello(cx: &mut Cx<'_>, sentinel: &Sentinel, args: &mut Args<'_>) -> HandlerResult {
    if args.bytes()? != HelloMessage::CHANNEL.as_bytes() {
        return Err(ReplyError::fixed("ERR Only HELLO messages are accepted by Sentinel instances."));
    }
    let message = text_of(args.bytes()?);
    sentinel.call(|machine, cx| machine.step(cx, SentinelInput::Hello { link: None, message }));
    cx.reply.integer(1);
    Ok(())
}

fn spublish(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    publish_to(cx, args, true)
}

/// Publishes a message to this node's subscribers and forwards it to other nodes. Forwarding uses the cluster bus in
/// cluster mode, and the replication stream otherwise.
fn publish_to(cx: &mut Cx<'_>, args: &mut Args<'_>, is_shard: bool) -> HandlerResult {
    let (channel, message) = (args.bytes()?, args.bytes()?);
    if is_from_before_start(cx) || !is_shard && is_relayed_hello(cx, channel) {
        cx.reply.integer(0);
        return Ok(());
    }
    let receivers =
        cx.server.data.pubsub().address(is_shard, channel, message, cx.keys.effects().deliveries());
    if is_shard && cx.settings.counts_slots() {
        let bytes = command_len([SubscriptionKind::Shard.message_kind(), channel, message].into_iter());
        cx.stats.slots()[Slot::of(channel).index()].add_traffic(0, receivers * bytes);
    }
    match &cx.server.cluster {
        Some(_) if cx.batch.commit_term.is_some() && cx.server.data.commits().holds_reads() => {
            cx.keys.effects().publish_after_commit(channel, message, is_shard);
        }
        Some(cluster) => cluster.with(|machine, bus| machine.publish(bus, channel, message, is_shard)),
        None if goes_to_replicas(cx) => {
            let name: &[u8] = if is_shard { b"SPUBLISH" } else { b"PUBLISH" };
            let log = cx.server.data.log();
            cx.keys.effects().also_for_replicas(log, cx.session.db(), &[name, channel, message]);
        }
        None => {}
    }
    cx.reply.integer(receivers as i64);
    Ok(())
}

/// Whether this message may already have been delivered before the server last restarted, and so must be dropped. That
/// applies to messages replayed from the AOF (format versions 1 to 4 include them), and to messages from the master
/// while a restarted replica catches up.
fn is_from_before_start(cx: &Cx<'_>) -> bool {
    cx.session.is(SessionFlags::AOF_REPLAY)
        || cx.session.is(SessionFlags::MASTER) && cx.server.replication.is_catching_up_after_start()
}

/// Whether this is a Sentinel hello message from the master, which may not have checked the publisher's permissions.
/// Dropping it loses nothing, because Sentinels publish on each replica themselves.
fn is_relayed_hello(cx: &Cx<'_>, channel: &[u8]) -> bool {
    cx.session.is(SessionFlags::MASTER) && channel == acl::SENTINEL_HELLO_CHANNEL
}

/// Whether to add a published message to the replication stream. A backlog is reason enough, even with no replica
/// connected: a disconnected replica receives the message after a partial resync.
fn goes_to_replicas(cx: &Cx<'_>) -> bool {
    if cx.session.is(SessionFlags::SENTINEL) {
        // A Sentinel may publish while writes are paused, but the replication offset must not advance during the pause.
        // Do not replicate its messages then. This is safe because Sentinels repeat them.
        return cx.server.replication.has_replicas() && !cx.batch.writes_paused;
    }
    cx.server.data.log().has_backlog()
}

fn names(cx: &mut Cx<'_>, args: &mut Args<'_>, space: SubscriptionKind) -> HandlerResult {
    let pattern = args.next_opt();
    let subcommand = args.argv().get(1);
    args.finish().map_err(|_| ReplyError::subcommand_syntax(b"PUBSUB", subcommand))?;
    let names = cx.server.data.pubsub().names(space, pattern);
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(name));
    Ok(())
}

fn counts(cx: &mut Cx<'_>, args: &mut Args<'_>, space: SubscriptionKind) -> HandlerResult {
    cx.reply.array(args.left() * 2);
    for name in args.rest() {
        cx.reply.bulk(name);
        let count = cx.server.data.pubsub().listeners(space, name);
        cx.reply.integer(count as i64);
    }
    Ok(())
}

fn channels(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    names(cx, args, SubscriptionKind::Channels)
}

fn shardchannels(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    names(cx, args, SubscriptionKind::Shard)
}

fn numsub(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    counts(cx, args, SubscriptionKind::Channels)
}

fn shardnumsub(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    counts(cx, args, SubscriptionKind::Shard)
}

fn numpat(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let count = cx.server.data.pubsub().count(SubscriptionKind::Patterns);
    cx.reply.integer(count as i64);
    Ok(())
}

fn pubsub_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "CHANNELS [<pattern>]",
            "    Lists the channels that have subscribers.",
            "NUMPAT",
            "    Returns the number of patterns that have subscribers.",
            "NUMSUB [<channel> ...]",
            "    Returns the number of subscribers of each channel. Pattern subscriptions are not counted.",
            "SHARDCHANNELS [<pattern>]",
            "    Lists the shard channels that have subscribers.",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Returns the number of subscribers of each shard channel.",
        ],
    )
}

const PUBSUB: &[CommandSpec] = &[
    row::pubsub("channels", -2, flags!(PUBSUB | LOADING | STALE), channels)
        .since("2.8.0")
        .summary("Lists the channels that have subscribers.")
        .complexity("O(N) pattern matches for N channels with subscribers.")
        .syntax("[pattern:pattern]"),
    row::pubsub("numpat", 2, flags!(PUBSUB | LOADING | STALE), numpat)
        .since("2.8.0")
        .summary("Returns the number of patterns that have subscribers.")
        .complexity("O(1)"),
    row::pubsub("numsub", -2, flags!(PUBSUB | LOADING | STALE), numsub)
        .since("2.8.0")
        .summary("Returns the number of subscribers of each channel.")
        .complexity("O(N) for N named channels.")
        .syntax("[channel...]"),
    row::pubsub("shardchannels", -2, flags!(PUBSUB | LOADING | STALE), shardchannels)
        .since("7.0.0")
        .summary("Lists the shard channels that have subscribers.")
        .complexity("O(N) pattern matches for N shard channels with subscribers.")
        .syntax("[pattern:pattern]"),
    row::pubsub("shardnumsub", -2, flags!(PUBSUB | LOADING | STALE), shardnumsub)
        .since("7.0.0")
        .summary("Returns the number of subscribers of each shard channel.")
        .complexity("O(N) for N named channels.")
        .syntax("[shardchannel...]"),
    row::pubsub("help", 2, flags!(LOADING | STALE), pubsub_help)
        .since("6.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::pubsub(
        "subscribe",
        -2,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | SENTINEL | WHILE_SUBSCRIBED | PUSHES),
        subscribe,
    )
    .channels(ChannelSpec::ALL)
    .since("2.0.0")
    .summary("Subscribes to channels.")
    .complexity("O(N) for N channels.")
    .syntax("channel..."),
    row::pubsub(
        "unsubscribe",
        -1,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | SENTINEL | WHILE_SUBSCRIBED | PUSHES),
        unsubscribe,
    )
    .since("2.0.0")
    .summary("Unsubscribes from channels.")
    .complexity("O(N) for N channels.")
    .syntax("[channel...]"),
    row::pubsub(
        "psubscribe",
        -2,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | SENTINEL | WHILE_SUBSCRIBED | PUSHES),
        psubscribe,
    )
    .channels(ChannelSpec::ALL_PATTERNS)
    .since("2.0.0")
    .summary("Subscribes to the channels that match patterns.")
    .complexity("O(N) for N patterns.")
    .syntax("pattern:pattern..."),
    row::pubsub(
        "punsubscribe",
        -1,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | SENTINEL | WHILE_SUBSCRIBED | PUSHES),
        punsubscribe,
    )
    .since("2.0.0")
    .summary("Unsubscribes from patterns.")
    .complexity("O(N) for N patterns.")
    .syntax("[pattern:pattern...]"),
    row::pubsub(
        "ssubscribe",
        -2,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | WHILE_SUBSCRIBED | PUSHES),
        ssubscribe,
    )
    .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(NOT_KEY))])
    .channels(ChannelSpec::ALL)
    .since("7.0.0")
    .summary("Subscribes to shard channels.")
    .complexity("O(N) for N channels.")
    .syntax("shardchannel..."),
    row::pubsub(
        "sunsubscribe",
        -1,
        flags!(PUBSUB | NOSCRIPT | LOADING | STALE | WHILE_SUBSCRIBED | PUSHES),
        sunsubscribe,
    )
    .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(NOT_KEY))])
    .since("7.0.0")
    .summary("Unsubscribes from shard channels.")
    .complexity("O(N) for N channels.")
    .syntax("[shardchannel...]"),
    row::pubsub(
        "publish",
        3,
        flags!(PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE | SENTINEL | LOGGED_WITHOUT_DATA | NOT_STORED),
        publish,
    )
    .channels(ChannelSpec::FIRST)
    .since("2.0.0")
    .summary("Sends a message to the subscribers of a channel.")
    .complexity(
        "O(R+P) for R receivers. Each of the server's P distinct patterns is matched against the channel.",
    )
    .syntax("channel message"),
    row::pubsub(
        "spublish",
        3,
        flags!(PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE | LOGGED_WITHOUT_DATA | NOT_STORED),
        spublish,
    )
    .keys(&[KeySpec::index(1).flags(key!(NOT_KEY))])
    .channels(ChannelSpec::FIRST)
    .since("7.0.0")
    .summary("Sends a message to the subscribers of a shard channel.")
    .complexity("O(R) for R receivers. No patterns are matched.")
    .syntax("shardchannel message"),
    row::container("pubsub", flags!(), PUBSUB).since("2.8.0").summary("Inspects channels and subscriptions."),
];
