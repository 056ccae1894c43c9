//! The quoting that Redis uses in inline commands, configuration files, the AOF manifest, MONITOR and its CLI.

use crate::args::ArgVec;

/// Appends `bytes` in double quotes, escaped to printable ASCII.
pub fn append_quoted(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'\'' => out.push(byte),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            _ => out.extend(byte.escape_ascii()),
        }
    }
    out.push(b'"');
}

/// Like [`append_quoted`], but returns a new string.
pub fn to_quoted(bytes: &[u8]) -> String {
    let mut out = Vec::new();
    append_quoted(&mut out, bytes);
    String::from_utf8(out).expect("ASCII")
}

/// Formats a word for a file, in quotes if it needs them or if `always` is set. Valid UTF-8 stays readable.
pub fn to_word(bytes: &[u8], always: bool) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"'\\#".contains(byte);
    let mark = if !always && !bytes.is_empty() && bytes.iter().all(is_plain) { "" } else { "\"" };
    let mut out = mark.to_owned();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match u8::try_from(c) {
                Ok(byte @ ..0x80) if byte != b'\'' => out.extend(byte.escape_ascii().map(char::from)),
                _ => out.push(c),
            }
        }
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out + mark
}

/// Splits a line of an inline command or of redis.conf into words.
///
/// Words are separated by whitespace. Double quotes allow the escapes `\n \r \t \b \a \\ \" \xHH`, and single quotes
/// allow only `\'`. Returns `None` if a closing quote is missing or is followed by a non-whitespace character.
pub fn split_quoted(line: &[u8]) -> Option<ArgVec> {
    let mut args = ArgVec::default();
    let mut rest = line;
    loop {
        let blanks = rest.iter().take_while(|&&b| is_blank(b)).count();
        rest = &rest[blanks..];
        // As in Redis, a NUL byte ends the line.
        if rest.first().is_none_or(|&b| b == 0) {
            return Some(args);
        }
        // Fast path: a word without quotes needs no buffer of its own.
        let plain = rest.iter().take_while(|&&b| !is_blank(b) && !matches!(b, b'"' | b'\'' | 0)).count();
        let used = match rest.get(plain) {
            Some(b'"' | b'\'') => {
                let (word, used) = word(rest)?;
                args.push(&word);
                used
            }
            _ => {
                args.push(&rest[..plain]);
                plain
            }
        };
        rest = &rest[used..];
    }
}

fn is_blank(b: u8) -> bool {
    b.is_ascii_whitespace() || b == 0x0b
}

/// Returns the first word of `text`, unquoted and unescaped, and the number of bytes consumed.
fn word(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut word = Vec::new();
    let mut i = 0;
    while let Some(&b) = text.get(i) {
        match b {
            b'"' | b'\'' => {
                i += 1 + unescape(&text[i + 1..], b, &mut word)?;
                let closed_before_blank = text.get(i).is_none_or(|&b| is_blank(b) || b == 0);
                return closed_before_blank.then_some((word, i));
            }
            0 => break,
            b if is_blank(b) => break,
            b => word.push(b),
        }
        i += 1;
    }
    Some((word, i))
}

/// Unescapes `text` up to the closing `quote`, appending the result to `word`. Returns the number of bytes consumed,
/// including the quote.
fn unescape(text: &[u8], quote: u8, word: &mut Vec<u8>) -> Option<usize> {
    let mut i = 0;
    loop {
        match (*text.get(i)?, text.get(i + 1).copied()) {
            (b, _) if b == quote => return Some(i + 1),
            (0, _) => return None,
            (b'\\', Some(b'x')) if quote == b'"' && hex_pair(text.get(i + 2..i + 4)).is_some() => {
                word.extend(hex_pair(text.get(i + 2..i + 4)));
                i += 4;
            }
            (b'\\', Some(escaped)) if quote == b'"' => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                });
                i += 2;
            }
            (b'\\', Some(b'\'')) if quote == b'\'' => {
                word.push(b'\'');
                i += 2;
            }
            (b, _) => {
                word.push(b);
                i += 1;
            }
        }
    }
}

fn hex_pair(digits: Option<&[u8]>) -> Option<u8> {
    let digits = digits?;
    if !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_bytes_are_read_back() {
        assert_eq!(to_quoted(b"a '\"\\\n\x07\x00\xff"), r#""a '\"\\\n\a\x00\xff""#);
        assert_eq!(["a", "", "é #"].map(|word| to_word(word.as_bytes(), false)), ["a", "\"\"", "\"é #\""]);
        let all = Vec::from_iter(0..=255);
        let words = split_quoted([to_quoted(&all), to_word(&all, false)].join(" ").as_bytes()).unwrap();
        assert!(words.as_argv().iter().eq([&all[..]; 2]));
    }
}
