//! The RDB codec for the path hashes of Valkey 9.2.
//!
//! ```text
//!  number of paths │ path · number of fields · field · value · … │ …
//! ```

use super::hash::{decode_fields, encode_fields};
use super::prelude::*;
use crate::aof::commands::batches;
use crate::rdb::encode::put_len;
use keyspace::types::path_hash::PathHashValue;
use keyspace::{Type, ValueType};

const PATHS: DialectFeature = DialectFeature {
    of: Some(Type::PathHash),
    what: "paths",
    dialects: &[Dialect::Valkey92],
    is_essential: true,
    capability: None,
    first_key: |keyspace| keyspace.first_of(Type::PathHash.data_type()),
};

impl ValueCodec for PathHashValue {
    const FEATURES: &'static [DialectFeature] = &[PATHS];

    fn feature(&self) -> Option<&'static DialectFeature> {
        Some(&PATHS)
    }

    fn kind(&self, _: Dialect) -> u8 {
        kind::PATH_HASH
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        put_len(out, self.len() as u64);
        let mut paths = self.paths_from(b"");
        while let Some((path, fields)) = paths.advance() {
            encoder.long_string(out, path);
            encode_fields(encoder, out, fields);
        }
    }

    /// In Redis' files, the type byte means a hash. [`RdbType::value_type`] therefore selects this codec by the dialect.
    fn decodes(_: RdbType) -> bool {
        false
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let (count, mut value) = (decoder.input.len()?, PathHashValue::default());
        for _ in 0..count {
            let path = decoder.input.string()?;
            let Some(fields) = decode_fields(decoder)? else { return decoder.corrupt("Path without fields") };
            if !value.change(&path, |old| std::mem::replace(old, fields)).is_empty() {
                return decoder.corrupt("Duplicate paths detected");
            }
        }
        Ok((count > 0).then(|| DecodedValue::of(value)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        let groups = self.iter().flat_map(|(path, fields)| {
            fields.iter().map(move |(name, value)| {
                [path.clone(), b"FIELDS".to_vec(), b"1".to_vec(), name.to_vec(), value.to_vec()]
            })
        });
        batches(out, b"PHMSET", key, groups);
    }
}
