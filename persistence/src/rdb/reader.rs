//! Reads an RDB file as a sequence of events.
//!
//! A *dialect* is the RDB format of a particular Redis or Valkey release.

use std::io::Read;

use keyspace::access;
use keyspace::evict::EvictionPolicy;
use keyspace::types::EncodingLimits;

use super::decode::{DecodedValue, Decoder, is_value_kind};
use super::dialect::{Dialect, RdbHeader, ServerFamily};
use super::error::{RdbError, UnsupportedData};
use super::format::{COMPRESSED_MAGIC, REDIS_MAGIC, VALKEY_MAGIC, module, opcode};
use super::input::ChecksumReader;
use super::source::DecompressingReader;
use super::supplement::{SUPPLEMENT, apply_field};
use super::types::hash::HashTemplateTable;

/// The first version whose files end with a checksum.
const FIRST_WITH_CHECKSUM: u32 = 5;
/// The number of slots in a cluster, and therefore the maximum number of ranges in a slot import record.
const SLOTS: u64 = 16384;

const EMBEDDED_COMMAND: UnsupportedData = UnsupportedData::Record(
    "the commands that a forkless full sync leaves in a dump. Let Valkey save it again",
);

/// Whether a file that begins with these bytes is an RDB file, of any version.
pub fn has_magic(head: &[u8]) -> bool {
    [REDIS_MAGIC, VALKEY_MAGIC, COMPRESSED_MAGIC].iter().any(|magic| head.starts_with(magic))
}

#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    /// The size limits that determine the in-memory encodings of the loaded values.
    pub limits: EncodingLimits,
    /// `rdbchecksum`: verify the checksum at the end of the file.
    pub verify_checksum: bool,
    /// Skip the values of unsupported types, as `redis-check-rdb` does, instead of returning an error.
    pub skip_unsupported: bool,
    /// `rdb-version-check relaxed`: accept a file with a newer RDB version, and fail only on an unknown record.
    pub any_version: bool,
}

impl Default for ReadOptions {
    fn default() -> Self {
        ReadOptions {
            limits: EncodingLimits::default(),
            verify_checksum: true,
            skip_unsupported: false,
            any_version: false,
        }
    }
}

#[derive(Debug)]
pub enum RdbReadEvent {
    Aux {
        name: Vec<u8>,
        value: Vec<u8>,
    },
    SelectDb(u64),
    /// A sizing hint for the selected database: roughly how many keys it has, and how many of them have an expire time.
    Resize {
        keys: u64,
        expires: u64,
    },
    Entry(LoadedEntry),
    /// A key that holds an empty collection and must not be loaded.
    EmptyKey {
        key: Vec<u8>,
        kind: u8,
    },
    /// The code of a function library.
    Function(Vec<u8>),
    /// A module's auxiliary (non-key) data, which is skipped.
    ModuleAux {
        name: String,
    },
    /// A Valkey atomic migration is importing these slot ranges. The file contains some of their keys.
    SlotImport {
        name: Vec<u8>,
        ranges: Vec<(u64, u64)>,
    },
    /// A key of a type that Balas does not support. Emitted only if `skip_unsupported` is set.
    UnsupportedKey {
        key: Vec<u8>,
        what: UnsupportedData,
        expire_at_ms: Option<i64>,
    },
    /// The end of the file. This is the last event.
    Eof(ChecksumStatus),
}

#[derive(Debug)]
pub struct LoadedEntry {
    pub key: Vec<u8>,
    pub value: DecodedValue,
    /// Milliseconds since the Unix epoch.
    pub expire_at_ms: Option<i64>,
    pub usage: AccessInfo,
}

/// A key's metadata for eviction. A file has the LRU or LFU data only if it was saved under such a policy.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct AccessInfo {
    /// The seconds since the last access.
    pub idle_s: Option<u64>,
    /// The LFU frequency counter.
    pub freq: Option<u8>,
    /// Whether BLESS protects the key.
    pub is_blessed: bool,
}

impl AccessInfo {
    /// Returns the LRU or LFU bits to store with the key. If the file has no data for this policy, the key is treated
    /// as new.
    #[inline]
    pub fn access(self, policy: EvictionPolicy, now_ms: i64) -> u32 {
        if policy.is_lfu() {
            return self.freq.map_or(access::lfu_new(now_ms), |freq| access::lfu_with(freq, now_ms));
        }
        access::lru_idle_for(self.idle_s.unwrap_or(0).try_into().unwrap_or(u32::MAX), now_ms)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChecksumStatus {
    Ok,
    /// The file was saved without a checksum.
    Disabled,
    /// The version has no checksum, the file is compressed, or `verify_checksum` is false.
    Unchecked,
}

/// The reader's current parsing step, which `redis-check-rdb` prints after an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadPhase {
    Start,
    ReadType,
    ReadExpire,
    ReadKey,
    ReadObjectValue,
    CheckSum,
    ReadLen,
    ReadAux,
    ReadModuleAux,
    ReadFunctions,
}

impl ReadPhase {
    pub const fn name(self) -> &'static str {
        match self {
            ReadPhase::Start => "start",
            ReadPhase::ReadType => "read-type",
            ReadPhase::ReadExpire => "read-expire",
            ReadPhase::ReadKey => "read-key",
            ReadPhase::ReadObjectValue => "read-object-value",
            ReadPhase::CheckSum => "check-sum",
            ReadPhase::ReadLen => "read-len",
            ReadPhase::ReadAux => "read-aux",
            ReadPhase::ReadModuleAux => "read-module-aux",
            ReadPhase::ReadFunctions => "read-functions",
        }
    }
}

/// Reads one RDB file. It may buffer bytes past the end of the RDB data, which [`Reader::into_parts`] returns.
pub struct Reader<'r> {
    /// The source is boxed to avoid monomorphizing every decoder for each reader type.
    pub(super) input: ChecksumReader<DecompressingReader<Box<dyn Read + 'r>>>,
    templates: HashTemplateTable,
    options: ReadOptions,
    version: u32,
    /// The oldest dialect that can read this RDB version.
    dialect: Dialect,
    /// The dialect of the server that wrote the file, from its `redis-ver` or `valkey-ver` AUX field.
    producer: Option<Dialect>,
    /// Whether the file has a Redis Enterprise opcode, which open-source Redis and Valkey reject.
    pub(crate) has_enterprise_opcode: bool,
    doing: ReadPhase,
    /// The key and the type of the value that is being read.
    key: Option<Vec<u8>>,
    kind: Option<u8>,
}

/// A key's attributes, which precede the key in the file.
#[derive(Default)]
pub(super) struct KeyAttributes {
    pub expire_at_ms: Option<i64>,
    pub usage: AccessInfo,
    /// The contents of the `balas-stream` AUX field: value state that the file's RDB version cannot represent.
    pub supplement: Option<Vec<u8>>,
}

/// Either the start of a key record, or a complete record of any other kind.
pub(super) enum RecordStart {
    /// The key and its value follow in the input.
    Key {
        kind: u8,
        attributes: KeyAttributes,
    },
    Other(RdbReadEvent),
}

impl<'r> Reader<'r> {
    pub fn new(inner: impl Read + 'r, options: ReadOptions) -> Self {
        let inner: Box<dyn Read> = Box::new(inner);
        let input = ChecksumReader::new(DecompressingReader::Plain(inner));
        Reader {
            input,
            templates: HashTemplateTable::default(),
            options,
            version: 0,
            dialect: Dialect::Redis70,
            producer: None,
            has_enterprise_opcode: false,
            doing: ReadPhase::Start,
            key: None,
            kind: None,
        }
    }

    /// Returns the version of the file, or 0 before the first event.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the oldest dialect that can read the file's RDB version.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Returns the dialect of the server that wrote the file, based on the events read so far.
    pub fn producer(&self) -> Dialect {
        let is_named = |dialect: &Dialect| *dialect != Dialect::Redis70;
        self.producer.or(Some(self.dialect).filter(is_named)).unwrap_or(Dialect::Redis72)
    }

    /// Returns the number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.input.inner().compressed_offset().unwrap_or(self.input.offset())
    }

    /// Returns whether the file uses whole-file compression. If so, error offsets refer to the decompressed data.
    pub(super) fn is_compressed(&self) -> bool {
        self.input.inner().compressed_offset().is_some()
    }

    pub(super) fn decoder(&mut self) -> Decoder<'_> {
        let Reader { input, options, templates, .. } = self;
        Decoder { input, limits: &options.limits, dialect: self.dialect, templates }
    }

    pub fn doing(&self) -> ReadPhase {
        self.doing
    }

    /// Returns the key whose value is being read.
    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    /// Returns the type of the value that is being read.
    pub fn kind(&self) -> Option<u8> {
        self.kind
    }

    /// Returns any bytes buffered past the end of the RDB data, and the underlying reader.
    pub fn into_parts(self) -> (Vec<u8>, impl Read) {
        let (mut unread, source) = self.input.into_parts();
        let rest = source.into_rest(&mut unread);
        (unread, rest)
    }

    /// Reads and checks the header. The first [`Reader::next`] does this if the caller has not.
    pub fn start(&mut self) -> Result<(), RdbError> {
        if self.version != 0 {
            return Ok(());
        }
        let mut header: RdbHeader = self.input.array()?;
        if header.starts_with(COMPRESSED_MAGIC) {
            let (unread, file) = self.input.restart();
            file.decompress([&header[..], &unread].concat())
                .map_err(|source| RdbError::Io { offset: 0, source })?;
            header = self.input.array()?;
        }
        let (digits, is_valkey) = match header.strip_prefix(VALKEY_MAGIC) {
            Some(digits) => (digits, true),
            None => (header.strip_prefix(REDIS_MAGIC).ok_or(RdbError::Signature)?, false),
        };
        let version = std::str::from_utf8(digits).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let fits = |dialect: &Dialect| version > 0 && dialect.header().starts_with(VALKEY_MAGIC) == is_valkey;
        let newest = Dialect::newest_of(if is_valkey { ServerFamily::Valkey } else { ServerFamily::Redis });
        let guess = (self.options.any_version && version > newest.version().into()).then_some(newest);
        self.dialect =
            Dialect::of_version(version).filter(fits).or(guess).ok_or(RdbError::Version(version))?;
        self.version = version;
        Ok(())
    }

    /// Returns the next event. Must not be called after an error or [`RdbReadEvent::Eof`].
    #[expect(clippy::should_implement_trait, reason = "an iterator would go on after the end")]
    pub fn next(&mut self) -> Result<RdbReadEvent, RdbError> {
        match self.head()? {
            RecordStart::Key { kind, attributes } => self.entry(kind, attributes),
            RecordStart::Other(event) => Ok(event),
        }
    }

    #[inline]
    pub(super) fn head(&mut self) -> Result<RecordStart, RdbError> {
        self.start()?;
        let mut attributes = KeyAttributes::default();
        loop {
            self.doing = ReadPhase::ReadType;
            let code = self.input.u8()?;
            if is_value_kind(code, self.dialect) {
                return Ok(RecordStart::Key { kind: code, attributes });
            }
            match code {
                opcode::EXPIRETIME | opcode::EXPIRETIME_MS | opcode::FREQ | opcode::IDLE => {
                    self.attribute(code, &mut attributes)?;
                }
                // Balas also writes it beside data that needs Valkey's newest dialect.
                opcode::NO_EVICT if matches!(self.dialect, Dialect::Redis812 | Dialect::Valkey92) => {
                    attributes.usage.is_blessed = true
                }
                opcode::RAM_LRU | opcode::SLOT_NUMBER => {
                    self.has_enterprise_opcode = true;
                    self.input.len()?;
                }
                opcode::SLOT_INFO => {
                    for _ in 0..3 {
                        self.input.len()?;
                    }
                }
                opcode::HASH_TEMPLATE if self.dialect == Dialect::Redis812 => {
                    self.templates.read(&mut self.input)?
                }
                _ => match self.record(code)? {
                    RdbReadEvent::Aux { name, value } if name == SUPPLEMENT => {
                        attributes.supplement = Some(value)
                    }
                    event => return Ok(RecordStart::Other(event)),
                },
            }
        }
    }

    fn attribute(&mut self, code: u8, attributes: &mut KeyAttributes) -> Result<(), RdbError> {
        match code {
            opcode::EXPIRETIME => {
                self.doing = ReadPhase::ReadExpire;
                let at_s = i32::from_le_bytes(self.input.array()?);
                attributes.expire_at_ms = Some(i64::from(at_s) * 1000);
            }
            opcode::EXPIRETIME_MS => {
                self.doing = ReadPhase::ReadExpire;
                attributes.expire_at_ms = Some(self.input.milliseconds()?);
            }
            opcode::FREQ => attributes.usage.freq = Some(self.input.u8()?),
            _ => attributes.usage.idle_s = Some(self.input.len()?),
        }
        // In Redis, the expire time -1 means that the key does not expire.
        attributes.expire_at_ms = attributes.expire_at_ms.filter(|&at_ms| at_ms != -1);
        Ok(())
    }

    /// Reads a record that is not a key.
    fn record(&mut self, code: u8) -> Result<RdbReadEvent, RdbError> {
        match code {
            opcode::EOF => self.end().map(RdbReadEvent::Eof),
            opcode::SELECTDB => {
                self.doing = ReadPhase::ReadLen;
                self.input.len().map(RdbReadEvent::SelectDb)
            }
            opcode::RESIZEDB => {
                self.doing = ReadPhase::ReadLen;
                Ok(RdbReadEvent::Resize { keys: self.input.len()?, expires: self.input.len()? })
            }
            opcode::AUX => {
                self.doing = ReadPhase::ReadAux;
                let (name, value) = (self.input.string()?, self.input.string()?);
                self.producer = Dialect::of_producer(&name, &value).or(self.producer);
                Ok(RdbReadEvent::Aux { name, value })
            }
            opcode::FUNCTION2 => {
                self.doing = ReadPhase::ReadFunctions;
                self.input.string().map(RdbReadEvent::Function)
            }
            opcode::SLOT_IMPORT if self.dialect.reads(Dialect::Valkey9) => self.slot_import(),
            opcode::COMMAND if self.dialect == Dialect::Valkey92 => Err(self.unsupported(EMBEDDED_COMMAND)),
            opcode::MODULE_AUX => self.module_aux(),
            opcode::FUNCTION_PRE_GA => Err(self.unsupported(UnsupportedData::FunctionPreRelease)),
            kind => Err(RdbError::UnknownType { offset: self.input.offset(), kind }),
        }
    }

    fn entry(&mut self, kind: u8, attributes: KeyAttributes) -> Result<RdbReadEvent, RdbError> {
        let KeyAttributes { expire_at_ms, usage, supplement } = attributes;
        self.kind = Some(kind);
        self.doing = ReadPhase::ReadKey;
        let key = self.input.string()?;
        self.doing = ReadPhase::ReadObjectValue;
        self.key = Some(key);
        let mut value = match self.decoder().value(kind) {
            Err(RdbError::Unsupported { what, .. }) => {
                if !(self.options.skip_unsupported && self.decoder().skip_value(kind)?) {
                    return Err(self.unsupported(what));
                }
                Err(what)
            }
            decoded => Ok(decoded?),
        };
        if let (Some(field), Some(key), Ok(Some(value))) = (supplement, &self.key, &mut value)
            && !apply_field(&field, key, value, &self.options.limits)
        {
            return Err(self.input.corrupt("Invalid AUX field balas-stream"));
        }
        self.kind = None;
        let key = self.key.take().unwrap_or_default();
        Ok(match value {
            Ok(Some(value)) => RdbReadEvent::Entry(LoadedEntry { key, value, expire_at_ms, usage }),
            Ok(None) => RdbReadEvent::EmptyKey { key, kind },
            Err(what) => RdbReadEvent::UnsupportedKey { key, what, expire_at_ms },
        })
    }

    fn slot_import(&mut self) -> Result<RdbReadEvent, RdbError> {
        let (name, count) = (self.input.string()?, self.input.len()?);
        if count > SLOTS {
            return Err(self.input.corrupt("Too many ranges of imported slots"));
        }
        let ranges = (0..count).map(|_| Ok((self.input.len()?, self.input.len()?)));
        Ok(RdbReadEvent::SlotImport { name, ranges: ranges.collect::<Result<_, RdbError>>()? })
    }

    fn module_aux(&mut self) -> Result<RdbReadEvent, RdbError> {
        self.doing = ReadPhase::ReadModuleAux;
        let name = module::name(self.input.len()?);
        let (when_opcode, _when) = (self.input.len()?, self.input.len()?);
        if when_opcode != module::UINT {
            return Err(self.input.corrupt("bad when_opcode"));
        }
        self.decoder().skip_module_value()?;
        Ok(RdbReadEvent::ModuleAux { name })
    }

    fn end(&mut self) -> Result<ChecksumStatus, RdbError> {
        if self.version < FIRST_WITH_CHECKSUM {
            return Ok(ChecksumStatus::Unchecked);
        }
        self.doing = ReadPhase::CheckSum;
        if self.is_compressed() {
            // The compressed frame has its own checksum, so the eight RDB checksum bytes are unused. Try to read nine
            // bytes, to verify that the frame ends after them.
            return match self.input.array::<9>() {
                Err(RdbError::Eof { .. }) => Ok(ChecksumStatus::Unchecked),
                Err(error) => Err(error),
                Ok(_) => Err(self.input.corrupt("More data follows in the compressed frame")),
            };
        }
        let expected = self.input.checksum();
        let found = u64::from_le_bytes(self.input.array()?);
        match found {
            _ if !self.options.verify_checksum => Ok(ChecksumStatus::Unchecked),
            0 => Ok(ChecksumStatus::Disabled),
            _ if found == expected => Ok(ChecksumStatus::Ok),
            _ => Err(RdbError::Checksum { expected, found }),
        }
    }

    fn unsupported(&self, what: UnsupportedData) -> RdbError {
        RdbError::Unsupported { offset: self.input.offset(), key: self.key.clone(), what }
    }
}
