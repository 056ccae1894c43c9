//! Reads the keys of a running node with SCAN and DUMP, which also a managed service allows.

use crate::pace::Pace;
use bytes::Buf;
use client::{Client, ClientError, Connection, Info};
use protocol::InvalidReply;
use protocol::number::parse_i64;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use survey::Error;

/// The keys that one SCAN visits.
const SCAN_COUNT: usize = 1000;
/// The most keys in one pipeline.
const WINDOW_MAX: usize = 512;
/// The node holds the replies to a pipeline in memory. So the next one is made to need about this much.
const WINDOW_BYTES: u64 = 1 << 20;
/// The most bytes of names in one pipeline, so that it is sent whole even if the node stops reading.
const NAME_BYTES_MAX: usize = 32 << 10;
/// A longer payload is passed on while it arrives.
const SMALL_BYTES_MAX: u64 = 64 << 10;
const LINE_BYTES_MAX: usize = 64 << 10;

/// The names of keys, in one block of memory.
#[derive(Default)]
pub(crate) struct Names {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Names {
    pub(crate) fn push(&mut self, name: &[u8]) {
        self.bytes.extend_from_slice(name);
        self.ends.push(self.bytes.len());
    }

    pub(crate) fn get(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

pub(crate) enum Dump<'d> {
    Absent,
    /// The user may not read the key, or the node lacks a command.
    Refused(ClientError),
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

/// Gets the number of a name, and its key.
pub(crate) type Visitor<'v> = &'v mut dyn FnMut(usize, Dump<'_>) -> Result<(), Error>;

/// Where a node was in its replication stream while it read some keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Position {
    /// A hash of the replication ID. `None` if it is unknown, or the node is a replica without a link to its master.
    pub history: Option<u64>,
    pub is_replica: bool,
    /// The offsets before and after the read.
    pub first: u64,
    pub last: u64,
}

impl Position {
    fn between(before: &Info, after: &Info) -> Position {
        let offset = |info: &Info| if info.is_master() { info.offset() } else { info.replica_offset() };
        let (id, first, last) = (after.text("master_replid"), offset(before), offset(after));
        let is_known = !id.is_empty()
            && id == before.text("master_replid")
            && first.and(last).is_some()
            && (after.is_master() || after.is_linked());
        Position {
            history: is_known.then(|| twox_hash::XxHash3_64::oneshot(id.as_bytes())),
            is_replica: !after.is_master(),
            first: first.unwrap_or(0),
            last: last.unwrap_or(0),
        }
    }
}

/// The first line of a reply.
enum Head {
    Integer(i64),
    Null,
    Bulk(u64),
    Array(u64),
    Error(ClientError),
}

/// After an error other than that of [`KeyReader::select`], it must not be used any more.
pub struct KeyReader {
    pub client: Client,
    /// How far the node's clock is ahead of that of this machine.
    pub clock_offset_ms: i64,
    /// Whether reads leave the LRU and LFU data of the keys alone.
    pub is_untouching: bool,
    /// The node lacks PEXPIRETIME, or refuses it.
    uses_pttl: bool,
    db: u64,
    window: usize,
    pub pace: Arc<Pace>,
}

fn unix_ms() -> i64 {
    survey::clock::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

impl KeyReader {
    /// Also returns the node's INFO.
    pub fn new(mut client: Client, pace: Arc<Pace>) -> Result<(KeyReader, Info), Error> {
        let (asked_ms, info) = (unix_ms(), client.info()?);
        // The node has read its clock at some time between the question and the answer.
        let offset =
            |us: u64| (us / 1000) as i64 - ((us / 1000) as i64).clamp(asked_ms, unix_ms().max(asked_ms));
        let time_us = info.is_balas().then(|| client.time_us().ok()?).flatten();
        let clock_offset_ms = time_us.or(info.number("server_time_usec")).map_or(0, offset);
        if info.is_loading() {
            return Err(Error::not_ready(client.address(), "is loading its data"));
        }
        if info.is_in_cluster() && !info.is_master() {
            client.request(&["READONLY"])?;
        }
        let mut refusal = |command: &[&str]| match client.request(command) {
            Err(error) if error.cause.is_unavailable() => Ok(true),
            // Another node of a cluster has that key.
            Err(error) if ["MOVED", "ASK", "CLUSTERDOWN"].contains(&error.cause.code()) => Ok(false),
            reply => reply.map(|_| false),
        };
        let is_untouching = !refusal(&["CLIENT", "NO-TOUCH", "ON"])?;
        // If both are refused, the user probably may not read this key.
        let uses_pttl =
            refusal(&["PEXPIRETIME", ""])? && (is_before_redis_7(&info) || !refusal(&["PTTL", ""])?);
        Ok((KeyReader { client, clock_offset_ms, is_untouching, uses_pttl, db: 0, window: 1, pace }, info))
    }

    pub fn select(&mut self, db: u64) -> Result<(), Error> {
        if db != self.db {
            self.client.request(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    /// Passes the names of the selected database to `visit`, some at a time. A name can come more than once.
    pub(crate) fn scan(
        &mut self,
        pattern: Option<&[u8]>,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(&mut KeyReader, &Names) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (mut cursor, mut names, count) =
            (b"0".to_vec(), Names::default(), SCAN_COUNT.min(self.pace.step()));
        let count_text = count.to_string();
        loop {
            let mut command = vec![&b"SCAN"[..], &cursor, b"COUNT", count_text.as_bytes()];
            command.extend(pattern.into_iter().flat_map(|pattern| [&b"MATCH"[..], pattern]));
            self.client.connection().queue(&command);
            names.clear();
            cursor = self.receive_names(is_wanted, &mut names).map_err(|error| self.failure(error))?;
            visit(self, &names)?;
            if cursor == b"0" {
                return Ok(());
            }
            // The others count when they are read.
            self.pace.take(count.saturating_sub(names.len()));
        }
    }

    /// Returns the next cursor.
    fn receive_names(
        &mut self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        names: &mut Names,
    ) -> Result<Vec<u8>, ClientError> {
        let connection = self.client.connection();
        connection.flush()?;
        let Head::Array(2) = checked_head(connection)? else { return Err(unexpected()) };
        let cursor = with_bulk(connection, <[u8]>::to_vec)?;
        let Head::Array(count) = checked_head(connection)? else { return Err(unexpected()) };
        for _ in 0..count {
            with_bulk(connection, |name| is_wanted(name).then(|| names.push(name)))?;
        }
        Ok(cursor)
    }

    /// Reads keys of the selected database.
    pub(crate) fn read(&mut self, names: &Names, visit: Visitor<'_>) -> Result<(), Error> {
        let mut start = 0;
        while start < names.len() {
            let end = self.queue_window(names, start);
            self.client.connection().flush().map_err(|error| self.failure(error))?;
            self.receive_window(start..end, visit)?;
            start = end;
        }
        Ok(())
    }

    /// Like [`KeyReader::read`], but only for the next pipeline from `start` on, whose position it returns.
    pub(crate) fn read_some(
        &mut self,
        names: &Names,
        start: usize,
        visit: Visitor<'_>,
    ) -> Result<Position, Error> {
        const QUESTION: [&str; 2] = ["INFO", "replication"];
        self.client.connection().queue(&QUESTION);
        let end = self.queue_window(names, start);
        self.client.connection().queue(&QUESTION);
        self.client.connection().flush().map_err(|error| self.failure(error))?;
        let before = self.receive_info()?;
        self.receive_window(start..end, visit)?;
        Ok(Position::between(&before, &self.receive_info()?))
    }

    fn receive_info(&mut self) -> Result<Info, Error> {
        let info = with_bulk(self.client.connection(), |text| Info::parse(&String::from_utf8_lossy(text)));
        info.map_err(|error| self.failure(error))
    }

    /// Returns the number of the first name that does not fit.
    fn queue_window(&mut self, names: &Names, start: usize) -> usize {
        let (most, mut end, mut bytes) = (self.window.min(self.pace.step()), start, 0);
        let expiry: &[u8] = if self.uses_pttl { b"PTTL" } else { b"PEXPIRETIME" };
        while end < names.len() && end - start < most && bytes < NAME_BYTES_MAX {
            let name = names.get(end);
            self.client.connection().queue(&[expiry, name]);
            self.client.connection().queue(&[b"DUMP", name]);
            (end, bytes) = (end + 1, bytes + name.len());
        }
        self.pace.take(end - start);
        end
    }

    fn receive_window(&mut self, numbers: std::ops::Range<usize>, visit: Visitor<'_>) -> Result<(), Error> {
        let base_ms = if self.uses_pttl { unix_ms() + self.clock_offset_ms } else { 0 };
        let (count, mut bytes) = (numbers.len() as u64, 1);
        for number in numbers {
            let mut outcome = Ok(());
            let len =
                receive_key(self.client.connection(), base_ms, &mut |dump| outcome = visit(number, dump));
            bytes += len.map_err(|error| self.failure(error))?;
            outcome?;
        }
        self.window = ((count * WINDOW_BYTES / bytes) as usize).clamp(1, WINDOW_MAX.min(self.window * 2));
        Ok(())
    }

    fn failure(&self, error: ClientError) -> Error {
        error.at(self.client.address()).into()
    }
}

/// Whether the node is too old for PEXPIRETIME and functions.
pub fn is_before_redis_7(info: &Info) -> bool {
    info.text("redis_version")
        .split('.')
        .next()
        .and_then(|major| major.parse().ok())
        .is_some_and(|major: u32| major < 7)
}

/// Reads the replies to PEXPIRETIME or PTTL, and to DUMP. Returns the length of the payload.
fn receive_key(
    connection: &mut Connection,
    base_ms: i64,
    take: &mut dyn FnMut(Dump<'_>),
) -> Result<u64, ClientError> {
    let (expiry, dump) = (head(connection)?, head(connection)?);
    let len = if let Head::Bulk(len) = dump { Some(len) } else { None };
    let mut rest = Bulk { connection, left: len.map_or(0, |len| len + 2), error: None };
    match (expiry, dump) {
        (_, Head::Error(error)) | (Head::Error(error), _) if error.is_unavailable() => {
            take(Dump::Refused(error))
        }
        (_, Head::Error(error)) | (Head::Error(error), _) => return Err(error),
        // The key was created or deleted between the two commands.
        (Head::Integer(_), Head::Null) | (Head::Integer(..=-2), Head::Bulk(_)) => take(Dump::Absent),
        (Head::Integer(time_ms), Head::Bulk(len)) => {
            let expire_at_ms = (time_ms >= 0).then(|| base_ms.saturating_add(time_ms));
            if len <= SMALL_BYTES_MAX {
                take(Dump::Small { expire_at_ms, payload: buffered(rest.connection, len as usize)? });
            } else {
                take(Dump::Large { expire_at_ms, payload: &mut (&mut rest).take(len), len });
            }
        }
        _ => return Err(unexpected()),
    }
    rest.skip().map(|()| len.unwrap_or(0))
}

/// Reads the rest of a bulk string.
struct Bulk<'c> {
    connection: &'c mut Connection,
    left: u64,
    /// Why a read has failed.
    error: Option<ClientError>,
}

impl Bulk<'_> {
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

impl Read for Bulk<'_> {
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

fn unexpected() -> ClientError {
    ClientError::Protocol(InvalidReply::Line)
}

/// Waits for the next bytes, and leaves them in the buffer.
fn buffered(connection: &mut Connection, len: usize) -> Result<&[u8], ClientError> {
    while connection.received().len() < len {
        connection.read()?;
    }
    Ok(&connection.received()[..len])
}

fn with_bulk<T>(connection: &mut Connection, take: impl FnOnce(&[u8]) -> T) -> Result<T, ClientError> {
    let Head::Bulk(len) = checked_head(connection)? else { return Err(unexpected()) };
    let taken = take(&buffered(connection, len as usize + 2)?[..len as usize]);
    connection.received().advance(len as usize + 2);
    Ok(taken)
}

fn checked_head(connection: &mut Connection) -> Result<Head, ClientError> {
    match head(connection)? {
        Head::Error(error) => Err(error),
        head => Ok(head),
    }
}

fn head(connection: &mut Connection) -> Result<Head, ClientError> {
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
            Head::Error(ClientError::Reply(String::from_utf8_lossy(text).into_owned()))
        }
        [kind, digits @ .., b'\r'] => match (kind, parse_i64(digits)) {
            (b':', Some(number)) => Head::Integer(number),
            (b'$', Some(-1)) => Head::Null,
            (b'$', Some(len @ 0..)) => Head::Bulk(len as u64),
            (b'*', Some(count @ 0..)) => Head::Array(count as u64),
            _ => return Err(unexpected()),
        },
        _ => return Err(unexpected()),
    };
    received.advance(end + 1);
    Ok(head)
}
