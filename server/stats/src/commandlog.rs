//! COMMANDLOG and SLOWLOG: the latest commands that were slow, or had a large request or reply.

use command_table::{Command, secrets};
use config::Settings;
use os::{ShrinkIfSparse, truncated};
use parking_lot::Mutex;
use protocol::Argv;
use std::collections::VecDeque;

/// Selects one of the three command logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandLogKind {
    Slow,
    LargeRequest,
    LargeReply,
}

impl CommandLogKind {
    fn max_len(self, settings: &Settings) -> usize {
        match self {
            CommandLogKind::Slow => settings.slowlog_max_len,
            CommandLogKind::LargeRequest => settings.large_request_log_max_len,
            CommandLogKind::LargeReply => settings.large_reply_log_max_len,
        }
    }
}

pub struct CommandLogEntry {
    pub id: i64,
    pub unix_seconds: i64,
    /// The duration in microseconds for the slow log, or the size in bytes for the large request and large reply logs.
    pub amount: u64,
    pub args: Vec<Vec<u8>>,
    pub peer: String,
    pub name: String,
}

/// The totals over all entries that a log has received, including those that it no longer has.
#[derive(Clone, Copy, Default)]
pub struct CommandLogTotals {
    pub count: u64,
    /// The sum of the entries' amounts.
    pub sum: u64,
    pub max: u64,
}

#[derive(Default)]
struct CommandLogBuffer {
    totals: CommandLogTotals,
    next_id: i64,
    /// Newest first.
    entries: VecDeque<CommandLogEntry>,
}

/// One log per `CommandLogKind`.
#[derive(Default)]
pub struct CommandLog([Mutex<CommandLogBuffer>; 3]);

impl CommandLog {
    /// Adds a command, with the address and name of its client. Both are empty if a script called the command.
    #[cold]
    pub fn note(
        &self,
        settings: &Settings,
        now_ms: i64,
        (command, argv): (&'static Command, Argv<'_>),
        (peer, name): (&str, &str),
        (kind, amount): (CommandLogKind, u64),
    ) {
        let max_len = kind.max_len(settings);
        if max_len == 0 {
            return;
        }
        let args = trimmed(settings, argv, &secrets::of(command, argv));
        let peer = peer.to_owned();
        let name = name.to_owned();
        let mut log = self.0[kind as usize].lock();
        let CommandLogTotals { count, sum, max } = log.totals;
        log.totals = CommandLogTotals { count: count + 1, sum: sum + amount, max: max.max(amount) };
        let id = log.next_id;
        log.next_id += 1;
        log.entries.push_front(CommandLogEntry { id, unix_seconds: now_ms / 1000, amount, args, peer, name });
        log.entries.truncate(max_len);
        log.entries.shrink_if_sparse();
    }

    pub fn reset(&self, kind: CommandLogKind) {
        self.0[kind as usize].lock().entries = VecDeque::new();
    }

    pub fn totals(&self, kind: CommandLogKind) -> CommandLogTotals {
        self.0[kind as usize].lock().totals
    }

    pub(crate) fn reset_totals(&self) {
        self.0.iter().for_each(|log| log.lock().totals = CommandLogTotals::default());
    }

    /// Calls `read` with the entries of a log, newest first.
    pub fn read<R>(&self, kind: CommandLogKind, read: impl FnOnce(&VecDeque<CommandLogEntry>) -> R) -> R {
        read(&self.0[kind as usize].lock().entries)
    }
}

/// Returns the arguments to log, with secrets redacted and the configured count and length limits applied.
fn trimmed(settings: &Settings, argv: Argv<'_>, secrets: &[usize]) -> Vec<Vec<u8>> {
    let args_max = settings.slowlog_entry_max_args;
    let bytes_max = settings.slowlog_entry_max_arg_bytes;
    let kept = if argv.len() > args_max { args_max - 1 } else { argv.len() };
    let shown = |at| if secrets.contains(&at) { secrets::REDACTED } else { argv.get(at) };
    let mut args: Vec<Vec<u8>> = (0..kept).map(|at| truncated(shown(at), bytes_max)).collect();
    if argv.len() > kept {
        args.push(format!("... ({} more arguments)", argv.len() - kept).into_bytes());
    }
    args
}
