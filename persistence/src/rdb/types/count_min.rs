//! Count-Min sketches, in RedisBloom's format.
//!
//! ```text
//!  version 0:  width │ depth │ total │ the counters, row by row, four bytes each
//!  version 1:  width │ depth │ total │ cell size │ the counters
//! ```
//!
//! Only Redis 8.12 reads version 1, so it is written only for another cell size than four bytes.

use super::prelude::*;
use crate::rdb::Capability;
use crate::rdb::module_value::{ModuleWriter, rebuild_by_restore};
use keyspace::object::TypedValue;
use keyspace::types::count_min::{CellSize, CountMinShape, CountMinValue};
use keyspace::{Keyspace, Type};

/// The first version that has a cell size.
const SIZED: u64 = 1;
const INVALID: &str = "Invalid Count-Min sketch";

/// What Redis 8.12 has added. A negative increment needs it too, although it leaves no trace in the value.
pub const EXTENSIONS: DialectFeature = DialectFeature {
    of: Some(Type::CountMin),
    capability: Some(Capability::CountMin),
    what: "counters with CELL_SIZE or negative increments",
    dialects: &[Dialect::Redis812],
    is_essential: true,
    first_key: Keyspace::first_sized_sketch,
};

/// Whether a value is a sketch in the version that only Redis 8.12 reads.
pub(crate) fn has_cell_size(form: RdbType) -> bool {
    form.module_version(CountMinValue::NAME) == Some(SIZED)
}

impl ValueCodec for CountMinValue {
    const FEATURES: &'static [DialectFeature] = &[EXTENSIONS];

    fn feature(&self) -> Option<&'static DialectFeature> {
        self.is_sized().then_some(&EXTENSIONS)
    }

    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items =
            ModuleWriter::begin(encoder, out, Self::NAME, if self.is_sized() { SIZED } else { 0 });
        items.unsigned(self.shape().width.into());
        items.unsigned(self.shape().depth.into());
        items.unsigned(self.total());
        if self.is_sized() {
            items.unsigned(self.shape().cell_size as u64);
        }
        items.cells(self.cells());
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME).is_some_and(|version| version <= SIZED)
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let [width, depth, total] = input.module_numbers()?;
        let cell_size = if has_cell_size(form) {
            CellSize::of(input.module_unsigned()?)
        } else {
            Some(CellSize::default())
        };
        let shape = cell_size
            .and_then(|size| CountMinShape::new(width, depth, size))
            .ok_or_else(|| input.corrupt(INVALID))?;
        let value = CountMinValue::from_cells(shape, total, input.module_cells()?);
        input.module_end()?;
        Ok(Some(DecodedValue::of(value.ok_or_else(|| input.corrupt(INVALID))?)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_by_restore(out, key, self);
    }
}
