//! Parses the replies to SCAN and DUMP in the connection's buffer, without allocating for each key.

use bytes::Buf;
use client::{ClientError, Connection};
use protocol::InvalidReply;
use protocol::number::parse_i64;
use std::io::{self, Read};

/// Payloads up to this size are buffered. Larger ones are streamed to the caller.
const SMALL_BYTES_MAX: u64 = 64 << 10;
const LINE_BYTES_MAX: usize = 64 << 10;

pub(crate) enum DumpReply<'d> {
    Absent,
    /// The key cannot be read. Contains the reason.
    Unreadable(String),
    Small {
        expire_at_ms: Option<i64>,
        payload: &'d [u8],
    },
    Large {
        expire_at_ms: Option<i64>,
        payload: &'d mut dyn Read,
        len: u64,
    },
}

impl DumpReply<'_> {
    /// Creates an `Unreadable` dump for an error reply. The reply's text is omitted, because it can contain the key
    /// name.
    pub(crate) fn refused(error: &ClientError) -> Self {
        DumpReply::Unreadable(match error.code() {
            "NOPERM" => {
                "the user does not have permission to run DUMP and PEXPIRETIME for the key".to_owned()
            }
            _ => "the server rejects DUMP or PEXPIRETIME".to_owned(),
        })
    }

    /// Whether the payload takes much longer to read than that of a typical key.
    pub(crate) fn is_large(&self) -> bool {
        match self {
            DumpReply::Small { payload, .. } => payload.len() as u64 > SMALL_BYTES_MAX,
            DumpReply::Large { .. } => true,
            DumpReply::Absent | DumpReply::Unreadable(_) => false,
        }
    }
}

/// The first line of a reply.
pub(crate) enum ReplyHeader {
    Integer(i64),
    Null,
    Bulk(u64),
    Array(u64),
    Error(ClientError),
}

/// Reads the reply to DUMP. `expiry` is the key's reply to PEXPIRETIME. Returns the length of the payload.
pub(crate) fn receive_dump(
    connection: &mut Connection,
    expiry: ReplyHeader,
    take: &mut dyn FnMut(DumpReply<'_>),
) -> Result<u64, ClientError> {
    let dump = head(connection)?;
    let len = if let ReplyHeader::Bulk(len) = dump { Some(len) } else { None };
    let mut rest = BulkReader { connection, left: len.map_or(0, |len| len + 2), error: None };
    match (expiry, dump) {
        (_, ReplyHeader::Error(error)) | (ReplyHeader::Error(error), _) if error.is_unavailable() => {
            take(DumpReply::refused(&error))
        }
        (_, ReplyHeader::Error(error)) | (ReplyHeader::Error(error), _) => return Err(error),
        // The key does not exist, or was created or deleted between the two commands.
        (ReplyHeader::Integer(_), ReplyHeader::Null)
        | (ReplyHeader::Integer(..=-2), ReplyHeader::Bulk(_)) => take(DumpReply::Absent),
        (ReplyHeader::Integer(time_ms), ReplyHeader::Bulk(len)) => {
            let expire_at_ms = (time_ms >= 0).then_some(time_ms);
            if len <= SMALL_BYTES_MAX {
                take(DumpReply::Small { expire_at_ms, payload: buffered(rest.connection, len as usize)? });
            } else {
                take(DumpReply::Large { expire_at_ms, payload: &mut (&mut rest).take(len), len });
            }
        }
        _ => return Err(unexpected()),
    }
    rest.skip().map(|()| len.unwrap_or(0))
}

/// Reads the reply to TIME, as a Unix time in milliseconds.
pub(crate) fn receive_time_ms(connection: &mut Connection) -> Result<i64, ClientError> {
    let ReplyHeader::Array(2) = checked_head(connection)? else { return Err(unexpected()) };
    let seconds = with_bulk(connection, parse_i64)?.ok_or_else(unexpected)?;
    let micros = with_bulk(connection, parse_i64)?.ok_or_else(unexpected)?;
    Ok(seconds.saturating_mul(1000).saturating_add(micros / 1000))
}

/// A reader for the remaining bytes of a bulk string.
struct BulkReader<'c> {
    connection: &'c mut Connection,
    left: u64,
    /// The connection error that caused a read to fail, if any.
    error: Option<ClientError>,
}

impl BulkReader<'_> {
    fn skip(mut self) -> Result<(), ClientError> {
        self.error.take().map_or(Ok(()), Err)?;
        while self.left > 0 {
            buffered(self.connection, 1)?;
            let received = self.connection.received();
            let count = self.left.min(received.len() as u64);
            received.advance(count as usize);
            self.left -= count;
        }
        Ok(())
    }
}

impl Read for BulkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.error.is_none() {
            self.error = buffered(self.connection, 1).err();
        }
        if self.error.is_some() {
            return Err(io::ErrorKind::Other.into());
        }
        let received = self.connection.received();
        let count = self.left.min(buffer.len().min(received.len()) as u64) as usize;
        received.copy_to_slice(&mut buffer[..count]);
        self.left -= count as u64;
        Ok(count)
    }
}

pub(crate) fn unexpected() -> ClientError {
    ClientError::Protocol(InvalidReply::Line)
}

/// Waits until `len` bytes are buffered, and returns them without consuming them.
fn buffered(connection: &mut Connection, len: usize) -> Result<&[u8], ClientError> {
    while connection.received().len() < len {
        connection.read()?;
    }
    Ok(&connection.received()[..len])
}

pub(crate) fn with_bulk<T>(
    connection: &mut Connection,
    take: impl FnOnce(&[u8]) -> T,
) -> Result<T, ClientError> {
    let ReplyHeader::Bulk(len) = checked_head(connection)? else { return Err(unexpected()) };
    let taken = take(&buffered(connection, len as usize + 2)?[..len as usize]);
    connection.received().advance(len as usize + 2);
    Ok(taken)
}

pub(crate) fn checked_head(connection: &mut Connection) -> Result<ReplyHeader, ClientError> {
    match head(connection)? {
        ReplyHeader::Error(error) => Err(error),
        head => Ok(head),
    }
}

pub(crate) fn head(connection: &mut Connection) -> Result<ReplyHeader, ClientError> {
    let end = loop {
        match connection.received().iter().position(|&byte| byte == b'\n') {
            Some(end) => break end,
            None if connection.received().len() > LINE_BYTES_MAX => return Err(unexpected()),
            None => connection.read()?,
        }
    };
    let received = connection.received();
    let head = match &received[..end] {
        [b'-', text @ .., b'\r'] => {
            ReplyHeader::Error(ClientError::Reply(String::from_utf8_lossy(text).into_owned()))
        }
        [kind, digits @ .., b'\r'] => match (kind, parse_i64(digits)) {
            (b':', Some(number)) => ReplyHeader::Integer(number),
            (b'$', Some(-1)) => ReplyHeader::Null,
            (b'$', Some(len @ 0..)) => ReplyHeader::Bulk(len as u64),
            (b'*', Some(count @ 0..)) => ReplyHeader::Array(count as u64),
            _ => return Err(unexpected()),
        },
        _ => return Err(unexpected()),
    };
    received.advance(end + 1);
    Ok(head)
}
