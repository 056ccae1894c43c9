//! A series: its samples, settings, labels and links to other series.

use crate::samples::RetainedSamples;
use crate::{Direction, KeyName, Labels, Rule, Sample, Samples};
use std::ops::RangeInclusive;

/// What happens to a sample whose time exists already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DuplicatePolicy {
    Block,
    Last,
    First,
    Min,
    Max,
    Sum,
}

impl DuplicatePolicy {
    /// In the order of their numbers in RDB files.
    pub const ALL: [DuplicatePolicy; 6] =
        [Self::Block, Self::Last, Self::First, Self::Min, Self::Max, Self::Sum];

    pub fn name(self) -> &'static str {
        ["block", "last", "first", "min", "max", "sum"][self as usize]
    }

    pub(crate) fn combine(self, old: f64, new: f64) -> Result<f64, WriteError> {
        match self {
            Self::Block => Err(WriteError::Duplicate),
            Self::Min | Self::Max | Self::Sum if old.is_nan() != new.is_nan() => Err(WriteError::Duplicate),
            _ if new.is_nan() => Ok(old),
            _ if old.is_nan() => Ok(new),
            Self::First => Ok(old),
            Self::Last => Ok(new),
            Self::Min => Ok(if old < new { old } else { new }),
            Self::Max => Ok(if old > new { old } else { new }),
            Self::Sum => Ok(old + new),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct SeriesSettings {
    /// The greatest age of a sample, relative to the last one. 0 means no limit.
    pub retention: u64,
    /// Under [`DuplicatePolicy::Last`], a sample is ignored if both its time and its value are this close to the last one.
    pub ignored_time: u64,
    pub ignored_value: f64,
    /// `None` in series from Redis that follow the server's directive.
    pub duplicates: Option<DuplicatePolicy>,
    /// The size of Redis' chunks. It is only saved and reported.
    pub chunk_bytes: u32,
    /// Must agree with [`Samples::new`].
    pub is_compressed: bool,
}

impl Default for SeriesSettings {
    fn default() -> SeriesSettings {
        SeriesSettings {
            retention: 0,
            ignored_time: 0,
            ignored_value: 0.0,
            duplicates: Some(DuplicatePolicy::Block),
            chunk_bytes: 4096,
            is_compressed: true,
        }
    }
}

/// The keys that compaction connects a series with. A link has an effect only while the other series names this one too.
#[derive(Clone, Default, Debug)]
pub struct CompactionLinks {
    pub source: Option<KeyName>,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteError {
    /// The sample is older than the retention allows.
    TooOld,
    Duplicate,
}

#[derive(Clone, Default, Debug)]
pub struct TimeSeries {
    /// The series' own key, which is part of the saved value.
    pub name: KeyName,
    pub settings: SeriesSettings,
    pub labels: Labels,
    pub links: Option<Box<CompactionLinks>>,
    pub samples: Samples,
}

impl TimeSeries {
    pub fn source(&self) -> Option<&KeyName> {
        self.links.as_ref()?.source.as_ref()
    }

    pub fn rules(&self) -> &[Rule] {
        self.links.as_ref().map_or(&[], |links| &links.rules)
    }

    pub fn edit_links(&mut self, edit: impl FnOnce(&mut CompactionLinks)) {
        let links = self.links.get_or_insert_default();
        edit(links);
        links.rules.shrink_to_fit();
        self.links.take_if(|links| links.source.is_none() && links.rules.is_empty());
    }

    /// Returns the rule with which this series feeds `destination`, if both agree on it.
    pub fn rule_for(&self, destination: &TimeSeries) -> Option<&Rule> {
        let is_mutual = destination.source() == Some(&self.name) && destination.name != self.name;
        self.rules().iter().find(|rule| is_mutual && rule.destination == destination.name)
    }

    /// Returns the open bucket of the rule in `source`, if it follows this series' samples.
    pub fn latest_from(&self, source: &TimeSeries) -> Option<Sample> {
        let latest = source.rule_for(self)?.latest()?;
        self.samples.last().is_none_or(|last| last.time < latest.time).then_some(latest)
    }

    /// Returns the earliest time within the retention. Older samples are hidden until their whole chunk is removed.
    pub fn earliest_time(&self) -> u64 {
        let last = self.samples.last().filter(|_| self.settings.retention > 0);
        last.map_or(0, |last| last.time.saturating_sub(self.settings.retention))
    }

    /// Returns the time of the first sample within the retention, and the number of such samples.
    pub fn first_time_and_len(&self) -> (Option<u64>, usize) {
        self.samples.count_from(self.earliest_time())
    }

    /// Returns the samples within the retention and `times`.
    pub fn iter(&self, times: RangeInclusive<u64>, direction: Direction) -> impl Iterator<Item = Sample> {
        self.retained().iter(times, direction)
    }

    pub(crate) fn retained(&self) -> RetainedSamples<'_> {
        RetainedSamples { samples: &self.samples, earliest_time: self.earliest_time() }
    }
}
