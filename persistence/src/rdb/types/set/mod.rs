//! Sets. Only Redis 8.12 has an encoding for sets with expiring members.

use super::prelude::*;
use super::timed::{self, EXPIRY_LIMIT_MS};
use crate::aof::commands::batches;
use crate::rdb::encode::put_len;
use keyspace::intset::Intset;
use keyspace::types::ExpiringFields;
use keyspace::types::set::{SetEncodingView, SetValue};
use keyspace::{Keyspace, Type};

pub const MEMBER_EXPIRY: DialectFeature = DialectFeature {
    of: Some(Type::Set),
    capability: None,
    what: "members that expire",
    dialects: &[Dialect::Redis812],
    is_essential: true,
    first_key: Keyspace::first_timed_set,
};

const SET_LISTPACK: &str = "Set listpack integrity check failed.";

impl ValueCodec for SetValue {
    const FEATURES: &'static [DialectFeature] = &[MEMBER_EXPIRY];

    fn feature(&self) -> Option<&'static DialectFeature> {
        self.timed_fields().map(|_| &MEMBER_EXPIRY)
    }

    fn kind(&self, dialect: Dialect) -> u8 {
        match self.encoding() {
            _ if self.timed_fields().is_some() => kind::SET_METADATA,
            SetEncodingView::Intset(_) => kind::SET_INTSET,
            SetEncodingView::Listpack(members)
                if has_listpacks(dialect) && !members.has_ambiguous_element() =>
            {
                kind::SET_LISTPACK
            }
            SetEncodingView::Listpack(_) | SetEncodingView::Table => kind::SET,
        }
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        if let Some(fields) = self.timed_fields() {
            return timed::encode(out, fields, |out, field| encoder.element(out, field.name));
        }
        match self.encoding() {
            SetEncodingView::Intset(ints) => encoder.blob(out, ints.as_bytes()),
            SetEncodingView::Listpack(members)
                if has_listpacks(encoder.options().dialect) && !members.has_ambiguous_element() =>
            {
                encoder.pack(out, &members.to_listpack())
            }
            SetEncodingView::Listpack(_) | SetEncodingView::Table => append_members(encoder, out, self),
        }
    }

    fn decodes(form: RdbType) -> bool {
        matches!(
            form.kind,
            kind::SET | kind::SET_INTSET | kind::SET_LISTPACK | kind::SET_LISTPACK_EX | kind::SET_METADATA
        )
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let set = match form.kind {
            kind::SET_INTSET => Some(intset(decoder)?),
            kind::SET_LISTPACK => set_of_listpack(decoder)?,
            kind::SET_LISTPACK_EX => timed_listpack(decoder)?,
            kind::SET_METADATA => timed_members(decoder)?,
            _ => members(decoder)?,
        };
        Ok(set.map(DecodedValue::of))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        batches(out, b"SADD", key, self.iter().map(|member| [member.to_vec()]));
        timed::rebuild(out, [b"SPEXPIREAT", key, b"MEMBERS"], self.timed_fields());
    }
}

/// Returns the DUMP payload of a set without the expire times of its members, so that every server can restore it.
pub fn dump_members(set: &SetValue, compress: bool) -> Vec<u8> {
    timed::plain_payload(kind::SET, compress, |encoder, out| append_members(encoder, out, set))
}

fn append_members(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, set: &SetValue) {
    put_len(out, set.len() as u64);
    for member in set.iter() {
        encoder.element(out, member);
        out.flush_if_full();
    }
}

/// Whether small sets of strings are written as listpacks.
fn has_listpacks(dialect: Dialect) -> bool {
    dialect.reads(Dialect::Redis72)
}

fn members(decoder: &mut Decoder<'_>) -> Result<Option<SetValue>, RdbError> {
    let count = decoder.input.len()?;
    let mut set = SetValue::for_loading(usize::try_from(count).unwrap_or(usize::MAX), decoder.limits);
    for _ in 0..count {
        let member = decoder.input.string()?;
        if !set.insert(&member, decoder.limits) {
            return decoder.corrupt("Duplicate set members detected");
        }
    }
    Ok((count > 0).then_some(set))
}

fn intset(decoder: &mut Decoder<'_>) -> Result<SetValue, RdbError> {
    let bytes = decoder.input.string()?;
    match Intset::from_bytes(bytes) {
        Ok(ints) => Ok(SetValue::from_intset(ints, decoder.limits)),
        Err(_) => decoder.corrupt("Intset integrity check failed."),
    }
}

fn set_of_listpack(decoder: &mut Decoder<'_>) -> Result<Option<SetValue>, RdbError> {
    let pack = decoder.listpack(SET_LISTPACK)?;
    if pack.is_empty() {
        return Ok(None);
    }
    SetValue::from_listpack(pack, decoder.limits).map(Some).or_else(|_| decoder.corrupt(SET_LISTPACK))
}

/// Decodes a set with expiring members, in the format written by [`timed::encode`].
fn timed_members(decoder: &mut Decoder<'_>) -> Result<Option<SetValue>, RdbError> {
    let base = u64::from_le_bytes(decoder.input.array()?).checked_sub(1);
    let mut set = SetValue::new();
    for _ in 0..decoder.input.len()? {
        let (distance, member) = (decoder.input.len()?, decoder.input.string()?);
        let at_ms = if distance == 0 { Some(0) } else { base.and_then(|base| base.checked_add(distance)) };
        timed_member(decoder, &mut set, &member, at_ms)?;
    }
    Ok((!set.is_empty()).then_some(set))
}

/// Decodes the earliest expiry, followed by a listpack of (member, expiry) pairs.
fn timed_listpack(decoder: &mut Decoder<'_>) -> Result<Option<SetValue>, RdbError> {
    decoder.input.milliseconds()?;
    let pack = decoder.listpack(SET_LISTPACK)?;
    let mut set = SetValue::new();
    let mut elements = pack.iter();
    while let Some(member) = elements.next() {
        let at_ms = elements.next().and_then(|time| time.as_i64()?.try_into().ok());
        timed_member(decoder, &mut set, &member.to_text(), at_ms)?;
    }
    Ok((!set.is_empty()).then_some(set))
}

/// Adds a member and its expire time to `set`. `at_ms` is 0 if the member does not expire, and `None` if the stored
/// time is invalid.
fn timed_member(
    decoder: &Decoder<'_>,
    set: &mut SetValue,
    member: &[u8],
    at_ms: Option<u64>,
) -> Result<(), RdbError> {
    let Some(at_ms @ ..EXPIRY_LIMIT_MS) = at_ms else {
        return decoder.corrupt("Set member with an invalid expiry time");
    };
    if !set.insert(member, decoder.limits) {
        return decoder.corrupt("Duplicate set members detected");
    }
    set.set_expiry(member, (at_ms > 0).then_some(at_ms as i64), decoder.limits);
    Ok(())
}
