//! A time series as the value of a key. The crate `series` implements it.

use super::allocated;
use super::object::ValueType;
use crate::defragmenter::Defragmenter;
use series::{CompactionLinks, DefragPolicy, KeyName, Labels, Rule, TimeSeries};
use std::ops::{Deref, DerefMut};

/// The counters of a standard `Arc`.
const ARC_BYTES: usize = 2 * size_of::<usize>();
/// The typical size of a posting in the [label index](crate::label_index), whose nodes are partly empty.
const POSTING_BYTES: usize = 44;

#[derive(Clone, Default, Debug)]
pub struct TimeSeriesValue(Box<TimeSeries>);

impl From<TimeSeries> for TimeSeriesValue {
    fn from(series: TimeSeries) -> TimeSeriesValue {
        TimeSeriesValue(Box::new(series))
    }
}

impl Deref for TimeSeriesValue {
    type Target = TimeSeries;

    #[inline]
    fn deref(&self) -> &TimeSeries {
        &self.0
    }
}

impl DerefMut for TimeSeriesValue {
    #[inline]
    fn deref_mut(&mut self) -> &mut TimeSeries {
        &mut self.0
    }
}

impl TimeSeriesValue {
    fn bytes_without_samples(&self) -> usize {
        let texts = [&*self.name, self.labels.as_bytes()].into_iter().chain(self.source().map(|key| &**key));
        let texts =
            texts.chain(self.rules().iter().map(|rule| &*rule.destination)).filter(|text| !text.is_empty());
        let links = self
            .links
            .iter()
            .flat_map(|links| [size_of::<CompactionLinks>(), links.rules.len() * size_of::<Rule>()]);
        let blocks = texts.map(|text| ARC_BYTES + text.len()).chain(links).chain([size_of::<TimeSeries>()]);
        blocks.map(allocated).sum::<usize>() + POSTING_BYTES * self.labels.iter().count()
    }
}

impl ValueType for TimeSeriesValue {
    const CAN_LINK: bool = true;

    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    fn len(&self) -> usize {
        self.samples.len()
    }

    /// A series without samples keeps its key.
    fn is_empty(&self) -> bool {
        false
    }

    fn memory_bytes(&self) -> usize {
        self.bytes_without_samples() + self.samples.heap_bytes(true)
    }

    fn unshared_bytes(&self) -> usize {
        self.bytes_without_samples() + self.samples.heap_bytes(false)
    }

    fn free_effort(&self) -> usize {
        self.samples.chunk_count()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| _ = defragmenter.boxed(&mut self.0));
        let samples = &mut self.0.samples;
        defragmenter
            .indices(samples.chunk_count(), |defragmenter, index| samples.defragment(index, defragmenter));
    }

    #[inline]
    fn name_and_labels(&self) -> Option<(&KeyName, &Labels)> {
        Some((&self.name, &self.labels))
    }

    /// As in Redis, a copy takes no part in the compactions of the original, even if it keeps its name in another database.
    fn detach(&mut self, key: &[u8]) {
        (self.name, self.links) = (key.into(), None);
    }

    fn dependent_keys(&self) -> Vec<&[u8]> {
        self.rules().iter().map(|rule| &*rule.destination).collect()
    }

    fn repair_note(&self) -> Option<&'static str> {
        self.samples
            .was_unordered()
            .then_some("its samples were sorted, and the last one of each timestamp was kept")
    }
}

impl DefragPolicy for Defragmenter {
    fn vec<T>(&mut self, items: &mut Vec<T>) {
        Defragmenter::vec(self, items);
    }

    fn must_move(&mut self, first: &u8, len: usize) -> bool {
        Defragmenter::must_move(self, first, len)
    }
}
