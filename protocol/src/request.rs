//! Parses commands: RESP arrays of bulk strings, and inline commands.
//!
//! If a command is incomplete, [`RequestParser`] remembers its position and resumes there when more bytes arrive.
//! Arguments stay in the query buffer: the parser returns their ranges, relative to the first byte of the command. The
//! caller removes the command from the buffer after running it.

use crate::args::{ArgRange, ArgVec};
use crate::error::ReplyError;
use crate::number::parse_i64;
use crate::quoting::split_quoted;

/// The maximum length of an inline command, an array header or a bulk header, in bytes.
const LINE_MAX: usize = 64 * 1024;
/// The maximum number of arguments before the client has authenticated.
const UNAUTHENTICATED_ARGS_MAX: i64 = 10;
/// The maximum length of an argument before the client has authenticated, in bytes.
const UNAUTHENTICATED_BULK_MAX: i64 = 16_384;
/// The maximum number of argument ranges to preallocate, based on the count that the client declares.
const ARGS_RESERVED_MAX: usize = 1024;

/// The limits for a command.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// The maximum length of an argument in bytes (`proto-max-bulk-len`).
    pub bulk_max: i64,
    /// Whether the client has yet to authenticate, in which case stricter limits apply.
    pub unauthenticated: bool,
}

/// The result of parsing the bytes that have arrived.
#[derive(Debug, PartialEq, Eq)]
pub enum ParseOutcome {
    /// A complete command of `consumed` bytes. Its arguments are in [`RequestParser::ranges`].
    Command { consumed: usize },
    /// A complete inline command. Its arguments are copied, because they may need unescaping.
    Inline { consumed: usize, args: ArgVec },
    /// An empty line or an empty array. The caller skips these bytes.
    Nothing { consumed: usize },
    /// The command is incomplete.
    NeedMore,
}

/// The state of the parser for the command at the start of the query buffer.
#[derive(Default, Debug)]
pub struct RequestParser {
    /// The number of parsed bytes.
    at: usize,
    /// The number of arguments left to parse, or 0 if the array header has not been parsed yet.
    remaining: i64,
    /// The length of the current argument, if its header is parsed.
    bulk: Option<usize>,
    /// The ranges of the parsed arguments, relative to the first byte of the command.
    pub ranges: Vec<ArgRange>,
}

impl RequestParser {
    /// Prepares for the next command, and keeps the allocated memory.
    #[inline]
    pub fn reset(&mut self) {
        self.at = 0;
        self.remaining = 0;
        self.bulk = None;
        self.ranges.clear();
    }

    /// Frees the `ranges` buffer if an unusually long command has grown it.
    ///
    /// Requires: no command is partly parsed.
    pub fn give_back_room(&mut self) {
        if self.ranges.capacity() > ARGS_RESERVED_MAX {
            self.ranges = Vec::new();
        }
    }

    /// Returns true if no part of the current command has been parsed yet.
    pub fn is_fresh(&self) -> bool {
        self.at == 0
    }

    /// Returns how many bytes of the current command have been parsed.
    pub fn parsed_len(&self) -> usize {
        self.at
    }

    /// Returns the total length of the parsed arguments, excluding those read into separate buffers.
    pub fn argument_bytes(&self) -> usize {
        self.ranges.iter().map(|&(start, end)| end.saturating_sub(start) as usize).sum()
    }

    /// Takes the current argument out of the parser if it has at least `min_len` bytes, and returns its length. The
    /// caller must then read its contents into a separate buffer. The parser expects only the trailing CRLF in the
    /// query buffer, and records an empty argument there.
    pub fn take_large(&mut self, min_len: usize) -> Option<usize> {
        let len = self.bulk.filter(|&len| len >= min_len)?;
        self.bulk = Some(0);
        Some(len)
    }

    /// Like [`RequestParser::advance`], but if a fully parsed command is still waiting to run, returns that command
    /// again.
    #[inline]
    pub fn resume(&mut self, buf: &[u8], limits: &RequestLimits) -> Result<ParseOutcome, ReplyError> {
        if self.remaining == 0 && self.at > 0 {
            return Ok(ParseOutcome::Command { consumed: self.at });
        }
        self.advance(buf, limits)
    }

    /// Continues parsing. `buf` must start with the first byte of the command and still contain all earlier bytes.
    ///
    /// On failure, the caller must send the error to the client and close the connection.
    pub fn advance(&mut self, buf: &[u8], limits: &RequestLimits) -> Result<ParseOutcome, ReplyError> {
        if self.remaining == 0 {
            match buf.first() {
                None => return Ok(ParseOutcome::NeedMore),
                Some(b'*') => {}
                Some(_) => return self.plain_inline(buf).map_or_else(|| inline(buf), Ok),
            }
            // Fast path: nearly all commands have fewer than ten arguments.
            let (count, next) = match *buf {
                [_, digit @ b'1'..=b'9', b'\r', b'\n', ..] => (i64::from(digit - b'0'), 4),
                _ => match self.array_head(buf)? {
                    Some(head) => head,
                    None => return Ok(ParseOutcome::NeedMore),
                },
            };
            if limits.unauthenticated && count > UNAUTHENTICATED_ARGS_MAX {
                return Err(protocol_error("unauthenticated multibulk length"));
            }
            if count <= 0 {
                return Ok(ParseOutcome::Nothing { consumed: next });
            }
            self.at = next;
            self.remaining = count;
            self.ranges.reserve((count as usize).min(ARGS_RESERVED_MAX));
        }
        while self.remaining > 0 {
            let len = match self.bulk {
                Some(len) => len,
                None => match self.bulk_head(buf, limits)? {
                    Some(len) => len,
                    None => return Ok(ParseOutcome::NeedMore),
                },
            };
            if buf.len() - self.at < len + 2 {
                self.bulk = Some(len);
                return Ok(ParseOutcome::NeedMore);
            }
            self.ranges.push(range(self.at, len)?);
            self.at += len + 2;
            self.bulk = None;
            self.remaining -= 1;
        }
        Ok(ParseOutcome::Command { consumed: self.at })
    }

    /// Zero-copy fast path for a short inline command whose words are unquoted and separated by single spaces. Returns
    /// `None` for any other input.
    fn plain_inline(&mut self, buf: &[u8]) -> Option<ParseOutcome> {
        const SHORT: usize = 256;
        let mut start = 0;
        for (at, &byte) in buf.iter().enumerate().take(SHORT) {
            // Skip ordinary bytes with a single comparison: quotes, whitespace and NUL are all at or below `'` in
            // ASCII.
            if byte > b'\'' {
                continue;
            }
            self.ranges.push((start as u32, at as u32));
            match buf[at..] {
                [b' ', ..] if at > start => start = at + 1,
                [b'\r', b'\n', ..] if at > start => return Some(ParseOutcome::Command { consumed: at + 2 }),
                _ => break,
            }
        }
        self.ranges.clear();
        None
    }

    /// Parses the header of the array. Returns the number of arguments and the position after the header.
    fn array_head(&self, buf: &[u8]) -> Result<Option<(i64, usize)>, ReplyError> {
        let Some((count, next)) = self.head(buf, "too big mbulk count string")? else { return Ok(None) };
        let count = count.filter(|&n| n <= i64::from(i32::MAX));
        Ok(Some((count.ok_or_else(|| protocol_error("invalid multibulk length"))?, next)))
    }

    /// Parses the header of an argument and returns the argument's length.
    #[inline]
    fn bulk_head(&mut self, buf: &[u8], limits: &RequestLimits) -> Result<Option<usize>, ReplyError> {
        // Fast path: nearly all argument lengths have one or two digits.
        if let Some(&[b'$', a, b, c, d, ..]) = buf.get(self.at..) {
            if b == b'\r' && a.is_ascii_digit() && c == b'\n' {
                self.at += 4;
                return Ok(Some(usize::from(a - b'0')));
            }
            if c == b'\r' && d == b'\n' && (b'1'..=b'9').contains(&a) && b.is_ascii_digit() {
                self.at += 5;
                return Ok(Some(usize::from(a - b'0') * 10 + usize::from(b - b'0')));
            }
        }
        let Some((len, next)) = self.head(buf, "too big bulk count string")? else { return Ok(None) };
        if buf[self.at] != b'$' {
            return Err(protocol_error(&format!("expected '$', got '{}'", buf[self.at] as char)));
        }
        let len = len
            .filter(|&n| (0..=limits.bulk_max).contains(&n))
            .ok_or_else(|| protocol_error("invalid bulk length"))?;
        if limits.unauthenticated && len > UNAUTHENTICATED_BULK_MAX {
            return Err(protocol_error("unauthenticated bulk length"));
        }
        self.at = next;
        Ok(Some(len as usize))
    }

    /// Parses the line at `self.at`. Returns the number after its first byte and the position of the next line, or
    /// `None` if the line is incomplete. The inner `Option` is `None` if the number is invalid.
    fn head(&self, buf: &[u8], too_long: &str) -> Result<Option<(Option<i64>, usize)>, ReplyError> {
        let line = &buf[self.at..];
        match line.iter().take(LINE_MAX + 1).position(|&b| b == b'\r') {
            Some(end) if end + 1 < line.len() => {
                Ok(Some((parse_i64(line.get(1..end).unwrap_or_default()), self.at + end + 2)))
            }
            None if line.len() > LINE_MAX => Err(protocol_error(too_long)),
            _ => Ok(None),
        }
    }
}

#[inline]
fn range(start: usize, len: usize) -> Result<ArgRange, ReplyError> {
    match (u32::try_from(start), u32::try_from(start + len)) {
        (Ok(start), Ok(end)) => Ok((start, end)),
        _ => Err(protocol_error("command of more than 4 GB")),
    }
}

fn protocol_error(what: &str) -> ReplyError {
    ReplyError::new(format!("ERR Protocol error: {what}"))
}

fn inline(buf: &[u8]) -> Result<ParseOutcome, ReplyError> {
    let Some(end) = memchr::memchr(b'\n', &buf[..buf.len().min(LINE_MAX + 1)]) else {
        if buf.len() > LINE_MAX {
            return Err(protocol_error("too big inline request"));
        }
        return Ok(ParseOutcome::NeedMore);
    };
    let line = buf[..end].strip_suffix(b"\r").unwrap_or(&buf[..end]);
    let args = split_quoted(line).ok_or_else(|| protocol_error("unbalanced quotes in request"))?;
    let consumed = end + 1;
    Ok(if args.is_empty() {
        ParseOutcome::Nothing { consumed }
    } else {
        ParseOutcome::Inline { consumed, args }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Argv;
    use proptest::prelude::*;

    const OPEN: RequestLimits = RequestLimits { bulk_max: 512 << 20, unauthenticated: false };

    /// Parses `bytes` as if they arrived in several parts that end at `cuts`.
    fn parse(bytes: &[u8], cuts: &[usize], limits: &RequestLimits) -> Result<Vec<Vec<Vec<u8>>>, ReplyError> {
        let mut commands = Vec::new();
        let (mut progress, mut start) = (RequestParser::default(), 0);
        for &end in cuts.iter().chain([&bytes.len()]) {
            loop {
                let buf = &bytes[start..end];
                let consumed = match progress.advance(buf, limits)? {
                    ParseOutcome::NeedMore => break,
                    ParseOutcome::Nothing { consumed } => consumed,
                    ParseOutcome::Inline { consumed, args } => {
                        commands.push(args.as_argv().iter().map(<[u8]>::to_vec).collect());
                        consumed
                    }
                    ParseOutcome::Command { consumed } => {
                        commands.push(Argv::new(buf, &progress.ranges).iter().map(<[u8]>::to_vec).collect());
                        consumed
                    }
                };
                start += consumed;
                progress.reset();
            }
        }
        Ok(commands)
    }

    fn error(bytes: &[u8], limits: &RequestLimits) -> String {
        parse(bytes, &[], limits).unwrap_err().to_string()
    }

    #[test]
    fn error_texts_are_those_of_redis() {
        let unauthenticated = RequestLimits { unauthenticated: true, ..OPEN };
        assert_eq!(error(b"*x\r\n", &OPEN), "ERR Protocol error: invalid multibulk length");
        assert_eq!(error(b"*3000000000\r\n", &OPEN), "ERR Protocol error: invalid multibulk length");
        assert_eq!(error(b"*1\r\n:1\r\n", &OPEN), "ERR Protocol error: expected '$', got ':'");
        assert_eq!(error(b"*1\r\n$-1\r\n", &OPEN), "ERR Protocol error: invalid bulk length");
        assert_eq!(error(b"*1\r\n$536870913\r\n", &OPEN), "ERR Protocol error: invalid bulk length");
        assert_eq!(
            error(b"*11\r\n", &unauthenticated),
            "ERR Protocol error: unauthenticated multibulk length"
        );
        assert_eq!(
            error(b"*1\r\n$16385\r\n", &unauthenticated),
            "ERR Protocol error: unauthenticated bulk length"
        );
        assert_eq!(error(b"set \"a\r\n", &OPEN), "ERR Protocol error: unbalanced quotes in request");
        assert_eq!(error(&[b'a'; LINE_MAX + 1], &OPEN), "ERR Protocol error: too big inline request");
        let mut long = b"*1".to_vec();
        long.resize(LINE_MAX + 2, b'1');
        assert_eq!(error(&long, &OPEN), "ERR Protocol error: too big mbulk count string");
    }

    #[test]
    fn a_large_argument_is_an_empty_one_for_the_parser() {
        let mut progress = RequestParser::default();
        let mut buf = b"*3\r\n$3\r\nSET\r\n$1000\r\n".to_vec();
        assert_eq!(progress.advance(&buf, &OPEN), Ok(ParseOutcome::NeedMore));
        assert_eq!(progress.take_large(1001), None);
        assert_eq!(progress.take_large(1000), Some(1000));
        assert_eq!(progress.take_large(1000), None);
        assert_eq!(progress.parsed_len(), buf.len());
        for more in [&b"\r"[..], b"\n$1", b"\r\n"] {
            assert_eq!(progress.resume(&buf, &OPEN), Ok(ParseOutcome::NeedMore));
            buf.extend_from_slice(more);
        }
        assert_eq!(progress.resume(&buf, &OPEN), Ok(ParseOutcome::NeedMore));
        buf.extend_from_slice(b"v\r\n*1\r\n");
        for _ in 0..2 {
            assert_eq!(progress.resume(&buf, &OPEN), Ok(ParseOutcome::Command { consumed: buf.len() - 4 }));
        }
        let args: Vec<&[u8]> = Argv::new(&buf, &progress.ranges).iter().collect();
        assert_eq!(args, [&b"SET"[..], b"", b"v"]);
    }

    #[test]
    fn empty_requests_are_skipped() {
        let got = parse(b"\r\n\n*0\r\n*-1\r\n   \r\nPING\n", &[], &OPEN).unwrap();
        assert_eq!(got, [[b"PING".to_vec()]]);
    }

    #[test]
    fn inline_commands_can_contain_quotes() {
        let split = |line: &str| {
            split_quoted(line.as_bytes())
                .map(|args| args.as_argv().iter().map(<[u8]>::to_vec).collect::<Vec<_>>())
        };
        assert_eq!(split(r#"a "b c" 'd\'e' "\x41\n\q""#).unwrap(), [&b"a"[..], b"b c", b"d'e", b"A\nq"]);
        assert_eq!(split(r#""" x"#).unwrap(), [&b""[..], b"x"]);
        assert_eq!(split(r#"ab"cd" e"#).unwrap(), [&b"abcd"[..], b"e"]);
        assert_eq!(split(r#""a"b"#), None);
        assert_eq!(split("'a"), None);
    }

    proptest! {
        #[test]
        fn commands_can_arrive_in_any_parts(
            commands in prop::collection::vec(prop::collection::vec(prop::collection::vec(any::<u8>(), 0..150), 1..6), 1..6),
            cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..8),
        ) {
            let mut bytes = Vec::new();
            for command in &commands {
                crate::reply::write_command(&mut bytes, command.iter().map(Vec::as_slice));
            }
            let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
            cuts.sort_unstable();
            prop_assert_eq!(parse(&bytes, &cuts, &OPEN).unwrap(), commands);
        }

        #[test]
        fn inline_commands_have_the_words_of_their_line(line in "[ab]{1,3}[ab  '\t!]{0,8}") {
            let expected = split_quoted(line.as_bytes())
                .map(|args| vec![args.as_argv().iter().map(<[u8]>::to_vec).collect::<Vec<_>>()]);
            prop_assert_eq!(parse(format!("{line}\r\n").as_bytes(), &[line.len() + 1], &OPEN).ok(), expected);
        }

        #[test]
        fn invalid_input_does_not_panic(bytes in prop::collection::vec(prop_oneof![any::<u8>(), Just(b'*'), Just(b'$'), Just(b'\r'), Just(b'\n'), Just(b'1')], 0..200)) {
            let _ = parse(&bytes, &[bytes.len() / 2], &OPEN);
        }
    }
}
