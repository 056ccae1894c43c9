//! `balas backup --scan`: saves shards key by key, for servers that refuse a full sync.

use super::directory::BackupDirectory;
use super::owners::{self, SlotOwnership};
use super::{BackupAttemptError, SavedBackup};
use crate::args::BackupArgs;
use crate::deployment::{Deployment, ShardLayout, with_short_timeout};
use crate::manifest::{ManifestFile, hex};
use crate::scanning::{AbortFlag, ScannedNode, check_layout, in_few_threads};
use crate::storage::PendingFile;
use crate::timeout;
use client::RestoreState;
use common::parallel::in_parallel;
use common::{Error, print_error, print_line, progress};
use operations::restarted;
use records::{RateLimiter, RdbExporter, dialect_of};
use ring::digest::{Context, SHA256};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::sync::Arc;

/// A callback that receives the number of newly saved keys, and returns an error to cancel the backup.
type ProgressFn<'p> = &'p dyn Fn(u64) -> Result<(), Error>;

/// A node with its function libraries.
struct ScanSource<'s> {
    number: usize,
    node: &'s mut ScannedNode,
    libraries: Vec<Vec<u8>>,
}

fn layout(deployment: &mut Deployment, args: &BackupArgs) -> Result<ShardLayout, Error> {
    if args.only_node { owners::of_one_node(deployment) } else { deployment.layout() }
}

/// Makes one backup attempt. The returned flag says whether the nodes belong to a cluster.
pub(super) fn attempt(
    deployment: &mut Deployment,
    directory: &BackupDirectory,
    args: &BackupArgs,
) -> Result<(SavedBackup, bool), BackupAttemptError> {
    let (owners, mut nodes) = connect(deployment, args).map_err(BackupAttemptError::Early)?;
    let mut saved = SavedBackup::default();
    let sources = nodes.iter_mut().enumerate().map(|(number, node)| prepare(number, node, args, &mut saved));
    let sources: Vec<ScanSource<'_>> =
        sources.collect::<Result<_, _>>().map_err(BackupAttemptError::Early)?;
    let bar = progress::of_keys("saving", sources.iter().map(|source| source.node.info.keys()).sum());
    let abort = AbortFlag::default();
    let progress = |keys| {
        bar.inc(keys);
        timeout::check_signal().and_then(|()| abort.check())
    };
    let save_into = |files: &mut Vec<_>, source: ScanSource<'_>| {
        files.push((source.number, save(source, directory, &progress)?));
        Ok(())
    };
    let files = if args.one_by_one {
        let mut files = Vec::new();
        sources.into_iter().try_for_each(|source| save_into(&mut files, source)).map(|()| vec![files])
    } else {
        in_few_threads(sources, &abort, save_into)
    };
    for warning in nodes.iter_mut().filter_map(ScannedNode::eviction_warning) {
        bar.suspend(|| print_error!("Warning: {warning}"));
    }
    let mut files = Vec::from_iter(files.map_err(BackupAttemptError::Late)?.into_iter().flatten());
    let now = owners.check_again().and_then(|()| layout(deployment, args));
    now.and_then(|now| check_layout(&nodes, &now, &deployment.seed)).map_err(BackupAttemptError::Late)?;
    files.sort_by_key(|(number, _)| *number);
    saved.files = files.into_iter().map(|(_, file)| file).collect();
    Ok((saved, nodes.iter().any(|node| node.info.is_in_cluster())))
}

fn connect(
    deployment: &mut Deployment,
    args: &BackupArgs,
) -> Result<(SlotOwnership, Vec<ScannedNode>), Error> {
    let layout = layout(deployment, args)?;
    let pace = Arc::new(RateLimiter::new(args.rate, timeout::has_signal));
    let owners = if args.only_node {
        SlotOwnership::default()
    } else {
        SlotOwnership::check(deployment, &layout, false)?
    };
    let mut nodes = in_parallel(&layout.shards, |shard| {
        ScannedNode::open(shard, deployment.auth(), &pace, args.access.wait)
    })?;
    if layout.view.is_none() && !args.only_node {
        nodes.iter_mut().try_for_each(ScannedNode::require_all_keys)?;
    }
    Ok((owners, nodes))
}

/// Reads the node's function libraries, and records in `saved` whether the backup will omit any functions or search
/// indexes.
fn prepare<'n>(
    number: usize,
    node: &'n mut ScannedNode,
    args: &BackupArgs,
    saved: &mut SavedBackup,
) -> Result<ScanSource<'n>, Error> {
    if !args.only_node {
        if !node.info.is_master() && !node.info.is_linked() {
            let reason = "is a replica without a link to its master. --only-node saves it anyway";
            return Err(Error::not_ready(node.address(), reason));
        }
        restarted::require_complete(&mut node.reader.client, &node.info, &with_short_timeout(&node.auth))?;
    }
    let libraries = match node.libraries()? {
        libraries if args.keys_only => {
            saved.lacks_functions |= !libraries.is_ok_and(|libraries| libraries.is_empty());
            Vec::new()
        }
        Ok(libraries) => libraries.into_values().collect(),
        Err(refusal) => {
            return Err(Error::Usage(format!("{refusal}. Pass --keys-only to skip functions")));
        }
    };
    saved.lacks_indexes |= !node.index_names()?.is_ok_and(|names| names.is_empty());
    node.warnings().for_each(|warning| print_line!("{warning}"));
    Ok(ScanSource { number, node, libraries })
}

fn save(
    source: ScanSource<'_>,
    directory: &BackupDirectory,
    progress: ProgressFn<'_>,
) -> Result<(ManifestFile, PendingFile), Error> {
    let ScanSource { number, node, libraries } = source;
    let name = directory.file_name(number);
    let (usual_dialect, mut needed) = (dialect_of(&node.info), None);
    let path = directory.location.path.join(&name);
    let libraries = Vec::from_iter(libraries.iter().map(Vec::as_slice));
    loop {
        let file = directory.create(&name, node.info.number("used_memory").unwrap_or(0))?;
        let mut out = HashingWriter { file, hash: Context::new(&SHA256), bytes: 0 };
        let mut export =
            RdbExporter::begin(&mut out, &path, needed.unwrap_or(usual_dialect), needed, &libraries)?;
        match (add_databases(node, &mut export, progress), export.needed_dialect()) {
            (Ok(()), _) => {}
            (Err(_), Some(newer)) => {
                needed = Some(newer);
                node.reconnect()?;
                continue;
            }
            (Err(error), None) => return Err(error),
        }
        let keys = export.keys;
        let has_checkpoint = export.has_checkpoint;
        export.finish()?;
        out.file.finish().map_err(|error| Error::file("write", &path, error))?;
        // Use a random ID if the node reports none. Backups are grouped into series by replication ID, so empty IDs
        // would group unrelated ones.
        let id = Some(node.info.text("master_replid")).filter(|id| !id.is_empty());
        let stand_in = || format!("{:016x}", RandomState::new().hash_one(0));
        let listed = ManifestFile {
            name,
            bytes: out.bytes,
            sha256: hex(out.hash.finish().as_ref()),
            slots: node.slots.ranges().iter().map(|range| [*range.start(), *range.end()]).collect(),
            keys: Some(keys),
            other_keys: Some(0),
            during_restore: has_checkpoint
                || node.info.restore().is_some_and(|state| state != RestoreState::Saving),
            scanned: true,
            node: node.address().to_string(),
            replication_id: id.map_or_else(stand_in, str::to_owned),
            replication_offset: node.info.offset().unwrap_or(0),
        };
        return Ok((listed, out.file));
    }
}

fn add_databases(
    node: &mut ScannedNode,
    export: &mut RdbExporter<'_>,
    progress: ProgressFn<'_>,
) -> Result<(), Error> {
    while let Some(db) = node.next_database(None)? {
        export.add_database(&mut node.reader, db, &node.slots, progress)?;
    }
    Ok(())
}

struct HashingWriter {
    file: PendingFile,
    hash: Context,
    bytes: u64,
}

impl Write for HashingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)?;
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
