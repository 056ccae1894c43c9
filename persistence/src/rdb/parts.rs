//! Parses DUMP payloads, and decodes large values incrementally, for tools that must not hold them in memory.

use std::io::{self, Read};

use super::decode::{DecodedValue, Decoder, RdbType, is_value_kind};
use super::dialect::{Dialect, ServerFamily};
use super::dump::check_footer;
use super::encode::put_len;
use super::error::RdbError;
use super::format::{FOOTER_BYTES, kind, opcode};
use super::input::{ChecksumReader, DynReader};
use super::raw::RawEncoding;
use super::supplement::{self, SUPPLEMENT};
use super::types::hash::HashTemplateTable;
use super::walk::{ValueLayout, ValueWalker};
use keyspace::Type;
use keyspace::types::EncodingLimits;

/// Maximum size of the type byte plus a module ID.
const HEAD_BYTES: u64 = 10;
const BAD_FOOTER: RdbError =
    RdbError::Corrupt { offset: 0, what: "The DUMP payload has an unknown version or a wrong checksum" };

pub enum ValuePart<'p> {
    /// The next bytes of a string.
    Text(&'p [u8]),
    /// A whole value.
    Whole(DecodedValue),
    /// The next elements of a collection, as a value of the same type.
    Elements(DecodedValue),
    /// A stream's metadata and groups. Its entries were delivered in earlier parts.
    StreamState(DecodedValue),
}

/// A DUMP payload with a verified footer.
pub struct DumpPayload<'p> {
    pub form: RawEncoding,
    pub value: &'p [u8],
    /// Extra value state that only Balas reads (see [supplement]). Empty if there is none.
    pub supplement: &'p [u8],
}

impl<'p> DumpPayload<'p> {
    pub fn parse(payload: &'p [u8]) -> Result<DumpPayload<'p>, RdbError> {
        let (body, dialect) = check_footer(payload).ok_or(BAD_FOOTER)?;
        let form = RawEncoding::of_head(body, dialect)?;
        let mut value = &body[1..];
        let mut supplement = &[][..];
        if form.value_type().is_some() && memchr::memmem::find(value, SUPPLEMENT).is_some() {
            let mut input = ChecksumReader::with_buffer(value, value.len());
            ValueWalker::new(&mut input, &mut Vec::new(), 0).value(form.form.kind, dialect)?;
            (value, supplement) = value.split_at(input.offset() as usize);
        }
        Ok(DumpPayload { form, value, supplement: supplement.strip_prefix(SUPPLEMENT).unwrap_or_default() })
    }

    /// Streams a payload of `len` bytes, passing its encoding and a reader for its value to `take`. Does not verify the
    /// checksum.
    pub fn read(
        payload: &mut dyn Read,
        len: u64,
        take: &mut dyn FnMut(RawEncoding, &mut dyn Read) -> Result<(), RdbError>,
    ) -> Result<(), RdbError> {
        let failed = |source| RdbError::Io { offset: 0, source };
        let mut body = payload.take(len.saturating_sub(FOOTER_BYTES as u64));
        let mut head = Vec::new();
        (&mut body).take(HEAD_BYTES).read_to_end(&mut head).map_err(failed)?;
        // The RDB version is in the footer, which has not been read yet, so infer Redis or Valkey from the type byte.
        // The two forks disagree on only two type numbers, and Redis used those only in release candidates.
        let is_of_valkey = matches!(head.first(), Some(&(kind::HASH_2 | kind::PATH_HASH)));
        let form = RawEncoding::of_head(
            &head,
            Dialect::newest_of(if is_of_valkey { ServerFamily::Valkey } else { ServerFamily::Redis }),
        )?;
        take(form, &mut head[1..].chain(&mut body))?;
        let mut footer = [0; FOOTER_BYTES];
        io::copy(&mut body, &mut io::sink()).and_then(|_| payload.read_exact(&mut footer)).map_err(failed)?;
        let dialect = Dialect::of_version(u16::from_le_bytes([footer[0], footer[1]]).into());
        let fits = |dialect: &Dialect| !is_of_valkey || dialect.reads(Dialect::Valkey9);
        dialect.filter(fits).map(drop).ok_or(BAD_FOOTER)
    }

    /// Appends the start of an RDB key record: the supplement, expire time and flag of BLESS (if any), the type byte and
    /// the key. The caller appends the value.
    pub fn append_key(&self, out: &mut Vec<u8>, key: &[u8], expire_at_ms: Option<i64>, is_blessed: bool) {
        let put_string = |out: &mut Vec<u8>, text: &[u8]| {
            put_len(out, text.len() as u64);
            out.extend_from_slice(text);
        };
        if !self.supplement.is_empty() {
            let mut field = Vec::new();
            put_string(&mut field, key);
            field.extend_from_slice(self.supplement);
            out.push(opcode::AUX);
            put_string(out, SUPPLEMENT);
            put_string(out, &field);
        }
        if let Some(at_ms) = expire_at_ms {
            out.push(opcode::EXPIRETIME_MS);
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
        out.extend(is_blessed.then_some(opcode::NO_EVICT));
        out.push(self.form.form.kind);
        put_string(out, key);
    }

    /// Checks that `self.value` holds exactly one encoded value, with no trailing bytes, so that it can be embedded in
    /// an RDB file.
    pub fn check_length(&self) -> Result<(), RdbError> {
        let mut input = ChecksumReader::with_buffer(self.value, self.value.len());
        let kind = self.form.form.kind;
        if super::types::hash::TEMPLATE_KINDS.contains(&kind) {
            self.form.decode_from(&mut input)?;
        } else {
            ValueWalker::new(&mut input, &mut Vec::new(), 0).value(kind, self.form.dialect)?;
        }
        if input.offset() == self.value.len() as u64 {
            Ok(())
        } else {
            Err(input.corrupt("More data follows the value"))
        }
    }
}

/// Returns the supplement that follows a value in `input`, or `otherwise` if there is none.
fn supplement_after(input: ChecksumReader<impl Read>, otherwise: &[u8]) -> Result<Vec<u8>, RdbError> {
    let offset = input.offset();
    let (mut rest, mut unread) = input.into_parts();
    unread.read_to_end(&mut rest).map_err(|source| RdbError::Io { offset, source })?;
    Ok(rest.strip_prefix(SUPPLEMENT).unwrap_or(otherwise).to_vec())
}

impl RawEncoding {
    /// Determines the encoding from the start of a payload: the type byte and, for a module value, the module ID.
    fn of_head(head: &[u8], dialect: Dialect) -> Result<RawEncoding, RdbError> {
        let (&kind, rest) = head.split_first().ok_or(RdbError::Eof { offset: 0 })?;
        if !is_value_kind(kind, dialect) {
            return Err(RdbError::UnknownType { offset: 0, kind });
        }
        let module_id =
            (kind == kind::MODULE_2).then(|| ChecksumReader::with_buffer(rest, 0).len()).transpose()?;
        Ok(RawEncoding { form: RdbType { kind, module_id }, dialect })
    }

    /// Returns the name of the value's type if Balas does not support that type.
    pub fn unsupported_type(self) -> Option<String> {
        let what = self.form.unsupported().filter(|_| !self.is_supported())?;
        Some(what.type_name().unwrap_or("module").to_owned())
    }

    /// Returns the bytes of a short string that is neither compressed nor integer-encoded.
    pub fn plain_string(self, value: &[u8]) -> Option<&[u8]> {
        let (len, text) = match value {
            _ if self.form.kind != kind::STRING => return None,
            [len @ ..0x40, text @ ..] => (usize::from(*len), text),
            [high @ ..0x80, low, text @ ..] => (usize::from(high & 0x3F) << 8 | usize::from(*low), text),
            _ => return None,
        };
        (text.len() == len).then_some(text)
    }

    pub(super) fn decode_from(self, input: &mut DynReader<'_>) -> Result<Option<DecodedValue>, RdbError> {
        let (limits, templates) = (&EncodingLimits::default(), &HashTemplateTable::default());
        Decoder { input, limits, dialect: self.dialect, templates }.value(self.form.kind)
    }

    /// Decodes a value incrementally, as far as its encoding allows, and passes each part to `take`. Its
    /// supplement (extra state that only Balas reads) is read from the bytes after the value if it is there, as in a
    /// DUMP payload, and from `supplement` otherwise.
    ///
    /// Requires: the encoding [is supported](RawEncoding::is_supported).
    pub fn read_parts(
        self,
        value: &mut dyn Read,
        supplement: &[u8],
        take: &mut dyn FnMut(ValuePart<'_>),
    ) -> Result<(), RdbError> {
        let mut input = ChecksumReader::new(value);
        let kind = self.form.kind;
        if kind == kind::STRING {
            return input.string_in_pieces(|piece| take(ValuePart::Text(piece)));
        }
        // The oldest stream encoding must be decoded whole, because its consumer groups cannot be decoded without the
        // entries.
        if kind == kind::STREAM_LISTPACKS
            || ValueLayout::of(kind, self.dialect).and_then(ValueLayout::items).is_none()
        {
            if let Some(mut value) = self.decode_from(&mut input)? {
                let supplement = supplement_after(input, supplement)?;
                if !supplement.is_empty() {
                    let input = &mut ChecksumReader::with_buffer(&supplement[..], supplement.len());
                    supplement::apply(input, &mut value, &EncodingLimits::default())?;
                }
                take(ValuePart::Whole(value));
            }
            return Ok(());
        }
        self.parts_of(&mut input, &mut |part| {
            take(ValuePart::Elements(part));
            Ok::<(), RdbError>(())
        })?;
        if self.value_type() == Some(Type::Stream) {
            let mut tail = Vec::new();
            ValueWalker::new(&mut input, &mut tail, u64::MAX).stream_tail(kind)?;
            let (_, state) = self.decode_tail(&tail, &supplement_after(input, supplement)?)?;
            if let Some(state) = state {
                take(ValuePart::StreamState(state));
            }
        }
        Ok(())
    }
}
