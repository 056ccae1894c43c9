//! Gets one snapshot as a replica does, checks it, and writes it to its file.

use super::directory::Directory;
use super::source::{Deadline, Position, Source};
use crate::deployment::set_timeout;
use crate::manifest::{Listed, hex};
use crate::storage::NewFile;
use client::topology::SlotRange;
use client::{Address, ClientError, printable};
use indicatif::ProgressBar;
use persistence::rdb::RdbError;
use records::{ReadError, Record, SlotSet};
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use survey::Error;

/// A node sends a line feed every second until its snapshot is ready.
const SILENCE_MS_MAX: u64 = 60_000;
/// A thread that waits for its node looks this often whether it should go on.
const TICK: Duration = Duration::from_millis(20);
const LINE_BYTES_MAX: usize = 4096;
const MARK_LEN: usize = 40;
/// The progress bar moves after so many bytes.
const BYTES_PER_UPDATE: u64 = 64 << 10;

/// What the downloads of one attempt share.
pub struct Transfers<'t> {
    directory: &'t Directory,
    bar: ProgressBar,
    has_failed: AtomicBool,
}

impl<'t> Transfers<'t> {
    pub fn new(directory: &'t Directory, bar: ProgressBar) -> Transfers<'t> {
        Transfers { directory, bar, has_failed: AtomicBool::new(false) }
    }

    pub fn expect(&self, source: &Source) {
        self.bar.inc_length(source.keys());
    }

    /// Runs a step of a download. If it fails, the others end with [`Error::Interrupted`].
    pub fn run<T>(&self, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        step().inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }
}

/// A snapshot that has begun.
pub struct Download<'d> {
    link: Link<'d>,
    position: Position,
}

struct Link<'l> {
    source: Source,
    transfers: &'l Transfers<'l>,
}

/// How the end of a snapshot is recognized.
enum End {
    After(u64),
    Mark(Vec<u8>),
}

impl<'d> Download<'d> {
    /// Returns when the node has fixed the moment of the snapshot.
    pub fn begin(
        source: Source,
        transfers: &'d Transfers<'d>,
        deadline: Option<Deadline>,
    ) -> Result<Self, Error> {
        let mut link = Link { source, transfers };
        let connection = link.source.client.connection();
        connection.queue(&["PSYNC", "?", "-1"]);
        connection.flush().map_err(|error| error.at(link.source.address()))?;
        set_timeout(&mut link.source.client, TICK)?;
        let line = link.line(deadline)?;
        let position = line.strip_prefix("+FULLRESYNC ").and_then(|rest| {
            let (id, offset) = rest.split_once(' ')?;
            Some(Position { id: id.to_owned(), offset: offset.parse().ok()? })
        });
        let position = position.ok_or_else(|| link.unexpected(&line))?;
        link.source.check_snapshot(&position)?;
        Ok(Download { link, position })
    }

    pub fn address(&self) -> &Address {
        self.link.source.address()
    }

    /// Writes and finishes the file of the shard with this number, but does not publish it.
    pub fn save(self, number: usize, slots: &[SlotRange]) -> Result<(Listed, NewFile), Error> {
        let Download { mut link, position } = self;
        let line = link.line(None)?;
        let end = match line.strip_prefix("$EOF:") {
            Some(mark) => (mark.len() == MARK_LEN).then(|| End::Mark(mark.into())),
            None => line.strip_prefix('$').and_then(|len| len.parse().ok()).map(End::After),
        };
        let end = end.ok_or_else(|| link.unexpected(&line))?;
        let (directory, node) = (link.transfers.directory, link.source.address().to_string());
        let name = directory.file_name(number);
        let (file, path) =
            (directory.create(&name, link.source.memory_bytes())?, directory.location.path.join(&name));
        let mut copy = Copying { link, end, file, path, hash: Sha256::new(), bytes: 0, error: None };
        let (keys, during_restore) = copy.count_keys(SlotSet::of(slots.iter().copied()))?;
        let Copying { link, mut file, path, hash, bytes, .. } = copy;
        drop(link);
        file.finish().map_err(|error| Error::file("write", path, error))?;
        let listed = Listed {
            name,
            bytes,
            sha256: hex(&hash.finalize()),
            slots: slots.iter().map(|range| [range.first, range.last]).collect(),
            keys,
            during_restore,
            node,
            replication_id: position.id,
            replication_offset: position.offset,
        };
        Ok((listed, file))
    }
}

impl Link<'_> {
    fn unexpected(&self, line: &str) -> Error {
        match line.strip_prefix('-') {
            Some(error) => ClientError::Reply(error.to_owned()).at(self.source.address()).into(),
            None => Error::not_ready(self.source.address(), format!("answers PSYNC with '{line}'")),
        }
    }

    /// Waits for more bytes.
    fn receive(&mut self, deadline: Option<Deadline>) -> Result<(), Error> {
        let silence = Deadline::after(SILENCE_MS_MAX);
        loop {
            if self.transfers.has_failed.load(Ordering::Relaxed) {
                return Err(Error::Interrupted);
            }
            if let Some(deadline) = deadline.filter(Deadline::is_over) {
                return Err(deadline.missed_by(self.source.address()));
            }
            let error = match self.source.client.connection().read() {
                Ok(()) => return Ok(()),
                Err(ClientError::NoAnswer { .. }) if !silence.is_over() => continue,
                Err(ClientError::NoAnswer { .. }) => {
                    ClientError::NoAnswer { waited_s: SILENCE_MS_MAX / 1000 }
                }
                Err(error) => error,
            };
            return Err(error.at(self.source.address()).into());
        }
    }

    /// Returns the next line that is not empty.
    fn line(&mut self, deadline: Option<Deadline>) -> Result<String, Error> {
        loop {
            let received = self.source.client.connection().received();
            match received.iter().position(|&byte| byte == b'\n') {
                Some(0) => drop(received.split_to(1)),
                Some(end) => return Ok(printable(received.split_to(end + 1).trim_ascii())),
                None if received.len() > LINE_BYTES_MAX => return Ok(printable(&received[..MARK_LEN])),
                None => self.receive(deadline)?,
            }
        }
    }
}

/// Reads a snapshot, and writes all that is read to the file.
struct Copying<'c> {
    link: Link<'c>,
    end: End,
    file: NewFile,
    path: PathBuf,
    hash: Sha256,
    bytes: u64,
    /// Why a read has failed.
    error: Option<Error>,
}

impl Copying<'_> {
    /// Copies the whole snapshot. Returns the number of keys, unless only newer servers know its format, and whether one is
    /// the checkpoint of a restore.
    fn count_keys(&mut self, slots: SlotSet) -> Result<(Option<u64>, bool), Error> {
        let mut has_checkpoint = false;
        let (transfers, mut keys, mut shown_keys, mut next_offset) = (self.link.transfers, 0, 0, 0);
        let end = records::read(self, slots, &mut |record| {
            if let Record::Key(key) = record {
                keys += 1;
                has_checkpoint |= key.is_checkpoint();
                if key.raw.range.end >= next_offset {
                    transfers.bar.inc(keys - shown_keys);
                    (shown_keys, next_offset) = (keys, key.raw.range.end + BYTES_PER_UPDATE);
                }
            }
            Ok(())
        });
        self.error.take().map_or(Ok(()), Err)?;
        let keys = match end {
            Ok(_) => Some(keys),
            Err(ReadError::File(
                RdbError::Version(_) | RdbError::UnknownType { .. } | RdbError::Unsupported { .. },
            )) => None,
            Err(ReadError::File(error)) => {
                return Err(Error::not_ready(
                    self.link.source.address(),
                    format!("has sent a damaged snapshot: {error}"),
                ));
            }
            Err(ReadError::Visitor(error)) => return Err(error),
        };
        let mut rest = vec![0; 64 << 10];
        while self.copy(&mut rest)? > 0 {}
        Ok((keys, has_checkpoint))
    }

    fn copy(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        loop {
            let received = self.link.source.client.connection().received();
            let (ready, is_complete) = match &self.end {
                End::After(len) => {
                    ((len - self.bytes).min(received.len() as u64) as usize, *len == self.bytes)
                }
                // Nothing follows the mark.
                End::Mark(mark) => (received.len().saturating_sub(MARK_LEN), received[..] == mark[..]),
            };
            if ready == 0 && !is_complete {
                self.link.receive(None)?;
                continue;
            }
            let piece = received.split_to(ready.min(buffer.len()));
            self.file.write(&piece).map_err(|error| Error::file("write", &self.path, error))?;
            self.hash.update(&piece);
            self.bytes += piece.len() as u64;
            buffer[..piece.len()].copy_from_slice(&piece);
            return Ok(piece.len());
        }
    }
}

impl Read for Copying<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.copy(buffer).map_err(|error| {
            self.error = Some(error);
            io::ErrorKind::Other.into()
        })
    }
}
