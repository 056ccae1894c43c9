//! Inspects an RDB file without loading it.

use persistence::rdb::{RdbReadEvent, ReadOptions, Reader};
use recovery::LineageTerm;
use std::fs::{self, File};
use std::time::{SystemTime, UNIX_EPOCH};

/// Whether the RDB file at `path` exists and contains at least one key or function library.
pub fn has_data(path: &str) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let mut reader = Reader::new(file, ReadOptions::default());
    let mut events =
        std::iter::from_fn(|| reader.next().ok()).take_while(|event| !matches!(event, RdbReadEvent::Eof(_)));
    events.any(|event| matches!(event, RdbReadEvent::Entry(_) | RdbReadEvent::Function(_)))
}

/// Returns the replication ID and the offset in the header of an RDB file.
pub(crate) fn point_in(path: &str) -> Option<LineageTerm> {
    let mut reader = Reader::new(File::open(path).ok()?, ReadOptions::default());
    let mut replid = None;
    let mut offset = None;
    while replid.is_none() || offset.is_none() {
        let RdbReadEvent::Aux { name, value } = reader.next().ok()? else { return None };
        match &name[..] {
            b"repl-id" => replid = String::from_utf8(value).ok(),
            b"repl-offset" => offset = protocol::number::parse_u64(&value),
            _ => {}
        }
    }
    Some(LineageTerm::new(replid?, offset?))
}

/// Returns when the snapshot in an RDB file began, if the file was created at that time, so that it is not a copy.
pub(crate) fn saved_at(path: &str) -> Option<SystemTime> {
    /// How far apart two times of the same moment can be.
    const SAME_MOMENT_SECONDS: u64 = 2;
    let created = fs::metadata(path).ok().filter(fs::Metadata::is_file)?.created().ok()?;
    let created_s = created.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let mut reader = Reader::new(File::open(path).ok()?, ReadOptions::default());
    loop {
        let RdbReadEvent::Aux { name, value } = reader.next().ok()? else { return None };
        if name == b"ctime" {
            // A server creates the file before it writes the header.
            let apart_s = protocol::number::parse_u64(&value)?.checked_sub(created_s)?;
            return (apart_s <= SAME_MOMENT_SECONDS).then_some(created);
        }
    }
}
