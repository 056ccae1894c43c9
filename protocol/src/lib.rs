//! The Redis client protocol: RESP2 and RESP3, inline commands, hash slots, redirects and error messages.
//!
//! Start with [`request::RequestParser`], which parses commands. Handlers read the arguments through [`Argv`] and [`Args`],
//! and respond with a [`ReplyWriter`] or a [`ReplyError`]. Clients parse replies into [`Value`]s with a [`Decoder`]. [`Slot`]
//! maps keys to hash slots.
//!
//! ```
//! use balas_protocol::{Decoder, DecodeLimits, ReplyWriter, RespVersion, Value};
//!
//! let mut bytes = Vec::new();
//! ReplyWriter::new(&mut bytes, RespVersion::V2).bulk(b"hello");
//! assert_eq!(bytes, b"$5\r\nhello\r\n");
//!
//! let reply = Decoder::new(DecodeLimits::CLIENT).decode(&mut bytes.as_slice()).unwrap();
//! assert_eq!(reply, Some(Value::Bulk(b"hello".to_vec())));
//! ```
//!
//! **Invariant:** this crate does not use the dataset and does no IO. Its functions read slices and write to
//! caller-provided buffers.

pub mod glob;
pub mod json_rules;
pub mod link;
pub mod module;
mod data_type;
pub mod number;
mod seed;
pub mod slot;
pub mod slot_set;
pub mod tags;
pub mod error;
pub mod args;
pub mod reply;
pub mod quoting;
pub mod request;
mod value;
mod decode;

pub use args::{ArgVec, Args, Argv};
pub use data_type::{DataType, TypeInfo, TypeSet};
pub use decode::{DecodeLimits, Decoder, InvalidReply, ReplySkipper, SkippedReply};
pub use error::{ErrorKind, ReplyError};
pub use module::Module;
pub use reply::{ReplyWriter, RespVersion};
pub use seed::SeedHost;
pub use slot::{SLOT_COUNT, Slot, slot_of};
pub use value::Value;
