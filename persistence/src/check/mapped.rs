//! Memory-maps a dump file for reading.
#![allow(unsafe_code)]

use std::fs::File;

use memmap2::{Advice, Mmap};

/// Maps a file for sequential reading. Returns `None` if it cannot be mapped, for example because it is a pipe.
pub(super) fn map(file: &File) -> Option<Mmap> {
    file.metadata().ok().filter(|metadata| metadata.is_file() && metadata.len() > 0)?;
    // SAFETY: the file must not change while it is mapped. Servers write a dump under a temporary name and then rename
    // it, so a finished dump is never modified. Only the check tool maps files, never a server.
    let map = unsafe { Mmap::map(file) }.ok()?;
    // Ignore errors: `madvise` is only a performance hint.
    let _ = map.advise(Advice::Sequential);
    Some(map)
}
