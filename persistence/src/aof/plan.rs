//! Decides at startup which AOF files to load and which to remove. Also upgrades a single-file AOF from Redis 6 or
//! older.

use std::fmt;
use std::io::{self, Read};

use super::manifest::{AofFileNames, Manifest, ManifestError};
use super::writer::save_manifest;
use crate::storage::{Storage, naming};

/// The files of the AOF that exist at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadPlan {
    pub manifest: Manifest,
    /// The files to load, in this order. Empty if there is no AOF.
    pub files: Vec<PlannedFile>,
    /// Temporary files that a crash left in the AOF directory. History files are listed in the manifest instead.
    pub leftovers: Vec<String>,
    /// Whether a single-file AOF from Redis 6 or older was moved into the AOF directory and given a manifest.
    pub was_upgraded: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedFile {
    /// The file name, without the AOF directory.
    pub name: String,
    pub size_bytes: u64,
    pub is_base: bool,
    pub start_offset: Option<u64>,
    /// Whether all later files, if any, are empty. Only then may this file end in the middle of a command.
    pub is_last: bool,
}

#[derive(Debug)]
pub enum PlanError {
    Manifest(ManifestError),
    /// The manifest lists a file that does not exist.
    Missing {
        name: String,
    },
    Io(io::Error),
}

impl From<io::Error> for PlanError {
    fn from(error: io::Error) -> Self {
        PlanError::Io(error)
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanError::Manifest(error) => error.fmt(f),
            PlanError::Missing { name } => {
                write!(f, "The append log file {name} doesn't exist: No such file or directory")
            }
            PlanError::Io(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for PlanError {}

/// Reads the manifest and checks that its files exist. The only change it may make on disk is to upgrade a single-file
/// AOF (see [`LoadPlan::was_upgraded`]).
pub fn plan(storage: &impl Storage, names: &AofFileNames) -> Result<LoadPlan, PlanError> {
    let mut manifest = match read_manifest(storage, names)? {
        Some(manifest) => manifest,
        // Do not reuse the names of files that no manifest lists.
        None => Manifest::after(
            storage
                .list(&names.dir)
                .map_err(naming(&names.dir))?
                .iter()
                .filter_map(|name| names.number_of(name))
                .max()
                .unwrap_or(0),
        ),
    };
    let was_upgraded = upgrade(storage, names, &mut manifest).map_err(naming(&names.file))?;
    let mut files = Vec::new();
    let infos = manifest.base.iter().map(|info| (info, true));
    for (info, is_base) in infos.chain(manifest.incrs.iter().map(|info| (info, false))) {
        let name = info.name.clone();
        let start_offset = info.start_offset;
        match storage.size(&names.path(&name)).map_err(naming(&name))? {
            Some(size_bytes) => {
                files.push(PlannedFile { name, size_bytes, is_base, start_offset, is_last: false });
            }
            None => return Err(PlanError::Missing { name }),
        }
    }
    let mut later_files_are_empty = true;
    for file in files.iter_mut().rev() {
        file.is_last = later_files_are_empty;
        later_files_are_empty &= file.size_bytes == 0;
    }
    let temporary = format!("temp-{}", names.file);
    let mut leftovers = storage.list(&names.dir).map_err(naming(&names.dir))?;
    leftovers.retain(|name| name.starts_with(&temporary));
    Ok(LoadPlan { manifest, files, leftovers, was_upgraded })
}

fn read_manifest(storage: &impl Storage, names: &AofFileNames) -> Result<Option<Manifest>, PlanError> {
    let path = names.path(&names.manifest());
    if storage.size(&path).map_err(naming(&path))?.is_none() {
        return Ok(None);
    }
    let mut text = Vec::new();
    storage.read(&path).and_then(|mut file| file.read_to_end(&mut text)).map_err(naming(&path))?;
    Manifest::parse(&text).map(Some).map_err(PlanError::Manifest)
}

/// Moves a single-file AOF from Redis 6 or older into the AOF directory, where it becomes the base. Returns whether it
/// did.
///
/// The manifest is written first. If the server crashes before the file is moved, the next start finds a manifest whose
/// base does not exist, and moves the file then.
fn upgrade(storage: &impl Storage, names: &AofFileNames, manifest: &mut Manifest) -> io::Result<bool> {
    if storage.size(&names.file)?.is_none() {
        return Ok(false);
    }
    let old = Manifest::of_old_file(names);
    let inside = names.path(&names.file);
    let is_half_done =
        manifest.base == old.base && manifest.incrs.is_empty() && storage.size(&inside)?.is_none();
    if !manifest.is_empty() && !is_half_done {
        return Ok(false);
    }
    storage.create_dir(&names.dir)?;
    storage.sync_dir("")?;
    save_manifest(storage, names, &old)?;
    storage.rename(&names.file, &inside)?;
    storage.sync_dir(&names.dir)?;
    storage.sync_dir("")?;
    *manifest = old;
    Ok(true)
}
