//! What each supported version of Redis and Valkey accepts.
//!
//! `stock.txt` has the facts, as observed on the real servers. A row such as `-xxxx-- directive hash-max-template-fields`
//! marks the servers that accept something, in the order of [`SERVERS`]. All accept what Balas accepts and no row names.

use crate::common::prelude::*;
use command_table::Command;
use persistence::{Dialect, ServerFamily};
use protocol::Module;
use std::fmt;

const SERVERS: [(&str, Dialect); 7] = [
    ("Redis 7.2", Dialect::Redis72),
    ("Redis 7.4", Dialect::Redis74),
    ("Redis 8.8", Dialect::Redis88),
    // It reads the files of Redis 8.8, and converts their streams.
    ("Redis 8.10", Dialect::Redis88),
    ("Redis 8.12", Dialect::Redis812),
    ("Valkey 9.1", Dialect::Valkey9),
    ("Valkey 9.2", Dialect::Valkey92),
];

/// Returns the marks of each row that starts with `start`, and the rest of that row.
fn rows(start: &str) -> impl Iterator<Item = (&'static [u8], &'static str)> {
    let all = include_str!("stock.txt").lines().filter_map(|line| line.split_once(' '));
    all.filter_map(move |(marks, fact)| Some((marks.as_bytes(), fact.strip_prefix(start)?)))
}

fn marks_of(fact: &str) -> Option<&'static [u8]> {
    rows(fact).find(|(_, rest)| rest.is_empty()).map(|(marks, _)| marks)
}

/// Whether every server knows a directive.
pub(in crate::admin) fn is_in_all_servers(directive: &str) -> bool {
    marks_of(&format!("directive {directive}")).is_none()
}

/// The server that would replace this one.
pub(super) struct Target {
    column: usize,
    /// The modules that it will load.
    modules: Vec<Module>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SERVERS[self.column].0)
    }
}

impl Target {
    /// Parses a name such as `redis-7.2`, and the names of modules.
    pub(super) fn parse(args: &mut Args<'_>) -> Result<Target, ReplyError> {
        let (wanted, names) =
            (args.bytes()?, SERVERS.map(|(name, _)| name.to_ascii_lowercase().replace(' ', "-")));
        let column = names.iter().position(|name| name.as_bytes().eq_ignore_ascii_case(wanted));
        let column = column
            .ok_or_else(|| ReplyError::new(format!("ERR The server must be one of {}", names.join(", "))))?;
        let modules = std::iter::from_fn(|| args.next_opt()).map(Module::named).collect::<Option<_>>();
        Ok(Target { column, modules: modules.ok_or(ReplyError::fixed("ERR Unknown module"))? })
    }

    pub(super) fn dialect(&self) -> Dialect {
        SERVERS[self.column].1
    }

    pub(super) fn is_valkey(&self) -> bool {
        self.dialect().fork() == Some(ServerFamily::Valkey)
    }

    /// Whether it accepts something of a kind, such as `command`, that Balas accepts.
    pub(super) fn has(&self, kind: &str, name: &str) -> bool {
        marks_of(&format!("{kind} {name}")).is_none_or(|marks| marks[self.column] == b'x')
    }

    /// Whether it accepts a number that Balas accepts for a directive.
    pub(super) fn has_number(&self, directive: &str, number: i128) -> bool {
        let limits = |kind: &str| {
            let start = format!("{kind} {directive} ");
            let own = rows(&start).filter(|(marks, _)| marks[self.column] != b'x');
            Vec::from_iter(own.filter_map(|(_, limit)| limit.parse::<i128>().ok()))
        };
        limits("below").iter().all(|&min| number >= min) && limits("above").iter().all(|&max| number <= max)
    }

    pub(super) fn has_module(&self, module: Module) -> bool {
        match module {
            Module::VectorSet => self.has("command", "vadd"),
            _ => self.can_load(module) && self.modules.contains(&module),
        }
    }

    fn can_load(&self, module: Module) -> bool {
        module != Module::VectorSet && !(module == Module::TimeSeries && self.is_valkey())
    }

    pub(super) fn has_command(&self, command: &Command) -> bool {
        match command.spec.group.module() {
            None | Some(Module::VectorSet) => self.has("command", &command.full_name),
            Some(module) => self.has_module(module),
        }
    }

    pub(super) fn any_has_command(command: &Command) -> bool {
        marks_of(&format!("command {}", command.full_name)).is_none_or(|marks| marks.contains(&b'x'))
    }

    /// Returns `remedy`, after the alternative of loading `module` if that could help.
    pub(super) fn remedy(&self, module: Option<Module>, remedy: &str) -> String {
        match module.filter(|&module| self.can_load(module) && !self.has_module(module)) {
            Some(module) => format!("load its module and pass --with-module {}, or {remedy}", module.name()),
            None => remedy.to_owned(),
        }
    }
}
