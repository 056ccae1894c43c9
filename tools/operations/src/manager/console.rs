//! Console output with the same colors and formats as `redis-cli`.

use super::session::SubcommandError;
use crate::event::OperationEvent;
use client::topology::{ClusterNode, SlotRange};
use client::{Address, ClientError, NodeError, printable, printable_lines};
use common::{Error, print_error, print_line};
use std::fmt::{self, Display};
use std::io::{self, IsTerminal, Write};

#[derive(Clone, Copy)]
pub(super) enum MessageStyle {
    Step = 29,
    Error = 31,
    Success = 32,
    Warning = 33,
}

#[derive(Clone, Copy)]
pub(super) struct Console {
    has_colours: bool,
    is_terminal: bool,
}

impl Console {
    /// Creates a console. As in `redis-cli`, only `TERM` determines whether colors are used.
    pub(super) fn from_environment() -> Console {
        let has_colours = std::env::var("TERM").is_ok_and(|term| term.contains("xterm"));
        Console { has_colours, is_terminal: io::stdout().is_terminal() }
    }

    /// Prints text without ending the line.
    pub(super) fn write(self, text: impl AsRef<[u8]>) {
        let mut stdout = io::stdout();
        // Ignore write errors: a closed stdout must not abort a cluster change halfway.
        let _ = stdout.write_all(text.as_ref()).and_then(|()| stdout.flush());
    }

    /// Prints keys or values verbatim, except that control sequences are escaped on a terminal.
    pub(super) fn write_data(self, data: &[u8]) {
        if self.is_terminal { self.write(printable_lines(data)) } else { self.write(data) }
    }

    pub(super) fn write_styled(self, style: MessageStyle, text: impl Display) {
        if self.has_colours {
            self.write(format!("\x1b[{};1m{text}\x1b[0m", style as u8))
        } else {
            self.write(text.to_string())
        }
    }

    pub(super) fn step(self, text: impl Display) {
        self.write_styled(MessageStyle::Step, format_args!(">>> {text}\n"));
    }

    pub(super) fn ok(self, text: impl Display) {
        self.write_styled(MessageStyle::Success, format_args!("[OK] {text}\n"));
    }

    pub(super) fn warn(self, text: impl Display) {
        self.write_styled(MessageStyle::Warning, format_args!("{text}\n"));
    }

    pub(super) fn error(self, text: impl Display) {
        self.write_styled(MessageStyle::Error, format_args!("{text}\n"));
    }

    /// Prints an error, and returns a `SubcommandError` that marks it as already reported.
    pub(super) fn fail(self, text: impl Display) -> SubcommandError {
        self.error(text);
        SubcommandError::Printed
    }

    pub(super) fn report(self, failure: &SubcommandError) {
        match failure {
            SubcommandError::Printed => {}
            SubcommandError::Usage(text) => print_error!("{text}"),
            SubcommandError::Error(error) => self.report_error(error),
        }
    }

    pub(super) fn report_error(self, error: &Error) {
        match error {
            Error::Node(NodeError { address, cause: ClientError::Reply(text) }) => {
                self.error(format_args!(
                    "Node {} replied with error:\n{}",
                    DisplayAddress(address),
                    printable(text)
                ));
            }
            Error::Node(NodeError { address, cause }) => print_error!("{}", connection_error(address, cause)),
            Error::Conflict { from, to, keys } => {
                self.error(format_args!(
                    "*** Found {} key(s) with one value on the source and another on the target.\n    Source \
                     node: {}\n    Target node: {}\n    Keys(s):",
                    keys.len(),
                    DisplayAddress(from),
                    DisplayAddress(to)
                ));
                keys.iter().for_each(|key| self.error(format_args!("    - {}", printable(key))));
                self.error(
                    "Delete the wrong copy of each key and run the command again, or pass --cluster-replace \
                     to overwrite the values on the target.",
                );
            }
            other => self.error(format_args!("[ERR] {other}")),
        }
    }

    /// Prints the events that look the same in all subcommands.
    pub(super) fn notice(self, event: &OperationEvent<'_>) {
        match event {
            OperationEvent::Begins { .. }
            | OperationEvent::SlotMoved { .. }
            | OperationEvent::KeysMoved(_) => {}
            // Print notices to stderr: `redis-cli` has no such lines, and scripts parse stdout.
            OperationEvent::Notice(text) => print_error!("*** {text}"),
            OperationEvent::KeysExist { compares } => {
                self.warn("\n*** Target key exists");
                if *compares {
                    self.warn("*** Checking key values on both nodes...");
                }
            }
            OperationEvent::Replacing => self.warn("*** Replacing target keys..."),
            OperationEvent::Discarded { key, node } => self.warn(format_args!(
                "*** Dropping the copy of {} on {}",
                printable(key),
                DisplayAddress(node)
            )),
            OperationEvent::Recovering(error) => {
                self.warn(format_args!("\n*** {error}. Waiting for the cluster to recover..."))
            }
        }
    }
}

pub(super) fn connection_error(address: &Address, cause: &ClientError) -> String {
    let ClientError::Unreachable(_) = cause else {
        return format!("Error: {}: {cause}", DisplayAddress(address));
    };
    let text = cause.to_string();
    let reason = text
        .trim_start_matches("cannot connect: ")
        .trim_start_matches("failed to lookup address information: ");
    format!(
        "Could not connect to Redis at {}: {}",
        DisplayAddress(address),
        reason.split(" (os error").next().unwrap_or(reason)
    )
}

/// Shows an address as `redis-cli` does: without brackets around an IPv6 address.
pub(super) struct DisplayAddress<'a>(pub &'a Address);

impl Display for DisplayAddress<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", printable(&self.0.host), self.0.port)
    }
}

pub(super) fn print_move(slot: u16, source: &Address, target: &Address, keys: u64) {
    print_line!(
        "Moving slot {slot} from {} to {}: {}",
        DisplayAddress(source),
        DisplayAddress(target),
        ".".repeat(keys as usize)
    );
}

pub(super) fn ranges_text(ranges: &[SlotRange]) -> String {
    ranges.iter().map(|range| format!("[{range}]")).collect::<Vec<_>>().join(",")
}

pub(super) fn flags_text(node: &ClusterNode) -> String {
    node.flags.iter().map(String::as_str).filter(|&flag| flag != "myself").collect::<Vec<_>>().join(",")
}

/// Describes a node in two or three lines.
pub(super) fn describe(node: &ClusterNode, replicas: usize, indent: &str) -> String {
    let role = if node.is_master() { 'M' } else { 'S' };
    let slots = ranges_text(&node.slots);
    let count = node.slot_count();
    let flags = flags_text(node);
    let head = format!(
        "{indent}{role}: {} {}\n{indent}   slots:{slots} ({count} slots) {flags}",
        node.id,
        DisplayAddress(&node.address)
    );
    match &node.master {
        Some(master) => format!("{head}\n{indent}   replicates {master}"),
        None if replicas > 0 => format!("{head}\n{indent}   {replicas} additional replica(s)"),
        None => head,
    }
}
