//! Quoting and escaping of bytes for display.

pub(crate) use protocol::quoting::{append_quoted as quoted, to_quoted};
use std::io::Write;

/// Appends `bytes` as a JSON string. Invalid UTF-8 is copied unchanged.
pub(crate) fn json(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'\\' | b'"' => out.extend([b'\\', byte]),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            0x08 => out.extend(b"\\b"),
            0x0c => out.extend(b"\\f"),
            ..b' ' => EscapeStyle::Json.write(out, byte),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

/// Appends a JSON string whose value is the [`quoted`] form of `bytes`, without the outer quotes.
pub(crate) fn quoted_json(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut text = Vec::new();
    quoted(&mut text, bytes);
    json(out, &text[1..text.len() - 1]);
}

/// How an escaped character is written.
#[derive(Clone, Copy)]
pub(crate) enum EscapeStyle {
    /// `\x1b`
    Hex,
    /// `\u001b`
    Json,
}

impl EscapeStyle {
    fn write(self, out: &mut Vec<u8>, code: u8) {
        // Writing to a vector cannot fail.
        let _ = match self {
            EscapeStyle::Hex => write!(out, "\\x{code:02x}"),
            EscapeStyle::Json => write!(out, "\\u{code:04x}"),
        };
    }
}

/// Appends `bytes`, escaping all control characters except tabs and line endings, so that a terminal cannot interpret
/// them.
///
/// The C1 control codes (0x80 to 0x9f) are escaped too, whether they appear as UTF-8 or as raw bytes.
pub(crate) fn harmless(out: &mut Vec<u8>, bytes: &[u8], notation: EscapeStyle) {
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            let is_layout =
                matches!(character, '\n' | '\t') || (character == '\r' && characters.peek() == Some(&'\n'));
            match u8::try_from(character) {
                Ok(code) if character.is_control() && !is_layout => notation.write(out, code),
                _ => out.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        for &byte in chunk.invalid() {
            if byte <= 0x9f { notation.write(out, byte) } else { out.push(byte) }
        }
    }
}

/// Returns `bytes` as one line without any control character, for prompts and hints.
pub(crate) fn harmless_line(bytes: &[u8]) -> String {
    let mut out = Vec::new();
    harmless(&mut out, bytes, EscapeStyle::Hex);
    String::from_utf8_lossy(&out).replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_text_stays() {
        let mut out = Vec::new();
        harmless(&mut out, b"a\x1b[2J\r\n\rb\t\x7f\xc2\x9b\x9b\xc3\x9f\xf0e\xe2\x9b", EscapeStyle::Hex);
        assert_eq!(out, b"a\\x1b[2J\r\n\\x0db\t\\x7f\\x9b\\x9b\xc3\x9f\xf0e\xe2\\x9b");
    }

    #[test]
    fn every_byte_survives_quoting() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(crate::words::unquote(to_quoted(&all).as_bytes()), Some(all));
    }

    #[test]
    fn quoted_json_is_json_even_with_a_quote() {
        let mut out = Vec::new();
        quoted_json(&mut out, b"a\"\n");
        assert_eq!(out, br#""a\\\"\\n""#);
    }
}
