//! Downloads a node's snapshot with PSYNC, as a replica would, validating it while writing it to a file.

use super::directory::BackupDirectory;
use super::source::{Deadline, SyncSource};
use crate::manifest::{ManifestFile, hex};
use crate::storage::PendingFile;
use crate::timeout;
use client::snapshot::{self, SnapshotRemainder};
use client::topology::SlotRange;
use client::{Address, ClientError, Connection, ReplicationPosition, printable};
use common::Error;
use indicatif::ProgressBar;
use persistence::rdb::{LargeValueMode, RdbError};
use protocol::slot_set::SlotSet;
use records::{RdbRecord, ReadError};
use ring::digest::{Context, SHA256};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The read timeout. While preparing its snapshot, a healthy node sends a newline every second.
const SILENCE_MS_MAX: u64 = 60_000;
/// How often a thread that is waiting for its node checks for cancellation.
const TICK: Duration = Duration::from_millis(20);
/// Number of bytes between progress bar updates.
const BYTES_PER_UPDATE: u64 = 64 << 10;

/// State shared by all downloads in one attempt.
pub(super) struct DownloadContext<'t> {
    directory: &'t BackupDirectory,
    bar: ProgressBar,
    has_failed: AtomicBool,
}

impl<'t> DownloadContext<'t> {
    pub(super) fn new(directory: &'t BackupDirectory, bar: ProgressBar) -> DownloadContext<'t> {
        DownloadContext { directory, bar, has_failed: AtomicBool::new(false) }
    }

    pub(super) fn expect(&self, source: &SyncSource) {
        self.bar.inc_length(source.keys());
    }

    /// Runs a step of a download. If the step fails, all other downloads are canceled with [`Error::Interrupted`].
    pub(super) fn run<T>(&self, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        step().inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }

    /// Waits for more data from `node`. Fails on cancellation, on the read timeout, or once `limit` has passed.
    fn receive(&self, from: &mut Connection, node: &Address, limit: Option<Deadline>) -> Result<(), Error> {
        let silence = Deadline::after(SILENCE_MS_MAX);
        while !silence.is_over() {
            timeout::check_signal()?;
            if self.has_failed.load(Ordering::Relaxed) {
                return Err(Error::Interrupted);
            }
            if let Some(deadline) = limit.filter(Deadline::is_over) {
                return Err(deadline.missed_by(node));
            }
            if from.poll().map_err(|error| error.at(node))? {
                return Ok(());
            }
        }
        Err(ClientError::NoAnswer { waited_s: SILENCE_MS_MAX / 1000 }.at(node).into())
    }
}

/// A snapshot download in progress.
pub(super) struct SnapshotDownload<'d> {
    link: DownloadConnection<'d>,
    position: ReplicationPosition,
}

struct DownloadConnection<'l> {
    source: SyncSource,
    node: Address,
    transfers: &'l DownloadContext<'l>,
}

impl<'d> SnapshotDownload<'d> {
    /// Sends PSYNC, and waits until the node reports the snapshot's replication offset.
    pub(super) fn begin(
        source: SyncSource,
        transfers: &'d DownloadContext<'d>,
        deadline: Option<Deadline>,
    ) -> Result<Self, Error> {
        let mut link = DownloadConnection { node: source.address().clone(), source, transfers };
        let connection = link.source.client.connection();
        connection.queue(&["PSYNC", "?", "-1"]);
        connection.flush().map_err(|error| error.at(&link.node))?;
        link.source.client.set_timeout(Some(TICK))?;
        let line = link.line(deadline)?;
        let position = line.strip_prefix("+FULLRESYNC ").and_then(|rest| {
            let (id, offset) = rest.split_once(' ')?;
            Some(ReplicationPosition { id: id.to_owned(), offset: offset.parse().ok()? })
        });
        let position = position.ok_or_else(|| link.unexpected(&line))?;
        link.source.check_snapshot(&position)?;
        Ok(SnapshotDownload { link, position })
    }

    pub(super) fn address(&self) -> &Address {
        &self.link.node
    }

    /// Downloads the snapshot to the file for shard `number`. The file does not get its final name yet.
    pub(super) fn save(
        self,
        number: usize,
        slots: &[SlotRange],
    ) -> Result<(ManifestFile, PendingFile), Error> {
        let SnapshotDownload { mut link, position } = self;
        let line = link.line(None)?;
        let payload = SnapshotRemainder::parse(&line).ok_or_else(|| link.unexpected(&line))?;
        let directory = link.transfers.directory;
        let node = link.node.to_string();
        let name = directory.file_name(number);
        let file = directory.create(&name, link.source.memory_bytes())?;
        let path = directory.location.path.join(&name);
        let mut copy =
            TeeReader { link, payload, file, path, hash: Context::new(&SHA256), bytes: 0, error: None };
        let (counts, during_restore) = copy.count_keys(SlotSet::of(slots.iter().copied()))?;
        let TeeReader { link, mut file, path, hash, bytes, .. } = copy;
        drop(link);
        file.finish().map_err(|error| Error::file("write", path, error))?;
        let listed = ManifestFile {
            name,
            bytes,
            sha256: hex(hash.finish().as_ref()),
            slots: slots.iter().map(|range| [range.first, range.last]).collect(),
            keys: counts.map(|[keys, _]| keys),
            other_keys: counts.map(|[_, other_keys]| other_keys),
            during_restore,
            scanned: false,
            node,
            replication_id: position.id,
            replication_offset: position.offset,
        };
        Ok((listed, file))
    }
}

impl DownloadConnection<'_> {
    fn unexpected(&self, line: &str) -> Error {
        match line.strip_prefix('-') {
            Some(error) => ClientError::Reply(error.to_owned()).at(&self.node).into(),
            None => Error::not_ready(&self.node, format!("replied to PSYNC with '{line}'")),
        }
    }

    fn line(&mut self, deadline: Option<Deadline>) -> Result<String, Error> {
        let receive = |from: &mut Connection| self.transfers.receive(from, &self.node, deadline);
        Ok(printable(snapshot::read_line(self.source.client.connection(), receive)?.trim()))
    }
}

/// A reader that copies the snapshot to a file as it is read.
struct TeeReader<'c> {
    link: DownloadConnection<'c>,
    payload: SnapshotRemainder,
    file: PendingFile,
    path: PathBuf,
    hash: Context,
    bytes: u64,
    /// The cause of a failed read. It is stored here because `Read` can only return an `io::Error`.
    error: Option<Error>,
}

impl TeeReader<'_> {
    /// Copies the whole snapshot. Returns the key counts inside and outside `slots` (`None` if the format is too new to
    /// parse), and whether the snapshot was taken during an unfinished `balas restore`.
    fn count_keys(&mut self, slots: SlotSet) -> Result<(Option<[u64; 2]>, bool), Error> {
        let mut has_checkpoint = false;
        let transfers = self.link.transfers;
        let mut keys = 0;
        let mut shown_keys = 0;
        let mut next_offset = 0;
        let end = records::read(self, LargeValueMode::Skipping, slots, &mut |record| {
            has_checkpoint |= matches!(record, RdbRecord::UnfinishedRestore);
            if let RdbRecord::Key(key) = record {
                keys += 1;
                has_checkpoint |= key.is_checkpoint();
                if key.raw.range.end >= next_offset {
                    transfers.bar.inc(keys - shown_keys);
                    shown_keys = keys;
                    next_offset = key.raw.range.end + BYTES_PER_UPDATE;
                }
            }
            Ok(())
        });
        self.error.take().map_or(Ok(()), Err)?;
        let keys = match end {
            Ok(end) => Some([keys, end.other_keys]),
            Err(ReadError::File(
                RdbError::Version(_) | RdbError::UnknownType { .. } | RdbError::Unsupported { .. },
            )) => None,
            Err(ReadError::File(error)) => {
                return Err(Error::not_ready(&self.link.node, format!("sent a damaged snapshot: {error}")));
            }
            Err(ReadError::Visitor(error)) => return Err(error),
        };
        let mut rest = vec![0; 64 << 10];
        while self.copy(&mut rest)? > 0 {}
        Ok((keys, has_checkpoint))
    }

    fn copy(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let DownloadConnection { source, node, transfers } = &mut self.link;
        let receive = |from: &mut Connection| transfers.receive(from, node, None);
        let piece = self.payload.read(source.client.connection(), buffer.len(), receive)?.unwrap_or_default();
        self.file.write(&piece).map_err(|error| Error::file("write", &self.path, error))?;
        self.hash.update(&piece);
        self.bytes += piece.len() as u64;
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.copy(buffer).map_err(|error| {
            self.error = Some(error);
            io::ErrorKind::Other.into()
        })
    }
}
