//! Maps a finished file into memory.
#![allow(unsafe_code)]

use std::fs::File;

use memmap2::{Advice, Mmap};

/// Maps a file that will be read from its beginning to its end. Returns `None` if that is not possible, as for a pipe.
pub(super) fn map(file: &File) -> Option<Mmap> {
    file.metadata().ok().filter(|metadata| metadata.is_file() && metadata.len() > 0)?;
    // SAFETY: the file must not change while it is mapped. Servers write a dump under a temporary name and then rename
    // it, so a finished dump is never modified. Only the check tool maps files, never a server.
    let map = unsafe { Mmap::map(file) }.ok()?;
    // The advice affects only the speed.
    let _ = map.advise(Advice::Sequential);
    Some(map)
}
