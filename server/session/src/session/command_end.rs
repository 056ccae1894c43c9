//! Per-command bookkeeping, including the modes that last for one command: ASKING, CLIENT CACHING and CLIENT REPLY
//! SKIP.

use super::{Session, SessionFlags};
use command_table::{Command, Flags};

const SKIPS: SessionFlags = SessionFlags::REPLY_SKIP.union(SessionFlags::REPLY_SKIP_NEXT);

/// The argument of CLIENT REPLY.
#[derive(Clone, Copy)]
pub enum ReplyMode {
    On,
    Off,
    Skip,
}

impl Session {
    reader!(last_command: Option<&'static Command>);

    /// Records the command that is about to run, or `None` for an unknown command.
    #[inline]
    pub fn begin_command(&mut self, command: Option<&'static Command>) {
        self.last_command = command;
    }

    #[inline]
    pub fn last_command_has(&self, flag: Flags) -> bool {
        self.last_command.is_some_and(|last| last.has(flag))
    }

    /// Guesses which argument of the next command is a key, from the last command.
    #[inline]
    pub fn likely_key_index(&self) -> usize {
        match self.last_command {
            // In EVAL and FCALL, the first key follows the script and `numkeys`.
            Some(last) if last.has(Flags::RUNS_SCRIPT) => 3,
            Some(last) if last.container.is_some() && !last.spec.keys.is_empty() => 2,
            _ => 1,
        }
    }

    #[inline]
    pub fn count_command(&mut self) {
        self.totals.commands += 1;
    }

    /// Counts the time of a command that was slow enough for the slow log.
    pub fn count_slow(&mut self, micros: u64) {
        self.totals.slow_micros += micros;
    }

    /// Clears ASKING once the command after it has run. If that command is MULTI, ASKING lasts until the transaction
    /// ends.
    #[cold]
    pub fn end_asking(&mut self) {
        if !self.last_command_has(Flags::STARTS_ASKING) && self.multi.is_none() {
            self.flags.remove(SessionFlags::ASKING);
        }
    }

    /// Finishes a command whose reply begins at offset `start` of `out`. For a blocked or waiting command, this is
    /// called once the reply is available.
    #[inline]
    pub fn end_command(&mut self, out: &mut Vec<u8>, start: usize) {
        self.settle_reply(out, start);
        self.stale_mark = None;
        if self.is(SessionFlags::TRACKING) {
            self.end_caching();
        }
    }

    /// CLIENT CACHING.
    pub fn begin_caching(&mut self) {
        if let Some(options) = &mut self.tracking {
            options.caching = true;
        }
    }

    #[cold]
    fn end_caching(&mut self) {
        let container = self.last_command.and_then(|last| last.container);
        let is_of_client = container.is_some_and(|container| container.flags.contains(Flags::KEEPS_CACHING));
        if let Some(options) = &mut self.tracking {
            options.end_command(self.multi.is_some(), is_of_client);
        }
    }

    pub fn set_reply_mode(&mut self, mode: ReplyMode) {
        match mode {
            ReplyMode::On => self.flags.remove(SessionFlags::REPLY_OFF | SKIPS),
            ReplyMode::Off => self.flags.insert(SessionFlags::REPLY_OFF),
            ReplyMode::Skip if self.is(SessionFlags::REPLY_OFF) => {}
            ReplyMode::Skip => self.flags.insert(SessionFlags::REPLY_SKIP_NEXT),
        }
    }

    /// Discards the reply at offset `start` of `out` if CLIENT REPLY OFF or SKIP suppresses it.
    #[inline]
    pub fn settle_reply(&mut self, out: &mut Vec<u8>, start: usize) {
        if self.is_any(SKIPS.union(SessionFlags::REPLY_OFF)) {
            self.remove_unwanted_reply(out, start);
        }
    }

    #[cold]
    fn remove_unwanted_reply(&mut self, out: &mut Vec<u8>, start: usize) {
        let is_silent = self.is_any(SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP);
        if is_silent && !self.last_command_has(Flags::PUSHES) {
            out.truncate(start);
        }
        self.flags.set(SessionFlags::REPLY_SKIP, self.is(SessionFlags::REPLY_SKIP_NEXT));
        self.flags.remove(SessionFlags::REPLY_SKIP_NEXT);
    }
}
