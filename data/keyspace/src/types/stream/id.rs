//! Stream entry IDs: a timestamp in milliseconds and a sequence number.

use crate::types::number::parse_i64;
use std::fmt;

/// The longest input accepted when parsing an ID.
const MAX_TEXT_LEN: usize = 127;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId {
    pub ms: u64,
    pub seq: u64,
}

impl StreamId {
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };
    /// The maximum length of a formatted ID: two 20-digit numbers and a dash.
    pub const TEXT_LEN: usize = 41;

    pub const fn new(ms: u64, seq: u64) -> Self {
        StreamId { ms, seq }
    }

    /// Returns the next ID; `None` if this is the last one.
    pub fn next(self) -> Option<Self> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(StreamId { seq, ..self }),
            None => self.ms.checked_add(1).map(|ms| StreamId { ms, seq: 0 }),
        }
    }

    /// Returns the previous ID; `None` if this is the first one.
    pub fn previous(self) -> Option<Self> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(StreamId { seq, ..self }),
            None => self.ms.checked_sub(1).map(|ms| StreamId { ms, seq: u64::MAX }),
        }
    }

    /// Encodes the ID as two big-endian integers, the format of stream node keys in RDB files.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let value = u128::from_be_bytes(bytes);
        StreamId { ms: (value >> 64) as u64, seq: value as u64 }
    }

    /// Formats the ID into `buffer`. A faster equivalent of [`Display`](fmt::Display).
    pub fn text(self, buffer: &mut [u8; Self::TEXT_LEN]) -> &[u8] {
        let (mut ms, mut seq) = (itoa::Buffer::new(), itoa::Buffer::new());
        let ms = ms.format(self.ms).as_bytes();
        let seq = seq.format(self.seq).as_bytes();
        let len = ms.len() + 1 + seq.len();
        buffer[..ms.len()].copy_from_slice(ms);
        buffer[ms.len()] = b'-';
        buffer[ms.len() + 1..len].copy_from_slice(seq);
        &buffer[..len]
    }

    /// Formats the IDs as command arguments, and passes them to `use_texts`.
    pub fn with_texts(ids: &[StreamId], use_texts: impl FnOnce(&[&[u8]])) {
        let mut buffers = vec![[0; StreamId::TEXT_LEN]; ids.len()];
        use_texts(&ids.iter().zip(&mut buffers).map(|(id, buffer)| id.text(buffer)).collect::<Vec<_>>());
    }

    /// Parses `ms` or `ms-seq`. `missing_seq` is the default sequence number.
    pub fn parse(text: &[u8], missing_seq: u64) -> Option<Self> {
        let (ms, seq) = split(text)?;
        let seq = seq.map_or(Some(missing_seq), parse_u64)?;
        Some(StreamId { ms: parse_u64(ms)?, seq })
    }

    /// Like [`parse`](Self::parse). Also accepts `-` for the first possible ID, and `+` for the last one.
    pub fn parse_edge(text: &[u8], missing_seq: u64) -> Option<Self> {
        match c_string(text) {
            b"-" => Some(StreamId::MIN),
            b"+" => Some(StreamId::MAX),
            _ => StreamId::parse(text, missing_seq),
        }
    }

    /// Parses the start of a range. A `(` prefix makes the bound exclusive.
    pub fn parse_start(text: &[u8]) -> Result<Self, IdError> {
        match text {
            [b'(', _, ..] => {
                let id = StreamId::parse(&text[1..], 0).ok_or(IdError::Invalid)?;
                id.next().ok_or(IdError::NoStart)
            }
            _ => StreamId::parse_edge(text, 0).ok_or(IdError::Invalid),
        }
    }

    /// Parses the end of a range. A `(` prefix makes the bound exclusive.
    pub fn parse_end(text: &[u8]) -> Result<Self, IdError> {
        match text {
            [b'(', _, ..] => {
                let id = StreamId::parse(&text[1..], u64::MAX).ok_or(IdError::Invalid)?;
                id.previous().ok_or(IdError::NoEnd)
            }
            _ => StreamId::parse_edge(text, u64::MAX).ok_or(IdError::Invalid),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// The error for an invalid ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IdError {
    Invalid,
    /// A range cannot start after the last possible ID.
    NoStart,
    /// A range cannot end before the first possible ID.
    NoEnd,
}

impl fmt::Display for IdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IdError::Invalid => "Invalid stream ID specified as stream command argument",
            IdError::NoStart => "invalid start ID for the interval",
            IdError::NoEnd => "invalid end ID for the interval",
        })
    }
}

impl std::error::Error for IdError {}

/// The ID argument of XADD.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum XaddIdSpec {
    /// `*`: the current time, or the successor of the stream's last ID if the clock has not moved past that ID.
    Auto,
    /// `ms-*`: the given time, with the next free sequence number.
    AutoSeq(u64),
    Exact(StreamId),
}

impl XaddIdSpec {
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text == b"*" {
            return Some(XaddIdSpec::Auto);
        }
        match split(text)? {
            (ms, Some(b"*")) => parse_u64(ms).map(XaddIdSpec::AutoSeq),
            _ => StreamId::parse(text, 0).map(XaddIdSpec::Exact),
        }
    }
}

/// Returns the text up to the first NUL, like a C string.
fn c_string(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

/// Splits an ID at the first `-`. Returns `None` if the input is too long.
fn split(text: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    if text.len() > MAX_TEXT_LEN {
        return None;
    }
    let text = c_string(text);
    match text.iter().position(|&byte| byte == b'-') {
        Some(dash) => Some((&text[..dash], Some(&text[dash + 1..]))),
        None => Some((text, None)),
    }
}

/// Parses a `u64` like Redis, which first tries a strict `i64` parser and then falls back to `strtoull`. The fallback
/// allows leading whitespace, a sign and leading zeros, and wraps negative numbers around. As a result, `-1` is
/// rejected but `-01` is accepted.
fn parse_u64(text: &[u8]) -> Option<u64> {
    if let Some(value) = parse_i64(text) {
        return u64::try_from(value).ok();
    }
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    let (negative, digits) = match &text[start..] {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let value = digits.iter().try_fold(0u64, |value, &digit| match digit {
        b'0'..=b'9' => value.checked_mul(10)?.checked_add(u64::from(digit - b'0')),
        _ => None,
    })?;
    Some(if negative { value.wrapping_neg() } else { value })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64, seq: u64) -> StreamId {
        StreamId::new(ms, seq)
    }

    #[test]
    fn the_text_has_both_numbers() {
        for id in [StreamId::MIN, id(1, 20), StreamId::MAX] {
            assert_eq!(id.text(&mut [0; StreamId::TEXT_LEN]), id.to_string().as_bytes());
        }
    }

    #[test]
    fn ids_are_parsed_as_in_redis() {
        for (text, expected) in [
            ("1", Some(id(1, 7))),
            ("1-2", Some(id(1, 2))),
            ("18446744073709551615-18446744073709551615", Some(StreamId::MAX)),
            ("007-+3", Some(id(7, 3))),
            (" 7-1", Some(id(7, 1))),
            ("5--0", Some(id(5, 0))),
            ("5- -1", Some(id(5, u64::MAX))),
            ("5--1", None),
            ("-1", None),
            ("", None),
            ("-", None),
            ("+", None),
            ("1-", None),
            ("1-2-3", None),
            ("a", None),
            ("18446744073709551616", None),
        ] {
            assert_eq!(StreamId::parse(text.as_bytes(), 7), expected, "{text}");
        }
        assert_eq!(StreamId::parse(&[b'1'; 128], 0), None);
        assert_eq!(StreamId::parse(b"3\x00junk", 0), Some(id(3, 0)));
    }

    #[test]
    fn ranges() {
        assert_eq!(StreamId::parse_start(b"-"), Ok(StreamId::MIN));
        assert_eq!(StreamId::parse_end(b"+"), Ok(StreamId::MAX));
        assert_eq!(StreamId::parse_end(b"5"), Ok(id(5, u64::MAX)));
        assert_eq!(StreamId::parse_start(b"(5"), Ok(id(5, 1)));
        assert_eq!(StreamId::parse_start(b"(5-18446744073709551615"), Ok(id(6, 0)));
        assert_eq!(StreamId::parse_end(b"(5-0"), Ok(id(4, u64::MAX)));
        assert_eq!(StreamId::parse_end(b"(0-0"), Err(IdError::NoEnd));
        assert_eq!(
            StreamId::parse_start(b"(18446744073709551615-18446744073709551615"),
            Err(IdError::NoStart)
        );
        for text in ["(", "(-", "(+", "((1", "x"] {
            assert_eq!(StreamId::parse_start(text.as_bytes()), Err(IdError::Invalid), "{text}");
        }
    }

    #[test]
    fn new_ids() {
        assert_eq!(XaddIdSpec::parse(b"*"), Some(XaddIdSpec::Auto));
        assert_eq!(XaddIdSpec::parse(b"12-*"), Some(XaddIdSpec::AutoSeq(12)));
        assert_eq!(XaddIdSpec::parse(b"12"), Some(XaddIdSpec::Exact(id(12, 0))));
        assert_eq!(XaddIdSpec::parse(b"12-3"), Some(XaddIdSpec::Exact(id(12, 3))));
        for text in ["-", "+", "*-1", "12-**", ""] {
            assert_eq!(XaddIdSpec::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn neighbours_and_bytes() {
        assert_eq!(StreamId::MAX.next(), None);
        assert_eq!(StreamId::MIN.previous(), None);
        for each in [id(1, 0), id(1, u64::MAX), id(7, 3)] {
            assert_eq!(each.next().and_then(StreamId::previous), Some(each));
            assert_eq!(StreamId::from_bytes(each.to_bytes()), each);
        }
        assert!(id(1, 5).to_bytes() < id(2, 0).to_bytes());
        assert_eq!(id(12, 3).to_string(), "12-3");
    }
}
