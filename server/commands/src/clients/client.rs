//! CLIENT and its subcommands.

use super::{caching, list};
use crate::common::help::help;
use crate::common::prelude::*;
use os::clock;
use protocol::number::parse_i64;
use session::{ClientMode, Conn, IoThreadMessage, PauseOwner, PauseScope, ReplyMode, WaitCondition};
use store::error_reply;

fn client_id(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.integer(cx.session.id() as i64);
    Ok(())
}

fn client_getname(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    match cx.session.name() {
        "" => cx.reply.null(),
        name => cx.reply.text(name),
    }
    Ok(())
}

pub(crate) fn check_name(name: &[u8]) -> HandlerResult {
    if name.iter().all(|b| (b'!'..=b'~').contains(b)) {
        return Ok(());
    }
    Err(ReplyError::fixed("ERR Client names cannot contain spaces, newlines or special characters."))
}

pub(crate) fn set_name(cx: &mut Cx<'_>, name: &[u8]) {
    cx.session.rename(String::from_utf8_lossy(name).into_owned(), &cx.server.stats);
    if cx.session.is(SessionFlags::SENTINEL) {
        cx.server.replication.watched().inspect(|watched| watched.link_opened(cx.session));
    }
}

fn client_setname(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    check_name(name)?;
    set_name(cx, name);
    cx.reply.ok();
    Ok(())
}

fn client_setinfo(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (option, value) = (args.bytes()?, args.bytes()?);
    let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
    let field = if is("lib-name") {
        "lib-name"
    } else if is("lib-ver") {
        "lib-ver"
    } else {
        let text = [b"ERR Unrecognized option '", option, b"'"].concat();
        return Err(ReplyError::new(text));
    };
    if !value.iter().all(|b| (b'!'..=b'~').contains(b)) {
        let text = format!("ERR {field} cannot contain spaces, newlines or special characters.");
        return Err(ReplyError::new(text));
    }
    cx.session.set_info(field, String::from_utf8_lossy(value).into_owned());
    cx.reply.ok();
    Ok(())
}

fn client_reply(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.flag("ON") {
        cx.session.set_reply_mode(ReplyMode::On);
        cx.reply.ok();
    } else if args.flag("OFF") {
        cx.session.set_reply_mode(ReplyMode::Off);
    } else if args.flag("SKIP") {
        cx.session.set_reply_mode(ReplyMode::Skip);
    } else {
        return Err(ReplyError::SYNTAX);
    }
    Ok(())
}

fn client_switch(cx: &mut Cx<'_>, args: &mut Args<'_>, mode: ClientMode) -> HandlerResult {
    let on = if args.flag("ON") {
        true
    } else if args.flag("OFF") {
        false
    } else {
        return Err(ReplyError::SYNTAX);
    };
    cx.session.switch(mode, on);
    cx.reply.ok();
    Ok(())
}

fn client_no_evict(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    client_switch(cx, args, ClientMode::NoEvict)
}

fn client_no_touch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    client_switch(cx, args, ClientMode::NoTouch)
}

/// CLIENT CAPA. Unknown capabilities are ignored for forward compatibility.
fn client_capa(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    for name in args.rest() {
        if name.eq_ignore_ascii_case(b"redirect") {
            cx.session.switch(ClientMode::FollowsRedirects, true);
        } else if name.eq_ignore_ascii_case(b"balas-peek") {
            cx.session.switch(ClientMode::Peeks, true);
        } else if name.eq_ignore_ascii_case(b"balas-internal-addresses") {
            cx.session.use_internal_addresses();
        }
    }
    cx.reply.ok();
    Ok(())
}

fn client_import_source(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if !cx.settings.import_mode && !args.peek().is_some_and(|word| word.eq_ignore_ascii_case(b"OFF")) {
        return Err(ReplyError::fixed("ERR Server is not in import mode"));
    }
    client_switch(cx, args, ClientMode::ImportSource)
}

/// Fails if a subcommand has more than two arguments.
fn at_most_two(args: &Args<'_>) -> HandlerResult {
    let argv = args.argv();
    if args.left() > 2 { Err(ReplyError::subcommand_syntax(argv.get(0), argv.get(1))) } else { Ok(()) }
}

/// CLIENT UNBLOCK: ends a blocking command as if it had timed out, or with an error.
fn client_unblock(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    at_most_two(args)?;
    let id = args.i64()?;
    let with_error = if args.is_empty() || args.flag("TIMEOUT") {
        false
    } else if args.flag("ERROR") {
        true
    } else {
        return Err(ReplyError::fixed("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
    };
    let error = with_error.then(|| ReplyError::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
    let mut unblocked = false;
    let server = cx.server.clone();
    let stats = cx.stats;
    let proof = cx.proof();
    cx.each_other_client(proof, |thread, conn| {
        if conn.session().id() as i64 == id {
            unblocked = server.data.unblock(proof, stats, conn, error.as_ref())
                || stop_waiting_for_replicas(conn, error.as_ref(), |mail| {
                    server.mailboxes.post(thread, mail)
                });
        }
    });
    cx.reply.integer(i64::from(unblocked));
    Ok(())
}

fn stop_waiting_for_replicas(
    conn: &mut Conn,
    error: Option<&ReplyError>,
    post: impl Fn(IoThreadMessage),
) -> bool {
    let client = conn.session().id();
    let Some(WaitCondition::Replicas { deadline_ms, .. }) = conn.wait() else { return false };
    if deadline_ms == Some(0) {
        // An earlier CLIENT UNBLOCK has already ended this wait: `expire_wait` sets the deadline to 0.
        return false;
    }
    match error {
        None => {
            conn.expire_wait();
            post(IoThreadMessage::Wake);
        }
        Some(error) => {
            conn.answer_wait();
            post(IoThreadMessage::unblock(client, error_reply(error)));
        }
    }
    true
}

fn client_pause(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    at_most_two(args)?;
    let timeout = args.bytes()?;
    let scope = if args.is_empty() || args.flag("ALL") {
        PauseScope::All
    } else if args.flag("WRITE") {
        PauseScope::Writes
    } else {
        return Err(ReplyError::fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
    };
    let timeout_ms = parse_i64(timeout).ok_or(ReplyError::TIMEOUT_NOT_INTEGER)?;
    if timeout_ms < 0 {
        return Err(ReplyError::TIMEOUT_NEGATIVE);
    }
    if cx.now_ms.checked_add(timeout_ms).is_none() {
        return Err(ReplyError::TIMEOUT_OUT_OF_RANGE);
    }
    cx.server.data.holds().hold(
        PauseOwner::ClientPause,
        scope,
        clock::steady_ms().saturating_add(timeout_ms),
    );
    cx.reply.ok();
    Ok(())
}

fn client_unpause(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.data.holds().release(PauseOwner::ClientPause);
    cx.reply.ok();
    Ok(())
}

fn client_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "CACHING (YES|NO)",
            "    Sets whether the keys of the next command are tracked, in OPTIN and OPTOUT mode.",
            "CAPA <capability> [<capability> ...]",
            "    With REDIRECT, a replica outside of a cluster sends this client to its master.",
            "GETNAME",
            "    Returns the name of this connection.",
            "GETREDIR",
            "    Returns the ID of the client that receives this connection's invalidations.",
            "ID",
            "    Returns the ID of this connection.",
            "IMPORT-SOURCE (ON|OFF)",
            "    Lets this connection see expired keys while import-mode is on.",
            "INFO",
            "    Returns the details of this connection.",
            "KILL <ip:port>",
            "    Closes the connection from that address.",
            "KILL <option> <value> [<option> <value> ...]",
            "    Closes the connections that match: SKIPME, MAXAGE, IDLE, and with or without NOT-: ID, TYPE,",
            "    ADDR, LADDR, IP, USER, NAME, LIB-NAME, LIB-VER, DB, FLAGS, CAPA.",
            "LIST [<option> <value> ...]",
            "    Returns one line for each connection. The options are those of KILL.",
            "NO-EVICT (ON|OFF)",
            "    Exempts this connection from client eviction.",
            "NO-TOUCH (ON|OFF)",
            "    Stops this connection's commands from updating LRU and LFU data.",
            "PAUSE <timeout> [WRITE|ALL]",
            "    Suspends all commands or only writes for <timeout> milliseconds.",
            "REPLY (ON|OFF|SKIP)",
            "    Turns replies to this connection on or off, or skips one.",
            "SETINFO <option> <value>",
            "    Sets LIB-NAME or LIB-VER, which describe this connection's client library.",
            "SETNAME <name>",
            "    Sets the name of this connection.",
            "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
            "    Enables or disables invalidation messages for client-side caching.",
            "TRACKINGINFO",
            "    Returns the tracking settings of this connection.",
            "UNPAUSE",
            "    Ends CLIENT PAUSE.",
            "UNBLOCK <id> [TIMEOUT|ERROR]",
            "    Unblocks a client that is waiting in a blocking command.",
        ],
    )
}

const CLIENT: &[CommandSpec] = &[
    row::connection("id", 2, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), client_id)
        .since("5.0.0")
        .summary("Returns the ID of this connection.")
        .complexity("O(1)"),
    row::connection("getname", 2, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), client_getname)
        .since("2.6.9")
        .summary("Returns the name of this connection.")
        .complexity("O(1)"),
    row::connection("setname", 3, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), client_setname)
        .since("2.6.9")
        .summary("Sets the name of this connection.")
        .complexity("O(1)")
        .syntax("connection-name")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::connection("setinfo", 4, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), client_setinfo)
        .since("7.2.0")
        .summary("Sets the name or version of this connection's client library.")
        .complexity("O(1)")
        .syntax("attr(LIB-NAME=libname|LIB-VER=libver)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::connection(
        "reply",
        3,
        flags!(NOSCRIPT | LOADING | STALE | SENTINEL | NO_MULTI_IN_VALKEY),
        client_reply,
    )
    .since("3.2.0")
    .summary("Turns replies to this connection on or off, or skips one.")
    .complexity("O(1)")
    .syntax("action(ON|OFF|SKIP)"),
    row::connection("no-evict", 3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL), client_no_evict)
        .since("7.0.0")
        .summary("Exempts this connection from client eviction.")
        .complexity("O(1)")
        .syntax("enabled(ON|OFF)"),
    row::connection("no-touch", 3, flags!(NOSCRIPT | LOADING | STALE), client_no_touch)
        .since("7.2.0")
        .summary("Stops this connection's commands from updating LRU and LFU data.")
        .complexity("O(1)")
        .syntax("enabled(ON|OFF)"),
    row::connection("capa", -3, flags!(NOSCRIPT | LOADING | STALE | ALLOW_BUSY), client_capa)
        .since("8.0.0")
        .summary("Declares the capabilities of this client.")
        .complexity("O(1)")
        .syntax("capability..."),
    row::connection("import-source", 3, flags!(NOSCRIPT | LOADING | STALE), client_import_source)
        .since("8.1.0")
        .summary("Lets this connection see expired keys in import mode.")
        .complexity("O(1)")
        .syntax("enabled(ON|OFF)"),
    list::LIST,
    list::INFO,
    list::KILL,
    row::connection(
        "pause",
        -3,
        flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE),
        client_pause,
    )
    .since("3.0.0")
    .summary("Suspends all commands or only writes for a time.")
    .complexity("O(1)")
    .syntax("timeout:integer [mode(WRITE|ALL)@6.2.0]"),
    row::connection(
        "unpause",
        2,
        flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE),
        client_unpause,
    )
    .since("6.2.0")
    .summary("Ends CLIENT PAUSE.")
    .complexity("O(1). The paused clients then continue."),
    row::connection(
        "unblock",
        -3,
        flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE),
        client_unblock,
    )
    .since("5.0.0")
    .summary("Unblocks a client that is waiting in a blocking command.")
    .complexity("O(N) for N connections, which are searched for the ID.")
    .syntax("client-id:integer [unblock-type(TIMEOUT|ERROR)]"),
    caching::TRACKING,
    caching::CACHING,
    caching::TRACKINGINFO,
    caching::GETREDIR,
    row::connection("help", 2, flags!(LOADING | STALE | SENTINEL), client_help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("client", flags!(SENTINEL | KEEPS_CACHING), CLIENT)
        .since("2.4.0")
        .summary("Inspects and controls client connections.")];
