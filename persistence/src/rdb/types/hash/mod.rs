//! Hashes. Redis and Valkey use different encodings for hashes with expiring fields.

mod decode;
mod template;

pub(super) use decode::decode_fields;
pub(crate) use template::{HashTemplateTable, TEMPLATE_KINDS};

use super::prelude::*;
use super::timed::{self, EXPIRY_LIMIT_MS};
use crate::aof::commands::batches;
use crate::rdb::encode::put_len;
use keyspace::types::ExpiringFields;
use keyspace::types::hash::{HashEncodingView, HashField, HashValue};
use keyspace::{Keyspace, Type};

pub const FIELD_EXPIRY: DialectFeature = DialectFeature {
    of: Some(Type::Hash),
    capability: None,
    what: "fields that expire",
    dialects: &[Dialect::Redis74, Dialect::Valkey9],
    is_essential: true,
    first_key: Keyspace::first_timed_hash,
};

impl ValueCodec for HashValue {
    const FEATURES: &'static [DialectFeature] = &[FIELD_EXPIRY];

    fn feature(&self) -> Option<&'static DialectFeature> {
        self.expires().then_some(&FIELD_EXPIRY)
    }

    fn kind(&self, dialect: Dialect) -> u8 {
        match self.encoding() {
            HashEncodingView::Listpack(fields) if !fields.has_ambiguous_element() => kind::HASH_LISTPACK,
            HashEncodingView::Listpack(_) | HashEncodingView::Table => kind::HASH,
            HashEncodingView::Timed { .. } if dialect.reads(Dialect::Valkey9) => kind::HASH_2,
            HashEncodingView::Timed { .. } => kind::HASH_METADATA,
        }
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        match self.encoding() {
            HashEncodingView::Listpack(fields) if !fields.has_ambiguous_element() => {
                encoder.pack(out, &fields.to_listpack())
            }
            HashEncodingView::Listpack(_) | HashEncodingView::Table => encode_fields(encoder, out, self),
            HashEncodingView::Timed { .. } if encoder.options().dialect.reads(Dialect::Valkey9) => {
                timed_hash_of_valkey(encoder, out, self)
            }
            HashEncodingView::Timed { .. } => timed::encode(out, self, |out, field| {
                encoder.element(out, field.name);
                encoder.element(out, field.value);
            }),
        }
    }

    fn decodes(form: RdbType) -> bool {
        matches!(
            form.kind,
            kind::HASH
                | kind::HASH_ZIPMAP
                | kind::HASH_ZIPLIST
                | kind::HASH_LISTPACK
                | kind::HASH_METADATA_PRE_GA..=kind::HASH_LISTPACK_EX
        ) || TEMPLATE_KINDS.contains(&form.kind)
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        Ok(decode::hash(decoder, form.kind)?.map(DecodedValue::of))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        batches(out, b"HSET", key, self.iter().map(|(field, value)| [field.to_vec(), value.to_vec()]));
        timed::rebuild(out, [b"HPEXPIREAT", key, b"FIELDS"], self.timed_fields());
    }
}

/// Returns the DUMP payload of a hash without the expire times of its fields, so that every server can restore it.
pub fn dump_fields(hash: &HashValue, compress: bool) -> Vec<u8> {
    timed::plain_payload(kind::HASH, compress, |encoder, out| encode_fields(encoder, out, hash))
}

/// Appends the fields and values of a hash, without expire times.
pub(super) fn encode_fields(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, hash: &HashValue) {
    put_len(out, hash.len() as u64);
    for (field, value) in hash.iter() {
        encoder.element(out, field);
        encoder.element(out, value);
        out.flush_if_full();
    }
}

/// Appends a hash in which each value is followed by its expire time, or by -1 if the field does not expire.
fn timed_hash_of_valkey(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, hash: &HashValue) {
    put_len(out, hash.len() as u64);
    for HashField { name: field, value, expires_at_ms: at_ms } in hash.fields() {
        encoder.element(out, field);
        encoder.element(out, value);
        out.extend_from_slice(&at_ms.unwrap_or(-1).to_le_bytes());
        out.flush_if_full();
    }
}
