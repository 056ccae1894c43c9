//! The data files of a node that gives up writes. It keeps one generation of them, while the disk has room.

use crate::Disk;
use config::Settings;
use os::log;
use persistence::storage::sync_folder;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

const SAVE_POLL: Duration = Duration::from_millis(10);

impl Disk {
    /// Puts the data files into a directory, and returns it; `None` if there are no files. With save points and without
    /// an AOF, the dataset is saved first.
    pub fn keep_old_files(&self) -> io::Result<Option<PathBuf>> {
        let settings = self.config.settings_shared();
        let is_saved = self.data.changes() == self.saves.changes_at_save.load(Ordering::Relaxed);
        if !is_saved && !settings.appendonly && !settings.save.is_empty() {
            self.wait_for_save();
            self.snapshots.start_save();
            self.wait_for_save();
        }
        let mut names = vec![PathBuf::from(&settings.dbfilename)];
        if settings.appendonly {
            let aof = Path::new(&settings.appenddirname);
            names.extend(fs::read_dir(aof)?.flatten().map(|entry| aof.join(entry.file_name())));
        }
        names.retain(|name| name.is_file());
        if names.is_empty() {
            return Ok(None);
        }
        let folder = folder(&settings);
        let temporary = folder.with_extension("tmp");
        remove(&temporary)?;
        for name in names {
            let kept = temporary.join(&name);
            kept.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::hard_link(&name, &kept).or_else(|_| fs::copy(&name, &kept).map(drop))?;
        }
        remove(&folder)?;
        fs::rename(&temporary, &folder)?;
        sync_folder(&settings.dir).map(|()| Some(folder))
    }

    fn wait_for_save(&self) {
        while self.saves.saving.load(Ordering::Acquire) {
            std::thread::sleep(SAVE_POLL);
        }
    }

    /// Removes the old files if the disk has no room for another copy of the present ones. The next save would fail, and
    /// so would writes.
    pub fn discard_old_files_if_full(&self) {
        let settings = self.config.settings_shared();
        let folder = folder(&settings);
        let Ok(disk) = nix::sys::statvfs::statvfs(&folder) else { return };
        let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        let dump_bytes = fs::metadata(&settings.dbfilename).map_or(0, |file| file.len());
        let needed_bytes = dump_bytes.max(self.aof.base_bytes.load(Ordering::Relaxed));
        if free_bytes < needed_bytes.saturating_mul(2) && remove(&folder).is_ok() {
            log::warning(&format!("{} was removed, because the disk is nearly full", folder.display()));
        }
    }
}

/// The name contains the port, because servers can share a directory.
fn folder(settings: &Settings) -> PathBuf {
    settings.dir.join(format!("replaced-data-{}", settings.own_port()))
}

fn remove(folder: &Path) -> io::Result<()> {
    fs::remove_dir_all(folder)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
