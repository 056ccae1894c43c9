//! Reads redis.conf, sentinel.conf, the ACL file and nodes.conf. They may have CRLF and a byte order mark, as Notepad and
//! PowerShell write them. A file in any other form is refused, because reading a part of it could drop a password.

use crate::bytes::text_of;
use encoding_rs_io::DecodeReaderBytesBuilder;
use memchr::memmem;
use std::io::{self, Read};
use std::path::Path;
use thiserror::Error;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error("it begins as UTF-16, but is damaged or continues in another encoding. Save it as UTF-8")]
    Damaged,
    #[error(
        "line {0} has a NUL byte, as UTF-32 and UTF-16 without a byte order mark do. Save the file as UTF-8"
    )]
    Nul(usize),
    #[error(
        "line {0} has a carriage return or a Unicode line end inside it. Save the file with LF or CRLF line ends"
    )]
    LineEnd(usize),
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads and [decodes](decode) a file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    Ok(decode(&std::fs::read(path)?)?)
}

/// Follows a byte order mark, and removes it. A file without one is unchanged, because a password can have any bytes.
pub fn content(file: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut text = Vec::new();
    let mut decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file);
    decoder.read_to_end(&mut text).map_err(|_| DecodeError::Damaged)?;
    // The decoder replaces what is not UTF-16, and reads appended ASCII as CJK characters.
    let is_converted = !file.ends_with(&text);
    let is_damaged = contains(&text, "\u{fffd}") || matches!(file, [.., 1..0x80, 1..0x80]);
    if is_converted && is_damaged { Err(DecodeError::Damaged) } else { Ok(text) }
}

/// Like [`content`], but also replaces CRLF with LF, and refuses lines that may hide further ones.
pub fn decode(file: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let text = content(file)?;
    let is_one_line = !text.trim_ascii().contains(&b'\n');
    // ACL SAVE can write a single line with any character in a pattern.
    let may_hide_lines = is_one_line && !text.starts_with(b"user default ");
    let line_ends: &[&str] = if may_hide_lines { &["\r", "\u{85}", "\u{2028}", "\u{2029}"] } else { &["\r"] };
    let mut lines = Vec::new();
    for (line, number) in text.split(|&byte| byte == b'\n').zip(1..) {
        let has_line_end = line_ends.iter().any(|end| contains(line.trim_ascii(), end));
        // Stock servers ignore the rest of a line after a NUL. Only in a comment is that harmless.
        if line.contains(&0) && (!line.starts_with(b"#") || is_one_line || has_line_end) {
            return Err(DecodeError::Nul(number));
        }
        if has_line_end {
            return Err(DecodeError::LineEnd(number));
        }
        let returns = line.iter().rev().take_while(|&&byte| byte == b'\r').count();
        lines.push(&line[..line.len() - returns]);
    }
    Ok(lines.join(&b'\n'))
}

fn contains(bytes: &[u8], text: &str) -> bool {
    memmem::find(bytes, text.as_bytes()).is_some()
}

/// Whether a character is invisible or looks like a space, but does not separate words.
pub fn is_false_space(c: char) -> bool {
    /// The Latin-1 no-break space (0xA0), as escaped by [`text_of`].
    const LATIN_1: char = '\u{10ffa0}';
    c.is_whitespace() && !c.is_ascii()
        || matches!(c, LATIN_1 | '\x1a' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// A common mistake in a configuration line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SyntaxMistake {
    #[error(
        "The line contains a no-break space (U+00A0), a byte order mark or another invisible character, which does not separate words"
    )]
    FalseSpace,
    #[error("The line contains typographic quotes, which are part of the value")]
    TypographicQuotes,
    #[error("A comment must be on a line of its own")]
    Comment,
}

impl SyntaxMistake {
    /// Returns the probable cause of an error in a line.
    pub fn of(line: &[u8]) -> Option<SyntaxMistake> {
        let line = text_of(line);
        if line.split_ascii_whitespace().any(begins_comment) {
            Some(SyntaxMistake::Comment)
        } else if line.contains(is_false_space) {
            Some(SyntaxMistake::FalseSpace)
        } else {
            line.contains(['“', '”', '„', '‘', '’']).then_some(SyntaxMistake::TypographicQuotes)
        }
    }
}

/// Whether a word looks like the start of a comment: it begins with `#`, but is too short for an ACL password hash.
pub fn begins_comment(word: &str) -> bool {
    word.strip_prefix('#').is_some_and(|rest| rest.len() < 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn the_files_of_notepad_and_powershell_give_the_same_lines() {
        let clean = "# it's 缓存\nport 1\n\nrequirepass \"é😀\"\n";
        for end in ["\n", "\r\n", "\r\r\n"] {
            let text = clean.replace('\n', end);
            let marked = format!("\u{feff}{text}");
            let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
            for file in [little, big, marked.into(), text.into()] {
                assert_eq!(decode(&file).as_deref(), Ok(clean.as_bytes()), "{file:?}");
            }
        }
    }

    #[test]
    fn bytes_that_are_not_utf8_stay() {
        let file = b"# a\0\xe2\x80\xa8\nrequirepass p\xe4ss\xef\xbf\xbd\n";
        assert_eq!(decode(file).unwrap(), file);
        assert!(decode("user default on ~a\u{2028} +@all\n".as_bytes()).is_ok());
        assert_eq!(decode(&[b"\xef\xbb\xbf", &file[..]].concat()).unwrap(), file);
    }

    #[test]
    fn any_other_file_is_refused() {
        let text = "# note\r\nrequirepass a\r\n";
        let marked = format!("\u{feff}{text}");
        let (wide, marked_wide) = (utf16(text, u16::to_le_bytes), utf16(&marked, u16::to_le_bytes));
        for (file, error) in [
            (wide.clone(), DecodeError::Nul(1)),
            (utf16(text, u16::to_be_bytes), DecodeError::Nul(1)),
            (utf16("# note\u{2028}requirepass a", u16::to_le_bytes), DecodeError::Nul(1)),
            (marked.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(), DecodeError::Nul(1)),
            ([b"port 1\n", &marked_wide[..]].concat(), DecodeError::Nul(2)),
            ([&marked_wide[..], b"port 1\n"].concat(), DecodeError::Damaged),
            ([&marked_wide[..], b"\nrequirepass ab "].concat(), DecodeError::Damaged),
            ([&marked_wide[..], b"port 12\n"].concat(), DecodeError::Damaged),
            ([&marked_wide[..], b"\x00\xd8\n\0"].concat(), DecodeError::Damaged),
            ("# note\rrequirepass a\r".into(), DecodeError::LineEnd(1)),
            ("port 1\n# note\rrequirepass a\n".into(), DecodeError::LineEnd(2)),
            ("# note\u{85}requirepass a\n".into(), DecodeError::LineEnd(1)),
        ] {
            assert_eq!(decode(&file), Err(error), "{file:?}");
        }
    }
}
