//! Infers which server appended the JSON writes to an AOF. Redis and Valkey interpret some JSON commands differently,
//! so each write must be replayed with its writer's semantics. A [marked](protocol::json_rules) write encodes its
//! semantics in the capitalization of the command name, so only unmarked writes need this inference.
//!
//! Several servers may have appended to one file. Balas leaves two kinds of *boundaries* in the file: *seals* (checksum
//! annotations), and a [`note`] when it starts appending after another server's commands. Commands before a boundary
//! are replayed with the semantics that Balas used for them at the time. The commands after the last boundary are the
//! *tail*, whose writer is inferred as follows:
//!
//! | base written by | tail written by |
//! |---|---|
//! | Redis or Valkey, and there is no boundary | probably that server |
//! | a Balas release that did not mark writes, or such a release's shutdown seal is the last boundary | Balas |
//! | Balas, in a data directory that uses a Redis dialect (RDB format variant) | Balas |
//! | anything else | an unknown server, because Balas would have marked its own writes |
//!
//! Balas 0.3 does not mark its writes, and its first base file can look exactly like one from Redis or Valkey.
//! [`OriginHints`] help to tell them apart.

use crate::aof::{AofReader, AofRecord};
use crate::rdb::{Dialect, RdbReadEvent, Reader, ServerFamily};
use protocol::json_rules::{JsonSemantics, JsonWriteOrigin};
use std::io::Read;

/// Identifies a release that marks its JSON writes. Appears as an AUX field in the base, and as the last word of a
/// shutdown seal.
pub const SIGN: &str = crate::rdb::JSON_FIELD;
const NOTE: &str = "#balas-json:";
/// Prefixes of the seals that contain a replication ID. `RUNNING_SEAL` is written while the server runs, and
/// `FINAL_SEAL` at shutdown.
pub const RUNNING_SEAL: &str = "#balas-at:";
pub const FINAL_SEAL: &str = "#balas-repl:";

/// A position in an AOF: a file's index in load order, and an offset in that file.
pub type AofPosition = (usize, u64);

/// Clues about which server wrote an AOF base file, other than the file's contents.
#[derive(Clone, Copy, Debug)]
pub struct OriginHints {
    /// Whether this is the AOF's first base, meaning that the AOF has never been rewritten.
    pub is_first_base: bool,
    /// The dialect that the configuration selects for a new data directory, or `None` if that is the default dialect.
    pub configured_dialect: Option<Dialect>,
    /// Whether the configuration was written for Valkey, or for a server that replaces Valkey.
    pub is_configured_as_valkey: bool,
}

/// What an AOF's base reveals about the server that wrote the AOF.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BaseOrigin {
    /// The server that wrote the commands, if the AOF has no boundaries.
    pub writer: JsonWriteOrigin,
    /// Whether Balas must mark its own JSON writes in this AOF.
    pub needs_marks: bool,
    /// Whether Balas 0.3 may have written the AOF, even though the base does not identify Balas as its writer.
    may_be_balas: bool,
}

/// The origin assumed for a base file that does not identify its writer, such as one in command format.
impl Default for BaseOrigin {
    fn default() -> BaseOrigin {
        BaseOrigin { writer: JsonWriteOrigin::Unknown, needs_marks: true, may_be_balas: true }
    }
}

impl BaseOrigin {
    /// Infers the origin from the AUX fields at the start of an RDB base.
    pub fn of_rdb(reader: &mut Reader<'_>, hints: OriginHints) -> BaseOrigin {
        let mut fields = Vec::new();
        let is_empty = loop {
            match reader.next() {
                Ok(RdbReadEvent::Aux { name, value }) => fields.push((name, value)),
                other => break !matches!(other, Ok(RdbReadEvent::SelectDb(_) | RdbReadEvent::Function(_))),
            }
        };
        let field = |wanted: &str| {
            fields.iter().find(|(name, _)| name == wanted.as_bytes()).map(|(_, value)| &value[..])
        };
        let is_named =
            |dialect: Dialect| field(dialect.producer().0) == Some(dialect.producer().1.as_bytes());
        let producer = reader.producer();
        let has_sign = field(SIGN).is_some();
        let is_valkey = producer.fork() == Some(ServerFamily::Valkey);
        // `aof-base 0` means that this base is a master's snapshot, which a Valkey replica reused after a full sync.
        // Its AUX fields describe the master, not the server that appended the tail, so they are no evidence that Redis
        // wrote the tail.
        if field("aof-base") == Some(b"0") && !is_valkey {
            return BaseOrigin::default();
        }
        let is_written_as_base = field("aof-base") == Some(b"1");
        // Redis and Valkey write no replication ID to a base file, so having one indicates Balas.
        let is_balas = has_sign
            || is_written_as_base && field("repl-id").is_some()
            || is_named(producer) && producer == Dialect::Redis72;
        // Check whether Balas 0.3 could have chosen this dialect. That release takes the dialect of its first base from
        // the configuration, or from the dump that it loaded at startup.
        let is_expected = hints.configured_dialect == Some(producer) || hints.is_first_base && !is_empty;
        let lacks_evidence = hints.is_first_base && is_valkey && !hints.is_configured_as_valkey;
        let may_be_balas = is_written_as_base && is_named(producer) && (is_expected || lacks_evidence);
        let writer = match (is_balas, is_valkey) {
            (true, true) if has_sign => JsonWriteOrigin::Unknown,
            (true, _) => JsonWriteOrigin::Balas,
            (false, true) if may_be_balas => JsonWriteOrigin::Unknown,
            (false, true) => JsonWriteOrigin::Valkey,
            (false, false) => writer_of_redis(producer),
        };
        BaseOrigin { writer, needs_marks: is_valkey || !is_balas, may_be_balas }
    }

    /// Infers the writer from the root path of a JSON.SET in a command-format base. Valkey writes `.`, and Balas writes
    /// `$`.
    pub fn of_commands(root: &[u8]) -> BaseOrigin {
        BaseOrigin {
            writer: if root == b"." { JsonWriteOrigin::Valkey } else { JsonWriteOrigin::Balas },
            ..BaseOrigin::default()
        }
    }
}

/// Returns the `JsonWriteOrigin` that corresponds to a Redis server with this dialect.
pub fn writer_of_redis(dialect: Dialect) -> JsonWriteOrigin {
    if dialect.reads(Dialect::Redis88) { JsonWriteOrigin::Redis } else { JsonWriteOrigin::EarlierRedis }
}

/// Returns the annotation that records the semantics of the commands since the last boundary.
pub fn note(rules: JsonSemantics) -> String {
    format!("{NOTE}{}\r\n", name_of(rules))
}

/// Returns the name used for these semantics in annotations and in the `json-log-rules` directive.
pub fn name_of(rules: JsonSemantics) -> &'static str {
    if rules == JsonSemantics::Valkey { "valkey" } else { "redis" }
}

/// A strategy for replaying the tail, with the writer to assume. [`JsonWriteOrigin::Unknown`] uses Redis' semantics, as
/// Balas 0.3 did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplayMode {
    /// The writer is known, either from the files or from `json-log-rules`.
    Certain(JsonWriteOrigin),
    /// The writer is a guess. The replay fails at the first command that this writer could not have appended, so that
    /// the next guess, if any, can be tried.
    Strict(JsonWriteOrigin),
    /// The writer is a guess. Commands that cannot be applied to the data are skipped, as in Balas 0.3.
    Lenient(JsonWriteOrigin),
}

impl ReplayMode {
    pub fn writer(self) -> JsonWriteOrigin {
        let (ReplayMode::Certain(writer) | ReplayMode::Strict(writer) | ReplayMode::Lenient(writer)) = self;
        writer
    }

    pub fn rules(self) -> JsonSemantics {
        if self.writer() == JsonWriteOrigin::Valkey { JsonSemantics::Valkey } else { JsonSemantics::Redis }
    }
}

/// The boundaries of an AOF.
#[derive(Default)]
pub struct AofBoundaries {
    /// The end position of each run of commands, and the run's semantics. Adjacent runs have different semantics.
    ends: Vec<(AofPosition, JsonSemantics)>,
    /// Whether the last boundary is a shutdown seal from a release that did not mark JSON writes.
    is_last_unsigned: bool,
    /// Whether any boundary comes from a release that marks JSON writes.
    is_any_signed: bool,
}

impl AofBoundaries {
    /// Records a boundary at `place` if the annotation `line` is a seal or a note.
    pub fn add(&mut self, place: AofPosition, line: &[u8]) {
        let text = str::from_utf8(line).unwrap_or_default().trim_end();
        let is_short_seal = text.len() == 9 && text.bytes().skip(1).all(|byte| byte.is_ascii_hexdigit());
        let rules = match text.strip_prefix(NOTE) {
            Some("valkey") => JsonSemantics::Valkey,
            Some(_) => JsonSemantics::Redis,
            None if is_short_seal || text.starts_with(RUNNING_SEAL) || text.starts_with(FINAL_SEAL) => {
                JsonSemantics::Redis
            }
            None => return,
        };
        self.is_last_unsigned = text.starts_with(FINAL_SEAL) && !text.ends_with(SIGN);
        self.is_any_signed |= text.starts_with(NOTE) || text.ends_with(SIGN);
        self.ends.pop_if(|(_, last)| *last == rules);
        self.ends.push((place, rules));
    }

    /// Adds the boundaries in `source`, which begins at offset `start` of `file`. Stops at corrupt data, which the
    /// loader will report.
    pub fn search(&mut self, source: impl Read, (file, start): AofPosition) {
        let mut reader = AofReader::new(source, start);
        loop {
            let offset = reader.offset();
            match reader.next() {
                Ok(Some(AofRecord::Annotation(line))) => self.add((file, offset), line),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// Returns the semantics of the command at `place`, or `None` if the command is in the tail.
    pub fn rules_at(&self, place: AofPosition) -> Option<JsonSemantics> {
        self.ends.get(self.ends.partition_point(|(end, _)| *end < place)).map(|(_, rules)| *rules)
    }

    /// Returns the ways to replay the tail, starting with the most likely one.
    pub fn attempts(&self, base: BaseOrigin) -> Vec<ReplayMode> {
        match self.writer_of_tail(base) {
            JsonWriteOrigin::Balas => vec![ReplayMode::Certain(JsonWriteOrigin::Balas)],
            JsonWriteOrigin::Valkey => vec![
                ReplayMode::Strict(JsonWriteOrigin::Valkey),
                ReplayMode::Strict(JsonWriteOrigin::Unknown),
            ],
            JsonWriteOrigin::Unknown => vec![
                ReplayMode::Strict(JsonWriteOrigin::Unknown),
                ReplayMode::Strict(JsonWriteOrigin::Valkey),
                ReplayMode::Lenient(JsonWriteOrigin::Unknown),
            ],
            redis if base.may_be_balas => vec![ReplayMode::Lenient(redis)],
            redis => vec![ReplayMode::Strict(redis)],
        }
    }

    fn writer_of_tail(&self, base: BaseOrigin) -> JsonWriteOrigin {
        match self.ends.last() {
            None => base.writer,
            Some(_) if self.is_last_unsigned || !base.needs_marks => JsonWriteOrigin::Balas,
            Some(_) if base.writer == JsonWriteOrigin::Balas && !self.is_any_signed => JsonWriteOrigin::Balas,
            Some(_) => JsonWriteOrigin::Unknown,
        }
    }
}
