//! Commands about the connection itself: PING, AUTH, HELLO, SELECT and others.

use super::client::{check_name, set_name};
use crate::common::prelude::*;
use crate::exec::permissions::{WrongPasswordError, check_password};
use acl::{AclLogContext, PasswordHash};
use command_table::secrets::{self, SecretArgs};
use config::Identity;
use protocol::{Argv, RespVersion};
use session::{ClientMode, DeferredConnAction};

fn ping(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // Reply BUSY if a slow script is running on any thread, because monitoring tools and Sentinels use PING to detect
    // busy scripts.
    if cx.server.data.busy().is_any() && cx.may_wait() {
        return Err(cx.server.data.busy().refusal());
    }
    if cx.session.is(SessionFlags::SUBSCRIBED) && cx.reply.resp == RespVersion::V2 {
        // Reply with an array, because a subscribed RESP2 client expects every reply to look like a Pub/Sub message.
        let message = args.next_opt().unwrap_or_default();
        args.finish().map_err(|_| ReplyError::arity(cx.name()))?;
        cx.reply.array(2);
        cx.reply.bulk(b"pong");
        cx.reply.bulk(message);
        return Ok(());
    }
    match (args.next_opt(), args.is_empty()) {
        (None, _) => cx.reply.simple("PONG"),
        (Some(message), true) => cx.reply.bulk(message),
        _ => return Err(ReplyError::arity(cx.name())),
    }
    Ok(())
}

fn echo(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.reply.bulk(args.bytes()?);
    Ok(())
}

/// SELECT. In a transaction, the commands after it access a different database, so their slots cannot be locked in
/// advance. SELECT's `TWO_DATABASES` flag makes such a transaction run with all other IO threads stopped instead.
fn select(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let text = args.bytes()?;
    if cx.settings.is_redis_cluster() && crate::common::int(text)? != 0 {
        return Err(ReplyError::of(ErrorKind::Database, "ERR SELECT is not allowed in cluster mode"));
    }
    let index = crate::common::database(text, cx.settings.databases)?;
    cx.select(index);
    cx.reply.ok();
    Ok(())
}

fn auth(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let first = args.bytes()?;
    let (user, password) = match args.next_opt() {
        None => (&b"default"[..], first),
        Some(password) => (first, password),
    };
    args.finish()?;
    // `AUTH <password>` without a username is an error if the default user has no password.
    if args.argv().len() == 2 && cx.server.acl.default.rules().needs_no_password {
        return Err(ReplyError::fixed(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        ));
    }
    authenticate(cx, args.argv(), user, password)?;
    cx.reply.ok();
    Ok(())
}

/// Logs the client in, for AUTH and HELLO.
fn authenticate(cx: &mut Cx<'_>, argv: Argv<'_>, name: &[u8], password: &[u8]) -> HandlerResult {
    let context = if cx.in_transaction { AclLogContext::Multi } else { AclLogContext::Toplevel };
    let password = &PasswordHash::of(password);
    let user = match check_password(cx.server, cx.session, argv, (name, password), context) {
        Ok(user) => user,
        Err(WrongPasswordError { delay_ms }) => {
            if delay_ms > 0 {
                cx.session.ask(DeferredConnAction::LoginFailed { delay_ms });
            }
            return Err(ReplyError::WRONG_PASS);
        }
    };
    if !cx.session.log_in(user) {
        let text = [b"ERR max number of connections reached for user '", name, b"'"].concat();
        return Err(ReplyError::new(text));
    }
    cx.session.note_password(password);
    Ok(())
}

fn hello(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // Switch protocols only after all options have been validated, so that errors are sent in the old protocol.
    let mut resp = cx.session.resp();
    if let Some(version) = args.peek() {
        resp = match args.i64() {
            Ok(2) => RespVersion::V2,
            Ok(3) => RespVersion::V3,
            Ok(_) => return Err(ReplyError::NO_PROTO),
            Err(_) if version.is_empty() => return Err(ReplyError::NO_PROTO),
            Err(_) => {
                return Err(ReplyError::fixed("ERR Protocol version is not an integer or out of range"));
            }
        };
    }
    let mut name = None;
    let mut credentials = None;
    while let Some(option) = args.next_opt() {
        if option.eq_ignore_ascii_case(b"AUTH") && args.left() >= 2 {
            credentials = Some((args.bytes()?, args.bytes()?));
        } else if option.eq_ignore_ascii_case(b"SETNAME") && args.left() >= 1 {
            name = Some(args.bytes()?);
            check_name(name.unwrap_or_default())?;
        } else {
            let text = [b"ERR Syntax error in HELLO option '", option, b"'"].concat();
            return Err(ReplyError::new(text));
        }
    }
    if let Some((user, password)) = credentials {
        authenticate(cx, args.argv(), user, password)?;
    }
    if !cx.session.is(SessionFlags::AUTHENTICATED) {
        return Err(ReplyError::fixed(
            "NOAUTH HELLO must be called with the client already authenticated. Send AUTH first, or use \
             HELLO <proto> AUTH <user> <pass>",
        ));
    }
    // Some clients ask only the first Sentinel that completes this handshake.
    let is_in_doubt = |sentinel: &node::Sentinel| sentinel.call(|machine, cx| machine.is_in_doubt(cx));
    if resp == RespVersion::V3
        && cx.server.is_voter()
        && cx.server.sentinel.as_deref().is_some_and(is_in_doubt)
    {
        return Err(ReplyError::fixed(
            "LOADING This voter does not hear a majority of its group. Ask another one",
        ));
    }
    if let Some(name) = name {
        set_name(cx, name);
    }
    cx.session.speak(resp);
    cx.reply.resp = resp;
    let mode = cx.server.config.mode_name();
    let role = match cx.server.sentinel {
        Some(_) => None,
        None if cx.batch.role_is_replica => Some("replica"),
        None => Some("master"),
    };
    let settings = cx.settings;
    let zone = &settings.availability_zone;
    cx.reply.map(6 + usize::from(role.is_some()) + usize::from(!zone.is_empty()));
    let fork = os::identity::in_replies();
    for (field, value) in [("server", fork.name()), ("version", os::identity::version_of(fork))] {
        cx.reply.text(field);
        cx.reply.text(value);
    }
    cx.reply.text("proto");
    cx.reply.integer(resp.number());
    cx.reply.text("id");
    cx.reply.integer(cx.session.id() as i64);
    cx.reply.text("mode");
    cx.reply.text(mode);
    if let Some(role) = role {
        cx.reply.text("role");
        cx.reply.text(role);
    }
    cx.reply.text("modules");
    crate::common::reply_modules(cx);
    if !zone.is_empty() {
        cx.reply.text("availability_zone");
        cx.reply.text(zone);
    }
    Ok(())
}

fn quit(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.session.close_after_reply();
    cx.reply.ok();
    Ok(())
}

fn reset(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.data.forget_client(cx.session);
    cx.server.monitors.remove(cx.session);
    cx.server.data.restore().release(cx.session.id());
    cx.session.reset(&cx.server.acl);
    cx.reply.resp = RespVersion::V2;
    cx.select(0);
    cx.reply.simple("RESET");
    Ok(())
}

fn readonly(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    require_redirects(cx)?;
    cx.session.switch(ClientMode::Readonly, true);
    cx.reply.ok();
    Ok(())
}

fn readwrite(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    require_redirects(cx)?;
    cx.session.switch(ClientMode::Readonly, false);
    cx.reply.ok();
    Ok(())
}

fn asking(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    require_cluster_mode(cx)?;
    cx.session.switch(ClientMode::Asking, true);
    cx.reply.ok();
    Ok(())
}

/// Checks that this client can be redirected, since READONLY and READWRITE are meaningless otherwise. The check is
/// skipped when identifying as Valkey, which always accepts both commands.
fn require_redirects(cx: &Cx<'_>) -> HandlerResult {
    if cx.session.is(SessionFlags::FOLLOWS_REDIRECTS) || cx.settings.identity == Identity::Valkey {
        return Ok(());
    }
    require_cluster_mode(cx)
}

/// Fails if this node is not in cluster mode.
fn require_cluster_mode(cx: &Cx<'_>) -> HandlerResult {
    if cx.settings.cluster_enabled { Ok(()) } else { Err(ReplyError::CLUSTER_DISABLED) }
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::connection(
        "ping",
        -1,
        flags!(FAST | SENTINEL | WHILE_SUBSCRIBED | TELLS_OF_DISK | LOGGED_WITHOUT_DATA | NOT_STORED),
        ping,
    )
    .since("1.0.0")
    .summary("Returns PONG, or its argument.")
    .complexity("O(1)")
    .syntax("[message]")
    .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::connection("echo", 2, flags!(LOADING | STALE | FAST), echo)
        .since("1.0.0")
        .summary("Returns its argument.")
        .complexity("O(1)")
        .syntax("message"),
    row::connection(
        "hello",
        -1,
        flags!(NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | SENTINEL | ALLOW_BUSY),
        hello,
    )
    // Search from argument 1, to redact the password even if the protocol version was omitted by mistake.
    .secrets(SecretArgs::At(|argv| secrets::after_words(argv, 1, &[("AUTH", 2)])))
    .since("6.0.0")
    .summary("Selects the protocol version, and optionally authenticates.")
    .complexity("O(1)")
    .syntax("[arguments{protover:integer [AUTH=auth{username password}] [SETNAME=clientname]}]"),
    row::connection(
        "auth",
        -2,
        flags!(NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | SENTINEL | ALLOW_BUSY),
        auth,
    )
    .secrets(SecretArgs::At(|argv| secrets::all_from(argv, 1)))
    .since("1.0.0")
    .summary("Authenticates as the named user, or as the default user.")
    .complexity("O(P) for P passwords of the user.")
    .syntax("[username@6.0.0] password"),
    row::connection(
        "select",
        2,
        flags!(LOADING | STALE | FAST | TWO_DATABASES | LOGGED_WITHOUT_DATA),
        select,
    )
    .databases(DatabaseSpec::Selects)
    .since("1.0.0")
    .summary("Selects the database of this connection.")
    .complexity("O(1)")
    .syntax("index:integer"),
    row::connection(
        "quit",
        -1,
        flags!(ALLOW_BUSY | NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | NOT_QUEUED | WHILE_SUBSCRIBED),
        quit,
    )
    .since("1.0.0")
    .deprecated("7.2.0", "just closing the connection")
    .summary("Closes the connection after its last reply.")
    .complexity("O(1)"),
    row::connection(
        "reset",
        1,
        flags!(NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY | NOT_QUEUED | WHILE_SUBSCRIBED),
        reset,
    )
    .since("6.2.0")
    .summary("Resets the connection to its initial state.")
    .complexity("O(1)"),
    row::cluster("readonly", 1, flags!(FAST | LOADING | STALE), readonly)
        .acl(acl!(CONNECTION))
        .since("3.0.0")
        .summary("Allows this connection to read from a cluster replica.")
        .complexity("O(1)"),
    row::cluster("readwrite", 1, flags!(FAST | LOADING | STALE), readwrite)
        .acl(acl!(CONNECTION))
        .since("3.0.0")
        .summary("Disables replica reads for this connection.")
        .complexity("O(1)"),
    row::cluster("asking", 1, flags!(FAST | STARTS_ASKING), asking)
        .acl(acl!(CONNECTION))
        .since("3.0.0")
        .summary("Allows the next command to use a slot that is being imported.")
        .complexity("O(1)"),
];
