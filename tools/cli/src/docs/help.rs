//! The `help` command, and a way to test argument hints without a terminal.

use super::{CommandDoc, CommandDocTable, EmbedderConfig, syntax};
use crate::error::{Error, Result};
use crate::output::Console;
use crate::words::{self, is_any};
use std::path::Path;

const OVERVIEW: &str = r#"  help COMMAND   shows the syntax of a command, such as "help set"
  help @GROUP    lists the commands of a group, such as "help @list"
  help <Tab>     cycles through all topics
  :set nohints   hides the argument hints while you type
  :set hints     shows them again
  quit           exits

The ":set" lines in ~/.redisclirc run at startup."#;

const BOLD: &str = "1";
const GREY: &str = "90";
const YELLOW: &str = "33";

pub(crate) fn print_overview(console: &mut Console, builtin: EmbedderConfig) -> Result {
    console.println(builtin.version())?;
    console.println(OVERVIEW)
}

impl CommandDocTable {
    /// Prints help for `topic`, which is either a group such as `@list` or the leading words of a command name.
    pub(crate) fn print_help(&self, console: &mut Console, topic: &[Vec<u8>]) -> Result {
        let group = topic.first().and_then(|word| word.strip_prefix(b"@"));
        let fits = |command: &&CommandDoc| {
            let mut name = command.name.split(' ');
            match group {
                Some(group) => is_any(group, &[&command.group]),
                None => topic.iter().all(|word| name.next().is_some_and(|part| is_any(word, &[part]))),
            }
        };
        for command in self.commands.iter().filter(fits) {
            command.print(console, group.is_none())?;
        }
        console.print("\r\n")
    }
}

impl CommandDoc {
    fn print(&self, console: &mut Console, shows_group: bool) -> Result {
        console.print("\r\n  ")?;
        console.styled(BOLD, &self.name)?;
        console.print(" ")?;
        console.styled(GREY, syntax::hint(&self.arguments, &[]))?;
        console.print("\r\n")?;
        let group = shows_group.then_some(&self.group);
        for (label, text) in
            [("summary:", Some(&self.summary)), ("since:", self.since.as_ref()), ("group:", group)]
        {
            let Some(text) = text else { continue };
            console.print("  ")?;
            console.styled(YELLOW, label)?;
            console.print(format!(" {text}\r\n"))?;
        }
        Ok(())
    }
}

/// Runs the hint test cases in a file. Each line has two quoted strings: the input and the expected hint. The exit code
/// is the number of failures, capped at 255.
pub(crate) fn check_hints(
    console: &mut Console,
    docs: &CommandDocTable,
    path: &Path,
    is_verbose: bool,
) -> Result {
    let file = std::fs::read(path).map_err(Error::local(format!("Can't open file '{}'", path.display())))?;
    let lines = file.split(|&byte| byte == b'\n').filter(|line| !line.starts_with(b"#"));
    let mut cases = 0;
    let mut failed = 0;
    for case in lines.filter_map(words::split).filter(|case| !case.is_empty()) {
        let input = String::from_utf8_lossy(&case[0]);
        let Some(expected) = case.get(1).map(|hint| String::from_utf8_lossy(hint)) else {
            console.warn(format!("Missing expected hint for input '{input}'"));
            return Err(Error::Exit(u8::MAX));
        };
        let hint = docs.hint(&case[0]).unwrap_or_else(|| "(null)".to_owned());
        if is_verbose {
            console.println(format!("Input: '{input}', Expected: '{expected}', Hint: '{hint}'"))?;
        }
        cases += 1;
        if hint != expected {
            failed += 1;
            console.warn(format!("Test case '{input}' FAILED: expected '{expected}', got '{hint}'"));
        }
    }
    let verdict = if failed == 0 { "SUCCESS" } else { "FAILURE" };
    console.println(format!("{verdict}: {}/{cases} passed", cases - failed))?;
    if failed == 0 { Ok(()) } else { Err(Error::Exit(u8::try_from(failed).unwrap_or(u8::MAX))) }
}
