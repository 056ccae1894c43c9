//! Makes changed parameters take effect, by performing the [`ApplyAction`]s that the parameter table lists for them.

use crate::admin::acl::apply_to_sessions;
use crate::exec::Cx;
use cluster::Cluster;
use config::{ApplyAction, Config, ConfigChange, Settings, strerror};
use disk::Disk;
use os::{ClientListeners, identity, limits, log, oom, title};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use store::Dataset;
use threads::ExclusiveProof;

const PORT_IS_TAKEN: &str = "Unable to listen on this port. Check server logs.";

/// A change that could not be applied.
pub(crate) struct ApplyError {
    /// The parameter that most likely caused the failure.
    pub name: &'static str,
    pub reason: String,
}

fn failure(name: &'static str, reason: impl Into<String>) -> ApplyError {
    ApplyError { name, reason: reason.into() }
}

/// Changes the configuration and performs the actions in `reactions`. If one fails, restores the old configuration.
/// Returns the change that undoes this one.
pub(crate) fn install<'c>(
    cx: &mut Cx<'_>,
    proof: ExclusiveProof<'_>,
    change: ConfigChange<'c>,
    mut reactions: BTreeSet<ApplyAction>,
) -> Result<ConfigChange<'c>, ApplyError> {
    let settings = change.settings();
    if let Some((name, reason)) = settings.conflict() {
        return Err(failure(name, reason));
    }
    // A new password in the same command is not among the users yet.
    let sets_password =
        reactions.contains(&ApplyAction::SetDefaultPassword) && !settings.requirepass.is_empty();
    let bus_conflict = |settings: &Settings| cx.server.acl.bus_conflict(settings);
    if let Some(reason) =
        bus_conflict(settings).filter(|_| !sets_password && bus_conflict(cx.settings).is_none())
    {
        return Err(failure("cluster-auth", reason));
    }
    let before = cx.server.config.settings_shared();
    let (after, undo) = change.install(proof);
    if let Err(failure) = perform_all(cx, &reactions, &before, &after) {
        log::warning(&format!(
            "Failed applying new configuration. Possibly related to new {} setting. Restoring previous \
             settings.",
            failure.name
        ));
        undo.install(proof);
        // Roll back by rerunning the actions with the old settings, except for `SetDefaultPassword`. That action comes
        // last, so it has not run, and running it now would remove passwords added with ACL SETUSER.
        reactions.remove(&ApplyAction::SetDefaultPassword);
        let _ = perform_all(cx, &reactions, &after, &before);
        return Err(failure);
    }
    if cx.in_transaction && after.aof_enabled && !before.aof_enabled {
        log::notice(
            "AOF was enabled within a transaction. An AOF background was scheduled to start when that is \
             over.",
        );
    }
    Ok(undo)
}

fn perform_all(
    cx: &mut Cx<'_>,
    reactions: &BTreeSet<ApplyAction>,
    old: &Settings,
    new: &Settings,
) -> Result<(), ApplyError> {
    let moves = reactions.contains(&ApplyAction::ChangeDirectory) && !is_working_directory(&new.dir);
    reactions.iter().try_for_each(|&reaction| perform(cx, reaction, old, new, moves))?;
    if let Some(cluster) = &cx.server.cluster {
        cluster.reconfigure(new);
    }
    Ok(())
}

/// Whether `path` is the current working directory. Compares inodes rather than paths, because the working directory
/// may have been renamed or removed, and another directory created in its place.
fn is_working_directory(path: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    id(path) == id(Path::new("."))
}

/// Performs one action. `moves` is true if the working directory changes.
fn perform(
    cx: &mut Cx<'_>,
    reaction: ApplyAction,
    old: &Settings,
    new: &Settings,
    moves: bool,
) -> Result<(), ApplyError> {
    let server = cx.server;
    let proof = cx.proof();
    match reaction {
        ApplyAction::ReloadTls => server.tls.configure(&new.tls).map_err(|error| {
            failure(error.directive(), "Unable to update TLS configuration. Check server logs.")
        })?,
        ApplyAction::Listen => {
            server.listeners.get().map_or(Ok(()), |listeners| listen(listeners, old, new))?
        }
        ApplyAction::ListenHttp => server.http_listeners.listen_to(new).map_err(|_| {
            failure(if new.http_port == old.http_port { "bind" } else { "http-port" }, PORT_IS_TAKEN)
        })?,
        ApplyAction::SetKeepalive => {
            if let Some(listeners) = server.listeners.get() {
                listeners.set_keepalive(new.tcp_keepalive_seconds);
            }
        }
        ApplyAction::ChangeDirectory if !moves => {}
        ApplyAction::ChangeDirectory => {
            change_directory(proof, &server.disk, server.cluster.as_deref(), old, new)
                .map_err(|error| failure("dir", strerror(&error)))?
        }
        ApplyAction::RaiseOpenFiles => raise_open_files(old, new)?,
        ApplyAction::CheckMemory => check_memory(&server.config, &server.data, new.maxmemory_bytes),
        ApplyAction::SwitchCompression => server.data.set_compression(new.value_compression),
        ApplyAction::OpenAuditLog => server
            .audit
            .open(proof, &new.audit_log_file)
            .map_err(|error| failure("audit-log-file", strerror(&error)))?,
        ApplyAction::SetIdentity => identity::set(new.identity, new.extended_redis_compatibility),
        ApplyAction::ConfigureLog => log::configure(new),
        ApplyAction::SetTitle => title::set(new, server.config.mode_name(), server.config.file.as_deref()),
        ApplyAction::AdjustOomScore => oom::adjust(new, server.data.is_replica()).map_err(|_| {
            failure("oom-score-adj", "Failed to set current oom_score_adj. Check server logs.")
        })?,
        ApplyAction::TrackLatency => server.stats.track_times(new.latency_tracking),
        ApplyAction::CountGoodReplicas => server.replication.count_good(),
        ApplyAction::SwitchAof => server
            .disk
            .switch_aof(proof, old, new, moves)
            .map_err(|_| failure("appendonly", "Unable to turn on AOF. Check server logs."))?,
        ApplyAction::ChangeFsync => server.disk.aof().fsync_changed(proof, old.appendfsync),
        ApplyAction::ReviewCommits => server.replication.reconfigure_commits(proof),
        ApplyAction::ResizeBacklog => server.data.log().set_backlog_bytes(new.repl_backlog_bytes),
        ApplyAction::SetDefaultPassword => {
            server.acl.require_password(&new.requirepass);
            apply_to_sessions(cx, proof);
        }
    }
    Ok(())
}

fn listen(listeners: &ClientListeners, old: &Settings, new: &Settings) -> Result<(), ApplyError> {
    listeners.listen_to(new).map_err(|_| {
        if new.port != old.port {
            failure("port", PORT_IS_TAKEN)
        } else if new.tls.port != old.tls.port {
            failure("tls-port", PORT_IS_TAKEN)
        } else {
            failure("bind", "Failed to bind to specified addresses.")
        }
    })
}

fn change_directory(
    proof: ExclusiveProof<'_>,
    disk: &Disk,
    cluster: Option<&Cluster>,
    old: &Settings,
    new: &Settings,
) -> std::io::Result<()> {
    // Check access first, so that the AOF stays enabled if the directory cannot be entered.
    new.dir.join(".").metadata()?;
    // The AOF stays in the old directory. `SwitchAof` then creates a new AOF or journal in the new one.
    disk.leave_directory(proof, old);
    std::env::set_current_dir(&new.dir)?;
    // Save nodes.conf in the new directory, where the next startup looks for the node's ID and slots.
    cluster.map_or(Ok(()), Cluster::save)
}

fn raise_open_files(old: &Settings, new: &Settings) -> Result<(), ApplyError> {
    const REASON: &str = "The operating system is not able to handle the specified number of clients";
    if new.maxclients <= old.maxclients {
        return Ok(());
    }
    limits::raise_open_files(new.maxclients)
        .map_err(|possible| failure("maxclients", format!("{REASON}, try with {possible}")))
}

fn check_memory(config: &Config, data: &Dataset, maxmemory_bytes: u64) {
    os::explain_percentage(config);
    let used_bytes = data.counted_bytes();
    if store::exceeds(used_bytes, maxmemory_bytes) {
        log::warning(&format!(
            "WARNING: the new maxmemory value set via CONFIG SET ({maxmemory_bytes}) is below the \
             {used_bytes} bytes in use. Until the data fits, maxmemory-policy evicts keys or refuses writes."
        ));
        data.eviction().set_unfinished(true);
    }
}
