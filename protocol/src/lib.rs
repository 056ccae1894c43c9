//! The protocol of clients: RESP2 and RESP3, inline commands, hash slots, redirects and error texts.
//!
//! **Invariant:** this crate does not use the dataset and does no IO. Its functions read slices and write to
//! buffers of the caller.

mod absent;
pub mod glob;
pub mod json_rules;
pub mod lineage;
pub mod restart_wait;
pub mod link;
pub mod module;
pub mod number;
mod seed;
pub mod slot;
pub mod slot_set;
pub mod tags;
pub mod error;
pub mod args;
pub mod reply;
pub mod request;
mod value;
mod decode;

pub use absent::AbsentType;
pub use args::{ArgVec, Args, Argv};
pub use decode::{Decoder, InvalidReply, Limits, Skipped, Skipper};
pub use error::{ErrorKind, ReplyError};
pub use module::{Module, Modules};
pub use reply::{Reply, Resp};
pub use seed::Seed;
pub use slot::{SLOT_COUNT, Slot, slot_of};
pub use value::Value;
