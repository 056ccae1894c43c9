//! Encodes commands for an AOF base written with `aof-use-rdb-preamble no`. [`crate::rebuild`] generates the per-key
//! commands.

use crate::streaming_buffer::StreamingBuffer;

/// The maximum number of elements in one command, as in Redis.
const ELEMENTS_MAX: usize = 64;

/// A new command is started once the elements of the current command reach this total size.
const BYTES_MAX: usize = 256 * 1024;

type OwnedArg = Vec<u8>;

pub fn select_db(out: &mut Vec<u8>, db: u64) {
    command(out, &[b"SELECT", db.to_string().as_bytes()]);
}

/// Appends the command that loads a function library.
pub fn function(out: &mut Vec<u8>, code: &[u8]) {
    command(out, &[b"FUNCTION", b"LOAD", code]);
}

/// Appends the command that defines the search indexes of an encoded catalog.
pub fn indexes(out: &mut Vec<u8>, catalog: &[u8]) {
    command(out, &super::wrapped::merge_catalog(catalog));
}

/// Appends the command that marks a backup restore as unfinished.
pub fn restore_note(out: &mut Vec<u8>, note: &[u8]) {
    command(out, &super::wrapped::restore_note(Some(note)));
}

/// Appends as many `name key items...` commands as needed, with at most [`ELEMENTS_MAX`] items each.
pub(crate) fn batches<const N: usize>(
    out: &mut StreamingBuffer<'_, '_>,
    name: &[u8],
    key: &[u8],
    items: impl Iterator<Item = [OwnedArg; N]>,
) {
    let mut words: Vec<OwnedArg> = Vec::new();
    let (mut count, mut bytes) = (0, 0);
    let finish_batch = |words: &mut Vec<OwnedArg>, out: &mut StreamingBuffer<'_, '_>| {
        let all: Vec<&[u8]> = [name, key].into_iter().chain(words.iter().map(Vec::as_slice)).collect();
        command(out, &all);
        out.flush_if_full();
        words.clear();
    };
    for item in items {
        bytes += item.iter().map(Vec::len).sum::<usize>();
        words.extend(item);
        count += 1;
        if count == ELEMENTS_MAX || bytes >= BYTES_MAX {
            finish_batch(&mut words, out);
            count = 0;
            bytes = 0;
        }
    }
    if count > 0 {
        finish_batch(&mut words, out);
    }
}

pub(crate) fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    protocol::reply::write_command(out, words.iter().copied());
}
