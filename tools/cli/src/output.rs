//! How replies and messages are printed.

pub(crate) mod escape;
mod console;
mod format;

pub(crate) use console::{Console, has_colors, is_terminal};
pub(crate) use format::{OutputFormat, ReplyFormatOptions};
