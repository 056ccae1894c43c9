//! Reads the reply to SYNC or PSYNC. Callers supply a `receive` callback that waits for more bytes, such as
//! [`Connection::read`].

use crate::connection::Connection;
use bytes::{Buf, BytesMut};

pub const MARK_LEN: usize = 40;
const LINE_BYTES_MAX: usize = 4096;

/// Returns the next line without its `\n`, or an empty string if it is too long. Skips the keepalive newlines that a
/// server sends while preparing the snapshot.
pub fn read_line<E>(
    connection: &mut Connection,
    receive: impl Fn(&mut Connection) -> Result<(), E>,
) -> Result<String, E> {
    loop {
        let received = connection.received();
        match received.iter().position(|&byte| byte == b'\n') {
            Some(0) => received.advance(1),
            Some(len) => return Ok(String::from_utf8_lossy(&received.split_to(len + 1)[..len]).into_owned()),
            None if received.len() > LINE_BYTES_MAX => return Ok(String::new()),
            None => receive(connection)?,
        }
    }
}

/// The unread remainder of a snapshot, delimited by a byte count or an EOF marker.
#[derive(Clone, Copy)]
pub enum SnapshotRemainder {
    Sized(u64),
    /// The snapshot ends with this EOF marker. The server sends nothing after it until it gets an ACK.
    Marked([u8; MARK_LEN]),
}

impl SnapshotRemainder {
    /// Parses the header line that precedes a snapshot: `$<length>` or `$EOF:<marker>`.
    pub fn parse(line: &str) -> Option<SnapshotRemainder> {
        match line.trim_end().strip_prefix("$EOF:") {
            Some(mark) => mark.as_bytes().try_into().ok().map(SnapshotRemainder::Marked),
            None => line.trim_end().strip_prefix('$')?.parse().ok().map(SnapshotRemainder::Sized),
        }
    }

    /// Returns the next chunk of at most `bytes_max` bytes, or `None` at the end of the snapshot.
    pub fn read<E>(
        &mut self,
        connection: &mut Connection,
        bytes_max: usize,
        receive: impl Fn(&mut Connection) -> Result<(), E>,
    ) -> Result<Option<BytesMut>, E> {
        loop {
            let received = connection.received();
            match self {
                SnapshotRemainder::Sized(0) => return Ok(None),
                SnapshotRemainder::Sized(left) if !received.is_empty() => {
                    let len = (*left).min(received.len().min(bytes_max) as u64);
                    *left -= len;
                    return Ok(Some(received.split_to(len as usize)));
                }
                SnapshotRemainder::Marked(_) if received.len() > MARK_LEN => {
                    return Ok(Some(received.split_to(bytes_max.min(received.len() - MARK_LEN))));
                }
                SnapshotRemainder::Marked(mark) if received[..] == mark[..] => {
                    received.clear();
                    *self = SnapshotRemainder::Sized(0);
                }
                _ => receive(connection)?,
            }
        }
    }
}
