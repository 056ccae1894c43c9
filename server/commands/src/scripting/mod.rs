//! EVAL, FCALL, FUNCTION, SCRIPT, and the commands that scripts call.

mod debug_session;
pub mod eval;
pub mod function;
pub mod run;
mod sandbox;
