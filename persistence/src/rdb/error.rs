//! The errors of the RDB reader.

use protocol::DataType;
use std::{fmt, io};

/// An error while reading RDB data. Each `offset` is a position in the file.
#[derive(Debug)]
pub enum RdbError {
    /// The file ends inside an item that begins at `offset`.
    Eof {
        offset: u64,
    },
    Io {
        offset: u64,
        source: io::Error,
    },
    /// The file does not begin with `REDIS` or `VALKEY`.
    Signature,
    /// The version is invalid or too new.
    Version(u32),
    Corrupt {
        offset: u64,
        what: &'static str,
    },
    /// Like `Corrupt`, if the value of a key is invalid. Only [`load`](super::load()) returns this.
    CorruptValue {
        offset: u64,
        key: Vec<u8>,
        what: &'static str,
    },
    /// The byte is neither a type nor an opcode.
    UnknownType {
        offset: u64,
        kind: u8,
    },
    Checksum {
        expected: u64,
        found: u64,
    },
    Unsupported {
        offset: u64,
        /// The key whose value is unsupported. `None` for DUMP payloads and for records that are not keys.
        key: Option<Vec<u8>>,
        what: UnsupportedData,
    },
}

/// Valid data that this server does not support.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UnsupportedData {
    /// Another built-in Redis or Valkey type.
    Type(&'static str),
    /// A Roaring bitmap that exceeds the maximum string length.
    LongBitmap,
    /// A record other than a key. The text describes the record and how to avoid it.
    Record(&'static str),
    /// A value of the named module type.
    Module(String),
    /// A module value in the format used by Redis 4.0 release candidates.
    ModulePreRelease,
    /// A function in the format used by Redis 7.0 release candidates.
    FunctionPreRelease,
}

impl fmt::Display for UnsupportedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnsupportedData::Type(name) => write!(f, "Balas does not support the type '{name}'"),
            UnsupportedData::LongBitmap => {
                f.write_str("Balas does not support the type 'bitmap' beyond 512 MB")
            }
            UnsupportedData::Record(what) => write!(f, "Balas does not support {what}"),
            UnsupportedData::Module(name) => match DataType::named(name) {
                Some(known) => {
                    let which = if known.is_supported() { "this version of the" } else { "the" };
                    write!(f, "Balas does not support {which} type '{name}' ({})", known.info().title)
                }
                None => write!(
                    f,
                    "The RDB file contains module data I can't load: no matching module type '{name}'"
                ),
            },
            UnsupportedData::ModulePreRelease => f.write_str("Pre-release module format not supported"),
            UnsupportedData::FunctionPreRelease => f.write_str("Pre-release function format not supported."),
        }
    }
}

impl UnsupportedData {
    /// Returns the unsupported Redis 8 or Valkey type that an unknown command belongs to, if any.
    pub fn of_command(name: &[u8]) -> Option<UnsupportedData> {
        DataType::missing_with(name).map(|of| UnsupportedData::Module(of.info().name.to_owned()))
    }

    /// Returns whether the data has a known Redis 8 or Valkey type.
    pub fn is_known_type(&self) -> bool {
        match self {
            UnsupportedData::Module(name) => DataType::named(name).is_some(),
            _ => self.type_name().is_some(),
        }
    }

    /// Returns the name of the type, if the data is the value of a key.
    pub fn type_name(&self) -> Option<&str> {
        match self {
            UnsupportedData::Type(name) => Some(name),
            UnsupportedData::LongBitmap => Some("bitmap beyond 512 MB"),
            UnsupportedData::Module(name) => Some(name),
            _ => None,
        }
    }
}

impl RdbError {
    /// For an `Eof` error, sets the offset to the start of the incomplete item.
    pub(super) fn with_eof_offset(self, offset: u64) -> Self {
        match self {
            RdbError::Eof { .. } => RdbError::Eof { offset },
            other => other,
        }
    }

    /// Returns the position of the error in the file, or 0 if the error is about the whole file.
    pub fn offset(&self) -> u64 {
        match self {
            RdbError::Eof { offset }
            | RdbError::Io { offset, .. }
            | RdbError::Corrupt { offset, .. }
            | RdbError::CorruptValue { offset, .. }
            | RdbError::UnknownType { offset, .. }
            | RdbError::Unsupported { offset, .. } => *offset,
            RdbError::Signature | RdbError::Version(_) | RdbError::Checksum { .. } => 0,
        }
    }
}

impl fmt::Display for RdbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RdbError::Eof { offset } => write!(f, "unexpected end of RDB file at offset {offset}"),
            RdbError::Io { offset, source } => write!(f, "cannot read RDB file at offset {offset}: {source}"),
            RdbError::Signature => f.write_str("Wrong signature trying to load DB from file"),
            RdbError::Version(version) => write!(f, "Can't handle RDB format version {version}"),
            RdbError::Corrupt { offset, what } => write!(f, "corrupt RDB file at offset {offset}: {what}"),
            RdbError::CorruptValue { offset, key, what } => {
                write!(f, "corrupt RDB file at offset {offset}: {what} (key '{}')", key.escape_ascii())
            }
            RdbError::UnknownType { offset, kind } => {
                write!(f, "Invalid object type: {kind} at offset {offset}")
            }
            RdbError::Checksum { expected, found } => {
                write!(f, "RDB CRC error: wrong RDB checksum expected: ({expected:x}) but got ({found:x})")
            }
            RdbError::Unsupported { offset, key: None, what } => {
                write!(f, "RDB file at offset {offset}: {what}")
            }
            RdbError::Unsupported { offset, key: Some(key), what } => {
                write!(f, "RDB file at offset {offset}, key '{}': {what}", key.escape_ascii())
            }
        }
    }
}

impl std::error::Error for RdbError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            RdbError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}
