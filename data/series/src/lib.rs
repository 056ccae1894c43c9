//! Time series: compressed samples, labels, range queries and compaction rules. This crate knows neither keys nor locks.
//!
//! Start with [`TimeSeries`]. Its [`Samples`] are a list of closed chunks, followed by the open chunk that receives appends.
//! `docs/internals/time-series.md` describes the design.

mod spread;
mod aggregate;
mod buckets;
mod number;
mod labels;
mod decimal;
mod open;
mod closed;
mod samples;
mod cursor;
mod weighted;
mod bucket;
mod rule;
mod revision;
mod policy;
mod series;
mod writes;
mod range;
mod matches;
mod syntax;
mod joined;
mod tail;
mod label_list;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod model;
#[cfg(test)]
mod model_tests;

pub use aggregate::{Aggregator, OVERFLOW_SCALE, Totals};
pub use bucket::Bucket;
pub use buckets::Buckets;
pub use joined::JoinedQuery;
pub use label_list::{LabelList, LabelListing};
pub use labels::{LabelFilter, Labels};
pub use matches::{LabelChoice, LabelQuery, QueryOutput, SeriesGroup, SeriesMatch};
pub use number::{append_value, parse_value};
pub use policy::{DefaultRule, canonical_policy, parse_policy};
pub use range::{BucketBudget, RangeQuery, Rows, TooManyBuckets};
pub use rule::{DestinationWrite, OpenBucket, Rule};
pub use samples::{ChunkInfo, DefragPolicy, Samples};
pub use series::{CompactionLinks, DuplicatePolicy, SeriesSettings, TimeSeries, WriteError};
pub use spread::Spread;
pub use syntax::{CHUNK_BYTES, SeriesOptions, parse_duplicate_option, parse_rule, parse_span, position_of};
pub use tail::TailQuery;
pub use weighted::WeightedMean;
pub use writes::{Compaction, RuleWrite};

/// The name of a key, shared by its series, the label index and query results.
pub type KeyName = std::sync::Arc<[u8]>;

#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct Sample {
    /// Milliseconds, by convention.
    pub time: u64,
    pub value: f64,
}

/// How a write treats expired samples and computes buckets.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Semantics {
    #[default]
    Exact,
    /// As in Redis 8.8 and Balas 0.6.0, for replaying their writes. A changed bucket is recomputed from the retained samples, its
    /// neighbors stay, rounding errors are kept, and expired samples can return.
    Legacy,
}

/// The order in which samples are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Forward,
    Backward,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyntaxError {
    /// The error for a wrong number of arguments, which names the command.
    Arity,
    Text(&'static str),
}
