//! Reads the replies of instances.

use crate::config::bytes::text_of;
use protocol::number::parse_i64;
use sentinel::Reply;

// The limits for a reply. Its memory is limited, because nothing is allocated before it has arrived.
const LINE_BYTES_MAX: usize = 64 << 10;
const TEXT_BYTES_MAX: i64 = 4 << 20;
const ARRAY_LEN_MAX: i64 = 1024;
const DEPTH_MAX: usize = 4;

/// The instance does not speak RESP2.
#[derive(PartialEq, Eq, Debug)]
pub struct Invalid;

/// Reads the first reply in `bytes`, and returns it with its length. Returns `None` if it is not complete.
pub fn read(bytes: &[u8]) -> Result<Option<(Reply, usize)>, Invalid> {
    let mut reader = Reader { bytes, at: 0 };
    Ok(reader.reply(0)?.map(|reply| (reply, reader.at)))
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn reply(&mut self, depth: usize) -> Result<Option<Reply>, Invalid> {
        let Some(line) = self.line()? else { return Ok(None) };
        let (kind, rest) = line.split_first().ok_or(Invalid)?;
        Ok(Some(match kind {
            b'+' => Reply::Status(text_of(rest)),
            b'-' => Reply::Error(text_of(rest)),
            b':' => Reply::Integer(parse_i64(rest).ok_or(Invalid)?),
            b'$' => match length(rest, TEXT_BYTES_MAX)? {
                None => Reply::Null,
                Some(len) => {
                    let Some(body) = self.bytes.get(self.at..self.at + len + 2) else { return Ok(None) };
                    self.at += len + 2;
                    Reply::Text(text_of(body.strip_suffix(b"\r\n").ok_or(Invalid)?))
                }
            },
            b'*' if depth < DEPTH_MAX => match length(rest, ARRAY_LEN_MAX)? {
                None => Reply::Null,
                Some(len) => {
                    let mut items = Vec::new();
                    for _ in 0..len {
                        let Some(item) = self.reply(depth + 1)? else { return Ok(None) };
                        items.push(item);
                    }
                    Reply::Array(items)
                }
            },
            _ => return Err(Invalid),
        }))
    }

    /// Returns the next line without its end.
    fn line(&mut self) -> Result<Option<&'_ [u8]>, Invalid> {
        let rest = &self.bytes[self.at..];
        let Some(len) = memchr::memchr(b'\n', &rest[..rest.len().min(LINE_BYTES_MAX)]) else {
            return if rest.len() < LINE_BYTES_MAX { Ok(None) } else { Err(Invalid) };
        };
        self.at += len + 1;
        rest[..len].strip_suffix(b"\r").map(Some).ok_or(Invalid)
    }
}

/// Reads the length of a text or an array. Returns `None` for -1, which means null.
fn length(digits: &[u8], max: i64) -> Result<Option<usize>, Invalid> {
    match parse_i64(digits) {
        Some(-1) => Ok(None),
        Some(len) if (0..=max).contains(&len) => Ok(Some(len as usize)),
        _ => Err(Invalid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_when_they_are_complete() {
        let bytes = b"*4\r\n:1\r\n$3\r\na\r\n\r\n$-1\r\n+OK\r\n-ERR no\r\n";
        let items = vec![
            Reply::Integer(1),
            Reply::Text("a\r\n".to_owned()),
            Reply::Null,
            Reply::Status("OK".to_owned()),
        ];
        let end = bytes.len() - b"-ERR no\r\n".len();
        for len in 0..end {
            assert_eq!(read(&bytes[..len]), Ok(None), "{len} bytes");
        }
        assert_eq!(read(bytes), Ok(Some((Reply::Array(items), end))));
        assert_eq!(read(&bytes[end..]), Ok(Some((Reply::Error("ERR no".to_owned()), 9))));
    }

    #[test]
    fn invalid_replies_are_errors() {
        let (nested, long) = (b"*1\r\n".repeat(100), vec![b'+'; LINE_BYTES_MAX]);
        let inputs =
            [&b"\r\n"[..], b"HTTP/1.1 400\r\n", b":x\r\n", b"$99999999999\r\n", b"$2\r\nabcd", b"*9999\r\n"];
        for bytes in inputs.into_iter().chain([&nested[..], &long]) {
            assert_eq!(read(bytes), Err(Invalid), "{}", bytes[..bytes.len().min(50)].escape_ascii());
        }
    }
}
