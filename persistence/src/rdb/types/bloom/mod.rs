//! Bloom filters, in RedisBloom's format.
//!
//! ```text
//!  count │ layers │ options │ expansion │ for each layer: capacity, error rate, hashes, bits per item, bits, 0, bitmap, count
//! ```

use super::prelude::*;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::{ModuleWriter, rebuild_in_chunks};
use keyspace::object::TypedValue;
use keyspace::types::bloom::{BloomLayer, BloomValue, GrowthPolicy, LayerParams};

const VERSION: u64 = 4;
const INVALID: &str = "Invalid Bloom filter";

impl ValueCodec for BloomValue {
    const HAS_CHUNK_COMMANDS: bool = true;

    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, VERSION);
        items.unsigned(self.count());
        items.unsigned(self.layers().len() as u64);
        items.unsigned(self.growth().options().into());
        items.unsigned(self.growth().expansion.into());
        for layer in self.layers() {
            let shape = layer.shape();
            items.unsigned(shape.capacity);
            items.double(shape.error_rate);
            items.unsigned(shape.hashes.into());
            items.double(shape.bits_per_item);
            items.unsigned(shape.bits);
            items.unsigned(0);
            items.cells(layer.bitmap());
            items.unsigned(layer.count());
        }
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME) == Some(VERSION)
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let count = input.module_unsigned()?;
        let layer_count = input.module_unsigned()?;
        let growth = GrowthPolicy::from_options(input.module_unsigned()?, input.module_unsigned()?);
        let growth =
            growth.ok_or_else(|| input.corrupt("Invalid options of a Bloom filter, or of RedisBloom 1"))?;
        let layers = (0..layer_count).map(|_| layer(input)).collect::<Result<_, _>>()?;
        input.module_end()?;
        let filter = BloomValue::from_layers(layers, count, growth).ok_or_else(|| input.corrupt(INVALID))?;
        Ok(Some(DecodedValue::of(filter)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_in_chunks(out, b"BF.LOADCHUNK", key, &self.header(), |cursor, bytes| {
            self.chunk_after(cursor, bytes)
        });
    }
}

fn layer(input: &mut DynReader<'_>) -> Result<BloomLayer, RdbError> {
    let shape = LayerParams {
        capacity: input.module_unsigned()?,
        error_rate: input.module_double()?,
        hashes: input.module_unsigned()?.try_into().unwrap_or(0),
        bits_per_item: input.module_double()?,
        bits: input.module_unsigned()?,
    };
    let power_of_two = input.module_unsigned()?;
    let bitmap = input.module_cells()?;
    let layer = BloomLayer::from_parts(shape, input.module_unsigned()?, bitmap);
    layer.filter(|_| power_of_two == 0).ok_or_else(|| input.corrupt(INVALID))
}
