//! Makes text from a server safe for a terminal.

use std::fmt::Write;

/// Escapes control characters, including newlines, and invalid UTF-8 bytes as `\xHH`.
pub fn printable(text: impl AsRef<[u8]>) -> String {
    let mut out = String::with_capacity(text.as_ref().len());
    push_escaped(&mut out, text.as_ref(), &[]);
    out
}

/// Like [`printable`], but also escapes a backslash that would read as an escape, so that different keys look different.
pub fn printable_key(key: &[u8]) -> String {
    let mut out = String::with_capacity(key.len());
    for (index, part) in key.split(|&byte| byte == b'\\').enumerate() {
        if index > 0 {
            out.push_str(if part.starts_with(b"x") || part.starts_with(b"u{") { r"\x5c" } else { "\\" });
        }
        push_escaped(&mut out, part, &[]);
    }
    out
}

/// Like [`printable`], but keeps tabs and line endings (`\n` and `\r\n`).
pub fn printable_lines(text: impl AsRef<[u8]>) -> String {
    let mut out = String::with_capacity(text.as_ref().len());
    for line in text.as_ref().split_inclusive(|&byte| byte == b'\n') {
        let body = line.strip_suffix(b"\r\n");
        push_escaped(&mut out, body.unwrap_or(line), &['\t', '\n']);
        if body.is_some() {
            out.push_str("\r\n");
        }
    }
    out
}

fn push_escaped(out: &mut String, text: &[u8], kept: &[char]) {
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() && !kept.contains(&c) {
                push_hex(out, c.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                out.push(c);
            }
        }
        push_hex(out, chunk.invalid());
    }
}

fn push_hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        // Writing to a string does not fail.
        let _ = write!(out, "\\x{byte:02x}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("é\x1b[2J\n\u{9b}"), r"é\x1b[2J\x0a\xc2\x9b");
        assert_eq!(printable(b"a\x9bb"), r"a\x9bb");
        let keys = [&b"\0"[..], br"\x00", br"App\Job"].map(printable_key);
        assert_eq!(keys, [r"\x00", r"\x5cx00", r"App\Job"]);
        assert_eq!(printable_lines("a\tb\r\nc\rd\x07\n"), "a\tb\r\nc\\x0dd\\x07\n");
    }
}
