//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO: invalidation messages for clients that cache keys.

use crate::common::prelude::*;
use session::{CachingMode, TrackingOptions};

/// Reads the options of CLIENT TRACKING. Also returns the values of PREFIX, and whether both OPTIN and OPTOUT were given.
fn parse<'a>(
    cx: &mut Cx<'_>,
    args: &mut Args<'a>,
) -> Result<(TrackingOptions, Vec<&'a [u8]>, bool), ReplyError> {
    let mut options = TrackingOptions::default();
    let mut prefixes = Vec::new();
    let mut has_both = false;
    while !args.is_empty() {
        let has_value = args.left() > 1;
        if has_value && args.flag("REDIRECT") {
            if options.redirect.is_some() {
                return Err(ReplyError::fixed("ERR A client can only redirect to a single other client"));
            }
            options.redirect = Some(redirect_target(cx, args.i64()?)?);
        } else if args.flag("BCAST") {
            options.is_broadcast = true;
        } else if args.flag("OPTIN") {
            has_both |= options.opt.replace(CachingMode::In) == Some(CachingMode::Out);
        } else if args.flag("OPTOUT") {
            has_both |= options.opt.replace(CachingMode::Out) == Some(CachingMode::In);
        } else if args.flag("NOLOOP") {
            options.no_loop = true;
        } else if has_value && args.flag("PREFIX") {
            prefixes.push(args.bytes()?);
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    Ok((options, prefixes, has_both))
}

/// Looks up the target client of REDIRECT, and returns its ID and the index of its IO thread.
fn redirect_target(cx: &mut Cx<'_>, id: i64) -> Result<(u64, usize), ReplyError> {
    let mut found = (cx.session.id() as i64 == id).then_some(cx.session.thread());
    cx.each_other_client(cx.proof(), |thread, conn| {
        if conn.session().id() as i64 == id {
            found = Some(thread);
        }
    });
    let thread = found.ok_or(ReplyError::fixed("ERR The client ID you want redirect to does not exist"))?;
    Ok((id as u64, thread))
}

fn tracking(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let switch = args.bytes()?;
    let (mut options, prefixes, has_both) = parse(cx, args)?;
    if switch.eq_ignore_ascii_case(b"on") {
        check_options(cx.session.tracking(), &options, &prefixes, has_both)?;
        if options.is_broadcast && prefixes.is_empty() {
            options.prefixes.push(Box::default());
        }
        options.prefixes.extend(prefixes.into_iter().map(Box::from));
        cx.server.data.tracking().begin(&cx.server.mailboxes, cx.session, options);
    } else if switch.eq_ignore_ascii_case(b"off") {
        cx.server.data.tracking().end(cx.session);
    } else {
        return Err(ReplyError::SYNTAX);
    }
    cx.reply.ok();
    Ok(())
}

/// Checks that the new options are compatible with each other and with the client's current options.
fn check_options(
    current: Option<&TrackingOptions>,
    options: &TrackingOptions,
    prefixes: &[&[u8]],
    has_both: bool,
) -> HandlerResult {
    let fail = |text| Err(ReplyError::fixed(text));
    if !options.is_broadcast && !prefixes.is_empty() {
        return fail("ERR PREFIX option requires BCAST mode to be enabled");
    }
    if current.is_some_and(|current| current.is_broadcast != options.is_broadcast) {
        return fail(
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client. Send CLIENT \
             TRACKING OFF first.",
        );
    }
    if options.is_broadcast && options.opt.is_some() {
        return fail("ERR OPTIN and OPTOUT are not compatible with BCAST");
    }
    if has_both {
        return fail("ERR You can't specify both OPTIN mode and OPTOUT mode");
    }
    if current.and_then(|current| current.opt).zip(options.opt).is_some_and(|(old, new)| old != new) {
        return fail(
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client. Send CLIENT \
             TRACKING OFF first.",
        );
    }
    let overlap = |a: &[u8], b: &[u8]| a.starts_with(b) || b.starts_with(a);
    for (at, prefix) in prefixes.iter().enumerate() {
        let known = current.map_or(&[][..], |current| &current.prefixes);
        if let Some(other) = known.iter().find(|other| overlap(prefix, other)) {
            return Err(overlapping(prefix, b"an existing", other));
        }
        if let Some(other) = prefixes[at + 1..].iter().find(|other| overlap(prefix, other)) {
            return Err(overlapping(prefix, b"another provided", other));
        }
    }
    Ok(())
}

fn overlapping(prefix: &[u8], which: &[u8], other: &[u8]) -> ReplyError {
    let text = [b"ERR Prefix '", prefix, b"' overlaps with ", which, b" prefix '", other];
    ReplyError::new([&text.concat()[..], b"'. Prefixes for a single client must not overlap."].concat())
}

fn caching(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let Some(options) = cx.session.tracking() else {
        return Err(ReplyError::fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };
    if args.flag("YES") {
        if options.opt != Some(CachingMode::In) {
            return Err(ReplyError::fixed(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            ));
        }
    } else if args.flag("NO") {
        if options.opt != Some(CachingMode::Out) {
            return Err(ReplyError::fixed(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            ));
        }
    } else {
        return Err(ReplyError::SYNTAX);
    }
    cx.session.begin_caching();
    cx.reply.ok();
    Ok(())
}

fn getredir(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.integer(session::redirect(cx.session));
    Ok(())
}

fn trackinginfo(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let redirect = session::redirect(cx.session);
    let options = cx.session.tracking();
    let has = |f: fn(&TrackingOptions) -> bool| options.is_some_and(f);
    let flags = [
        ("on", options.is_some()),
        ("off", options.is_none()),
        ("bcast", has(|w| w.is_broadcast)),
        ("optin", has(|w| w.opt == Some(CachingMode::In))),
        ("caching-yes", has(|w| w.opt == Some(CachingMode::In) && w.caching)),
        ("optout", has(|w| w.opt == Some(CachingMode::Out))),
        ("caching-no", has(|w| w.opt == Some(CachingMode::Out) && w.caching)),
        ("noloop", has(|w| w.no_loop)),
        ("broken_redirect", has(|w| w.is_redirect_broken)),
    ];
    cx.reply.map(3);
    cx.reply.text("flags");
    let flags: Vec<&str> = flags.into_iter().filter(|(_, on)| *on).map(|(flag, _)| flag).collect();
    cx.reply.set(flags.len());
    flags.iter().for_each(|flag| cx.reply.text(flag));
    cx.reply.text("redirect");
    cx.reply.integer(redirect);
    cx.reply.text("prefixes");
    let prefixes = options.map_or(&[][..], |options| &options.prefixes);
    cx.reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| cx.reply.bulk(prefix));
    Ok(())
}

pub(super) const TRACKING: CommandSpec =
    row::connection("tracking", -3, flags!(NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE), tracking)
        .since("6.0.0")
        .summary("Enables or disables invalidation messages for client-side caching.")
        .complexity("O(1). With BCAST, the prefixes are compared with each other.")
        .syntax(
            "status(ON|OFF) [REDIRECT=client-id:integer] [PREFIX=prefix+...] [BCAST] [OPTIN] [OPTOUT] \
             [NOLOOP]",
        );

pub(super) const CACHING: CommandSpec =
    row::connection("caching", 3, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), caching)
        .since("6.0.0")
        .summary("Sets whether the keys of the next command are tracked.")
        .complexity("O(1)")
        .syntax("mode(YES|NO)");

pub(super) const TRACKINGINFO: CommandSpec =
    row::connection("trackinginfo", 2, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), trackinginfo)
        .since("6.2.0")
        .summary("Returns the tracking settings of this connection.")
        .complexity("O(1)");

pub(super) const GETREDIR: CommandSpec =
    row::connection("getredir", 2, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), getredir)
        .since("6.0.0")
        .summary("Returns the ID of the client that receives this connection's invalidations.")
        .complexity("O(1)");
