//! Tracks which scripts the temporary servers have, and how the replies of each script or function are compared.

use crate::reply::Order;
use crate::rules::{self, Comparison};
use command_table::secrets::REDACTED;
use command_table::{Command, Flags};
use protocol::Argv;
use sha1::{Digest, Sha1};
use std::collections::HashMap;

/// With more scripts, all are forgotten. Some applications build a new script for each call.
const SCRIPTS_MAX: usize = 100_000;
const EXACT: Comparison = Comparison::Content(Order::Fixed);

/// The script that a command runs.
#[derive(PartialEq, Eq)]
pub(crate) enum Script {
    None,
    /// The SHA1 of a script in hex, or the name of a function.
    Known(Vec<u8>),
    /// The command needs code that is not in the recording.
    Unknown,
}

#[derive(Default)]
pub(crate) struct Scripts {
    comparisons: HashMap<Vec<u8>, Comparison>,
    has_random_library: bool,
}

fn is_random(code: &[u8]) -> bool {
    memchr::memmem::find(code, b"math.random").is_some()
}

impl Scripts {
    pub(crate) fn add_library(&mut self, code: &[u8]) {
        self.has_random_library |= is_random(code);
    }

    fn add(&mut self, id: Vec<u8>, is_random: bool) -> Script {
        if self.comparisons.len() >= SCRIPTS_MAX {
            self.comparisons.clear();
        }
        let comparison = self.comparisons.entry(id.clone()).or_insert(EXACT);
        if is_random {
            *comparison = Comparison::Varies;
        }
        Script::Known(id)
    }

    /// Notes the code that a command loads or removes.
    pub(crate) fn follow(&mut self, command: &Command, argv: Argv<'_>) -> Script {
        let (first, last) = (argv.iter().nth(1).unwrap_or_default(), argv.get(argv.len() - 1));
        let mut add_code = |code| {
            self.add(base16ct::lower::encode_string(&Sha1::digest(code)).into_bytes(), is_random(code))
        };
        match command.full_name.as_str() {
            "eval" | "eval_ro" | "script|load" | "function|load" if last == REDACTED => {
                return Script::Unknown;
            }
            "eval" | "eval_ro" => return add_code(first),
            "script|load" => drop(add_code(last)),
            "script|flush" => self.comparisons.clear(),
            "function|load" => self.add_library(last),
            _ if command.has(Flags::RUNS_FUNCTION) => {
                return self.add(first.to_vec(), self.has_random_library);
            }
            _ if command.has(Flags::BY_SHA) => {
                let id = first.to_ascii_lowercase();
                return if self.comparisons.contains_key(&id) { Script::Known(id) } else { Script::Unknown };
            }
            _ => {}
        }
        Script::None
    }

    /// Returns how a call is compared, given the commands that it ran on the source. Those of earlier calls count too,
    /// because a script can take another path in the replay.
    pub(crate) fn comparison(&mut self, id: Vec<u8>, commands: &[(&Command, Argv<'_>)]) -> Comparison {
        let so_far = self.comparisons.entry(id).or_insert(EXACT);
        // Queues trim their event streams in most scripts, and ignore the result.
        for (command, argv) in commands.iter().filter(|(command, _)| command.full_name != "xtrim") {
            *so_far = match (*so_far, rules::comparison(command, *argv)) {
                (unchanged, EXACT) => unchanged,
                (Comparison::Content(_), Comparison::Content(_)) => {
                    Comparison::Content(Order::AnyAtEachLevel)
                }
                _ => Comparison::Varies,
            };
        }
        *so_far
    }
}
