//! What `balas backup` and `balas restore` do for each key. This is apart from `admin`, which the release build does not
//! optimise.

#![forbid(unsafe_code)]

mod read;
mod batch;

pub use batch::{Batch, PAYLOAD_AT, with_command};
pub use read::{CHECKPOINT_KEY, DatabaseMap, End, Key, ReadError, Record, Selection, read};
