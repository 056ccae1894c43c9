//! COMMAND and its subcommands. All replies are derived from the command tables.

mod docs;
pub(crate) mod syntax;

use crate::common::help::help;
use crate::common::prelude::*;
use command_table::secrets::{self, SecretArgs};
use command_table::{Acl, BeginSearch, Command, FindKeys, Flags, KeyFlags, table};
use protocol::{ArgVec, Module, ReplyWriter, RespVersion, glob};
use std::sync::OnceLock;

/// The flags that COMMAND does not show.
const HIDDEN: Flags = Flags::MAY_REPLICATE
    .union(Flags::SENTINEL)
    .union(Flags::ONLY_SENTINEL)
    .union(Flags::PROTECTED)
    .union(Flags::TOUCHES_ARBITRARY_KEYS);

fn command(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    reply_all(cx);
    Ok(())
}

/// Replies with all commands. The reply is cached, because it never changes and many cluster clients request it at
/// startup.
fn reply_all(cx: &mut Cx<'_>) {
    /// Indexed by whether the server is a voter, and whether the client speaks RESP3.
    static REPLIES: [[OnceLock<Box<[u8]>>; 2]; 2] = [const { [const { OnceLock::new() }; 2] }; 2];
    let reply = &mut cx.reply;
    let bytes = REPLIES[usize::from(cx.server.is_voter())][usize::from(reply.resp == RespVersion::V3)]
        .get_or_init(|| {
            let mut bytes = Vec::new();
            let mut all = ReplyWriter::new(&mut bytes, reply.resp);
            all.array(cx.server.commands.iter().count());
            cx.server.commands.iter().for_each(|command| reply_info(&mut all, command));
            bytes.into()
        });
    reply.raw(bytes);
}

fn command_count(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.integer(cx.server.commands.iter().count() as i64);
    Ok(())
}

fn command_info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.is_empty() {
        reply_all(cx);
        return Ok(());
    }
    cx.reply.array(args.left());
    while let Some(name) = args.next_opt().filter(|_| cx.reply.overflow.is_none()) {
        match cx.server.commands.find_full(name) {
            Some(command) => reply_info(&mut cx.reply, command),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

/// Replies with the ten-element array that describes one command in COMMAND INFO.
fn reply_info(reply: &mut ReplyWriter<'_>, command: &Command) {
    let (first, last, step, _) = legacy_range(command);
    reply.array(10);
    reply.text(&command.full_name);
    reply.integer(i64::from(command.spec.arity));
    reply_statuses(reply, &shown_flags(command));
    reply.integer(first);
    reply.integer(last);
    reply.integer(step);
    let categories: Vec<String> = category_names(command.spec.acl_categories()).collect();
    reply_statuses(reply, &categories);
    reply.set(command.docs.tips.len());
    command.docs.tips.iter().for_each(|tip| reply.text(tip.into_str()));
    reply_key_specs(reply, command.spec.keys);
    if command.subcommands.is_empty() {
        reply.set(0);
    } else {
        reply.array(command.subcommands.len());
        command.subcommands.iter().for_each(|sub| reply_info(reply, sub));
    }
}

fn reply_statuses(reply: &mut ReplyWriter<'_>, names: &[impl AsRef<str>]) {
    reply.set(names.len());
    names.iter().for_each(|name| reply.simple(name.as_ref()));
}

/// Writes map entries for the fields that are `Some`.
fn reply_texts(reply: &mut ReplyWriter<'_>, fields: &[(&str, Option<&str>)]) {
    for (field, text) in fields {
        let Some(text) = text else { continue };
        reply.text(field);
        reply.text(text);
    }
}

fn shown_flags(command: &Command) -> Vec<String> {
    // List the flags in bit order, omitting those above bit 31, which do not exist in Redis.
    let shown = command.spec.flags.difference(HIDDEN) & Flags::from_bits_retain(u64::from(u32::MAX));
    let mut names: Vec<String> = shown.iter_names().map(|(name, _)| name.to_ascii_lowercase()).collect();
    if command.spec.group.module().is_some() {
        names.insert(
            (shown & (Flags::WRITE | Flags::READONLY | Flags::DENYOOM)).iter().count(),
            "module".into(),
        );
    }
    if legacy_range(command).3 {
        let at = names.len() - usize::from(shown.contains(Flags::ALLOW_BUSY));
        names.insert(at, "movablekeys".into());
    }
    names
}

fn category_names(acl: Acl) -> impl Iterator<Item = String> {
    acl.iter_names().map(|(name, _)| format!("@{}", name.to_ascii_lowercase()))
}

/// Returns `(first, last, step, movable)`, the legacy description of key positions that predates key specs. `movable`
/// is true if the range does not cover all of the command's keys.
fn legacy_range(command: &Command) -> (i64, i64, i64, bool) {
    let mut movable = false;
    let mut range: Option<(i64, i64)> = None;
    let specs = command.spec.keys;
    for spec in specs {
        let (BeginSearch::Index(pos), FindKeys::Range { last, step, .. }) = (spec.begin, spec.find) else {
            movable = true;
            continue;
        };
        let pos = pos as i64;
        let last = if last >= 0 { pos + i64::from(last) } else { i64::from(last) };
        movable |= spec.flags.contains(KeyFlags::INCOMPLETE);
        if specs.len() == 1 {
            return (pos, last, step as i64, movable);
        }
        let follows = range.is_none_or(|(_, end)| end == pos - 1);
        if step != 1 || !follows {
            movable = true;
            continue;
        }
        range = Some((range.map_or(pos, |(first, _)| first.min(pos)), last));
    }
    match range {
        Some((first, last)) => (first, last, 1, movable),
        None => (0, 0, 0, movable),
    }
}

fn reply_key_specs(reply: &mut ReplyWriter<'_>, specs: &[KeySpec]) {
    reply.set(specs.len());
    for spec in specs {
        reply.map(3);
        reply.text("flags");
        reply_statuses(reply, &key_flag_names(spec.flags));
        reply.text("begin_search");
        match spec.begin {
            BeginSearch::Unknown => reply_spec(reply, "unknown", &[]),
            BeginSearch::Index(pos) => reply_spec(reply, "index", &[("index", pos as i64)]),
            BeginSearch::Keyword(word, from) => {
                reply.map(2);
                reply.text("type");
                reply.text("keyword");
                reply.text("spec");
                reply.map(2);
                reply.text("keyword");
                reply.text(word);
                reply.text("startfrom");
                reply.integer(i64::from(from));
            }
        }
        reply.text("find_keys");
        match spec.find {
            FindKeys::Unknown => reply_spec(reply, "unknown", &[]),
            FindKeys::Range { last, step, limit } => reply_spec(
                reply,
                "range",
                &[("lastkey", i64::from(last)), ("keystep", step as i64), ("limit", limit as i64)],
            ),
            FindKeys::KeyNum { index, first, step } => reply_spec(
                reply,
                "keynum",
                &[("keynumidx", index as i64), ("firstkey", first as i64), ("keystep", step as i64)],
            ),
        }
    }
}

fn reply_spec(reply: &mut ReplyWriter<'_>, kind: &str, numbers: &[(&str, i64)]) {
    reply.map(2);
    reply.text("type");
    reply.text(kind);
    reply.text("spec");
    reply.map(numbers.len());
    for (name, n) in numbers {
        reply.text(name);
        reply.integer(*n);
    }
}

fn key_flag_names(flags: KeyFlags) -> Vec<String> {
    let modes = KeyFlags::RO | KeyFlags::RW | KeyFlags::OW | KeyFlags::RM;
    flags
        .iter_names()
        .map(|(name, flag)| if modes.contains(flag) { name.to_owned() } else { name.to_ascii_lowercase() })
        .collect()
}

fn command_list(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut fits: Box<dyn Fn(&Command) -> bool> = Box::new(|_| true);
    if !args.is_empty() {
        if args.left() != 3 || !args.flag("FILTERBY") {
            return Err(ReplyError::SYNTAX);
        }
        fits = if args.flag("MODULE") {
            let wanted = Module::named(args.bytes()?);
            Box::new(move |command| wanted.is_some() && command.spec.group.module() == wanted)
        } else if args.flag("ACLCAT") {
            let wanted = [b"@", args.bytes()?].concat().to_ascii_lowercase();
            Box::new(move |command| {
                category_names(command.spec.acl_categories()).any(|name| name.as_bytes() == wanted)
            })
        } else if args.flag("PATTERN") {
            let pattern = args.bytes()?.to_vec();
            Box::new(move |command| glob::matches_any_case(&pattern, command.full_name.as_bytes()))
        } else {
            return Err(ReplyError::SYNTAX);
        };
    }
    let names: Vec<&str> =
        cx.server.commands.each().filter(|command| fits(command)).map(|c| &*c.full_name).collect();
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.text(name));
    Ok(())
}

fn command_getkeys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_keys(cx, args, false)
}

fn command_getkeysandflags(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_keys(cx, args, true)
}

fn reply_keys(cx: &mut Cx<'_>, args: &mut Args<'_>, with_flags: bool) -> HandlerResult {
    let line: ArgVec = args.argv().tail(args.position()).iter().collect();
    let argv = line.as_argv();
    let Some(command) = cx.server.commands.resolve(argv) else {
        return Err(ReplyError::fixed("ERR Invalid command specified"));
    };
    if command.spec.keys.iter().all(|spec| spec.flags.contains(KeyFlags::NOT_KEY)) {
        return Err(ReplyError::fixed("ERR The command has no key arguments"));
    }
    if !command.spec.arity_fits(argv) {
        return Err(ReplyError::fixed("ERR Invalid number of arguments specified for command"));
    }
    let mut keys = Vec::new();
    let found = command.spec.each_key(argv, |pos, flags| keys.push((pos, flags)));
    if found.is_err() {
        keys.clear();
    }
    if keys.is_empty() && !command.has(Flags::NO_MANDATORY_KEYS) {
        return Err(ReplyError::fixed("ERR Invalid arguments specified for command"));
    }
    cx.reply.array(keys.len());
    for (pos, flags) in keys {
        if !with_flags {
            cx.reply.bulk(argv.get(pos));
            continue;
        }
        cx.reply.array(2);
        cx.reply.bulk(argv.get(pos));
        reply_statuses(&mut cx.reply, &key_flag_names(command.spec.flags_of_call(argv, flags)));
    }
    Ok(())
}

fn command_docs(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let commands: Vec<&Command> = if args.is_empty() {
        cx.server.commands.iter().collect()
    } else {
        args.argv()
            .tail(args.position())
            .iter()
            .filter_map(|name| cx.server.commands.find_full(name))
            .collect()
    };
    reply_docs(&mut cx.reply, &commands);
    Ok(())
}

fn reply_docs(reply: &mut ReplyWriter<'_>, commands: &[&Command]) {
    reply.map(commands.len());
    for command in commands {
        reply.text(&command.full_name);
        docs::reply(reply, command);
        if reply.overflow.is_some() {
            return;
        }
    }
}

/// Returns the reply to COMMAND DOCS. Needs no running server.
pub fn all_docs() -> Vec<u8> {
    let mut out = Vec::new();
    reply_docs(&mut ReplyWriter::new(&mut out, RespVersion::default()), &table().iter().collect::<Vec<_>>());
    out
}

fn command_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "(no subcommand)",
            "    Returns the arity, flags and key positions of all commands.",
            "COUNT",
            "    Returns the number of commands.",
            "LIST [FILTERBY (MODULE <module>|ACLCAT <category>|PATTERN <pattern>)]",
            "    Lists command names.",
            "INFO [<command> ...]",
            "    Returns the arity, flags and key positions of commands.",
            "DOCS [<command> ...]",
            "    Returns the documentation and the syntax of commands.",
            "GETKEYS <full-command>",
            "    Returns the keys in a command line.",
            "GETKEYSANDFLAGS <full-command>",
            "    Returns the keys in a command line, with their access flags.",
        ],
    )
}

const COMMAND: &[CommandSpec] = &[
    row::server("count", 2, flags!(LOADING | STALE | SENTINEL), command_count)
        .acl(acl!(CONNECTION))
        .since("2.8.13")
        .summary("Returns the number of commands.")
        .complexity("O(1)"),
    row::server("info", -2, flags!(LOADING | STALE | SENTINEL), command_info)
        .acl(acl!(CONNECTION))
        .since("2.8.13")
        .summary("Returns the arity, flags and key positions of commands.")
        .complexity("O(N) for N returned commands.")
        .syntax("[command-name...]")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::server("list", -2, flags!(LOADING | STALE | SENTINEL), command_list)
        .acl(acl!(CONNECTION))
        .since("7.0.0")
        .summary("Lists command names.")
        .complexity("O(N) for N commands in the command table.")
        .syntax("[FILTERBY=filterby(MODULE=module-name|ACLCAT=category|PATTERN=pattern:pattern)]")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::server("getkeys", -3, flags!(LOADING | STALE | SENTINEL), command_getkeys)
        .acl(acl!(CONNECTION))
        .secrets(SecretArgs::At(|argv| secrets::of_inner(argv, 2)))
        .since("2.8.13")
        .summary("Returns the keys in a command line.")
        .complexity("O(N) for N arguments.")
        .syntax("command [arg...]"),
    row::server("getkeysandflags", -3, flags!(LOADING | STALE | SENTINEL), command_getkeysandflags)
        .acl(acl!(CONNECTION))
        .secrets(SecretArgs::At(|argv| secrets::of_inner(argv, 2)))
        .since("7.0.0")
        .summary("Returns the keys in a command line, with their access flags.")
        .complexity("O(N) for N arguments.")
        .syntax("command [arg...]"),
    row::server("docs", -2, flags!(LOADING | STALE | SENTINEL), command_docs)
        .acl(acl!(CONNECTION))
        .since("7.0.0")
        .summary("Returns the documentation and the syntax of commands.")
        .complexity("O(N) for N returned commands.")
        .syntax("[command-name...]")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::server("help", 2, flags!(LOADING | STALE | SENTINEL), command_help)
        .acl(acl!(CONNECTION))
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::server("command", -1, flags!(LOADING | STALE | SENTINEL), command)
        .acl(acl!(CONNECTION))
        .subcommands(COMMAND)
        .since("2.8.13")
        .summary("Returns the arity, flags and key positions of all commands.")
        .complexity("O(N) for N commands in the command table.")
        .tips(&[CommandTip::NondeterministicOrder])];
