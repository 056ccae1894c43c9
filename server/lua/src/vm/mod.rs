//! Runs compiled functions.
//!
//! [`dispatch`] runs the usual cases of the instructions. It leaves to [`execute`] what calls Rust code or a
//! metamethod, collects, or fails. Calls from Lua to Lua do not use the stack of Rust.

pub(crate) mod inspect;
mod stateful;
mod errors;
pub(crate) mod calls;
mod operators;
mod dispatch;
mod execute;
pub(crate) mod coroutines;
