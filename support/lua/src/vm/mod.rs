//! Runs compiled functions.
//!
//! [`dispatch`] is the fast path for common cases. It exits to [`execute`] to call Rust code or a metamethod, to
//! collect garbage, or to raise an error. Lua-to-Lua calls do not use the Rust stack.

pub(crate) mod inspect;
mod stateful;
mod errors;
pub(crate) mod calls;
mod operators;
mod dispatch;
mod execute;
pub(crate) mod coroutines;
