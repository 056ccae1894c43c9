//! Escapes and truncates client input for line-oriented output.

use std::borrow::Cow;

/// Whether `c` could act as a terminal control character or as a line break, for example in Python's `splitlines`.
pub fn breaks_line(c: char) -> bool {
    c.is_control() && c != '\t' || matches!(c, '\u{2028}' | '\u{2029}')
}

/// Makes `text` a single line by escaping the characters that match [`breaks_line`], for example as `\n` or `\u{1b}`.
pub fn one_line(text: &str) -> Cow<'_, str> {
    // Without an early exit, the first check takes several bytes per instruction.
    let is_printable = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if is_printable || !text.contains(breaks_line) {
        return Cow::Borrowed(text);
    }
    let mut line = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if breaks_line(c) { line.extend(c.escape_default()) } else { line.push(c) }
    }
    Cow::Owned(line)
}

/// Truncates an argument to `len_max` bytes, and appends the number of bytes omitted.
pub fn truncated(arg: &[u8], len_max: usize) -> Vec<u8> {
    match arg.len().checked_sub(len_max) {
        None | Some(0) => arg.to_vec(),
        Some(more) => [&arg[..len_max], format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}
