//! Lossless conversion to text for values that are not valid UTF-8, such as a Latin-1 password.
//!
//! Each invalid byte is escaped as a Unicode private-use character. Characters that are already in that range are
//! escaped byte by byte too, so the conversion is reversible.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Byte `b` is escaped as the code point `FIRST + b`.
const FIRST: u32 = 0x10_FF00;

/// Returns the byte that `c` stands for, or `None` if `c` is not an escape. An escape never decodes to ASCII, so
/// crafted text cannot use one to inject a line break or separator.
fn escaped_byte(c: char) -> Option<u8> {
    u8::try_from(u32::from(c).wrapping_sub(FIRST)).ok().filter(|byte| !byte.is_ascii())
}

fn push_bytes(text: &mut String, bytes: &[u8]) {
    text.extend(bytes.iter().filter_map(|&byte| char::from_u32(FIRST + u32::from(byte))));
}

/// Converts bytes to text, escaping invalid UTF-8.
pub fn text_of(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match escaped_byte(c) {
                None => text.push(c),
                Some(_) => push_bytes(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

/// Returns the original bytes. This is the inverse of [`text_of`].
pub fn bytes_of(text: &str) -> Cow<'_, [u8]> {
    if text.is_ascii() || !text.chars().any(|c| escaped_byte(c).is_some()) {
        return text.as_bytes().into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match escaped_byte(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes.into()
}

/// Converts text produced by [`text_of`] to a path with the original bytes.
pub fn path_of(text: &str) -> PathBuf {
    OsStr::from_bytes(&bytes_of(text)).into()
}

/// Formats `text` as a redis.conf argument, quoting it if necessary or if `always` is set.
pub fn quoted(text: &str, always: bool) -> String {
    text_of(protocol::quoting::to_word(&bytes_of(text), always).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_is_lost() {
        let private = char::from_u32(FIRST + 0x87).unwrap().to_string();
        for bytes in
            [&b"plain"[..], "caf\u{e9}".as_bytes(), b"caf\xe9", b"\xff\x00\xe2\x82", private.as_bytes()]
        {
            assert_eq!(*bytes_of(&text_of(bytes)), *bytes);
        }
        assert_eq!(text_of("caf\u{e9}".as_bytes()), "caf\u{e9}");
        assert_eq!(quoted(&text_of(b"p\xe4ss"), false), r#""p\xe4ss""#);
    }
}
