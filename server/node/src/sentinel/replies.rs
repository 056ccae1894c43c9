//! Parses RESP replies from monitored instances into the state machine's `InstanceReply` type.

use config::text_of;
use protocol::{DecodeLimits, Decoder, Value};
use sentinel::InstanceReply;

const LIMITS: DecodeLimits =
    DecodeLimits { line_bytes: 64 << 10, bulk_bytes: 4 << 20, elements: 1024, depth: 4 };

/// The instance does not speak RESP2.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct NotResp2Error;

/// Reads the first reply in `bytes`, and returns it with its length. Returns `None` if it is not complete.
pub(super) fn read(bytes: &[u8]) -> Result<Option<(InstanceReply, usize)>, NotResp2Error> {
    let mut rest = bytes;
    let Some(value) = Decoder::new(LIMITS).decode(&mut rest).map_err(|_| NotResp2Error)? else {
        return Ok(None);
    };
    Ok(Some((reply_of(value)?, bytes.len() - rest.len())))
}

fn reply_of(value: Value) -> Result<InstanceReply, NotResp2Error> {
    Ok(match value {
        Value::Status(text) => InstanceReply::Status(text_of(&text)),
        Value::Error(text) => InstanceReply::Error(text_of(&text)),
        Value::Integer(number) => InstanceReply::Integer(number),
        Value::Bulk(text) => InstanceReply::Text(text_of(&text)),
        Value::Null => InstanceReply::Null,
        Value::Array(items) => {
            InstanceReply::Array(items.into_iter().map(reply_of).collect::<Result<_, _>>()?)
        }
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
            InstanceReply::Integer(1),
            InstanceReply::Text("a\r\n".to_owned()),
            InstanceReply::Null,
            InstanceReply::Status("OK".to_owned()),
        ];
        let end = bytes.len() - b"-ERR no\r\n".len();
        for len in 0..end {
            assert_eq!(read(&bytes[..len]), Ok(None), "{len} bytes");
        }
        assert_eq!(read(bytes), Ok(Some((InstanceReply::Array(items), end))));
        assert_eq!(read(&bytes[end..]), Ok(Some((InstanceReply::Error("ERR no".to_owned()), 9))));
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
