//! EVAL, FCALL, FUNCTION, SCRIPT, and the commands that scripts call.

mod debug_session;
pub(crate) mod eval;
pub(crate) mod function;
mod wrapped;
mod run;
mod sandbox;
