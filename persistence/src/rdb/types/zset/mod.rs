//! Sorted sets.

use super::prelude::*;
use crate::aof::commands::batches;
use crate::rdb::encode::put_len;
use keyspace::types::number::double_text;
use keyspace::types::zset::{DuplicateMember, ZSetEncodingView, ZSetLoader, ZSetValue};

const DUPLICATE: &str = "Duplicate zset fields detected";
const ZSET_LISTPACK: &str = "Zset listpack integrity check failed.";
const ZSET_ZIPLIST: &str = "Zset ziplist integrity check failed.";

impl ValueCodec for ZSetValue {
    const FEATURES: &'static [DialectFeature] = &[];

    fn feature(&self) -> Option<&'static DialectFeature> {
        None
    }

    fn kind(&self, _: Dialect) -> u8 {
        match self.encoding() {
            ZSetEncodingView::Listpack(pack) if !pack.has_ambiguous_element() => kind::ZSET_LISTPACK,
            ZSetEncodingView::Listpack(_) | ZSetEncodingView::Tree => kind::ZSET_2,
        }
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        match self.encoding() {
            ZSetEncodingView::Listpack(pack) if !pack.has_ambiguous_element() => encoder.pack(out, pack),
            ZSetEncodingView::Listpack(_) | ZSetEncodingView::Tree => {
                put_len(out, self.len() as u64);
                // Write the members in descending order, as Redis does. Redis loads this order faster, because every
                // insertion is then at the head of the skip list.
                for (member, score) in self.iter().rev() {
                    encoder.element(out, member);
                    out.extend_from_slice(&score.to_le_bytes());
                    out.flush_if_full();
                }
            }
        }
    }

    fn decodes(form: RdbType) -> bool {
        matches!(form.kind, kind::ZSET | kind::ZSET_2 | kind::ZSET_LISTPACK | kind::ZSET_ZIPLIST)
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let zset = match form.kind {
            kind::ZSET_LISTPACK => zset_of(decoder, form.kind, ZSET_LISTPACK)?,
            kind::ZSET_ZIPLIST => zset_of(decoder, form.kind, ZSET_ZIPLIST)?,
            kind => scores(decoder, kind)?,
        };
        Ok(zset.map(DecodedValue::of))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        batches(out, b"ZADD", key, self.iter().map(|(member, score)| [double_text(score), member.to_vec()]));
    }
}

fn scores(decoder: &mut Decoder<'_>, kind: u8) -> Result<Option<ZSetValue>, RdbError> {
    let count = decoder.input.len()?;
    let mut loader = ZSetLoader::default();
    for _ in 0..count {
        let member = decoder.input.string()?;
        let score =
            if kind == kind::ZSET_2 { decoder.input.double()? } else { decoder.input.text_double()? };
        if score.is_nan() {
            return decoder.corrupt("Zset with NAN score detected");
        }
        loader.add(&member, score).or_else(|DuplicateMember| decoder.corrupt(DUPLICATE))?;
    }
    let zset = loader.finish(decoder.limits).or_else(|DuplicateMember| decoder.corrupt(DUPLICATE))?;
    Ok((count > 0).then_some(zset))
}

/// Decodes a sorted set stored as a single listpack or ziplist. `what` is the error message to use if the data is
/// corrupt.
fn zset_of(decoder: &mut Decoder<'_>, kind: u8, what: &'static str) -> Result<Option<ZSetValue>, RdbError> {
    let pack = if kind == kind::ZSET_ZIPLIST { decoder.ziplist(what)? } else { decoder.listpack(what)? };
    if pack.is_empty() {
        return Ok(None);
    }
    ZSetValue::from_listpack(pack, decoder.limits).map(Some).or_else(|_| decoder.corrupt(what))
}
