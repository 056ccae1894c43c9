//! FUNCTION, FCALL and FCALL_RO.

use crate::common::help::help;
use crate::common::prelude::*;
use crate::scripting::eval::keys_and_args;
use crate::scripting::run::{ScriptCall, run};
use command_table::secrets::{self, SecretArgs};
use config::Identity;
use os::{clock, log};
use persistence::rdb::{functions, library};
use protocol::glob;
use protocol::number::parse_i64;
use scripting::engine::ScriptOrFunction;
use scripting::{LIBRARY_LOAD_TIMEOUT_MS, Library, LibrarySet, ScriptFlags};

fn call(cx: &mut Cx<'_>, args: &mut Args<'_>, read_only: bool) -> HandlerResult {
    let argv = args.argv();
    let found = cx.server.scripts.libraries.find(args.bytes()?);
    let (library, at) = found.ok_or(ReplyError::fixed("ERR Function not found"))?;
    let numkeys = parse_i64(args.bytes()?).ok_or(ReplyError::fixed("ERR Bad number of keys provided"))?;
    let (keys, args) = keys_and_args(argv, numkeys)?;
    let function = &library.functions[at];
    let task = ScriptCall {
        code: ScriptOrFunction::Function(&library, &function.name),
        flags: function.flags,
        reach: function.reach,
        read_only,
        argv,
        keys,
        args,
        sandbox: None,
    };
    run(cx, &task)
}

fn fcall(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    call(cx, args, false)
}

fn fcall_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    call(cx, args, true)
}

fn error_reply(text: Vec<u8>) -> ReplyError {
    ReplyError::new([b"ERR ", &text[..]].concat())
}

/// Returns the error for a FUNCTION subcommand with too many arguments.
fn too_many_arguments(args: &Args<'_>) -> ReplyError {
    ReplyError::subcommand_syntax(b"FUNCTION", args.argv().get(1))
}

fn load(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut replace = false;
    while args.left() > 1 {
        if !args.flag("REPLACE") {
            let word = args.bytes()?;
            return Err(error_reply([b"Unknown option given: ", word].concat()));
        }
        replace = true;
    }
    let code = args.bytes()?;
    let timeout_ms = (!cx.session.must_obey()).then_some(LIBRARY_LOAD_TIMEOUT_MS);
    let scripts = &cx.server.scripts;
    let name = scripts.install_library(&cx.proof().into(), code, replace, timeout_ms).map_err(|text| {
        let exists =
            !replace && scripts.libraries.current().iter().any(|other| other.name == library::name(code));
        error_reply(os::identity::error_text(&text)).with_kind(if exists {
            ErrorKind::State
        } else {
            ErrorKind::Refused
        })
    })?;
    if cx.settings.identity == Identity::Redis && library::needs_server_global(code) {
        log::warning(&format!(
            "The function library '{}' uses the global 'server'. Redis cannot load it from a file or as a \
             replica. Use 'redis' instead",
            name.escape_ascii()
        ));
    }
    cx.keys.count_changes(1);
    cx.reply.bulk(&name);
    Ok(())
}

fn delete(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if !cx.server.scripts.libraries.delete(&cx.proof().into(), args.bytes()?) {
        return Err(ReplyError::of_state("ERR Library not found"));
    }
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn flush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.left() > 1 {
        return Err(too_many_arguments(args));
    }
    if !args.is_empty() && !args.flag("SYNC") && !args.flag("ASYNC") {
        return Err(ReplyError::fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    cx.server.scripts.libraries.replace(&cx.proof().into(), LibrarySet::default());
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn list(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut with_code = false;
    let mut pattern = None;
    while let Some(word) = args.next_opt() {
        if !with_code && word.eq_ignore_ascii_case(b"WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"LIBRARYNAME") {
            let missing = ReplyError::fixed("ERR library name argument was not given");
            pattern = Some(args.next_opt().ok_or(missing)?);
        } else {
            return Err(error_reply([b"Unknown argument ", word].concat()));
        }
    }
    let set = cx.server.scripts.libraries.current();
    let is_shown =
        |library: &Library| pattern.is_none_or(|pattern| glob::matches_any_case(pattern, &library.name));
    let shown: Vec<_> = set.iter().filter(|library| is_shown(library)).collect();
    cx.reply.array(shown.len());
    shown.into_iter().for_each(|library| show(cx, library, with_code));
    Ok(())
}

fn show(cx: &mut Cx<'_>, library: &Library, with_code: bool) {
    let reply = &mut cx.reply;
    reply.map(if with_code { 4 } else { 3 });
    reply.text("library_name");
    reply.bulk(&library.name);
    reply.text("engine");
    reply.text("LUA");
    reply.text("functions");
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        reply.text("name");
        reply.bulk(&function.name);
        reply.text("description");
        reply.bulk_or_null(function.description.as_deref());
        reply.text("flags");
        let flags: Vec<_> =
            ScriptFlags::NAMES.iter().filter(|(_, flag)| function.flags.contains(*flag)).collect();
        reply.set(flags.len());
        flags.into_iter().for_each(|(name, _)| reply.simple(name));
    }
    if with_code {
        reply.text("library_code");
        reply.bulk(&library.body);
    }
}

fn dump(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let set = cx.server.scripts.libraries.current();
    let payload = functions::dump(set.iter().map(|library| &*library.body));
    cx.reply.bulk(&payload);
    Ok(())
}

fn restore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    #[derive(PartialEq)]
    enum Policy {
        Flush,
        Append,
        Replace,
    }
    let payload = args.bytes()?;
    if args.left() > 1 {
        return Err(too_many_arguments(args));
    }
    let policy = if args.is_empty() || args.flag("APPEND") {
        Policy::Append
    } else if args.flag("REPLACE") {
        Policy::Replace
    } else if args.flag("FLUSH") {
        Policy::Flush
    } else {
        return Err(ReplyError::fixed(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
        ));
    };
    let codes = functions::restore(payload).map_err(|error| error_reply(error.to_string().into_bytes()))?;
    let scripts = &cx.server.scripts;
    let mut restored = LibrarySet::default();
    for code in codes {
        scripts.load_library(&mut restored, &code, false, None).map_err(error_reply)?;
    }
    let mut set = match policy {
        Policy::Flush => LibrarySet::default(),
        _ => LibrarySet::clone(&scripts.libraries.current()),
    };
    set.join(restored, policy == Policy::Replace)
        .map_err(|text| error_reply(text).with_kind(ErrorKind::State))?;
    scripts.libraries.replace(&cx.proof().into(), set);
    if let Some(oldest) = functions::in_oldest_dialect(payload) {
        let mut words: Vec<&[u8]> = args.argv().iter().collect();
        words[2] = &oldest;
        cx.keys.effects().rewrite(cx.session.db(), &words);
    }
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn stats(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let running = cx.server.data.busy().oldest();
    if running.as_ref().is_some_and(|run| run.is_eval()) {
        return Err(cx.server.data.busy().refusal());
    }
    let set = cx.server.scripts.libraries.current();
    let reply = &mut cx.reply;
    reply.map(2);
    reply.text("running_script");
    match running {
        None => reply.null(),
        Some(run) => {
            reply.map(3);
            reply.text("name");
            reply.text(run.name());
            reply.text("command");
            reply.array(run.argv().len());
            run.argv().as_argv().iter().for_each(|arg| reply.bulk(arg));
            reply.text("duration_ms");
            reply.integer(clock::monotonic().duration_since(run.started()).as_millis() as i64);
        }
    }
    reply.text("engines");
    reply.map(1);
    reply.text("LUA");
    reply.map(2);
    reply.text("libraries_count");
    reply.integer(set.iter().len() as i64);
    reply.text("functions_count");
    reply.integer(set.function_count() as i64);
    Ok(())
}

fn kill(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.data.busy().kill(false)?;
    cx.reply.ok();
    Ok(())
}

fn function_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "LOAD [REPLACE] <code>",
            "    Loads a library. The first line of the code has its name.",
            "DELETE <library>",
            "    Deletes a library and its functions.",
            "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
            "    Returns the libraries and their functions, and with WITHCODE their source.",
            "STATS",
            "    Returns the running function, and the number of libraries and functions.",
            "KILL",
            "    Stops the running function, unless it has modified data.",
            "FLUSH [ASYNC|SYNC]",
            "    Deletes all libraries.",
            "DUMP",
            "    Returns all libraries in serialized form.",
            "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
            "    Loads the libraries from FUNCTION DUMP. If a name exists, APPEND fails and REPLACE overwrites it.",
            "    FLUSH first deletes all libraries.",
        ],
    )
}

const FUNCTION: &[CommandSpec] = &[
    row::scripting("load", -3, flags!(NOSCRIPT | WRITE | DENYOOM | EXCLUSIVE), load)
        .secrets(SecretArgs::At(|argv| secrets::of_script(argv, argv.len() - 1)))
        .since("7.0.0")
        .summary("Loads a library of Lua functions.")
        .complexity("O(B) to compile B bytes, plus the time that the library's top level runs.")
        .syntax("[REPLACE] function-code")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::scripting("delete", 3, flags!(NOSCRIPT | WRITE | EXCLUSIVE), delete)
        .since("7.0.0")
        .summary("Deletes a library and its functions.")
        .complexity("O(1)")
        .syntax("library-name")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::scripting("flush", -2, flags!(NOSCRIPT | WRITE | EXCLUSIVE), flush)
        .since("7.0.0")
        .summary("Deletes all libraries.")
        .complexity("O(N) for N functions.")
        .syntax("[flush-type(ASYNC|SYNC)]")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::scripting("list", -2, flags!(NOSCRIPT), list)
        .since("7.0.0")
        .summary("Returns the libraries and their functions.")
        .complexity("O(N) for N functions.")
        .syntax("[LIBRARYNAME=library-name-pattern] [WITHCODE]")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::scripting("dump", 2, flags!(NOSCRIPT), dump)
        .since("7.0.0")
        .summary("Returns all libraries in serialized form.")
        .complexity("O(B) for B bytes of source."),
    row::scripting("restore", -3, flags!(NOSCRIPT | WRITE | DENYOOM | EXCLUSIVE), restore)
        .since("7.0.0")
        .summary("Restores libraries from FUNCTION DUMP output.")
        .complexity("One FUNCTION LOAD for each library.")
        .syntax("serialized-value [policy(FLUSH|APPEND|REPLACE)]")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::scripting("stats", 2, flags!(NOSCRIPT | ALLOW_BUSY | CHANGES_NOTHING), stats)
        .since("7.0.0")
        .summary("Returns the running function, and the number of libraries and functions.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards, CommandTip::SpecialResponse]),
    row::scripting("kill", 2, flags!(NOSCRIPT | ALLOW_BUSY), kill)
        .since("7.0.0")
        .summary("Stops the running function, unless it has modified data.")
        .complexity("O(1)")
        .tips(&[CommandTip::ToAllShards, CommandTip::OneMustSucceed]),
    row::scripting("help", 2, flags!(LOADING | STALE), function_help)
        .since("7.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::scripting(
        "fcall",
        -3,
        flags!(
            NOSCRIPT | SKIP_MONITOR | MAY_REPLICATE | NO_MANDATORY_KEYS | STALE | RUNS_SCRIPT | RUNS_FUNCTION
        ),
        fcall,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RW | ACCESS | UPDATE))])
    .since("7.0.0")
    .summary("Calls a function.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("function numkeys:integer [key:key...] [arg...]"),
    row::scripting(
        "fcall_ro",
        -3,
        flags!(NOSCRIPT | SKIP_MONITOR | NO_MANDATORY_KEYS | STALE | READONLY | RUNS_SCRIPT | RUNS_FUNCTION),
        fcall_ro,
    )
    .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
    .since("7.0.0")
    .summary("Calls a read-only function.")
    .complexity("The time of the Lua code and the commands that it calls.")
    .syntax("function numkeys:integer [key:key...] [arg...]"),
    row::container("function", flags!(), FUNCTION).since("7.0.0").summary("Manages function libraries."),
];
