//! Decodes a value from an RDB file by dispatching to the [codec](super::types) for its type.

use keyspace::entry::INLINE_MAX;
use keyspace::listpack::Listpack;
use keyspace::object::TypedValue;
use keyspace::types::EncodingLimits;
use keyspace::{Entry, NewValue, Object, Type, with_type, with_value};

use super::dialect::Dialect;
use super::error::{RdbError, UnsupportedData};
use super::format::{kind, module};
use super::input::DynReader;
use super::types::ValueCodec;
use super::types::hash::HashTemplateTable;
use super::ziplist;

/// A decoded value.
#[derive(Clone, Debug)]
pub enum DecodedValue {
    Int(i64),
    Str(Vec<u8>),
    Object(Object),
}

impl DecodedValue {
    /// Creates an entry. `expire_at_ms` is in milliseconds since the Unix epoch.
    pub fn into_entry(self, key: &[u8], expire_at_ms: Option<i64>) -> Entry {
        match self {
            DecodedValue::Int(value) => Entry::new(key, NewValue::Int(value), expire_at_ms),
            DecodedValue::Str(text) if text.len() <= INLINE_MAX => {
                Entry::new(key, NewValue::Str(&text), expire_at_ms)
            }
            DecodedValue::Str(text) => {
                DecodedValue::Object(Object::string(text)).into_entry(key, expire_at_ms)
            }
            DecodedValue::Object(object) => Entry::new(key, NewValue::Object(object), expire_at_ms),
        }
    }

    /// Removes state that has expired since the value was saved, such as a stream's deduplication (IDMP) records.
    #[inline]
    pub fn drop_expired_state(&mut self, now_ms: i64) {
        if let DecodedValue::Object(object) = self {
            with_value!(object, value => value.drop_expired_state(now_ms));
        }
    }

    pub(super) fn of(value: impl TypedValue) -> Self {
        DecodedValue::Object(value.into_object())
    }
}

/// Identifies a value's type and encoding in an RDB file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RdbType {
    /// The type byte.
    pub kind: u8,
    /// For a module value, the ID that encodes the type's [name](module::name) and version.
    pub module_id: Option<u64>,
}

impl RdbType {
    /// Returns the value type whose codec decodes this RDB type.
    #[inline]
    pub(super) fn value_type(self, dialect: Dialect) -> Option<Type> {
        if (self.kind, dialect) == (kind::PATH_HASH, Dialect::Valkey92) {
            return Some(Type::PathHash);
        }
        Type::ALL.iter().copied().find(|of| with_type!(of, T => T::decodes(self)))
    }

    /// Describes an RDB type that Balas cannot decode. Returns `None` if no known server writes it.
    pub(super) fn unsupported(self) -> Option<UnsupportedData> {
        match (self.kind, self.module_id.map(module::name)) {
            (_, Some(name)) => Some(UnsupportedData::Module(name)),
            (kind::MODULE_PRE_GA, _) => Some(UnsupportedData::ModulePreRelease),
            (kind::GCRA, _) => Some(UnsupportedData::Type("gcra")),
            _ => None,
        }
    }
}

/// Whether `kind` is a valid value type byte in the given RDB dialect. Returns false for opcodes.
pub(super) fn is_value_kind(kind: u8, dialect: Dialect) -> bool {
    let last = match dialect {
        Dialect::Redis88 => kind::ARRAY,
        Dialect::Redis812 => kind::GCRA,
        Dialect::Valkey9 | Dialect::Valkey90 => kind::HASH_2,
        // See `Dialect::FOR_MIXED_DATA`.
        Dialect::Valkey92 if matches!(kind, kind::ARRAY | kind::SET_METADATA) => kind,
        Dialect::Valkey92 => kind::PATH_HASH,
        _ => kind::HASH_LISTPACK_EX,
    };
    kind <= last && kind != 8
}

/// Decodes the values of one file.
pub(crate) struct Decoder<'a> {
    pub input: &'a mut DynReader<'a>,
    pub limits: &'a EncodingLimits,
    pub dialect: Dialect,
    pub templates: &'a HashTemplateTable,
}

impl Decoder<'_> {
    /// Decodes a value of the type `kind`. Returns `None` for an empty collection, which old versions of Redis could
    /// save because of a bug.
    pub(crate) fn value(&mut self, kind: u8) -> Result<Option<DecodedValue>, RdbError> {
        let module_id = if kind == kind::MODULE_2 { Some(self.input.len()?) } else { None };
        let form = RdbType { kind, module_id };
        if let Some(of) = form.value_type(self.dialect) {
            return with_type!(of, T => T::decode(self, form));
        }
        let Some(what) = form.unsupported() else { return self.corrupt("Unknown RDB encoding type") };
        Err(RdbError::Unsupported { offset: self.input.offset(), key: None, what })
    }

    pub(super) fn corrupt<T>(&self, what: &'static str) -> Result<T, RdbError> {
        Err(self.input.corrupt(what))
    }

    /// Decodes a listpack, which is stored as a string.
    pub(super) fn listpack(&mut self, what: &'static str) -> Result<Listpack, RdbError> {
        let bytes = self.input.string()?;
        Listpack::from_bytes(bytes).or_else(|_| self.corrupt(what))
    }

    pub(super) fn ziplist(&mut self, what: &'static str) -> Result<Listpack, RdbError> {
        let bytes = self.input.string()?;
        ziplist::to_listpack(&bytes).map_or_else(|| self.corrupt(what), Ok)
    }
}
