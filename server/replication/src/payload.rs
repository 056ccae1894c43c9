//! Reads the bytes of the master's snapshot from the connection.

use crate::attempt::sync_error;
use crate::full_sync::MARK_LEN;
use config::strerror;
use peers::PeerConnection;
use persistence::storage::TemporaryFile;
use std::io::{self, BufRead, Read, Write};

/// The master's snapshot cannot be saved to disk. Another attempt will probably fail, too.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotFileError {
    #[error("Opening the temp file needed for MASTER <-> REPLICA synchronization: {}", strerror(.0))]
    Open(io::Error),
    #[error(
        "Cannot write the snapshot to disk in MASTER <-> REPLICA synchronization: {}",
        strerror(.0)
    )]
    Write(io::Error),
}

impl From<SnapshotFileError> for io::Error {
    fn from(sync_error: SnapshotFileError) -> io::Error {
        io::Error::other(sync_error)
    }
}

/// With `repl-diskless-load flushdb`, the number of snapshot bytes read before the old dataset is dropped. The dataset
/// therefore survives a rejected empty snapshot, or an unknown RDB version.
const HEAD_BYTES: usize = 4096;

/// A reader that calls a function before it reads beyond the first [`HEAD_BYTES`].
pub(crate) struct PrefixHookReader<'a, R> {
    source: R,
    head_bytes_left: usize,
    after_head: Option<&'a mut dyn FnMut() -> io::Result<()>>,
}

impl<'a, R> PrefixHookReader<'a, R> {
    pub(crate) fn new(
        source: R,
        after_head: &'a mut dyn FnMut() -> io::Result<()>,
    ) -> PrefixHookReader<'a, R> {
        PrefixHookReader { source, head_bytes_left: HEAD_BYTES, after_head: Some(after_head) }
    }
}

impl<R: Read> Read for PrefixHookReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.head_bytes_left == 0 {
            self.after_head.take().map_or(Ok(()), |after_head| after_head())?;
            return self.source.read(buffer);
        }
        let wanted = buffer.len().min(self.head_bytes_left);
        self.source.read(&mut buffer[..wanted]).inspect(|len| self.head_bytes_left -= len)
    }
}

/// How to find the end of the snapshot.
pub(crate) enum PayloadFraming {
    Length(u64),
    Marker(Vec<u8>),
}

impl PayloadFraming {
    /// Reads the transfer header, which contains either the snapshot's length or its EOF marker.
    pub(crate) fn read(wire: &mut PeerConnection<'_>) -> io::Result<PayloadFraming> {
        let head = wire.line()?;
        if let Some(error) = head.strip_prefix('-') {
            return Err(sync_error(format!("MASTER aborted replication with an error: {error}")));
        }
        let payload = head
            .strip_prefix('$')
            .ok_or_else(|| sync_error(format!("Bad protocol from MASTER: '{head}'")))?;
        match payload.strip_prefix("EOF:") {
            Some(mark) if mark.len() == MARK_LEN => Ok(PayloadFraming::Marker(mark.as_bytes().to_vec())),
            Some(_) => Err(sync_error("bad end mark from MASTER")),
            None => payload
                .parse()
                .map(PayloadFraming::Length)
                .map_err(|_| sync_error(format!("bad length from MASTER: '{head}'"))),
        }
    }

    /// Copies the snapshot to `file`, and returns its size in bytes.
    pub(crate) fn receive(&self, wire: &mut PeerConnection<'_>, file: &mut TemporaryFile) -> io::Result<u64> {
        match self {
            PayloadFraming::Marker(mark) => receive_until(wire, file, mark),
            PayloadFraming::Length(len) => receive_exactly(wire, file, *len),
        }
    }
}

fn receive_exactly(wire: &mut PeerConnection<'_>, file: &mut TemporaryFile, len: u64) -> io::Result<u64> {
    let mut left = len;
    while left > 0 {
        let bytes = peek(wire)?;
        let taken = left.min(bytes.len() as u64) as usize;
        file.write_all(&bytes[..taken]).map_err(SnapshotFileError::Write)?;
        wire.input.consume(taken);
        left -= taken as u64;
    }
    Ok(len)
}

/// Copies the snapshot to `file`, up to the EOF marker, and returns its size in bytes. Any bytes after the marker stay
/// in the reader.
fn receive_until(wire: &mut PeerConnection<'_>, file: &mut TemporaryFile, mark: &[u8]) -> io::Result<u64> {
    let mut window = Vec::with_capacity(128 * 1024);
    let mut written = 0;
    loop {
        // Search before consuming, so that bytes after the marker stay in the reader.
        let before = window.len();
        window.extend_from_slice(peek(wire)?);
        if let Some(at) = memchr::memmem::find(&window, mark) {
            file.write_all(&window[..at]).map_err(SnapshotFileError::Write)?;
            wire.input.consume(at + mark.len() - before);
            return Ok(written + at as u64);
        }
        wire.input.consume(window.len() - before);
        // Hold back the end of the window, which may be the start of the marker.
        let complete = window.len().saturating_sub(mark.len() - 1);
        file.write_all(&window[..complete]).map_err(SnapshotFileError::Write)?;
        written += complete as u64;
        window.drain(..complete);
    }
}

/// Returns the next bytes without consuming them. Fails on EOF.
fn peek<'w>(wire: &'w mut PeerConnection<'_>) -> io::Result<&'w [u8]> {
    Some(wire.input.fill_buf()?).filter(|bytes| !bytes.is_empty()).ok_or(io::ErrorKind::UnexpectedEof.into())
}
