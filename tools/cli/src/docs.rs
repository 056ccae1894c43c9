//! The documentation of commands, for `help`, completion and hints.

mod syntax;
mod help;

use crate::link::ServerConnection;
use crate::output::escape::harmless_line;
use crate::words::{self, starts_with};
use client::{field, pairs};
use protocol::{DecodeLimits, Decoder, Value};
use std::collections::BTreeSet;
use syntax::{ArgumentKind, ArgumentSpec};

pub(crate) use help::{check_hints, print_overview};

/// Information and callbacks supplied by the binary that embeds the CLI.
#[derive(Clone, Copy)]
pub struct EmbedderConfig {
    pub redis_version: &'static str,
    /// Returns a built-in COMMAND DOCS reply, used if the server does not provide one.
    pub command_docs: fn() -> Vec<u8>,
    /// Reads the script file passed to `--eval`.
    pub read_script: fn(&std::path::Path) -> std::io::Result<Vec<u8>>,
    /// Whether to ask Balas to report the addresses that nodes use among themselves. The client-facing addresses are
    /// unreachable from inside a container with mapped ports.
    pub wants_internal_addresses: bool,
    pub scope: ClusterScope,
}

/// The nodes of a cluster that get the command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClusterScope {
    /// One node, as with `redis-cli`.
    OneNode,
    /// One node. On a terminal, a command that covers only that node's keys also gets a hint.
    OneNodeWithHint,
    /// Any node, because the user has named a deployment. A command that would cover only one of its shards is refused.
    AnyNode,
    AllMasters,
}

impl EmbedderConfig {
    pub(crate) fn version(&self) -> String {
        format!("redis-cli {} (balas:{})", self.redis_version, env!("CARGO_PKG_VERSION"))
    }
}

/// The documentation for all commands and subcommands, sorted by name. The text contains no control characters, so it
/// is safe to print.
#[derive(Default)]
pub(crate) struct CommandDocTable {
    commands: Vec<CommandDoc>,
}

struct CommandDoc {
    /// The full name in uppercase, such as "CLIENT LIST".
    name: String,
    summary: String,
    since: Option<String>,
    group: String,
    arguments: Vec<ArgumentSpec>,
}

impl CommandDocTable {
    /// Loads the documentation from the server if possible, or else the built-in copy. Closes the connection on an IO
    /// error.
    pub(crate) fn load(link: &mut ServerConnection, builtin: EmbedderConfig) -> CommandDocTable {
        let can_ask = link.state.transaction.is_none() && !link.state.is_subscribed();
        let reply =
            link.connection().ok().filter(|_| can_ask).map(|server| server.call(&["COMMAND", "DOCS"]));
        let mut docs = CommandDocTable::default();
        match reply {
            Some(Ok(reply)) => docs.add(&reply),
            Some(Err(_)) => link.close(),
            None => {}
        }
        if docs.commands.is_empty()
            && let Ok(Some(reply)) =
                Decoder::new(DecodeLimits::CLIENT).decode(&mut &(builtin.command_docs)()[..])
        {
            docs.add(&reply);
        }
        docs.commands.sort_by(|a, b| a.name.cmp(&b.name));
        docs
    }

    /// Adds the commands from a map of names to descriptions, ignoring malformed entries.
    fn add(&mut self, map: &Value) {
        for (name, description) in pairs(map) {
            let Some(name) = name.bytes() else { continue };
            self.commands.push(CommandDoc {
                name: harmless_line(&name.to_ascii_uppercase()).replace('|', " "),
                summary: text(description, "summary").unwrap_or_default(),
                since: text(description, "since"),
                group: text(description, "group").unwrap_or_default(),
                arguments: arguments(description),
            });
            if let Some(subcommands) = field(description, "subcommands") {
                self.add(subcommands);
            }
        }
    }

    /// Returns the syntax of the arguments that can follow `line`, or `None` if it does not start with a known command.
    /// The last word is ignored unless whitespace follows it, because it may be incomplete.
    pub(crate) fn hint(&self, line: &[u8]) -> Option<String> {
        let mut words = words::split(line)?;
        if !line.last().is_some_and(u8::is_ascii_whitespace) {
            words.pop();
        }
        let candidates = self.commands.iter().filter(|command| starts_with(&words, &command.name));
        let command = candidates.max_by_key(|command| command.name.len())?;
        Some(syntax::hint(&command.arguments, &words[command.name.split(' ').count()..]))
    }

    /// Returns the byte offset in `line` at which completion starts, and the candidate names.
    pub(crate) fn completions(&self, line: &str) -> (usize, Vec<String>) {
        let mut names: BTreeSet<String> = self.commands.iter().map(|command| command.name.clone()).collect();
        let mut typed = line;
        if let Some(topic) = strip_prefix_in_any_case(line, "help ") {
            names.extend(self.commands.iter().map(|command| format!("@{}", command.group)));
            typed = topic.trim_start();
        }
        let fitting = names.into_iter().filter(|name| strip_prefix_in_any_case(name, typed).is_some());
        (line.len() - typed.len(), fitting.collect())
    }
}

fn strip_prefix_in_any_case<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

fn items<'a>(map: &'a Value, name: &str) -> &'a [Value] {
    field(map, name).map_or(&[], Value::items)
}

fn text(map: &Value, name: &str) -> Option<String> {
    field(map, name)?.bytes().map(harmless_line)
}

fn arguments(description: &Value) -> Vec<ArgumentSpec> {
    items(description, "arguments").iter().map(argument).collect()
}

fn argument(description: &Value) -> ArgumentSpec {
    let has = |flag: &str| items(description, "flags").iter().any(|given| given.text() == flag);
    ArgumentSpec {
        name: text(description, "display_text").or_else(|| text(description, "name")).unwrap_or_default(),
        token: text(description, "token"),
        kind: match text(description, "type").unwrap_or_default().as_str() {
            "integer" | "unix-time" => ArgumentKind::Integer,
            "double" => ArgumentKind::Double,
            "pure-token" => ArgumentKind::Token,
            "oneof" => ArgumentKind::OneOf(arguments(description)),
            "block" => ArgumentKind::Block(arguments(description)),
            _ => ArgumentKind::Text,
        },
        is_optional: has("optional"),
        is_multiple: has("multiple"),
        repeats_token: has("multiple_token"),
    }
}
