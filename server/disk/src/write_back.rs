//! Incremental write-back of snapshot files. Without it, the final sync would flush the whole file and delay AOF syncs.

use platform::server::drop_cached_pages;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;

const STEP_BYTES: i64 = 1 << 20;

/// Evicts a file from the page cache in small steps. Otherwise, deleting the file would evict all its pages in one
/// system call, occupying a core for milliseconds.
pub(crate) fn drop_cache(file: &File, mut between_steps: impl FnMut()) {
    for step in 0..file.metadata().map_or(0, |metadata| metadata.len()) as i64 / STEP_BYTES {
        drop_cached_pages(file, step * STEP_BYTES, STEP_BYTES);
        between_steps();
    }
}

pub(crate) struct WriteBackFile<F> {
    pub(crate) file: F,
    is_on: bool,
    written_bytes: i64,
    sent_bytes: i64,
}

impl<F> WriteBackFile<F> {
    pub(crate) fn new(file: F, is_on: bool) -> WriteBackFile<F> {
        WriteBackFile { file, is_on, written_bytes: 0, sent_bytes: 0 }
    }
}

impl<F: Write + AsFd> Write for WriteBackFile<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.file.write(bytes)?;
        self.written_bytes += len as i64;
        while self.is_on && self.written_bytes - self.sent_bytes >= STEP_BYTES {
            drop_cached_pages(&self.file, self.sent_bytes, STEP_BYTES);
            self.sent_bytes += STEP_BYTES;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
