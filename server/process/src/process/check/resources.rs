//! Checks that the server could bind its sockets and write its files, without acquiring them: a running server may be
//! using them.

use crate::process::{failed, group_named};
use config::{Settings, path_of};
use os::{ClientListeners, check_writable};
use persistence::aof::plan;
use persistence::storage::{DiskStorage, OverlayStorage, parent_dir};
use std::io;
use std::path::Path;

/// Checks the configured ports, the Unix socket's group and the data files.
///
/// Requires: the working directory is `settings.dir`.
pub(super) fn check(settings: &Settings, is_sentinel: bool) -> io::Result<()> {
    let mut ports = vec![(settings.port, "tcp"), (settings.tls.port, "tls"), (settings.http_port, "http")];
    ports.extend(settings.cluster_enabled.then(|| (cluster::bus_port(settings), "cluster")));
    ports.retain(|&(port, _)| port != 0);
    ClientListeners::check(settings, &ports)?;
    if !settings.unixsocket.is_empty() && !settings.unixsocketgroup.is_empty() {
        let group = &settings.unixsocketgroup;
        group_named(group).map_err(failed(&format!("chown error for group '{group}'")))?;
    }
    if is_sentinel { Ok(()) } else { check_data_files(settings) }
}

fn check_data_files(settings: &Settings) -> io::Result<()> {
    let writable =
        |path: &Path| check_writable(path).map_err(failed(&format!("Can't write {}", path.display())));
    // The server replaces a file by renaming a temporary file over it, so the directory must be writable too.
    let replaceable = |path: &Path| {
        let dir = parent_dir(path);
        check_writable(&dir.join("temp")).map_err(failed(&format!("Can't create files in {}", dir.display())))
    };
    if settings.cluster_enabled {
        let conf = settings.dir.join(&settings.cluster_config_file);
        writable(&conf).and_then(|()| replaceable(&conf))?;
    }
    if settings.aof_enabled {
        let dir = settings.dir.join(&settings.appenddirname);
        if !dir.exists() {
            return writable(&dir);
        }
        replaceable(&dir.join(&settings.appendfilename))?;
        // Ignore errors here: a corrupt AOF is reported when the data is loaded.
        let found = plan(&OverlayStorage::of(DiskStorage::new(".")), &disk::aof_names(settings)).ok();
        let last = found.and_then(|found| found.manifest.incrs.last().map(|last| dir.join(&last.name)));
        last.map_or(Ok(()), |last| writable(&last))?;
    } else if !settings.save.is_empty()
        && let Err(error) = replaceable(&settings.dir.join(path_of(&settings.dbfilename)))
    {
        os::log::warning(&format!("WARNING: {error}. Balas would start, but its saves would fail."));
    }
    Ok(())
}
