//! The secret arguments of commands, which SLOWLOG and MONITOR do not show.

use crate::table::{Command, table};
use config::PARAMS;
use protocol::Argv;

/// The text that replaces a secret.
pub const REDACTED: &[u8] = b"(redacted)";

/// Which arguments of a command are secret, as declared in its row.
#[derive(Clone, Copy)]
pub enum SecretArgs {
    None,
    /// The arguments at the positions that the function returns.
    At(fn(Argv<'_>) -> Vec<usize>),
    /// All arguments after the subcommand. They are usernames, and only the audit log shows them.
    UserNames,
    /// All arguments after the subcommand. They are a username and its ACL rules, and only the audit log shows them,
    /// with passwords redacted.
    UserRules,
}

/// Returns the positions of a command's secrets.
#[cold]
pub fn of(command: &Command, argv: Argv<'_>) -> Vec<usize> {
    match command.spec.secrets {
        SecretArgs::None => Vec::new(),
        SecretArgs::At(positions) => positions(argv),
        SecretArgs::UserNames | SecretArgs::UserRules => all_from(argv, 2),
    }
}

/// Returns the positions of argument `from` and all after it.
pub fn all_from(argv: Argv<'_>, from: usize) -> Vec<usize> {
    (from..argv.len()).collect()
}

/// Returns the positions of the secrets in a nested command that starts at argument `from`.
pub fn of_inner(argv: Argv<'_>, from: usize) -> Vec<usize> {
    if argv.len() <= from {
        return Vec::new();
    }
    let inner = argv.tail(from);
    let found = table().resolve(inner).map_or(Vec::new(), |command| of(command, inner));
    found.into_iter().map(|at| at + from).collect()
}

/// Returns the positions of the script body (at position `text`) and all later arguments, if the body contains a
/// keyword that is normally followed by a password.
pub fn of_script(argv: Argv<'_>, text: usize) -> Vec<usize> {
    const WORDS: [&str; 3] = ["auth", "auth2", "setuser"];
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte);
    let sensitive = PARAMS.iter().filter(|param| param.flags.sensitive);
    let names = sensitive.flat_map(|param| [Some(param.name), param.alias]).flatten();
    let keywords = Vec::from_iter(WORDS.into_iter().chain(names));
    let precedes_password =
        |word: &[u8]| keywords.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(word));
    match argv.get(text).split(is_separator).any(precedes_password) {
        true => (text..argv.len()).collect(),
        false => Vec::new(),
    }
}

/// Returns the positions of the arguments that follow certain keywords, searching from argument `from`. Each entry of
/// `words` is a keyword and the number of secret arguments after it.
pub fn after_words(argv: Argv<'_>, from: usize, words: &[(&str, usize)]) -> Vec<usize> {
    let mut found = Vec::new();
    for at in from..argv.len() {
        let word = words.iter().find(|(word, _)| argv.get(at).eq_ignore_ascii_case(word.as_bytes()));
        if let Some((_, count)) = word {
            found.extend((at + 1..argv.len()).take(*count));
        }
    }
    found
}
