//! Commands for each data type, with one directory per type.

mod bloom;
pub(crate) mod hash;
mod json;
pub(crate) mod list;
pub(crate) mod set;
mod source;
mod stream;
mod string;
mod field_expiry;
pub(crate) mod zset;
