//! Determines how to invoke this program, so that suggested commands work even if it is not on the PATH.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const NAME: &str = "balas";

/// Returns the shell word that runs this program: `balas` if a PATH lookup finds this executable, or else the
/// executable's path.
pub fn program() -> &'static str {
    static WORD: LazyLock<Option<String>> = LazyLock::new(|| Some(shell_word(path_to_type()?.to_str()?)));
    WORD.as_deref().unwrap_or(NAME)
}

fn path_to_type() -> Option<PathBuf> {
    let own = env::current_exe().and_then(|path| path.canonicalize()).ok()?;
    let is_own = |path: &Path| path.canonicalize().is_ok_and(|path| path == own);
    let dirs = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&dirs).map(|dir| dir.join(NAME)).find(|path| path.is_file());
    if on_path.is_some_and(|path| is_own(&path)) {
        return Some(NAME.into());
    }
    let typed = PathBuf::from(env::args_os().next()?);
    Some(if typed.components().count() > 1 && typed.ends_with(NAME) && is_own(&typed) { typed } else { own })
}

/// Replaces `balas` with [`program`] in a message's suggested commands, written as `'balas cluster fix'` or `run: balas
/// cluster fix`. This is done only when printing, because the dashboard and JSON reports show the same messages on
/// other machines, where the path would be wrong.
pub fn in_hints(message: String) -> String {
    // Match only known subcommands, because messages can also quote key names.
    const COMMANDS: [&str; 9] =
        ["backup", "change ", "check-", "cli ", "cluster ", "copy-indexes", "restore", "sentinel ", "--help"];
    let mut text = message.clone();
    for (at, word) in message.rmatch_indices("balas ") {
        let before = &message[..at];
        let after = &message[at + word.len()..];
        if (before.ends_with('\'') || before.ends_with("run: "))
            && COMMANDS.iter().any(|command| after.starts_with(command))
        {
            text.replace_range(at..at + NAME.len(), program());
        }
    }
    text
}

/// Quotes `word` for the shell, if necessary.
pub fn shell_word(word: &str) -> String {
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default().into_owned()
}
