//! The stock server of a run, and the commands that it shares with Balas.

use super::Argv;
use crate::known::is_only_in_valkey;
use crate::server::{Kind, NEWEST, Server};
use std::collections::BTreeSet;

pub(super) struct Peer {
    pub kind: Kind,
    /// The lowercase names of its commands, which depend on its version and its modules.
    commands: BTreeSet<String>,
    writes: BTreeSet<String>,
    of_balas: BTreeSet<String>,
}

impl Peer {
    pub(super) fn new(stock: &Server, balas: &Server) -> Peer {
        let names = |server: &Server, line: &str| {
            let names = server.client().call_line(line).texts();
            names.iter().filter_map(|name| name.split('|').next()).map(str::to_lowercase).collect()
        };
        Peer {
            kind: stock.kind,
            commands: names(stock, "COMMAND LIST"),
            writes: names(balas, "COMMAND LIST FILTERBY ACLCAT write"),
            of_balas: names(balas, "COMMAND LIST"),
        }
    }

    pub(super) fn is_newest(&self) -> bool {
        NEWEST.contains(&self.kind)
    }

    /// Whether the stock server has a command. Balas also accepts the syntax of the other fork.
    pub(super) fn has(&self, argv: &Argv) -> bool {
        // After XSETID has lowered a stream's count of entries, Redis 8.10 cannot load its own files.
        let is_fatal = self.kind == Kind::Redis810 && name(argv) == "xsetid";
        !is_fatal
            && self.commands.contains(&name(argv))
            && (self.kind.is_valkey() || !is_only_in_valkey(argv))
    }

    pub(super) fn is_in_balas(&self, argv: &Argv) -> bool {
        self.of_balas.contains(&name(argv))
    }

    pub(super) fn is_write(&self, argv: &Argv) -> bool {
        self.writes.contains(&name(argv))
    }
}

/// The name of a command, in lowercase.
pub(super) fn name(argv: &Argv) -> String {
    String::from_utf8_lossy(&argv[0]).to_lowercase()
}
