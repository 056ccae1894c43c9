//! Writes replies in the client's protocol version, subject to a size limit.

use crate::error::ReplyError;

/// The capacity at which a buffer counts as large. Available memory is checked before growing a buffer to this size or
/// more.
const LARGE_BYTES: usize = 16 << 20;
/// Slack reserved in a large buffer, in case a caller of [`ReplyWriter::room_for`] writes more than it requested.
const SPARE_BYTES: usize = 4 << 20;
/// An upper bound on a bulk string's header plus its trailing CRLF.
const FRAME_BYTES: usize = 64;
/// The chunk size for copying long strings. Chunking stops glibc from using `rep movsb`, which is slow on AMD
/// processors when the source is page-aligned and the destination starts a few bytes past a page boundary, as happens
/// after a bulk header.
const PIECE_BYTES: usize = 2048;

/// The protocol version of a connection, which the client selects with HELLO.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RespVersion {
    #[default]
    V2,
    V3,
}

impl RespVersion {
    /// Returns the version number that HELLO reports.
    pub fn number(self) -> i64 {
        match self {
            RespVersion::V2 => 2,
            RespVersion::V3 => 3,
        }
    }
}

/// How far the buffer of a [`ReplyWriter`] may grow.
#[derive(Clone, Copy)]
pub struct ReplyLimit {
    pub bytes_max: usize,
    /// Returns whether the process can allocate the given number of additional bytes.
    pub has_memory_for: fn(u64) -> bool,
}

impl ReplyLimit {
    pub const NONE: ReplyLimit = ReplyLimit { bytes_max: usize::MAX, has_memory_for: |_| true };
}

/// The part of a [`ReplyLimit`] that a reply has exceeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExceededLimit {
    Length,
    Memory,
}

/// Appends replies to a buffer; each method appends one RESP value. RESP2 has fewer types, so its clients get maps
/// as flat arrays, doubles as bulk strings and booleans as integers.
///
/// The limit is checked when the buffer has to grow, so short replies have no overhead.
pub struct ReplyWriter<'b> {
    pub out: &'b mut Vec<u8>,
    pub resp: RespVersion,
    pub limit: ReplyLimit,
    /// Set once the reply exceeds its limit. The reply is then incomplete and must not be sent.
    pub overflow: Option<ExceededLimit>,
}

impl<'b> ReplyWriter<'b> {
    #[inline]
    pub fn new(out: &'b mut Vec<u8>, resp: RespVersion) -> ReplyWriter<'b> {
        ReplyWriter::limited(out, resp, ReplyLimit::NONE)
    }

    #[inline]
    pub fn limited(out: &'b mut Vec<u8>, resp: RespVersion, limit: ReplyLimit) -> ReplyWriter<'b> {
        ReplyWriter { out, resp, limit, overflow: None }
    }

    /// Appends bytes that are already RESP-encoded.
    #[inline(always)]
    pub fn raw(&mut self, bytes: &[u8]) {
        if bytes.len() > self.spare_bytes() {
            return self.grow_and_append(bytes);
        }
        self.out.extend_from_slice(bytes);
    }

    #[cold]
    #[inline(never)]
    fn grow_and_append(&mut self, bytes: &[u8]) {
        if let Some(out) = self.room_for(bytes.len()) {
            out.extend_from_slice(bytes);
        }
    }

    #[inline(always)]
    fn spare_bytes(&self) -> usize {
        self.out.capacity().wrapping_sub(self.out.len())
    }

    /// Returns the buffer with capacity for at least `bytes` more bytes, or `None` if the reply has exceeded its limit.
    #[inline]
    pub fn room_for(&mut self, bytes: usize) -> Option<&mut Vec<u8>> {
        let len = self.out.len().saturating_add(bytes);
        let wanted = len.saturating_add(if len < LARGE_BYTES { FRAME_BYTES } else { SPARE_BYTES });
        if self.overflow.is_none() && (len > self.limit.bytes_max || wanted > self.out.capacity()) {
            self.overflow = self.grow(len, wanted).err();
        }
        self.overflow.is_none().then_some(self.out)
    }

    /// Grows the buffer to a capacity of at least `wanted`, to hold `len` bytes.
    #[cold]
    fn grow(&mut self, len: usize, wanted: usize) -> Result<(), ExceededLimit> {
        if len > self.limit.bytes_max {
            return Err(ExceededLimit::Length);
        }
        let old = self.out.capacity();
        // Require headroom proportional to the reply's size, so that a huge reply cannot take all remaining memory.
        let fits = |&new: &usize| {
            new < LARGE_BYTES || (self.limit.has_memory_for)((new - old).saturating_add(new / 4) as u64)
        };
        let most = self.limit.bytes_max.saturating_add(wanted - len);
        let new = [2 * old, old + old / 8].map(|new| new.clamp(wanted, most)).into_iter().find(fits);
        self.out.reserve_exact(new.ok_or(ExceededLimit::Memory)? - self.out.len());
        Ok(())
    }

    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// Writes a simple string.
    ///
    /// Requires: `text` contains no line break.
    #[inline]
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes a simple string, and replaces line breaks in `text` with spaces.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        let Some(out) = self.room_for(text.len()) else { return };
        out.push(b'+');
        out.extend(text.iter().map(|&b| if matches!(b, b'\r' | b'\n') { b' ' } else { b }));
        self.crlf();
    }

    pub fn error(&mut self, error: &ReplyError) {
        self.line(b'-', error.as_bytes());
    }

    #[inline]
    pub fn integer(&mut self, n: i64) {
        self.number_line(b':', n);
    }

    /// Writes the header of a bulk string. The caller then sends the contents and the trailing CRLF.
    pub fn bulk_head(&mut self, len: usize) {
        self.number_line(b'$', len as i64);
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if bytes.len() > PIECE_BYTES {
            return self.long_bulk(bytes);
        }
        self.number_line(b'$', bytes.len() as i64);
        self.raw(bytes);
        self.crlf();
    }

    #[inline(never)]
    fn long_bulk(&mut self, bytes: &[u8]) {
        self.number_line(b'$', bytes.len() as i64);
        let Some(out) = self.room_for(bytes.len()) else { return };
        bytes.chunks(PIECE_BYTES).for_each(|piece| out.extend_from_slice(piece));
        self.crlf();
    }

    /// Writes an integer as a bulk string, for example the value of a counter for GET.
    pub fn bulk_integer(&mut self, n: i64) {
        self.bulk(itoa::Buffer::new().format(n).as_bytes());
    }

    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    #[inline]
    pub fn null(&mut self) {
        self.raw(match self.resp {
            RespVersion::V2 => b"$-1\r\n",
            RespVersion::V3 => b"_\r\n",
        });
    }

    /// Writes a null array: `*-1` in RESP2, or a plain null in RESP3.
    pub fn null_array(&mut self) {
        self.raw(match self.resp {
            RespVersion::V2 => b"*-1\r\n",
            RespVersion::V3 => b"_\r\n",
        });
    }

    /// Writes the header of an array. The caller then writes `len` values.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.number_line(b'*', len as i64);
    }

    /// Inserts a header at `start`, for an aggregate whose length was not known in advance.
    pub fn insert_at(&mut self, start: usize, write_header: impl FnOnce(&mut Self)) {
        let end = self.out.len();
        write_header(self);
        self.out[start..].rotate_left(end - start);
    }

    /// Writes the header of a map. The caller then writes `pairs` keys, each followed by its value.
    pub fn map(&mut self, pairs: usize) {
        match self.resp {
            RespVersion::V2 => self.array(pairs * 2),
            RespVersion::V3 => self.number_line(b'%', pairs as i64),
        }
    }

    /// Writes the header of a set. The caller then writes `len` values.
    pub fn set(&mut self, len: usize) {
        match self.resp {
            RespVersion::V2 => self.array(len),
            RespVersion::V3 => self.number_line(b'~', len as i64),
        }
    }

    /// Writes the header of a push message. The caller then writes `len` values.
    pub fn push(&mut self, len: usize) {
        match self.resp {
            RespVersion::V2 => self.array(len),
            RespVersion::V3 => self.number_line(b'>', len as i64),
        }
    }

    /// Writes the header of an attribute. The caller then writes `pairs` keys, each followed by its value.
    ///
    /// Requires: the client uses RESP3. RESP2 has no attributes.
    pub fn attribute(&mut self, pairs: usize) {
        self.number_line(b'|', pairs as i64);
    }

    pub fn boolean(&mut self, value: bool) {
        match self.resp {
            RespVersion::V2 => self.integer(i64::from(value)),
            RespVersion::V3 => self.raw(if value { b"#t\r\n" } else { b"#f\r\n" }),
        }
    }

    /// Writes a double. The caller formats it, because the number of digits depends on the command.
    pub fn double_text(&mut self, text: &[u8]) {
        match self.resp {
            RespVersion::V2 => self.bulk(text),
            RespVersion::V3 => self.line(b',', text),
        }
    }

    pub fn big_number(&mut self, digits: &[u8]) {
        match self.resp {
            RespVersion::V2 => self.bulk(digits),
            RespVersion::V3 => self.line(b'(', digits),
        }
    }

    /// Writes a verbatim string. `format` has three letters, such as `txt`.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        match self.resp {
            RespVersion::V2 => self.bulk(text),
            RespVersion::V3 => {
                self.number_line(b'=', text.len() as i64 + 4);
                self.raw(&format.as_bytes()[..3]);
                self.raw(b":");
                self.raw(text);
                self.crlf();
            }
        }
    }

    /// Writes a `str` as a bulk string.
    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.raw(&[kind]);
        self.raw(text);
        self.crlf();
    }

    #[inline]
    fn number_line(&mut self, kind: u8, n: i64) {
        // Fast path: nearly all headers and many replies have one or two digits.
        match n {
            0..10 if self.spare_bytes() >= 4 => {
                self.out.extend_from_slice(&[kind, b'0' + n as u8, b'\r', b'\n'])
            }
            10..100 if self.spare_bytes() >= 5 => {
                let (tens, ones) = (n as u8 / 10, n as u8 % 10);
                self.out.extend_from_slice(&[kind, b'0' + tens, b'0' + ones, b'\r', b'\n']);
            }
            _ => self.long_number_line(kind, n),
        }
    }

    fn long_number_line(&mut self, kind: u8, n: i64) {
        self.raw(&[kind]);
        self.raw(itoa::Buffer::new().format(n).as_bytes());
        self.crlf();
    }

    #[inline]
    fn crlf(&mut self) {
        self.raw(b"\r\n");
    }
}

/// Appends a command as an array of bulk strings.
pub fn write_command<'a>(out: &mut Vec<u8>, args: impl ExactSizeIterator<Item = &'a [u8]>) {
    let mut reply = ReplyWriter::new(out, RespVersion::V2);
    reply.array(args.len());
    for arg in args {
        reply.bulk(arg);
    }
}

/// Returns the number of bytes that [`write_command`] appends.
pub fn command_len<'a>(args: impl ExactSizeIterator<Item = &'a [u8]>) -> usize {
    let head = |n: usize| 1 + n.checked_ilog10().unwrap_or(0) as usize + 1 + 2;
    head(args.len()) + args.map(|arg| head(arg.len()) + arg.len() + 2).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(resp: RespVersion, f: impl FnOnce(&mut ReplyWriter<'_>)) -> String {
        let mut out = Vec::new();
        f(&mut ReplyWriter::new(&mut out, resp));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn values_are_encoded_for_the_protocol_version() {
        for (v2, v3, write) in [
            ("$-1\r\n", "_\r\n", (|r| r.null()) as fn(&mut ReplyWriter<'_>)),
            ("*-1\r\n", "_\r\n", |r| r.null_array()),
            ("*4\r\n", "%2\r\n", |r| r.map(2)),
            ("*2\r\n", "~2\r\n", |r| r.set(2)),
            (":1\r\n", "#t\r\n", |r| r.boolean(true)),
            ("$3\r\n1.5\r\n", ",1.5\r\n", |r| r.double_text(b"1.5")),
            ("$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n", |r| r.verbatim("txt", b"hi")),
            (":-12\r\n", ":-12\r\n", |r| r.integer(-12)),
        ] {
            assert_eq!(written(RespVersion::V2, write), v2);
            assert_eq!(written(RespVersion::V3, write), v3);
        }
    }

    #[test]
    fn line_breaks_in_errors_become_spaces() {
        let error = ReplyError::unknown_command(b"a\r\nb", [&b"c\nd"[..]].into_iter());
        let text = written(RespVersion::V2, |r| r.error(&error));
        assert_eq!(text, "-ERR unknown command 'a  b', with args beginning with: 'c d' \r\n");
    }
}
