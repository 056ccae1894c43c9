//! Handles index commands that the Redis and Valkey search modules write to the AOF and the replication stream.
//!
//! **Invariant:** these commands never abort startup or break a replication link. Each is applied, or skipped with a
//! warning. Skipping is safe because an index can be rebuilt from the keys, and the modules propagate any key deletions
//! as separate commands.

use os::log;
use protocol::{Argv, ReplyError};
use session::Session;

/// Commands that must not be skipped, without their `FT.` prefix. They either write keys or are Balas' own internal
/// commands.
const ESSENTIAL: [&str; 9] =
    ["add", "addhash", "safeadd", "safeaddhash", "del", "sugadd", "sugdel", "_merge", "_purge"];

/// Whether a command from the AOF or the master affects only indexes. Ignores the leading underscore that Redis adds
/// when it propagates these commands.
pub(super) fn is_index_command(name: &[u8]) -> bool {
    let name = name.strip_prefix(b"_").unwrap_or(name);
    name.split_at_checked(3).is_some_and(|(prefix, rest)| {
        prefix.eq_ignore_ascii_case(b"ft.")
            && !ESSENTIAL.iter().any(|essential| rest.eq_ignore_ascii_case(essential.as_bytes()))
    })
}

/// Returns whether to skip a failed command, and logs a warning if so. `error` is `None` if the command is unknown.
#[cold]
pub(super) fn skips(session: &Session, argv: Argv<'_>, error: Option<&ReplyError>) -> bool {
    if !session.must_obey() || !is_index_command(argv.name()) {
        return false;
    }
    let error = error.map(|error| String::from_utf8_lossy(error.as_bytes()));
    let reason = error
        .as_ref()
        .map_or("Balas lacks this command", |text| log::user_data(text.trim_start_matches("ERR ")));
    log::warning(&format!(
        "WARNING: Skipping the index command {} for '{}' in database {}: {reason}. No keys were changed, but the \
         search indexes may differ from those of the server that logged it. Compare FT._LIST, and copy missing \
         ones with 'balas copy-indexes'.",
        argv.name().to_ascii_uppercase().escape_ascii(),
        log::key(argv.iter().nth(1).unwrap_or_default()),
        session.db()
    ));
    true
}
