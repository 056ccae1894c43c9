//! Reads a value with many small commands when the node lacks the free memory for its DUMP payload.
//!
//! Other clients can write between the commands, so the whole value is read repeatedly until two consecutive passes
//! match. If the value keeps changing, a pass still tells us the size of its DUMP payload. That is often much smaller
//! than the initial estimate from MEMORY USAGE, so the caller may be able to use DUMP after all.

mod path_hash;
mod stream;

use crate::digest;
use crate::monitor::{CLOCK_MARGIN_MS, InfoMonitor, is_enabled, unix_ms};
use crate::replies::unexpected;
use crate::verdict::unexpired;
use client::{Client, ClientError, InfoReply, Value};
use keyspace::object::TypedValue;
use keyspace::types::hash::HashValue;
use keyspace::types::list::{ListEnd, ListValue};
use keyspace::types::number::parse_double;
use keyspace::types::set::SetValue;
use keyspace::types::zset::ZSetValue;
use keyspace::types::{EncodingLimits, ExpiringFields};
use keyspace::{Object, ValueRef};
use persistence::rdb::types::hash::FIELD_EXPIRY;
use persistence::rdb::types::set::MEMBER_EXPIRY;
use persistence::rdb::{DialectFeature, FeatureSummary, dump_as};
use persistence::{Dialect, ServerFamily};
use std::fmt;

const PASSES_MAX: usize = 3;
/// The maximum number of elements per request. Their sizes are not known in advance, so this bounds the reply if they
/// are larger than expected.
const PIECE_ELEMENTS_MAX: u64 = 128;
/// The per-request element limit when the value has more unread bytes than the size of recent elements accounts for.
/// The excess could be concentrated in a few large, adjacent elements.
const REDUCED_ELEMENTS_MAX: u64 = 16;
/// The per-request element limit when the unread elements are, on average, much larger than those just read.
const CAUTIOUS_ELEMENTS_MAX: u64 = 4;
/// The maximum per-element overhead of a hash table or skip list.
const TABLE_ENTRY_BYTES: u64 = 128;
/// The approximate size of the RESP header of one element.
const HEADER_BYTES: u64 = 10;

/// Why a value was not read in pieces.
pub(crate) enum PieceError {
    /// No command reads this value, or its elements, in small enough parts.
    Indivisible,
    Changed,
    /// The payload has turned out to be small enough for DUMP.
    Unnecessary,
    /// The node lacks this command, or the user may not run it.
    Rejected(&'static str),
    Node(ClientError),
}

impl fmt::Display for PieceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PieceError::Indivisible => f.write_str("it cannot be read in pieces"),
            PieceError::Changed => f.write_str("it keeps changing while it is read in pieces"),
            PieceError::Unnecessary => f.write_str("it fits in one reply"),
            PieceError::Rejected(command) => write!(f, "reading it in pieces requires {command}"),
            PieceError::Node(error) => error.fmt(f),
        }
    }
}

type Result<T> = std::result::Result<T, PieceError>;

/// Infers from a server's version which RDB dialect (format variant) its DUMP payloads probably use.
pub fn dialect_of(info: &InfoReply) -> Dialect {
    let versions = [(ServerFamily::Valkey, "valkey_version"), (ServerFamily::Redis, "redis_version")];
    let found =
        versions.into_iter().find_map(|(fork, name)| Dialect::of_server(fork, info.text(name).as_bytes()));
    match found {
        // Balas uses the newest format only for path hashes.
        Some(Dialect::Valkey92) if info.is_balas() => Dialect::Valkey9,
        found => found.unwrap_or(Dialect::Redis72),
    }
}

/// Chooses how many elements of a collection to request next.
#[derive(Default)]
struct PieceSizer {
    unread_elements: u64,
    unread_bytes: u64,
    last_elements: u64,
    last_bytes: u64,
}

impl PieceSizer {
    /// Returns how many elements should fit in `limit_bytes`. Uses the mean size of the last reply's elements or of the
    /// remaining ones, whichever is larger.
    fn next_count(&self, limit_bytes: u64) -> u64 {
        let recent = self.last_bytes / self.last_elements.max(1);
        let unread = self.unread_bytes / self.unread_elements.max(1);
        let expects_larger = unread > 2 * recent && self.unread_bytes > limit_bytes;
        let unexplained_bytes = self.unread_bytes.saturating_sub(recent.saturating_mul(self.unread_elements));
        let max_count = if expects_larger {
            CAUTIOUS_ELEMENTS_MAX
        } else if unexplained_bytes > limit_bytes {
            REDUCED_ELEMENTS_MAX
        } else {
            PIECE_ELEMENTS_MAX
        };
        (limit_bytes / recent.max(unread).max(1)).min(2 * self.last_elements).clamp(1, max_count)
    }

    fn record(&mut self, elements: usize, reply: &Value) {
        self.last_elements = elements as u64;
        self.last_bytes = reply_bytes(reply);
        self.unread_elements = self.unread_elements.saturating_sub(self.last_elements);
        self.unread_bytes = self.unread_bytes.saturating_sub(self.last_bytes);
    }
}

fn reply_bytes(reply: &Value) -> u64 {
    HEADER_BYTES
        + reply.bytes().map_or(0, <[u8]>::len) as u64
        + reply.items().iter().map(reply_bytes).sum::<u64>()
}

fn invalid_reply() -> PieceError {
    PieceError::Node(unexpected())
}

fn bytes(reply: &Value) -> Result<&[u8]> {
    reply.bytes().ok_or_else(invalid_reply)
}

fn number(reply: &Value) -> Result<u64> {
    reply.integer().and_then(|number| number.try_into().ok()).ok_or_else(invalid_reply)
}

pub(crate) struct PieceReader<'r> {
    pub client: &'r mut Client,
    pub monitor: &'r mut InfoMonitor,
    pub key: &'r [u8],
    /// The key's memory usage in bytes. If the node does not report it, this is 0 until the value has been read once.
    /// If [`PieceReader::read`] fails, this is the best estimate of the size of the DUMP payload.
    pub size: u64,
    /// Whether the current pass has detected a concurrent write.
    pub has_changed: bool,
    /// How far the node's clock is ahead of the local one.
    pub clock_offset_ms: i64,
    pub limits: EncodingLimits,
}

impl PieceReader<'_> {
    /// Reads the value and encodes it as a DUMP payload. Returns `None` if the key does not exist.
    pub(crate) fn read(&mut self) -> Result<Option<Vec<u8>>> {
        let mut previous = None;
        for pass in 1..=PASSES_MAX {
            self.has_changed = false;
            let object = match self.read_once() {
                Ok(Some(object)) => object,
                Ok(None) => return Ok(None),
                Err(PieceError::Changed) => continue,
                Err(error) => return Err(error),
            };
            // Retry if the collection is empty, which means that it was deleted during this pass.
            let Some(summary) = digest::of_object(&object) else { continue };
            // A field that has reached its expiry time between two passes is not a concurrent write.
            let now_ms = unix_ms() + self.clock_offset_ms + CLOCK_MARGIN_MS;
            let is_same = |previous| unexpired(previous, now_ms) == unexpired(&summary, now_ms);
            if !self.has_changed && previous.as_ref().is_some_and(is_same) {
                return Ok(Some(self.payload(&object, true)));
            }
            previous = Some(summary);
            let uncompressed_bytes = self.payload(&object, false).len() as u64;
            if uncompressed_bytes <= self.monitor.dump_bytes() {
                self.size = uncompressed_bytes;
                return Err(PieceError::Unnecessary);
            }
            if pass == PASSES_MAX {
                let compress = is_enabled(self.client, "rdbcompression")
                    .map_err(|error| PieceError::Node(error.cause))?;
                self.size = self.payload(&object, compress == Some(true)).len() as u64;
            } else if self.size == 0 {
                self.size = object.memory_bytes() as u64;
            }
        }
        Err(PieceError::Changed)
    }

    fn payload(&self, object: &Object, compress: bool) -> Vec<u8> {
        let value = ValueRef::of(object);
        let dialect =
            dialect_of(&self.monitor.info).or_newer(FeatureSummary::of(&value), ServerFamily::Redis);
        dump_as(value, dialect, compress)
    }

    fn read_once(&mut self) -> Result<Option<Object>> {
        Ok(Some(match bytes(&self.call("TYPE", &[])?)? {
            b"none" => return Ok(None),
            b"string" => Object::string(self.string()?),
            b"list" => self.list()?.into_object(),
            b"set" => self.set()?.into_object(),
            b"zset" => self.sorted_set()?.into_object(),
            b"hash" => self.hash()?.into_object(),
            b"pathhash" => self.path_hash()?.into_object(),
            b"stream" => self.stream()?.into_object(),
            _ => return Err(PieceError::Indivisible),
        }))
    }

    /// Runs a command with the key as its first argument.
    fn call(&mut self, command: &'static str, args: &[&[u8]]) -> Result<Value> {
        self.monitor.refresh_if_stale(self.client).map_err(|error| PieceError::Node(error.cause))?;
        let mut words = Vec::from_iter(command.split(' ').map(str::as_bytes));
        words.push(self.key);
        words.extend(args);
        self.client.call(&words).map_err(|error| match error.code() {
            "WRONGTYPE" | "NOGROUP" => PieceError::Changed,
            _ if error.is_unavailable() => PieceError::Rejected(command),
            _ => PieceError::Node(error),
        })
    }

    /// Reads `count` bytes or elements, starting at index `start`.
    fn range(&mut self, command: &'static str, start: usize, count: u64, options: &[&[u8]]) -> Result<Value> {
        let [first, last] = [start as u64, start as u64 + count - 1].map(|index| index.to_string());
        self.call(command, &[&[first.as_bytes(), last.as_bytes()], options].concat())
    }

    /// Reads the collection's length and creates a `PieceSizer` for it. `overhead_bytes` is the per-element memory that
    /// does not appear in replies.
    fn sizer(&mut self, length_command: &'static str, overhead_bytes: u64) -> Result<PieceSizer> {
        let elements = number(&self.call(length_command, &[])?)?;
        if self.size.checked_div(elements) > Some(self.monitor.indivisible_bytes()) {
            return Err(PieceError::Indivisible);
        }
        let unread_bytes = self.size.saturating_sub(elements.saturating_mul(overhead_bytes));
        Ok(PieceSizer { unread_elements: elements, unread_bytes, ..PieceSizer::default() })
    }

    fn string(&mut self) -> Result<Vec<u8>> {
        let mut string = Vec::new();
        loop {
            let count = self.monitor.pipeline_bytes() - HEADER_BYTES;
            let reply = self.range("GETRANGE", string.len(), count, &[])?;
            let piece = bytes(&reply)?;
            string.extend_from_slice(piece);
            if (piece.len() as u64) < count {
                return Ok(string);
            }
        }
    }

    fn list(&mut self) -> Result<ListValue> {
        let mut list = ListValue::new();
        let mut sizer = self.sizer("LLEN", 0)?;
        while sizer.unread_elements > 0 {
            let reply =
                self.range("LRANGE", list.len(), sizer.next_count(self.monitor.pipeline_bytes()), &[])?;
            if reply.items().is_empty() {
                self.has_changed = true;
                break;
            }
            for element in reply.items() {
                list.push(ListEnd::Tail, bytes(element)?, &self.limits);
            }
            sizer.record(reply.items().len(), &reply);
        }
        Ok(list)
    }

    fn sorted_set(&mut self) -> Result<ZSetValue> {
        let mut zset = ZSetValue::new();
        let mut rank = 0;
        let mut sizer = self.sizer("ZCARD", TABLE_ENTRY_BYTES)?;
        while sizer.unread_elements > 0 {
            let count = sizer.next_count(self.monitor.pipeline_bytes());
            let reply = self.range("ZRANGE", rank, count, &[b"WITHSCORES"])?;
            let (pairs, _) = reply.items().as_chunks();
            if pairs.is_empty() {
                self.has_changed = true;
                break;
            }
            for [member, score] in pairs {
                let score = parse_double(bytes(score)?).ok_or_else(invalid_reply)?;
                self.has_changed |= !zset.insert(bytes(member)?, score, &self.limits);
            }
            rank += pairs.len();
            sizer.record(pairs.len(), &reply);
        }
        Ok(zset)
    }

    fn set(&mut self) -> Result<SetValue> {
        self.scan(
            &SET_COMMANDS,
            |set: &mut SetValue, [member], limits| Ok(set.insert(bytes(member)?, limits)),
        )
    }

    fn hash(&mut self) -> Result<HashValue> {
        self.scan(&HASH_COMMANDS, |hash: &mut HashValue, [name, value], limits| {
            Ok(hash.set(bytes(name)?, bytes(value)?, limits))
        })
    }

    /// Reads a hash or set with HSCAN or SSCAN. `N` is the number of reply items per element: 2 for a hash, 1 for a
    /// set.
    fn scan<T: ExpiringFields, const N: usize>(
        &mut self,
        commands: &ScanCommands,
        insert: impl Fn(&mut T, &[Value; N], &EncodingLimits) -> Result<bool>,
    ) -> Result<T> {
        let info = &self.monitor.info;
        // Ask for expiration times even if the version does not promise them, because a proxy may report an older one.
        let requires_expiry = info.is_balas() || commands.expiry_feature.fits(dialect_of(info));
        let mut has_expiry = true;
        let mut collection = T::new();
        let mut sizer = self.sizer(commands.length, TABLE_ENTRY_BYTES)?;
        let mut cursor = b"0".to_vec();
        loop {
            let count = sizer.next_count(self.monitor.pipeline_bytes()).to_string();
            let reply = self.call(commands.scan, &[&cursor, b"COUNT", count.as_bytes()])?;
            let [next, items] = reply.items() else { return Err(invalid_reply()) };
            let mut names = Vec::new();
            for element in items.items().as_chunks::<N>().0 {
                insert(&mut collection, element, &self.limits)?;
                names.push(bytes(&element[0])?);
            }
            if has_expiry && !names.is_empty() {
                match self.add_expiry_times(commands, &names, &mut collection) {
                    Err(PieceError::Rejected(_)) if !requires_expiry => has_expiry = false,
                    outcome => outcome?,
                }
            }
            sizer.record(names.len(), items);
            cursor = bytes(next)?.to_vec();
            if cursor == b"0" {
                return Ok(collection);
            }
        }
    }

    fn add_expiry_times(
        &mut self,
        commands: &ScanCommands,
        names: &[&[u8]],
        collection: &mut impl ExpiringFields,
    ) -> Result<()> {
        let count = names.len().to_string();
        let times =
            self.call(commands.expiry, &[&[commands.expiry_keyword, count.as_bytes()], names].concat())?;
        if times.items().len() != names.len() {
            return Err(PieceError::Changed);
        }
        for (name, time) in names.iter().zip(times.items()) {
            match time.integer().ok_or_else(invalid_reply)? {
                at_ms @ 0.. => _ = collection.set_expiry(name, Some(at_ms), &self.limits),
                -1 => {}
                // The field has expired or was deleted.
                _ => _ = collection.remove_field(name),
            }
        }
        Ok(())
    }
}

/// The commands that read a hash or a set.
struct ScanCommands {
    length: &'static str,
    scan: &'static str,
    expiry: &'static str,
    expiry_keyword: &'static [u8],
    expiry_feature: &'static DialectFeature,
}

const HASH_COMMANDS: ScanCommands = ScanCommands {
    length: "HLEN",
    scan: "HSCAN",
    expiry: "HPEXPIRETIME",
    expiry_keyword: b"FIELDS",
    expiry_feature: &FIELD_EXPIRY,
};

const SET_COMMANDS: ScanCommands = ScanCommands {
    length: "SCARD",
    scan: "SSCAN",
    expiry: "SPEXPIRETIME",
    expiry_keyword: b"MEMBERS",
    expiry_feature: &MEMBER_EXPIRY,
};
