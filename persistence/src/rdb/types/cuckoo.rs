//! Cuckoo filters, in RedisBloom's format.
//!
//! ```text
//!  tables │ buckets │ items │ deletions │ bucket size │ iterations │ expansion │ for each table: buckets, cells
//! ```

use super::prelude::*;
use crate::rdb::module_value::{ModuleWriter, rebuild_in_chunks};
use keyspace::object::TypedValue;
use keyspace::types::cuckoo::{CuckooHeader, CuckooParams, CuckooValue};

const VERSION: u64 = 4;
const INVALID: &str = "Invalid Cuckoo filter";

impl ValueCodec for CuckooValue {
    const HAS_CHUNK_COMMANDS: bool = true;

    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, VERSION);
        let CuckooHeader { params, buckets, tables, items: count, deletions } = self.header();
        let numbers = [tables, buckets, count, deletions].into_iter().chain(params.numbers().map(u64::from));
        numbers.for_each(|number| items.unsigned(number));
        for table in self.tables() {
            items.unsigned(table.len() as u64 / u64::from(params.bucket_size));
            items.cells(table);
        }
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME) == Some(VERSION)
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let [tables, buckets, items, deletions] = input.module_numbers()?;
        let params = CuckooParams::from_numbers(input.module_numbers()?);
        let header = params.map(|params| CuckooHeader { params, buckets, tables, items, deletions });
        let header =
            header.filter(|header| header.bytes().is_some()).ok_or_else(|| input.corrupt(INVALID))?;
        // A table's own bucket count follows from the header, which is checked against the size of its cells.
        let tables = (0..tables).map(|_| input.module_unsigned().and_then(|_| input.module_cells()));
        let value = CuckooValue::from_tables(header, tables.collect::<Result<_, _>>()?);
        input.module_end()?;
        Ok(Some(DecodedValue::of(value.ok_or_else(|| input.corrupt(INVALID))?)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_in_chunks(out, b"CF.LOADCHUNK", key, &self.header().to_chunk(), |cursor, bytes| {
            self.chunk_after(cursor, bytes)
        });
    }
}
