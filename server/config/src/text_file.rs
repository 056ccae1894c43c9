//! Reads redis.conf, sentinel.conf, the ACL file and nodes.conf, accepting whatever editors produce: byte order marks,
//! UTF-16 and any line ending.

use crate::bytes::text_of;
use crate::row_of;
use protocol::request::split_quoted;
use std::io;
use std::path::Path;
use thiserror::Error;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// DOS marks the end of a file with Ctrl-Z.
const END_OF_FILE: &[u8] = b"\x1a";

/// The kind of file, which determines whether a carriage return ends a line or is part of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigFileKind {
    /// redis.conf and sentinel.conf.
    Directives,
    /// The ACL file.
    Users,
    /// nodes.conf, and the `.keys` file next to it that holds the cluster bus authentication keys.
    Nodes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error(
        "it begins as UTF-16 or UTF-32, but is damaged or continues in another encoding. Save it as UTF-8"
    )]
    Damaged,
    #[error("line {0} is in UTF-16, but the beginning of the file is not. Save it as UTF-8")]
    Mixed(usize),
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads and [decodes](decode) a file.
pub fn read(path: &Path, syntax: ConfigFileKind) -> io::Result<Vec<u8>> {
    Ok(decode(&std::fs::read(path)?, syntax)?)
}

/// Strips byte order marks and a trailing Ctrl-Z, and converts UTF-16 and UTF-32 to UTF-8. Other bytes are unchanged.
pub fn content(file: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let wide = from_wide(file).transpose()?;
    let file = without_marks(wide.as_ref().map_or(file, String::as_bytes));
    Ok(file.strip_suffix(END_OF_FILE).filter(|rest| rest.ends_with(b"\n")).unwrap_or(file).to_vec())
}

/// Like [`content`], but also normalizes line endings to `\n`.
pub fn decode(file: &[u8], syntax: ConfigFileKind) -> Result<Vec<u8>, DecodeError> {
    let file = content(file)?;
    let mut lines = Vec::new();
    let has_line_feeds = file.trim_ascii().contains(&b'\n');
    for line in file.split(|&byte| byte == b'\n') {
        split_further(line, syntax, has_line_feeds, &mut lines);
    }
    // Detect UTF-16 lines in a UTF-8 file, which PowerShell's `>>` produces. They would otherwise be silently cut off
    // at their first NUL byte.
    let is_wide = |line: &&[u8]| line.windows(4).any(|bytes| matches!(bytes, [0, 1..0x80, 0, 1..0x80]));
    match lines.iter().position(|line| is_wide(line) && !line.starts_with(b"#")) {
        Some(at) => Err(DecodeError::Mixed(at + 1)),
        None => Ok(lines.join(&b'\n')),
    }
}

/// Decodes a UTF-16 or UTF-32 file, detecting the encoding from a byte order mark or a leading ASCII character. Returns
/// `None` for any other encoding.
fn from_wide(file: &[u8]) -> Option<Result<String, DecodeError>> {
    let (width, is_big_endian) = match file {
        [0xff, 0xfe, 0, 0, ..] | [1..0x80, 0, 0, 0, ..] => (4, false),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..0x80, ..] => (4, true),
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => (2, false),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => (2, true),
        _ => return None,
    };
    let add = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
    let unit =
        |bytes: &[u8]| if is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rfold(0, add) };
    let units = file.chunks(width).map(unit);
    let text: Option<String> = match width {
        2 => char::decode_utf16(units.map(|unit| unit as u16)).map(Result::ok).collect(),
        _ => units.map(char::from_u32).collect(),
    };
    // `echo >>` appends plain ASCII even to a UTF-16 file, and those bytes would decode as CJK characters. Detect this
    // by an incomplete code unit, or by a final LF byte that does not decode as a newline.
    let is_whole =
        |text: &String| file.len().is_multiple_of(width) && (!file.ends_with(b"\n") || text.ends_with('\n'));
    Some(text.filter(is_whole).ok_or(DecodeError::Damaged))
}

/// Splits an LF-delimited line at other line endings, such as a lone CR.
fn split_further<'a>(
    text: &'a [u8],
    syntax: ConfigFileKind,
    has_line_feeds: bool,
    lines: &mut Vec<&'a [u8]>,
) {
    const LINE_ENDS: [&str; 4] = ["\r", "\u{85}", "\u{2028}", "\u{2029}"];
    let line_ends = &LINE_ENDS[..if has_line_feeds { 1 } else { LINE_ENDS.len() }];
    let returns = text.iter().rev().take_while(|&&byte| byte == b'\r').count();
    let mut rest = without_marks(&text[..text.len() - returns]);
    let mut at = 0;
    while at < rest.len() {
        let (line, after) = rest.split_at(at);
        let next = line_ends.iter().find_map(|end| after.strip_prefix(end.as_bytes())).map(without_marks);
        let has_only_returns = !has_line_feeds && after[0] == b'\r';
        match next {
            Some(next) if syntax.may_end(line) && (has_only_returns || syntax.begins_line(next)) => {
                lines.push(line);
                rest = next;
                at = 0;
            }
            _ => at += 1,
        }
    }
    lines.push(rest);
}

/// Strips leading byte order marks. Concatenated files can have them at the start of any line.
fn without_marks(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) {
        line = rest;
    }
    line
}

impl ConfigFileKind {
    /// Whether `line` can be a complete line. A directive cannot end inside quotes.
    fn may_end(self, line: &[u8]) -> bool {
        self != ConfigFileKind::Directives
            || line.trim_ascii().starts_with(b"#")
            || split_quoted(line).is_some()
    }

    fn begins_line(self, text: &[u8]) -> bool {
        const OUTSIDE_OF_TABLE: [&str; 5] = ["user", "include", "sentinel", "rename-command", "loadmodule"];
        /// The number of bytes to examine, which is more than the length of any directive name.
        const LOOKAHEAD_BYTES: usize = 256;
        let text = String::from_utf8_lossy(&text[..text.len().min(LOOKAHEAD_BYTES)]);
        let word = text.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
        let is_directive = || OUTSIDE_OF_TABLE.contains(&&*word) || row_of(&word).is_some();
        word.is_empty()
            || word.starts_with('#')
            || match self {
                ConfigFileKind::Directives => is_directive(),
                ConfigFileKind::Users => word == "user",
                ConfigFileKind::Nodes => true,
            }
    }
}

/// Whether a character is invisible or looks like a space, but does not separate words.
pub fn is_false_space(c: char) -> bool {
    /// The Latin-1 no-break space (0xA0), as escaped by [`text_of`].
    const LATIN_1: char = '\u{10ffa0}';
    c.is_whitespace() && !c.is_ascii()
        || matches!(c, LATIN_1 | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// A common mistake in a configuration line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SyntaxMistake {
    #[error(
        "The line contains a no-break space (U+00A0) or another invisible character, which does not separate words"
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

    fn lines(file: &[u8], syntax: ConfigFileKind) -> Result<String, DecodeError> {
        decode(file, syntax).map(|text| text_of(text.trim_ascii_end()))
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn all_encodings_and_line_ends_give_the_same_lines() {
        let clean = "# it's 缓存\nport 1\n\nrequirepass \"é😀\"";
        for end in ["\n", "\r\n", "\r", "\r\r\n", "\u{85}", "\u{2028}"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}{end}", clean.replace('\n', end));
                let utf32 = text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
                for file in
                    [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), utf32, text.into()]
                {
                    assert_eq!(lines(&file, ConfigFileKind::Directives).as_deref(), Ok(clean), "{file:?}");
                }
            }
        }
        let mixed = b"# a\rport 1\r\n\xef\xbb\xbfport 2\r# b\r\rport 3\n\x1a";
        assert_eq!(lines(mixed, ConfigFileKind::Directives).unwrap(), "# a\nport 1\nport 2\n# b\n\nport 3");
        assert_eq!(lines(b"user a ~it's\ruser b\n", ConfigFileKind::Users).unwrap(), "user a ~it's\nuser b");
    }

    #[test]
    fn a_carriage_return_in_a_value_or_in_a_comment_stays() {
        for file in
            ["requirepass \"a\rport 1\"", "# one\rtwo \nport\r1", "requirepass a\u{2028}\nport 1\0\0\0"]
        {
            assert_eq!(lines(file.as_bytes(), ConfigFileKind::Directives).unwrap(), file);
        }
    }

    #[test]
    fn a_file_with_two_encodings_is_refused() {
        let wide = utf16("# note\r\nrequirepass a\r\n", u16::to_le_bytes);
        assert_eq!(
            lines(&[b"port 1\n", &wide[..]].concat(), ConfigFileKind::Directives),
            Err(DecodeError::Mixed(3))
        );
        for appended in ["port 1\n", "port 12\n"] {
            assert_eq!(
                lines(&[&wide, appended.as_bytes()].concat(), ConfigFileKind::Directives),
                Err(DecodeError::Damaged)
            );
        }
    }
}
