//! Commands about the server as a whole: INFO, TIME, LASTSAVE, SHUTDOWN, MODULE, LOLWUT and MONITOR.

use crate::common::help::help;
use crate::common::prelude::*;
use config::{Access, bytes_of};
use os::{SaveMode, ShutdownOptions, data_clock, identity};
use session::WaitCondition;

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let text = crate::admin::info::info(cx, args.argv().tail(1).iter())?;
    cx.reply.verbatim("txt", &bytes_of(&text));
    Ok(())
}

fn time(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let micros = if cx.in_transaction {
        *cx.frozen_time_us.get_or_insert_with(data_clock::now_micros)
    } else {
        data_clock::now_micros()
    };
    cx.reply.array(2);
    cx.reply.bulk_integer(micros / 1_000_000);
    cx.reply.bulk_integer(micros % 1_000_000);
    Ok(())
}

fn lastsave(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.integer(cx.server.disk.saves().last_save_ms() / 1000);
    Ok(())
}

/// SHUTDOWN. The client gets a reply only if the shutdown fails.
fn shutdown(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut how = ShutdownOptions::default();
    let mut save = false;
    let mut no_save = false;
    let mut abort = false;
    let mut has_options = false;
    while !args.is_empty() {
        if args.flag("ABORT") {
            abort = true;
            continue;
        }
        has_options = true;
        if args.flag("NOSAVE") {
            no_save = true;
        } else if args.flag("SAVE") {
            save = true;
        } else if args.flag("NOW") {
            how.now = true;
        } else if args.flag("FORCE") {
            how.force = true;
        } else if args.flag("SAFE") {
            how.safe = true;
        } else if args.flag("FAILOVER") {
            how.failover = true;
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    if abort && has_options || save && no_save {
        return Err(ReplyError::SYNTAX);
    }
    let is_watched = cx.server.replication.watched().is_some_and(|watched| watched.is_watched());
    if how.failover && cx.server.cluster.is_none() && !is_watched {
        return Err(ReplyError::fixed("ERR SHUTDOWN FAILOVER is only supported in cluster mode."));
    }
    if abort {
        if !cx.server.shutdown.abort() {
            return Err(ReplyError::fixed("ERR No shutdown in progress."));
        }
        cx.reply.ok();
        return Ok(());
    }
    how.saving = match (save, no_save) {
        (true, _) => SaveMode::Yes,
        (_, true) => SaveMode::No,
        _ => SaveMode::IfConfigured,
    };
    if cx.server.data.busy().is_any() && how.saving != SaveMode::No {
        return Err(cx.server.data.busy().refusal());
    }
    cx.server.shutdown.ask(how, Some(cx.session.id()));
    cx.wait = Some(WaitCondition::SHUTDOWN);
    Ok(())
}

fn lolwut(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let fork = identity::in_replies();
    let text = format!(
        "      __________\n     /\\________/\\\n    /  \\      /  \\\n   /____\\____/____\\\n   \\    /\\  /\\    /\n    \\  /  \\/  \\  /\n     \\/   /\\   \\/\n      \\  /  \\  /\n       \\/____\\/\n\nA balas is a spinel that passed for a ruby.\n{} ver. {}, Balas ver. {}\n",
        fork.title(),
        identity::version_of(fork),
        os::BALAS_VERSION
    );
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

fn module_list(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    crate::common::reply_modules(cx);
    Ok(())
}

/// Rejects MODULE LOAD and LOADEX. C modules are not supported, because they would run unsafe code in the process.
fn module_refused(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    check_module_commands_allowed(cx)?;
    Err(ReplyError::fixed("ERR Error loading the extension. Please check the server logs."))
}

fn check_module_commands_allowed(cx: &Cx<'_>) -> HandlerResult {
    match cx.settings.enable_module_command {
        Access::Yes => Ok(()),
        Access::Local if cx.session.is_local() => Ok(()),
        _ => Err(ReplyError::fixed(
            "ERR MODULE command not allowed. Balas loads no modules, and MODULE LIST shows the built-in ones.",
        )),
    }
}

fn module_unload(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    check_module_commands_allowed(cx)?;
    if protocol::Module::named(args.bytes()?).is_some() {
        return Err(ReplyError::fixed("ERR Error unloading module: the module is built in"));
    }
    Err(ReplyError::fixed("ERR Error unloading module: no such module with that name"))
}

fn module_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(cx, &["LIST", "    Lists the built-in modules. Balas loads no others."])
}

const MODULE: &[CommandSpec] = &[
    row::server("list", 2, flags!(ADMIN | NOSCRIPT | CHANGES_NOTHING), module_list)
        .since("4.0.0")
        .summary("Lists the built-in modules.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::server("load", -3, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT), module_refused)
        .since("4.0.0")
        .summary("Fails, because Balas does not load modules.")
        .complexity("O(1)")
        .syntax("path [arg...]"),
    row::server("loadex", -3, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT), module_refused)
        .since("7.0.0")
        .summary("Fails like MODULE LOAD.")
        .complexity("O(1)")
        .syntax("path [CONFIG=configs{name value}+...] [ARGS=args...]"),
    row::server("unload", 3, flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT), module_unload)
        .since("4.0.0")
        .summary("Fails, because all Balas modules are built in.")
        .complexity("O(1)")
        .syntax("name"),
    row::server("help", 2, flags!(LOADING | STALE), module_help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

fn monitor(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if cx.in_transaction {
        return Err(ReplyError::fixed("ERR MONITOR isn't allowed for DENY BLOCKING client"));
    }
    // A replica's MONITOR is ignored and has no reply, as in Redis.
    if !cx.session.is(SessionFlags::REPLICA) {
        cx.server.monitors.add(cx.session);
        cx.reply.ok();
    }
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::server("monitor", 1, flags!(ADMIN | NOSCRIPT | LOADING | STALE), monitor)
        .since("1.0.0")
        .summary("Streams every command that the server runs.")
        .without_complexity(),
    row::server("info", -1, flags!(LOADING | STALE | SENTINEL | CHANGES_NOTHING | COUNTS_KEYS), info)
        .acl(acl!(DANGEROUS))
        .since("1.0.0")
        .summary("Returns server status and statistics, grouped into sections.")
        .complexity("O(1)")
        .syntax("[section...]")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards, CommandTip::SpecialResponse]),
    row::server("time", 1, flags!(LOADING | STALE | FAST), time)
        .since("2.6.0")
        .summary("Returns the server's Unix time.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::server("lastsave", 1, flags!(LOADING | STALE | FAST | CHANGES_NOTHING), lastsave)
        .acl(acl!(ADMIN | DANGEROUS))
        .since("1.0.0")
        .summary("Returns the Unix time of the last successful save.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::server(
        "shutdown",
        -1,
        flags!(ADMIN | NOSCRIPT | LOADING | STALE | NO_MULTI | SENTINEL | ALLOW_BUSY),
        shutdown,
    )
    .since("1.0.0")
    .summary("Stops the server, after saving if the settings or options require it.")
    .complexity("O(N) if it saves a dataset of N bytes. It may also wait for replicas.")
    .syntax(
        "[save-selector(NOSAVE|SAVE)] [NOW@7.0.0] [FORCE@7.0.0] [SAFE@9.0.0] [FAILOVER@9.0.0] [ABORT@7.0.0]",
    ),
    row::container("module", flags!(), MODULE)
        .since("4.0.0")
        .summary("Lists the built-in features that are modules in Redis."),
    row::server("lolwut", -1, flags!(READONLY | FAST), lolwut)
        .since("5.0.0")
        .summary("Returns a picture and the version.")
        .without_complexity()
        .syntax("[VERSION=version:integer] [ignored...]"),
];
