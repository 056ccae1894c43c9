//! Vector sets, in the format of Redis 8.
//!
//! ```text
//!  set      dimensions │ count │ 256·M + quantization │ flags │ input dimensions and matrix, if flagged │ members
//!  member   name │ attributes, if flagged │ components │ count of numbers │ numbers
//!  numbers  ID │ top level │ for each level: count of links, capacity, IDs │ Q8 range and length, as two floats
//! ```
//!
//! Redis adds 2²⁴ to the top level, and ends each level with its worst link. Balas omits both, and Redis then computes them.

use super::prelude::*;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::{ModuleWriter, rebuild_by_restore};
use keyspace::ValueType;
use keyspace::object::TypedValue;
use keyspace::types::vector_set::{
    DIMENSIONS_MAX, M_RANGE, Member, Projection, Quantization, StoredVector, VectorFormat, VectorSetLoader,
    VectorSetValue,
};

const VERSION: u64 = 0;
const HAS_PROJECTION: u64 = 1;
const HAS_ATTRIBUTES: u64 = 2;
const HAS_WORST_LINKS: u64 = 1 << 24;
const INVALID: &str = "Invalid vector set";

impl ValueCodec for VectorSetValue {
    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, VERSION);
        let (VectorFormat { dimensions, quantization }, has_attributes) =
            (self.format(), self.attribute_count() > 0);
        let flags =
            self.projection().map_or(0, |_| HAS_PROJECTION) | if has_attributes { HAS_ATTRIBUTES } else { 0 };
        for number in
            [dimensions as u64, self.len() as u64, (self.m() as u64) << 8 | quantization as u64, flags]
        {
            items.unsigned(number);
        }
        if let Some(projection) = self.projection() {
            items.unsigned(projection.input_dimensions() as u64);
            items.string(projection.matrix());
        }
        for member in (0..self.len() as u32).map(|id| self.member(id)) {
            items.string(member.name());
            if has_attributes {
                items.string(member.attributes().unwrap_or_default());
            }
            items.incompressible(member.vector().components);
            let numbers = numbers_of(member, self.m());
            items.unsigned(numbers.len() as u64);
            numbers.into_iter().for_each(|number| items.unsigned(number));
        }
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME) == Some(VERSION)
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let [dimensions, count, settings, flags] = input.module_numbers()?;
        let mut loader = VectorSetLoader::new(empty_set(input, dimensions as usize, settings, flags)?);
        for _ in 0..count {
            let name = input.module_string()?;
            let attributes = if flags & HAS_ATTRIBUTES != 0 { input.module_string()? } else { Vec::new() };
            let components = input.module_string()?;
            let numbers = (0..input.module_unsigned()?)
                .map(|_| input.module_unsigned())
                .collect::<Result<Vec<_>, _>>()?;
            let added = parse_numbers(&numbers).and_then(|(id, levels, floats)| {
                let (range, length) = (f32::from_bits((floats >> 32) as u32), f32::from_bits(floats as u32));
                loader.add(
                    (id, &name),
                    &attributes,
                    StoredVector { components: &components, range, length },
                    &levels,
                )
            });
            added.ok_or_else(|| input.corrupt("Invalid member of a vector set"))?;
        }
        input.module_end()?;
        let set =
            loader.finish().ok_or_else(|| input.corrupt("Invalid link in the graph of a vector set"))?;
        Ok((count > 0).then(|| DecodedValue::of(set)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_by_restore(out, key, self);
    }
}

/// Validates the header, and reads the projection that follows it.
fn empty_set(
    input: &mut DynReader<'_>,
    dimensions: usize,
    settings: u64,
    flags: u64,
) -> Result<VectorSetValue, RdbError> {
    let m = (settings >> 8) as usize;
    let is_valid = (1..=DIMENSIONS_MAX).contains(&dimensions)
        && M_RANGE.contains(&m)
        && flags & !(HAS_PROJECTION | HAS_ATTRIBUTES) == 0;
    let quantization = Quantization::ALL.into_iter().find(|&known| is_valid && known as u8 == settings as u8);
    let quantization = quantization.ok_or_else(|| input.corrupt(INVALID))?;
    let mut projection = None;
    if flags & HAS_PROJECTION != 0 {
        let saved =
            Projection::from_matrix(input.module_unsigned()? as usize, dimensions, input.module_string()?);
        projection = Some(saved.ok_or_else(|| input.corrupt(INVALID))?);
    }
    Ok(VectorSetValue::empty(VectorFormat { dimensions, quantization }, m, projection))
}

fn numbers_of(member: Member<'_>, m: usize) -> Vec<u64> {
    // Redis counts its IDs from 1.
    let saved_id = |id: u32| u64::from(id) + 1;
    let mut numbers = vec![saved_id(member.id()), 0];
    for (level, links) in member.mutual_links().enumerate() {
        numbers[1] = level as u64;
        numbers.extend(
            [links.len(), links.len().max(if level == 0 { 2 * m } else { m })].map(|count| count as u64),
        );
        numbers.extend(links.into_iter().map(saved_id));
    }
    let StoredVector { range, length, .. } = member.vector();
    numbers.push(u64::from(range.to_bits()) << 32 | u64::from(length.to_bits()));
    numbers
}

/// Returns a member's ID, its links by level, and its two floats.
fn parse_numbers(numbers: &[u64]) -> Option<(u64, Vec<&[u64]>, u64)> {
    let (&[id, top_level], mut rest) = numbers.split_first_chunk()?;
    let worst_links = usize::from(top_level & HAS_WORST_LINKS != 0);
    let levels = (0..=top_level & !HAS_WORST_LINKS).map(|_| {
        let &[count, capacity] = rest.split_off(..2)? else { return None };
        let links = rest.split_off(..usize::try_from(count).ok().filter(|_| count <= capacity)?)?;
        rest.split_off(..worst_links).map(|_| links)
    });
    Some((id, levels.collect::<Option<_>>()?, *rest.first()?))
}
