//! What `balas backup`, `balas restore` and `balas diff` do for each key. This is apart from `backup`, which the release
//! build does not optimize.
//!
//! ```text
//!  RDB file ──▶ read ──┬──────────────────────▶ batch: the commands of a restore
//!                      ├─▶ summary ──▶ spill ──▶ inventory: pairs the keys ──▶ verdict ──▶ recheck
//!  node ─────▶ live ───┴──────────────────────▶ export: an RDB file
//! ```
//!
//! `live` stays within the free memory that `monitor` reports, reads larger values with `pieces`, and counts keys in `coverage`.

#![forbid(unsafe_code)]

mod read;
mod batch;
mod pace;
mod replies;
mod spill;
mod summary;
mod digest;
mod monitor;
mod coverage;
mod pieces;
mod live;
mod verdict;
mod recheck;
mod inventory;
mod export;

pub use batch::{Batch, PAYLOAD_AT, with_command};
pub use coverage::Shortfall;
pub use export::Export;
pub use inventory::{Inventory, Mismatch, Scope, pair_keys, read_summaries};
pub use live::{KeyReader, Position, is_before_redis_7};
pub use pace::Pace;
pub use pieces::dialect_of;
pub use read::{CHECKPOINT_KEY, DatabaseMap, End, Key, ReadError, Record, Selection, read};
pub use recheck::{Reading, Stage, Suspect};
pub use summary::Summary;
pub use verdict::{Difference, Rules, Verdict};
