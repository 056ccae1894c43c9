//! Incremental parsers for RESP2 and RESP3 replies.
//!
//! [`Decoder`] builds values, and [`ReplySkipper`] only finds reply boundaries. Both consume as much input as they can
//! parse, and resume when more arrives. Memory is allocated only for data that has arrived.

use crate::number::parse_i64;
use crate::value::Value;
use std::fmt;

/// The limits for one reply.
#[derive(Clone, Copy, Debug)]
pub struct DecodeLimits {
    pub line_bytes: usize,
    pub bulk_bytes: usize,
    /// Maximum number of elements in one aggregate.
    pub elements: usize,
    /// Maximum nesting depth of aggregates.
    pub depth: usize,
}

impl DecodeLimits {
    /// Limits for a general-purpose client, high enough for any legitimate reply.
    pub const CLIENT: DecodeLimits =
        DecodeLimits { line_bytes: 16 << 20, bulk_bytes: 1 << 40, elements: 1 << 33, depth: 1024 };
}

/// The input is not RESP, or exceeds the limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidReply {
    /// The reply begins with this unknown type byte.
    Type(u8),
    Line,
    Integer,
    Length,
    BulkEnd,
    Depth,
}

impl fmt::Display for InvalidReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidReply::Type(byte) => write!(f, "a reply that begins with \"{}\"", byte.escape_ascii()),
            InvalidReply::Line => f.write_str("an invalid line"),
            InvalidReply::Integer => f.write_str("an invalid integer"),
            InvalidReply::Length => f.write_str("an invalid length"),
            InvalidReply::BulkEnd => f.write_str("a string that is longer than its length"),
            InvalidReply::Depth => f.write_str("a reply that is nested too deep"),
        }
    }
}

impl std::error::Error for InvalidReply {}

/// A scalar, or the header of an aggregate. `kind` is the RESP type byte.
enum RespToken<'a> {
    Text { kind: u8, bytes: &'a [u8] },
    Integer(i64),
    Boolean(bool),
    Null,
    Aggregate { kind: u8, elements: usize },
}

/// Consumes the first token of `input`. If the token is incomplete, consumes nothing and returns `None`.
#[inline]
fn take_token<'a>(
    input: &mut &'a [u8],
    limits: &DecodeLimits,
) -> Result<Option<RespToken<'a>>, InvalidReply> {
    let Some((&kind, after_kind)) = input.split_first() else { return Ok(None) };
    if !matches!(
        kind,
        b'+' | b'-'
            | b':'
            | b'$'
            | b'*'
            | b'_'
            | b'#'
            | b','
            | b'('
            | b'!'
            | b'='
            | b'%'
            | b'~'
            | b'>'
            | b'|'
    ) {
        return Err(InvalidReply::Type(kind));
    }
    let Some(end) = memchr::memchr(b'\n', &after_kind[..after_kind.len().min(limits.line_bytes)]) else {
        return if after_kind.len() < limits.line_bytes { Ok(None) } else { Err(InvalidReply::Line) };
    };
    let line = after_kind[..end].strip_suffix(b"\r").ok_or(InvalidReply::Line)?;
    let mut rest = &after_kind[end + 1..];
    let token = match (kind, line) {
        (b'+' | b'-' | b',' | b'(', bytes) => RespToken::Text { kind, bytes },
        (b':', digits) => RespToken::Integer(parse_i64(digits).ok_or(InvalidReply::Integer)?),
        (b'_', b"") | (b'$' | b'*', b"-1") => RespToken::Null,
        (b'#', b"t" | b"f") => RespToken::Boolean(line == b"t"),
        (b'$' | b'!' | b'=', digits) => {
            let len = length(digits, limits.bulk_bytes)?;
            let Some((body, after)) = rest.split_at_checked(len + 2) else { return Ok(None) };
            rest = after;
            RespToken::Text { kind, bytes: body.strip_suffix(b"\r\n").ok_or(InvalidReply::BulkEnd)? }
        }
        (b'*' | b'~' | b'>', digits) => {
            RespToken::Aggregate { kind, elements: length(digits, limits.elements)? }
        }
        (b'%' | b'|', digits) => {
            RespToken::Aggregate { kind, elements: 2 * length(digits, limits.elements / 2)? }
        }
        _ => return Err(InvalidReply::Line),
    };
    *input = rest;
    Ok(Some(token))
}

fn length(digits: &[u8], max: usize) -> Result<usize, InvalidReply> {
    let len = parse_i64(digits).and_then(|len| usize::try_from(len).ok());
    len.filter(|&len| len <= max).ok_or(InvalidReply::Length)
}

/// Decodes replies into `Value`s, discarding RESP3 attributes.
#[derive(Debug)]
pub struct Decoder {
    limits: DecodeLimits,
    /// The stack of incomplete aggregates, outermost first.
    open: Vec<PartialAggregate>,
}

#[derive(Debug)]
struct PartialAggregate {
    kind: u8,
    elements: usize,
    items: Vec<Value>,
}

impl Decoder {
    pub fn new(limits: DecodeLimits) -> Decoder {
        Decoder { limits, open: Vec::new() }
    }

    /// Decodes the next reply, advancing `input`. If the reply is incomplete, consumes what it can and returns `None`.
    /// Call again with the unconsumed bytes followed by new data.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Value>, InvalidReply> {
        loop {
            let value = if let Some(complete) = self.open.pop_if(|open| open.items.len() == open.elements) {
                match complete.kind {
                    b'*' => Value::Array(complete.items),
                    b'~' => Value::Set(complete.items),
                    b'%' => Value::Map(complete.items),
                    b'>' => Value::Push(complete.items),
                    _ => continue,
                }
            } else {
                match take_token(input, &self.limits)? {
                    None => return Ok(None),
                    Some(RespToken::Text { kind, bytes }) => text_value(kind, bytes)?,
                    Some(RespToken::Integer(number)) => Value::Integer(number),
                    Some(RespToken::Boolean(is_true)) => Value::Boolean(is_true),
                    Some(RespToken::Null) => Value::Null,
                    Some(RespToken::Aggregate { .. }) if self.open.len() == self.limits.depth => {
                        return Err(InvalidReply::Depth);
                    }
                    Some(RespToken::Aggregate { kind, elements }) => {
                        self.open.push(PartialAggregate {
                            kind,
                            elements,
                            items: Vec::with_capacity(elements.min(16)),
                        });
                        continue;
                    }
                }
            };
            match self.open.last_mut() {
                Some(outer) => outer.items.push(value),
                None => return Ok(Some(value)),
            }
        }
    }
}

fn text_value(kind: u8, bytes: &[u8]) -> Result<Value, InvalidReply> {
    Ok(match (kind, bytes) {
        (b'+', _) => Value::Status(bytes.to_vec()),
        (b'-' | b'!', _) => Value::Error(bytes.to_vec()),
        (b',', _) => Value::Double(bytes.to_vec()),
        (b'(', _) => Value::BigNumber(bytes.to_vec()),
        (b'=', [_, _, _, b':', text @ ..]) => Value::Verbatim(text.to_vec()),
        (b'=', _) => return Err(InvalidReply::Line),
        _ => Value::Bulk(bytes.to_vec()),
    })
}

/// The kind of reply that [`ReplySkipper`] skipped.
#[derive(PartialEq, Eq, Debug)]
pub enum SkippedReply<'a> {
    /// An error reply, with its text.
    Error(&'a [u8]),
    Push,
    Other,
}

/// Finds reply boundaries without allocating, for programs that only need to count replies.
#[derive(Default, Debug)]
pub struct ReplySkipper {
    /// The number of values left to read in the current reply, or 0 between replies.
    missing: usize,
    is_push: bool,
}

impl ReplySkipper {
    /// Skips the next reply and returns its kind. Handles incomplete input like [`Decoder::decode`].
    #[inline]
    pub fn skip<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<SkippedReply<'a>>, InvalidReply> {
        while let Some(token) = take_token(input, &DecodeLimits::CLIENT)? {
            if self.missing == 0 {
                if let RespToken::Text { kind: b'-' | b'!', bytes } = token {
                    return Ok(Some(SkippedReply::Error(bytes)));
                }
                self.is_push = matches!(token, RespToken::Aggregate { kind: b'>', .. });
                self.missing = 1;
            }
            let following = match token {
                // Count one extra value, because an attribute is followed by the value that it describes.
                RespToken::Aggregate { kind: b'|', elements } => elements + 1,
                RespToken::Aggregate { elements, .. } => elements,
                _ => 0,
            };
            self.missing = (self.missing - 1).checked_add(following).ok_or(InvalidReply::Length)?;
            if self.missing == 0 {
                return Ok(Some(if self.is_push { SkippedReply::Push } else { SkippedReply::Other }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn examples() -> Vec<(&'static [u8], Value)> {
        let (one, bulk) = (|| Value::Integer(1), |text: &str| Value::Bulk(text.into()));
        vec![
            (b"+OK\r\n", Value::Status("OK".into())),
            (b"-ERR \xff\r\n", Value::Error(b"ERR \xff".into())),
            (b"!3\r\nERR\r\n", Value::Error("ERR".into())),
            (b":-7\r\n", Value::Integer(-7)),
            (b"$3\r\na\r\n\r\n", bulk("a\r\n")),
            (b"$-1\r\n", Value::Null),
            (b"*-1\r\n", Value::Null),
            (b"_\r\n", Value::Null),
            (b"#t\r\n", Value::Boolean(true)),
            (b",1.5\r\n", Value::Double("1.5".into())),
            (b"(123\r\n", Value::BigNumber("123".into())),
            (b"=6\r\ntxt:ab\r\n", Value::Verbatim("ab".into())),
            (b"*0\r\n", Value::Array(vec![])),
            (b"*2\r\n*1\r\n$0\r\n\r\n:1\r\n", Value::Array(vec![Value::Array(vec![bulk("")]), one()])),
            (b"%1\r\n$1\r\nk\r\n~1\r\n:1\r\n", Value::Map(vec![bulk("k"), Value::Set(vec![one()])])),
            (b">1\r\n:1\r\n", Value::Push(vec![one()])),
            (b"|1\r\n+ttl\r\n:9\r\n:1\r\n", one()),
            (b"*1\r\n|1\r\n+ttl\r\n:9\r\n:1\r\n", Value::Array(vec![one()])),
        ]
    }

    #[test]
    fn all_types_are_decoded_wherever_the_input_is_split() {
        for (bytes, value) in examples() {
            for split in 0..bytes.len() {
                let (mut decoder, mut first) = (Decoder::new(DecodeLimits::CLIENT), &bytes[..split]);
                assert_eq!(decoder.decode(&mut first), Ok(None), "{value:?} at {split}");
                let mut rest = &bytes[split - first.len()..];
                assert_eq!(decoder.decode(&mut rest), Ok(Some(value.clone())));
                assert!(rest.is_empty());
            }
        }
    }

    #[test]
    fn all_types_are_skipped_wherever_the_input_is_split() {
        for (bytes, value) in examples() {
            let expected = match &value {
                Value::Error(text) => SkippedReply::Error(text),
                Value::Push(_) => SkippedReply::Push,
                _ => SkippedReply::Other,
            };
            for split in 0..bytes.len() {
                let (mut skipper, mut first) = (ReplySkipper::default(), &bytes[..split]);
                assert_eq!(skipper.skip(&mut first), Ok(None), "{value:?} at {split}");
                let mut rest = &bytes[split - first.len()..];
                assert_eq!(skipper.skip(&mut rest).unwrap().as_ref(), Some(&expected));
                assert!(rest.is_empty());
            }
        }
    }

    #[test]
    fn invalid_replies_and_exceeded_limits_are_errors() {
        let limits = DecodeLimits { line_bytes: 8, bulk_bytes: 4, elements: 4, depth: 2 };
        for (mut bytes, error) in [
            (&b"HTTP/1.1"[..], InvalidReply::Type(b'H')),
            (b"+OK\n", InvalidReply::Line),
            (b"+12345678", InvalidReply::Line),
            (b"#x\r\n", InvalidReply::Line),
            (b"=2\r\nab\r\n", InvalidReply::Line),
            (b":x\r\n", InvalidReply::Integer),
            (b"$-2\r\n", InvalidReply::Length),
            (b"$5\r\n", InvalidReply::Length),
            (b"*5\r\n", InvalidReply::Length),
            (b"%3\r\n", InvalidReply::Length),
            (b"$2\r\nabcd", InvalidReply::BulkEnd),
            (b"*1\r\n*1\r\n*1\r\n", InvalidReply::Depth),
        ] {
            assert_eq!(Decoder::new(limits).decode(&mut bytes), Err(error));
        }
    }

    proptest! {
        #[test]
        fn both_readers_find_the_same_end(text in r"([*%~>|$:+_-][0-2]?\r\n|a\r\n){0,12}") {
            let (mut decoded, mut skipped) = (text.as_bytes(), text.as_bytes());
            let found = Decoder::new(DecodeLimits::CLIENT).decode(&mut decoded).map(|value| value.is_some());
            prop_assert_eq!(found, ReplySkipper::default().skip(&mut skipped).map(|reply| reply.is_some()));
            prop_assert_eq!(decoded, skipped);
        }
    }
}
