//! Parses RESP replies from monitored instances into the state machine's `Reply` type.

use config::text_of;
use protocol::{Decoder, Limits, Value};
use sentinel::Reply;

const LIMITS: Limits = Limits { line_bytes: 64 << 10, bulk_bytes: 4 << 20, elements: 1024, depth: 4 };

/// The instance does not speak RESP2.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct NotResp2Error;

/// Reads the first reply in `bytes`, and returns it with its length. Returns `None` if it is not complete.
pub(super) fn read(bytes: &[u8]) -> Result<Option<(Reply, usize)>, NotResp2Error> {
    let mut rest = bytes;
    let Some(value) = Decoder::new(LIMITS).decode(&mut rest).map_err(|_| NotResp2Error)? else {
        return Ok(None);
    };
    Ok(Some((reply_of(value)?, bytes.len() - rest.len())))
}

fn reply_of(value: Value) -> Result<Reply, NotResp2Error> {
    Ok(match value {
        Value::Status(text) => Reply::Status(text_of(&text)),
        Value::Error(text) => Reply::Error(text_of(&text)),
        Value::Integer(number) => Reply::Integer(number),
        Value::Bulk(text) => Reply::Text(text_of(&text)),
        Value::Null => Reply::Null,
        Value::Array(items) => Reply::Array(items.into_iter().map(reply_of).collect::<Result<_, _>>()?),
        _ => return Err(NotResp2Error),
    })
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
        let (nested, long) = (b"*1\r\n".repeat(100), vec![b'+'; LIMITS.line_bytes + 1]);
        let inputs =
            [&b"\r\n"[..], b"HTTP/1.1 400\r\n", b":x\r\n", b"$99999999999\r\n", b"$2\r\nabcd", b"*9999\r\n"];
        for bytes in inputs.into_iter().chain([&nested[..], &long]) {
            assert_eq!(read(bytes), Err(NotResp2Error), "{}", bytes[..bytes.len().min(50)].escape_ascii());
        }
    }
}
