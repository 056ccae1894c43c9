//! EVAL, EVALSHA and their read-only forms, and SCRIPT.

use crate::common::help::help;
use crate::common::prelude::*;
use crate::scripting::run::{ScriptCall, run};
use crate::scripting::{debug_session, wrapped};
use command_table::secrets::{self, SecretArgs};
use persistence::aof::wrapped::WrappedCommand;
use protocol::Argv;
use scripting::engine::ScriptOrFunction;
use scripting::{Script, ScriptRetention, ScriptSha};
use session::{ClientMode, DeferredConnAction};
use std::sync::Arc;

/// Splits the arguments after `numkeys`, which is at position 2, into keys and other arguments.
pub(crate) fn keys_and_args(argv: Argv<'_>, numkeys: i64) -> Result<(Argv<'_>, Argv<'_>), ReplyError> {
    let given = argv.tail(3);
    if numkeys > given.len() as i64 {
        return Err(ReplyError::fixed("ERR Number of keys can't be greater than number of args"));
    }
    let numkeys =
        usize::try_from(numkeys).map_err(|_| ReplyError::fixed("ERR Number of keys can't be negative"))?;
    Ok((given.head(numkeys), given.tail(numkeys)))
}

/// Runs a script. `find` resolves the command's first argument, either source code or a SHA-1 digest, to the script.
fn run_script(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    read_only: bool,
    find: impl FnOnce(&Cx<'_>, &[u8]) -> Result<Arc<Script>, ReplyError>,
) -> HandlerResult {
    let argv = args.argv();
    let (text, numkeys) = (args.bytes()?, args.i64()?);
    let (keys, args) = keys_and_args(argv, numkeys)?;
    let script = find(cx, text)?;
    if cx.session.is(SessionFlags::DEBUGS_ON_COPY) {
        return debug_session::start(cx, script, argv, keys.len(), read_only);
    }
    let task = ScriptCall {
        code: ScriptOrFunction::Script(&script),
        flags: script.flags,
        reach: script.reach(),
        read_only,
        argv,
        keys,
        args,
        sandbox: None,
    };
    run(cx, &task)
}

fn load(cx: &Cx<'_>, body: &[u8], retention: ScriptRetention) -> Result<Arc<Script>, ReplyError> {
    cx.server.scripts.load(body, retention).map_err(|text| ReplyError::new([b"ERR ", &text[..]].concat()))
}

fn by_text(cx: &Cx<'_>, body: &[u8]) -> Result<Arc<Script>, ReplyError> {
    let evictable = ScriptRetention::Evictable { limit_bytes: cx.settings.script_memory_limit_bytes };
    // Pin scripts from the master or the AOF in the cache: a master older than Redis 7 can send EVALSHA for any script
    // that it has already sent.
    load(cx, body, if cx.session.must_obey() { ScriptRetention::Pinned } else { evictable })
}

fn by_sha(cx: &Cx<'_>, sha: &[u8]) -> Result<Arc<Script>, ReplyError> {
    if cx.session.debugger().is_some() {
        return Err(ReplyError::fixed("ERR Please use EVAL instead of EVALSHA for debugging"));
    }
    ScriptSha::parse(sha)
        .and_then(|sha| cx.server.scripts.cache.get(&sha))
        .ok_or_else(|| os::identity::error_reply(ReplyError::NO_SCRIPT))
}

fn eval(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.session.must_obey()
        && let Some(plan) = WrappedCommand::of(args.argv())
    {
        return wrapped::run(cx, plan);
    }
    run_script(cx, args, false, by_text)
}

fn eval_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    run_script(cx, args, true, by_text)
}

fn evalsha(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    run_script(cx, args, false, by_sha)
}

fn evalsha_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    run_script(cx, args, true, by_sha)
}

fn script_load(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let script = load(cx, args.bytes()?, ScriptRetention::Pinned)?;
    cx.reply.bulk(script.sha.as_bytes());
    Ok(())
}

fn script_exists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.reply.array(args.left());
    for sha in args.rest() {
        let exists = ScriptSha::parse(sha).and_then(|sha| cx.server.scripts.cache.peek(&sha)).is_some();
        cx.reply.integer(i64::from(exists));
    }
    Ok(())
}

fn script_show(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let script = ScriptSha::parse(args.bytes()?).and_then(|sha| cx.server.scripts.cache.peek(&sha));
    cx.reply.bulk(&script.ok_or(ReplyError::fixed("NOSCRIPT No matching script."))?.body);
    Ok(())
}

fn script_flush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if !args.is_empty() {
        let known = args.flag("SYNC") || args.flag("ASYNC");
        if !known || !args.is_empty() {
            return Err(ReplyError::fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
        }
    }
    cx.server.scripts.flush();
    cx.reply.ok();
    Ok(())
}

fn script_kill(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.data.busy().kill(true)?;
    cx.reply.ok();
    Ok(())
}

fn script_debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let on_copy = args.flag("YES");
    if on_copy || args.flag("SYNC") {
        cx.session.ask(DeferredConnAction::Debug);
    } else if args.flag("NO") {
        cx.session.take_debugger();
    } else {
        return Err(ReplyError::fixed("ERR Use SCRIPT DEBUG YES/SYNC/NO"));
    }
    cx.session.switch(ClientMode::DebugsOnCopy, on_copy);
    cx.reply.ok();
    Ok(())
}

fn script_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "DEBUG (YES|SYNC|NO)",
            "    Debugs the next script: with YES on a copy of its keys, with SYNC on the dataset.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Checks which scripts are cached.",
            "FLUSH [ASYNC|SYNC]",
            "    Empties the script cache.",
            "KILL",
            "    Stops the running script, unless it has modified data.",
            "SHOW <sha1>",
            "    Returns the source of a cached script.",
            "LOAD <script>",
            "    Caches a script for EVALSHA, and returns its SHA-1 digest.",
        ],
    )
}

const SCRIPT: &[CommandSpec] = &[
    row::scripting("load", 3, flags!(NOSCRIPT | STALE), script_load)
        .secrets(SecretArgs::At(|argv| secrets::of_script(argv, 2)))
        .since("2.6.0")
        .summary("Caches a script for EVALSHA, and returns its SHA-1 digest.")
        .complexity("O(B) to compile B bytes.")
        .syntax("script")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::scripting("show", 3, flags!(NOSCRIPT | STALE), script_show)
        .since("8.0.0")
        .summary("Returns the source of a cached script.")
        .complexity("O(B) for a script of B bytes.")
        .syntax("sha1"),
    row::scripting("exists", -3, flags!(NOSCRIPT), script_exists)
        .since("2.6.0")
        .summary("Checks which scripts are cached.")
        .complexity("O(N) for N digests.")
        .syntax("sha1...")
        .tips(&[CommandTip::ToAllShards, CommandTip::AndOfReplies]),
    row::scripting("flush", -2, flags!(NOSCRIPT), script_flush)
        .since("2.6.0")
        .summary("Empties the script cache.")
        .complexity("O(N) for N cached scripts.")
        .syntax("[flush-type(ASYNC|SYNC)@6.2.0]")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::scripting("kill", 2, flags!(NOSCRIPT | ALLOW_BUSY), script_kill)
        .since("2.6.0")
        .summary("Stops the running script, unless it has modified data.")
        .complexity("O(1)")
        .tips(&[CommandTip::ToAllShards, CommandTip::OneMustSucceed]),
    row::scripting("debug", 3, flags!(NOSCRIPT), script_debug)
        .since("3.2.0")
        .summary("Sets the debug mode for this connection's scripts.")
        .complexity("O(1)")
        .syntax("mode(YES|SYNC|NO)"),
    row::scripting("help", 2, flags!(LOADING | STALE), script_help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::scripting(
        "eval",
        -3,
        flags!(NOSCRIPT | SKIP_MONITOR | MAY_REPLICATE | NO_MANDATORY_KEYS | STALE | RUNS_SCRIPT),
        eval,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RW | ACCESS | UPDATE))])
    .secrets(SecretArgs::At(|argv| secrets::of_script(argv, 1)))
    .since("2.6.0")
    .summary("Runs a Lua script.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("script numkeys:integer [key:key...] [arg...]"),
    row::scripting(
        "evalsha",
        -3,
        flags!(NOSCRIPT | SKIP_MONITOR | MAY_REPLICATE | NO_MANDATORY_KEYS | STALE | RUNS_SCRIPT | BY_SHA),
        evalsha,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RW | ACCESS | UPDATE))])
    .since("2.6.0")
    .summary("Runs a cached Lua script by its SHA-1 digest.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("sha1 numkeys:integer [key:key...] [arg...]"),
    row::scripting(
        "eval_ro",
        -3,
        flags!(NOSCRIPT | SKIP_MONITOR | NO_MANDATORY_KEYS | STALE | READONLY | RUNS_SCRIPT),
        eval_ro,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
    .secrets(SecretArgs::At(|argv| secrets::of_script(argv, 1)))
    .since("7.0.0")
    .summary("Runs a read-only Lua script.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("script numkeys:integer [key:key...] [arg...]"),
    row::scripting(
        "evalsha_ro",
        -3,
        flags!(NOSCRIPT | SKIP_MONITOR | NO_MANDATORY_KEYS | STALE | READONLY | RUNS_SCRIPT | BY_SHA),
        evalsha_ro,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
    .since("7.0.0")
    .summary("Runs a cached read-only Lua script by its SHA-1 digest.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("sha1 numkeys:integer [key:key...] [arg...]"),
    row::container("script", flags!(), SCRIPT).since("2.6.0").summary("Manages the script cache."),
];
