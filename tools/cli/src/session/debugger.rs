//! The client side of the Lua debugger.

use super::CliSession;
use crate::error::{Error, Result};
use crate::options::LuaDebugMode;
use crate::output::{self, OutputFormat};
use crate::words::{is_any, starts_with};
use protocol::Value;

const END: &[u8] = b"<endsession>";

/// The terminal attributes for lines that contain each tag. The first match wins.
const TAGS: [(&str, &str); 7] = [
    ("<retval>", "0;35"),
    ("<value>", "0;35"),
    ("<hint>", "1;37"),
    ("<error>", "0;31"),
    ("<reply>", "0;36"),
    ("<redis>", "0;32"),
    ("<debug>", "1;37"),
];

/// ```text
///  Off ──SCRIPT DEBUG──▶ Armed ──EVAL──▶ Running ──<endsession>──▶ Off
/// ```
#[derive(Clone, Copy)]
pub(super) enum DebuggerState {
    Off,
    Armed(LuaDebugMode),
    Running(LuaDebugMode),
}

impl DebuggerState {
    pub(super) fn observe(&mut self, command: &[Vec<u8>], reply: &Value) {
        *self = match (*self, command) {
            _ if matches!(reply, Value::Error(_)) => return,
            (DebuggerState::Armed(mode), _) if starts_with(command, "eval") => DebuggerState::Running(mode),
            (DebuggerState::Running(_), _) => return,
            (_, [_, _, mode]) if starts_with(command, "script debug") => match mode {
                _ if is_any(mode, &["yes"]) => DebuggerState::Armed(LuaDebugMode::Isolated),
                _ if is_any(mode, &["sync"]) => DebuggerState::Armed(LuaDebugMode::Sync),
                _ => DebuggerState::Off,
            },
            _ => return,
        }
    }
}

impl CliSession<'_> {
    pub(crate) fn is_debugging(&self) -> bool {
        matches!(self.debugger, DebuggerState::Running(_))
    }

    /// Makes the next EVAL start the debugger. Fails if the server rejects SCRIPT DEBUG, because the script would
    /// otherwise run normally and change data.
    pub(crate) fn arm_debugger(&mut self, mode: LuaDebugMode) -> Result {
        let word = if mode == LuaDebugMode::Sync { "sync" } else { "yes" };
        if let Some(reply) = self.link.connection()?.call(&["SCRIPT", "DEBUG", word])?.error() {
            return Err(Error::Refused { context: "SCRIPT DEBUG failed", reply });
        }
        self.debugger = DebuggerState::Armed(mode);
        Ok(())
    }

    /// Prints the debugger's output. If the output ends the debugging session, also prints the script's result.
    pub(super) fn print_debugger_reply(&mut self, reply: &Value) -> Result {
        let Value::Array(lines) = reply else {
            self.style.print_bare(self.console, reply)?;
            return self.console.print(&self.style.reply_delimiter);
        };
        for (index, line) in lines.iter().map(|line| line.bytes().unwrap_or_default()).enumerate() {
            if index > 0 {
                self.console.print(&self.style.element_delimiter)?;
            }
            if line.starts_with(END) {
                continue;
            } else if output::has_colors() {
                self.console.styled(&format!("{};49", attributes(line)), line)?;
            } else {
                self.console.print(line)?;
            }
        }
        self.console.print(&self.style.reply_delimiter)?;
        let has_ended = lines.iter().filter_map(Value::bytes).any(|line| line.starts_with(END));
        if has_ended { self.end_debugging() } else { Ok(()) }
    }

    fn end_debugging(&mut self) -> Result {
        let is_sync = matches!(self.debugger, DebuggerState::Running(LuaDebugMode::Sync));
        self.debugger = DebuggerState::Off;
        self.style.format = OutputFormat::Standard;
        // With `--ldb`, the script is sent before the REPL starts, and `interrupt` is set only by the REPL. If it is
        // still unset, debugging ended in the very first reply, for example because the script does not compile.
        let has_started = self.interrupt.is_some();
        if !has_started {
            self.console.println("Eval debugging session can't start:")?;
        }
        let result = self.link.receive(self.console)?;
        self.style.print(self.console, &result)?;
        if !has_started {
            return Ok(());
        }
        let undone = if is_sync { "" } else { " -- dataset changes rolled back" };
        self.console.println(format!("\n(Lua debugging session ended{undone})\n"))?;
        // Reconnect, because the server closes the connection when a debugging session ends.
        self.connect()
    }
}

fn attributes(line: &[u8]) -> &'static str {
    match line {
        [_, b'>', _, digit, _, ..] if digit.is_ascii_digit() => "0;33", // The current line.
        [_, _, b'#', digit, _, ..] if digit.is_ascii_digit() => "1;37", // A breakpoint.
        _ => {
            let line = String::from_utf8_lossy(line);
            TAGS.iter().find(|(tag, _)| line.contains(tag)).map_or("0;37", |(_, attributes)| attributes)
        }
    }
}
