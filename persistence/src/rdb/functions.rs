//! The payload of FUNCTION DUMP and FUNCTION RESTORE: the libraries as in an RDB file, the RDB version and a checksum.

use std::fmt;

use super::dialect::Dialect;
use super::dump::{append_footer, check_footer};
use super::encode::{EncodeOptions, Encoder};
use super::error::RdbError;
use super::format::opcode;
use super::input::ChecksumReader;

/// Serializes the source code of function libraries, in the Redis 7.0 format.
pub fn dump<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let dialect = Dialect::Redis70;
    let encoder = Encoder::new(EncodeOptions { dialect, ..EncodeOptions::default() });
    let mut payload = Vec::new();
    for code in codes {
        payload.push(opcode::FUNCTION2);
        encoder.string(&mut payload, code);
    }
    append_footer(&mut payload, dialect);
    payload
}

/// Returns a copy of the payload with Redis 7.0's RDB version. Returns `None` if the footer is invalid or Redis 7.0
/// already accepts it.
pub fn in_oldest_dialect(payload: &[u8]) -> Option<Vec<u8>> {
    let (body, _) = check_footer(payload).filter(|(_, dialect)| *dialect != Dialect::Redis70)?;
    let mut oldest = body.to_vec();
    append_footer(&mut oldest, Dialect::Redis70);
    Some(oldest)
}

/// The reason why a payload is invalid. The messages match Redis.
#[derive(Debug)]
pub enum FunctionsError {
    Footer,
    PreRelease,
    NotAFunction,
    Broken(RdbError),
}

impl fmt::Display for FunctionsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FunctionsError::Footer => "DUMP payload version or checksum are wrong",
            FunctionsError::PreRelease => "Pre-GA function format not supported",
            FunctionsError::NotAFunction => "given type is not a function",
            FunctionsError::Broken(_) => "failed loading the given functions payload",
        })
    }
}

/// Verifies a payload and returns the code of each library in it.
pub fn restore(payload: &[u8]) -> Result<Vec<Vec<u8>>, FunctionsError> {
    let (body, _) = check_footer(payload).ok_or(FunctionsError::Footer)?;
    let mut input = ChecksumReader::with_buffer(body, body.len());
    let mut codes = Vec::new();
    while input.offset() < body.len() as u64 {
        match input.u8().map_err(FunctionsError::Broken)? {
            opcode::FUNCTION2 => codes.push(input.string().map_err(FunctionsError::Broken)?),
            opcode::FUNCTION_PRE_GA => return Err(FunctionsError::PreRelease),
            _ => return Err(FunctionsError::NotAFunction),
        }
    }
    Ok(codes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_returns_the_dumped_libraries() {
        let codes: [&[u8]; 2] = [b"#!lua name=a\nreturn 1", &[b'x'; 300]];
        let payload = dump(codes.into_iter());
        assert_eq!(restore(&payload).unwrap(), codes);
        assert!(restore(&dump(std::iter::empty())).unwrap().is_empty());
    }

    #[test]
    fn damaged_payloads_are_errors() {
        let payload = dump([&b"#!lua name=a\n"[..]].into_iter());
        for at in 0..payload.len() {
            let mut broken = payload.clone();
            broken[at] ^= 1;
            assert!(restore(&broken).is_err(), "byte {at} is damaged");
        }
        assert!(matches!(restore(b""), Err(FunctionsError::Footer)));
        let mut value = vec![0, 1, b'x'];
        append_footer(&mut value, Dialect::Redis70);
        assert!(matches!(restore(&value), Err(FunctionsError::NotAFunction)));
        let mut cut = vec![opcode::FUNCTION2, 40, b'x'];
        append_footer(&mut cut, Dialect::Redis70);
        assert!(matches!(restore(&cut), Err(FunctionsError::Broken(_))));
    }
}
