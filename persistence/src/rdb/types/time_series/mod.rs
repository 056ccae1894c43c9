//! Time series, in versions 7 to 9 of Redis' format.
//!
//! ```text
//!  series   key │ retention │ chunk size │ encoding │ last time │ last value │ samples │ duplicate policy
//!           │ 0, or 1 and the source │ IGNORE's time and value, from version 8 │ labels │ rules │ chunks
//! ```
//!
//! Each list begins with its length. Version 8 is written unless a rule needs 9, so that Redis 8.2 can load the value. What the format
//! cannot hold of a rule is in a [supplement](summaries).

mod chunks;
mod rules;
mod summaries;

use super::prelude::*;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::{ModuleWriter, rebuild_by_restore};
use keyspace::object::TypedValue;
use keyspace::types::EncodingLimits;
use keyspace::types::time_series::TimeSeriesValue;
use series::{DuplicatePolicy, Labels, SeriesSettings, TimeSeries};

const VERSIONS: std::ops::RangeInclusive<u64> = 7..=WITH_NAN;
const WITH_IGNORE: u64 = 8;
const WITH_NAN: u64 = 9;
/// Bits of the encoding.
const PLAIN: u64 = 1;
const COMPRESSED: u64 = 2;
const INVALID: &str = "Invalid time series";

impl ValueCodec for TimeSeriesValue {
    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let version = if self.rules().iter().any(rules::needs_nan_support) { WITH_NAN } else { WITH_IGNORE };
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, version);
        let (settings, last) = (self.settings, self.samples.last().unwrap_or_default());
        let encoding = if settings.is_compressed { COMPRESSED } else { PLAIN };
        items.string(&self.name);
        items.numbers([settings.retention, settings.chunk_bytes.into(), encoding, last.time]);
        items.double(last.value);
        let policy = settings.duplicates.map_or(0, |policy| policy as u64 + 1);
        items.numbers([self.samples.len() as u64, policy, self.source().is_some().into()]);
        self.source().inspect(|source| items.string(source));
        items.unsigned(settings.ignored_time);
        items.double(settings.ignored_value);
        items.unsigned(self.labels.iter().count() as u64);
        self.labels.iter().flat_map(<[&[u8]; 2]>::from).for_each(|text| items.string(text));
        items.unsigned(self.rules().len() as u64);
        self.rules().iter().for_each(|rule| rules::write(&mut items, rule, version));
        items.unsigned(self.samples.chunk_count() as u64);
        let write = if settings.is_compressed { chunks::write_compressed } else { chunks::write_plain };
        (0..self.samples.chunk_count()).for_each(|index| write(&mut items, &self.samples.decoded(index)));
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        form.module_version(Self::NAME).is_some_and(|version| VERSIONS.contains(&version))
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let (input, version) = (&mut *decoder.input, form.module_version(Self::NAME).unwrap_or(WITH_NAN));
        let mut series = TimeSeries { name: input.module_string()?.into(), ..TimeSeries::default() };
        let [retention, chunk_bytes, encoding, _last_time] = input.module_numbers()?;
        input.module_double()?;
        let [_len, policy, has_source] = input.module_numbers()?;
        let source = if has_source != 0 { Some(input.module_string()?.into()) } else { None };
        let (ignored_time, ignored_value) = if version >= WITH_IGNORE {
            (input.module_unsigned()?, input.module_double()?)
        } else {
            (0, 0.0)
        };
        let duplicates = policy.checked_sub(1).map(|index| DuplicatePolicy::ALL.get(index as usize).copied());
        let duplicates = duplicates.map(|known| known.ok_or_else(|| input.corrupt(INVALID))).transpose()?;
        let chunk_bytes = chunk_bytes.try_into().map_err(|_| input.corrupt(INVALID))?;
        let is_compressed = encoding & PLAIN == 0;
        series.settings =
            SeriesSettings { retention, ignored_time, ignored_value, duplicates, chunk_bytes, is_compressed };
        let labels = list(input, |input| Ok((input.module_string()?, input.module_string()?)))?;
        series.labels = Labels::of(labels.iter().map(|(name, value)| (&name[..], &value[..])));
        let rules = list(input, |input| rules::read(input, version))?;
        series.edit_links(|links| (links.source, links.rules) = (source, rules));
        let mut left = 0..input.module_unsigned()?;
        let read = if is_compressed { chunks::read_compressed } else { chunks::read_plain };
        series.load(|samples| left.next().map_or(Ok(false), |_| read(input, samples).map(|()| true)))?;
        input.module_end()?;
        Ok(Some(DecodedValue::of(TimeSeriesValue::from(series))))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild_by_restore(out, key, self);
    }

    fn supplement(&self, _: &Encoder) -> Option<Vec<u8>> {
        summaries::write(self.rules())
    }

    fn read_supplement(&mut self, input: &mut DynReader<'_>, _: &EncodingLimits) -> Result<(), RdbError> {
        summaries::read(input, self.links.as_mut().map_or(&mut [], |links| &mut links.rules))
    }
}

fn list<T>(
    input: &mut DynReader<'_>,
    read: impl Fn(&mut DynReader<'_>) -> Result<T, RdbError>,
) -> Result<Vec<T>, RdbError> {
    (0..input.module_unsigned()?).map(|_| read(input)).collect()
}
