//! Loads the dataset before the server accepts commands.

use commands::DataDirLoader;
use config::Settings;
use disk::{BACKUP_MARK, DataFile, LoadError, RestoreMarker, StartKind, StartLocks, StartPlan};
use node::Server;
use persistence::aof::AofFileNames;
use persistence::storage::{DiskStorage, Storage};
use protocol::Slot;
use recovery::StartupFiles;
use replication::MasterEndpoint;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Loads the dataset. Meanwhile, clients receive LOADING errors. Calls `admit_clients` if that takes longer than
/// [`is_small`] has predicted.
pub fn load(
    server: &Arc<Server>,
    marker: Option<RestoreMarker>,
    admit_clients: impl Fn(),
) -> Result<(), LoadError> {
    let locks = server.disk.lock_files(&admit_clients);
    let _watch = server.disk.saves().loading().watch_this_thread();
    let sole = server.data.loading().begin_alone(server.gate.enter_exclusive().proof());
    let warn_of_restore = |_: &LoadError| {
        os::log::warning(&format!(
            "The restore has failed, and {BACKUP_MARK} was removed. To try again, create it again."
        ));
    };
    let plan = plan_start(server, locks, marker.is_some())
        .inspect_err(|error| marker.iter().for_each(|_| warn_of_restore(error)))?;
    plan.warnings.iter().for_each(|warning| os::log::warning(&format!("WARNING: {warning}")));
    let settings = server.settings();
    if !is_small(&settings, plan.source.as_ref()) {
        admit_clients();
    }
    let (marker, set) =
        server.disk.begin_revert()?.map_or((marker, None), |(own, set)| (Some(own), Some(set)));
    let dir = set.as_deref().unwrap_or_default();
    let loader = DataDirLoader::new(
        server,
        &sole,
        DiskStorage::new(Path::new(".").join(dir)),
        dir,
        plan.source.as_ref(),
    );
    let files = if marker.is_some() {
        // Change no file until the dataset is accepted.
        let accept = || {
            require_restored_data(server)?;
            set.iter().try_for_each(|set| server.disk.finish_revert(set))
        };
        let found = if set.is_some() { Ok(()) } else { disk::require_data_files(&settings) };
        found.and_then(|()| load_files(server, &loader, &plan, true, &accept)).inspect_err(warn_of_restore)?
    } else {
        if settings.aof_enabled {
            make_aof_dir(&settings)?;
        }
        load_files(server, &loader, &plan, false, &|| Ok(()))?
    };
    let is_other_shard = !server.replication.is_replica() && has_only_foreign_keys(server);
    let exclusive = server.gate.enter_exclusive();
    server.replication.note_start(exclusive.proof(), &files, marker, is_other_shard);
    server.disk.finish_start(exclusive.proof(), &plan);
    drop(exclusive);
    let copy = server.replication.copy_back(&sole, &files, &admit_clients)?;
    if copy.is_some() {
        loader.create_aof()?;
    }
    let exclusive = server.gate.enter_exclusive();
    if let Some(files) = &copy {
        server.replication.note_start(exclusive.proof(), files, None, false);
    }
    server.replication.watched().inspect(|watched| watched.loaded(exclusive.proof()));
    server.replication.record_start(exclusive.proof());
    server.data.loading().end_alone(exclusive.proof(), sole);
    server.disk.saves().loading().end_holding();
    if let Some(cluster) = &server.cluster {
        cluster.note_loaded();
    }
    drop(exclusive);
    if server.searches.demote_foreign_catalog() {
        server.replication.replace_dump_soon();
    }
    Ok(())
}

/// Decides which file to load. `is_marked` means that the data directory has a restore marker.
///
/// Requires: nothing is loaded yet.
pub(super) fn plan_start(
    server: &Server,
    locks: StartLocks,
    is_marked: bool,
) -> Result<StartPlan, LoadError> {
    let kind = match () {
        () if !matches!(disk::marked_old_files(&server.settings()), Ok(None)) => StartKind::Revert,
        () if server.replication.is_first_import() => StartKind::FirstImport,
        () if is_marked => StartKind::Restore,
        () => StartKind::Plain,
    };
    let recorded_at = server.replication.recorded_at();
    let plan = server.disk.plan_start(server.gate.enter_exclusive().proof(), locks, kind, recorded_at)?;
    if kind == StartKind::Plain
        && plan.loads == DataFile::Dump
        && server.replication.recovery().is_dump_after_handover(plan.provenance)
    {
        return Err(LoadError::DumpAfterHandover(server.settings().dbfilename.clone()));
    }
    Ok(plan)
}

/// Loads the data files, at startup or for `check-config`. `is_chosen` means that an operator selected them, so they
/// are never skipped as leftovers from an old full sync. `accept` is called after loading, before any file is created.
pub(super) fn load_files(
    server: &Server,
    loader: &DataDirLoader<'_, impl Storage>,
    plan: &StartPlan,
    is_chosen: bool,
    accept: &dyn Fn() -> Result<(), LoadError>,
) -> Result<StartupFiles, LoadError> {
    let settings = server.settings();
    let accept = |loaded| {
        accept().and_then(|()| server.disk.accept_start(server.gate.enter_exclusive().proof(), plan, loaded))
    };
    let files = if plan.source.is_some() {
        loader.start_from_aof(plan, &accept)?
    } else if !is_chosen && server.replication.is_leftover_dump(plan.provenance) {
        os::log::warning(&format!(
            "{0} is not loaded: this node has no persistence, and the file is from an old full sync. To load it, \
             run `touch {0}` before starting the server.",
            settings.dbfilename
        ));
        accept(DataFile::Dump).map(|()| StartupFiles::Missing)?
    } else {
        loader.start_from_dump(plan, &accept)?
    };
    server.data.finish_compressing_loaded(server.data.keyspace());
    if let Some(cluster) = &server.cluster {
        cluster.account_for_keys(matches!(files, StartupFiles::Dump { .. }));
    }
    Ok(files)
}

/// Fails if the loaded dataset would leave this node's shard empty.
pub(super) fn require_restored_data(server: &Server) -> Result<(), LoadError> {
    if !server.replication.has_data() {
        return Err(LoadError::EmptyRestore("the loaded files contain no data"));
    }
    if has_only_foreign_keys(server) {
        return Err(LoadError::EmptyRestore("all loaded keys belong to other shards"));
    }
    Ok(())
}

/// Whether there are keys, and all are in slots that other shards own and that are not moving to this node.
fn has_only_foreign_keys(server: &Server) -> bool {
    let Some(routing) = server.cluster.as_ref().map(|cluster| cluster.routing()) else { return false };
    let mut own_slots = Slot::all().filter(|&slot| {
        routing.is_in_my_shard(slot)
            || routing.owner(slot).is_none()
            || routing.is_moving(slot)
            || routing.hidden.contains(slot)
    });
    !server.data.keyspace().is_empty() && own_slots.all(|slot| server.data.keys_in_slot(slot) == 0)
}

/// Whether the data files are small enough that clients should wait for loading to end rather than receive LOADING
/// errors. This matches Redis, which replies with LOADING only after it has read
/// `loading-process-events-interval-bytes`. `aof` is the AOF or the journal to load.
pub fn is_small(settings: &Settings, aof: Option<&AofFileNames>) -> bool {
    let files = aof.and_then(|aof| std::fs::read_dir(&aof.dir).ok()).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(files.map(|entry| entry.path()));
    if paths.is_empty() {
        paths.push(PathBuf::from(&settings.dbfilename));
        paths.extend(aof.map(|aof| PathBuf::from(&aof.file)));
    }
    let sizes = paths.iter().filter_map(|path| path.metadata().ok()).map(|metadata| metadata.len());
    sizes.sum::<u64>() <= settings.loading_interval_bytes
}

/// Makes this node a replica if it was one before its restart. It connects to its master after loading.
///
/// The role must be set before loading. A replica must keep expired keys, because its master may have extended their
/// TTL in the meantime. Nor may it append their deletion to the replication log, because its offset would then no
/// longer match the master's stream.
///
/// Requires: the cluster bus has not started, because the bus could demote this node first. A master that was replaced
/// while it was down must load its files as a master and be demoted afterward. Otherwise, the loaded data would not be
/// recognized as an earlier copy of the new master's dataset.
pub fn take_role(server: &Server, settings: &Settings) {
    let mut exclusive = server.gate.enter_exclusive();
    if let Some((host, port)) = settings.replicaof.as_ref().filter(|_| server.cluster.is_none()) {
        server.replication.follow(&mut exclusive, MasterEndpoint::at(host, *port), false);
    }
    // The cluster state machine supplies the master's address later.
    let is_cluster_replica =
        server.cluster.as_ref().is_some_and(|cluster| cluster.view(|machine| !machine.is_master()));
    server.replication.note_loading(exclusive.proof(), is_cluster_replica || server.replication.is_replica());
}

fn make_aof_dir(settings: &Settings) -> Result<(), LoadError> {
    let name = &settings.appenddirname;
    let path = PathBuf::from(name);
    match std::fs::create_dir(&path) {
        Err(error) if !path.is_dir() => {
            let source = match error.kind() {
                io::ErrorKind::AlreadyExists => io::Error::from_raw_os_error(libc::ENOTDIR),
                _ => error,
            };
            Err(LoadError::AofDir { name: name.clone(), source })
        }
        _ => Ok(()),
    }
}
