//! CONFIG and its subcommands.

pub(super) mod apply;
mod info;
pub(crate) mod search;

use crate::common::help::help;
use crate::common::prelude::*;
use command_table::secrets::SecretArgs;
use config::{Access, PARAMS, bytes_of, row_of, text_of};
use node::Server;
use parking_lot::Mutex;
use protocol::{Argv, glob};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use threads::LoadingMode;

/// Returns the names and aliases that match any of the patterns, each with its index in `PARAMS`.
fn matching<'a>(cx: &Cx<'_>, args: &mut Args<'a>) -> Vec<(&'a [u8], usize)> {
    // Whether each row has been found under its name, and under its alias.
    let mut seen = [[false; 2]; PARAMS.len()];
    let mut found: Vec<(&[u8], usize)> = Vec::new();
    let mut add = |name, row: usize| {
        let is_alias = !PARAMS[row].name.as_bytes().eq_ignore_ascii_case(name);
        if !std::mem::replace(&mut seen[row][usize::from(is_alias)], true) {
            found.push((name, row));
        }
    };
    while let Some(pattern) = args.next_opt() {
        if !pattern.iter().any(|b| b"[*?".contains(b)) {
            if let Some(row) = std::str::from_utf8(pattern).ok().and_then(row_of) {
                add(pattern, row);
            }
            continue;
        }
        for (row, param) in PARAMS.iter().enumerate().filter(|(_, param)| !param.flags.hidden) {
            let alias = param.alias.filter(|_| shows_alias(cx, row));
            for name in [Some(param.name), alias].into_iter().flatten() {
                if glob::matches_any_case(pattern, name.as_bytes()) {
                    add(name.as_bytes(), row);
                }
            }
        }
    }
    found
}

fn config_get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let found = matching(cx, args);
    cx.reply.map(found.len());
    for (name, row) in found {
        if PARAMS[row].name == "dir" {
            cx.server.config.note_dir();
        }
        cx.reply.bulk(name);
        cx.reply.bulk(&bytes_of(&cx.server.config.text_of(row)));
    }
    Ok(())
}

/// Whether CONFIG GET with a glob pattern may return a parameter under its alias. When identifying as Redis, aliases of
/// non-empty passwords are hidden: Redis tools such as exporters redact passwords by parameter name, and would leak one
/// under an unfamiliar name like `primaryauth`.
fn shows_alias(cx: &Cx<'_>, row: usize) -> bool {
    let is_password = || PARAMS[row].flags.sensitive && !cx.server.config.text_of(row).is_empty();
    cx.settings.identity == Identity::Valkey || !is_password()
}

/// CONFIG SET: sets all the given parameters, or none of them.
fn config_set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let rows = rows_to_set(cx, args.clone())?;
    set_rows(cx, &rows)?;
    rows.iter().for_each(|&(row, ..)| cx.server.config.set_unset(row, false));
    cx.reply.ok();
    Ok(())
}

/// CONFIG UNSET: restores a default, and makes CONFIG REWRITE remove the directive. Replies with the default.
fn config_unset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    let is_dry_run = args.flag("DRYRUN");
    args.finish()?;
    let refusal = |reason: &str| {
        ReplyError::new([b"ERR CONFIG UNSET failed for '", name, b"': ", reason.as_bytes()].concat())
    };
    let row = std::str::from_utf8(name).ok().and_then(row_of).ok_or_else(|| refusal("unknown directive"))?;
    let param = &PARAMS[row];
    match param.name {
        "save" | "appendonly" => return Err(refusal("it chooses the kind of persistence, so set a value")),
        name if name.starts_with("group-") => return Err(refusal("see \"Go back\" in docs/tasks/group.md")),
        // The others could make the next start load other files, or admit other users.
        name if param.flags.immutable && super::move_check::is_in_all_servers(name) => {
            return Err(refusal("CONFIG cannot change it, so edit the file"));
        }
        _ => {}
    }
    if let Some(place) = super::move_check::fixed_place_of(cx.server, row) {
        return Err(refusal(&format!("remove it from {place}")));
    }
    let initial = cx.server.config.values().initial_text(row);
    if !is_dry_run {
        if !param.flags.immutable {
            let value = bytes_of(&initial);
            check_settable(cx, (row, name, &value))?;
            set_rows(cx, &[(row, name, &value)])?;
        }
        cx.server.config.set_unset(row, true);
    }
    cx.reply.bulk(&bytes_of(&initial));
    Ok(())
}

fn set_rows(cx: &mut Cx<'_>, rows: &[ParamAssignment<'_>]) -> HandlerResult {
    let mut change = cx.server.config.change();
    for &(row, name, value) in rows {
        change.set(row, &[text_of(value)]).map_err(|reason| failed(&name.to_ascii_lowercase(), &reason))?;
    }
    if change.changes("requirepass") {
        // Changing `requirepass` revokes all other passwords of the default user, including the second password set by
        // `requirepass-extra`. Clear that setting too, or ACL LOAD or a restart would make the password valid again.
        let extra = row_of("requirepass-extra").expect("in the table");
        change.set(extra, &[String::new()]).expect("a valid value");
    }
    let warning = change.warning_of_ignored();
    let mut reactions = change.reactions();
    let files = rows.iter().map(|&(row, ..)| &PARAMS[row]).filter(|param| param.flags.rereads_files);
    reactions.extend(files.flat_map(|param| param.on_change));
    // Operators and client libraries often set the same values repeatedly.
    if !change.is_empty() || !reactions.is_empty() {
        apply::install(cx, cx.proof(), change, reactions)
            .map_err(|failure| failed(failure.name.as_bytes(), &failure.reason))?;
    }
    if let Some(warning) = &warning {
        os::log::warning(warning);
    }
    Ok(())
}

/// Returns the positions of the CONFIG SET arguments to redact. Unknown parameter names and their values are included,
/// because they may contain a misplaced password, as when `"requirepass x"` is sent as one argument.
fn sensitive_values(argv: Argv<'_>) -> Vec<usize> {
    let mut found = Vec::new();
    for name in (2..argv.len()).step_by(2) {
        match std::str::from_utf8(argv.get(name)).ok().and_then(row_of) {
            None => found.extend([name, name + 1]),
            Some(row) if PARAMS[row].flags.sensitive => found.push(name + 1),
            Some(_) => {}
        }
    }
    found.retain(|&at| at < argv.len());
    found
}

/// A parameter's index in `PARAMS`, the name or alias that the client used, and the new value.
type ParamAssignment<'a> = (usize, &'a [u8], &'a [u8]);

/// Parses the name-value pairs of CONFIG SET. Fails on the first parameter that is unknown, repeated or not settable.
fn rows_to_set<'a>(cx: &Cx<'_>, mut args: Args<'a>) -> Result<Vec<ParamAssignment<'a>>, ReplyError> {
    if !args.left().is_multiple_of(2) {
        return Err(ReplyError::SYNTAX);
    }
    let mut rows: Vec<ParamAssignment<'a>> = Vec::new();
    while let (Some(name), Some(value)) = (args.next_opt(), args.next_opt()) {
        let Some(row) = std::str::from_utf8(name).ok().and_then(row_of) else {
            let text = [b"ERR Unknown option or number of arguments for CONFIG SET - '", name, b"'"].concat();
            return Err(ReplyError::new(text));
        };
        check_settable(cx, (row, name, value))?;
        // Detect duplicates by name rather than by parameter: as in Redis, one command may set a parameter under both
        // its name and its alias, and the last value wins.
        if rows.iter().any(|&(_, other, _)| other.eq_ignore_ascii_case(name)) {
            return Err(failed(name, "duplicate parameter"));
        }
        rows.push((row, name, value));
    }
    Ok(rows)
}

fn check_settable(cx: &Cx<'_>, (row, name, value): ParamAssignment<'_>) -> HandlerResult {
    let flags = PARAMS[row].flags;
    let is_new_name = PARAMS[row].alias.is_none_or(|alias| alias.as_bytes().eq_ignore_ascii_case(name));
    let is_unchanged =
        || flags.accepts_own_value && is_new_name && *value == *bytes_of(&cx.server.config.text_of(row));
    if flags.immutable && !is_unchanged() {
        return Err(failed(name, "can't set immutable config"));
    }
    if flags.protected && !is_allowed(cx, cx.settings.enable_protected_configs) {
        return Err(failed(name, "can't set protected config"));
    }
    if flags.not_while_loading && cx.batch.loading != LoadingMode::No {
        return Err(os::identity::naming_server(ReplyError::LOADING));
    }
    Ok(())
}

fn is_allowed(cx: &Cx<'_>, access: Access) -> bool {
    access == Access::Yes || access == Access::Local && cx.session.is_local()
}

fn failed(name: &[u8], reason: &str) -> ReplyError {
    let text = [b"ERR CONFIG SET failed (possibly related to argument '", name, b"') - ", reason.as_bytes()];
    ReplyError::new(text.concat())
}

fn config_resetstat(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.stats.reset();
    cx.server.acl.users().iter().for_each(|user| user.usage.totals.reset());
    cx.server.data.eviction().reset();
    cx.server.data.defrag().reset();
    cx.server.client_memory.reset_stats();
    cx.server.scripts.cache.evicted.store(0, Ordering::Relaxed);
    cx.server.disk.reset_stats();
    store::lazyfree::reset();
    cx.reply.ok();
    Ok(())
}

fn config_rewrite(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.server.config.note_dir();
    let Some(file) = &cx.server.config.file else {
        return Err(ReplyError::fixed("ERR The server is running without a config file"));
    };
    let is_promotion = cx.session.is(SessionFlags::SENTINEL) && !cx.server.replication.is_replica();
    let result =
        if is_promotion { rewrite_in_background(cx.server, file) } else { rewrite_file(cx.server, file) };
    result.map_err(|error| {
        ReplyError::new(format!("ERR Rewriting config file: {}", config::strerror(&error)))
    })?;
    cx.reply.ok();
    Ok(())
}

/// Writes the current settings and users to the configuration file, and logs the result.
pub(super) fn rewrite_file(server: &Server, file: &Path) -> io::Result<()> {
    static REWRITING: Mutex<()> = Mutex::new(());
    let _alone = REWRITING.lock();
    server
        .acl
        .rewrite_conf(&server.config, |values, users| config::rewrite(file, values, users))
        .inspect(|()| os::log::notice("CONFIG REWRITE executed with success."))
        .inspect_err(|error| os::log::warning(&format!("CONFIG REWRITE failed: {}", config::strerror(error))))
}

/// Runs [`rewrite_file`] on another thread, and waits only briefly for the result. Used when a Sentinel promotes this
/// server: a slow disk must not delay the reply, because clients have no master to write to until the Sentinel receives
/// it.
fn rewrite_in_background(server: &Arc<Server>, file: &Path) -> io::Result<()> {
    const TIMEOUT: Duration = Duration::from_millis(500);
    let server = server.clone();
    let file = file.to_owned();
    let (done, result) = mpsc::channel();
    std::thread::Builder::new()
        .name("rewrite".into())
        .spawn(move || done.send(rewrite_file(&server, &file)))?;
    result
        .recv_timeout(TIMEOUT)
        .unwrap_or_else(|_| Err(io::Error::other("the disk is slow, so it continues in the background")))
}

fn config_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "GET <pattern> [<pattern> ...]",
            "    Returns the directives that match patterns, with their values.",
            "INFO <pattern> [<pattern> ...]",
            "    Returns the types, flags and allowed values of the directives that match patterns.",
            "SET <directive> <value> [<directive> <value> ...]",
            "    Changes directives. If one is refused, none is changed.",
            "UNSET <directive> [DRYRUN]",
            "    Restores a default, and makes REWRITE remove the directive from the file.",
            "RESETSTAT",
            "    Resets the statistics that INFO reports.",
            "REWRITE",
            "    Writes the current settings to the configuration file.",
        ],
    )
}

const CONFIG: &[CommandSpec] = &[
    row::server("get", -3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), config_get)
        .since("2.0.0")
        .summary("Returns the directives that match patterns, with their values.")
        .complexity("O(P*D) for P patterns and D directives.")
        .syntax("parameter..."),
    row::server("info", -3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), info::config_info)
        .since("9.2.0")
        .summary("Returns the types, flags and allowed values of the directives that match patterns.")
        .complexity("O(P*D) for P patterns and D directives.")
        .syntax("pattern..."),
    row::server("set", -4, flags!(ADMIN | NOSCRIPT | LOADING | STALE | EXCLUSIVE), config_set)
        .secrets(SecretArgs::At(sensitive_values))
        .since("2.0.0")
        .summary("Changes directives atomically.")
        .complexity("O(N) for N directives, plus the work that a change triggers.")
        .syntax("data{parameter value}...")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::server("unset", -3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | EXCLUSIVE), config_unset)
        .since("8.2.0")
        .summary("Restores the default of a directive, and makes CONFIG REWRITE remove it.")
        .complexity("O(D) for D directives, plus the work that a change triggers.")
        .syntax("parameter [DRYRUN]"),
    row::server("resetstat", 2, flags!(ADMIN | NOSCRIPT | LOADING | STALE | EXCLUSIVE), config_resetstat)
        .since("2.0.0")
        .summary("Resets the statistics that INFO reports.")
        .complexity("O(1)")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::server("rewrite", 2, flags!(ADMIN | NOSCRIPT | LOADING | STALE), config_rewrite)
        .since("2.8.0")
        .summary("Writes the current settings to the configuration file.")
        .complexity("O(N) for N lines and directives.")
        .tips(&[CommandTip::ToAllNodes, CommandTip::AllMustSucceed]),
    row::server("help", 2, flags!(LOADING | STALE), config_help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[row::container("config", flags!(), CONFIG)
    .since("2.0.0")
    .summary("Reads and changes the server configuration.")];
