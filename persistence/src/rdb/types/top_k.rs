//! Top-K lists, in RedisBloom's format.
//!
//! ```text
//!  k │ width │ depth │ decay │ cells │ the heap │ k names, each followed by a zero byte
//!  heap entry   fingerprint (4) │ length of the name (4) │ pointer (8) │ count (4) │ padding (4)      little-endian
//! ```
//!
//! Redis ignores the pointers and the padding. Balas keeps [the seed](TopKValue::additions) in the first entry's padding.

use super::prelude::*;
use crate::rdb::module_value::{ModuleWriter, rebuild_by_restore};
use keyspace::object::TypedValue;
use keyspace::types::top_k::{TopItem, TopKParams, TopKValue};

const VERSION: u64 = 0;
const INVALID: &str = "Invalid Top-K list";
const ENTRY_BYTES: usize = 24;

impl ValueCodec for TopKValue {
    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, VERSION);
        let TopKParams { k, width, depth, decay } = self.params();
        [k, width, depth].into_iter().for_each(|number| items.unsigned(number.into()));
        items.double(decay);
        items.cells(self.cells());
        let paddings = [self.additions()].into_iter().chain(std::iter::repeat(0));
        let entries = self.heap().zip(paddings).flat_map(|(item, padding)| {
            let len = item.name.map_or(0, <[u8]>::len) as u32;
            [item.fingerprint, len, 0, 0, item.count, padding].map(u32::to_le_bytes)
        });
        items.string(Vec::from_iter(entries).as_flattened());
        self.heap().for_each(|item| items.string(&[item.name.unwrap_or_default(), b"\0"].concat()));
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME) == Some(VERSION)
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let [k, width, depth] = input.module_numbers()?.map(|number| u32::try_from(number).unwrap_or(0));
        let params = TopKParams { k, width, depth, decay: input.module_double()? };
        let (cells, heap) = (input.module_cells()?, input.module_string()?);
        if k == 0 || heap.len() as u64 != u64::from(k) * ENTRY_BYTES as u64 {
            return Err(input.corrupt(INVALID));
        }
        let names: Vec<_> = (0..k).map(|_| input.module_string()).collect::<Result<_, _>>()?;
        let word = |entry: &[u8], index: usize| u32::from_le_bytes(entry.as_chunks().0[index]);
        let items = Vec::from_iter(heap.chunks(ENTRY_BYTES).zip(&names).map(|(entry, name)| {
            let (fingerprint, count, name) =
                (word(entry, 0), word(entry, 4), name.strip_suffix(b"\0").unwrap_or(name));
            TopItem {
                fingerprint,
                count,
                name: (fingerprint != 0 || count > 0 || !name.is_empty()).then_some(name),
            }
        }));
        let value = TopKValue::from_parts(params, cells, &items, word(&heap, 5));
        input.module_end()?;
        Ok(Some(DecodedValue::of(value.ok_or_else(|| input.corrupt(INVALID))?)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_by_restore(out, key, self);
    }
}
