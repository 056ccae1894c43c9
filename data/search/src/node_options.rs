//! Settings that the coordinator (the node that the client is connected to) attaches to a query, so that all shards
//! interpret the query the same way.
//!
//! These options are sent as PARAMS whose names no query can refer to. A node ignores unused parameters, so a release
//! can add an option without breaking a rolling upgrade.

use crate::arguments::ArgCursor;
use crate::error::Error;
use crate::limits;

const MIN_AFFIX: &[u8] = b"node:min-affix";
const MAX_EXPANSIONS: &[u8] = b"node:max-expansions";
const MAX_RESULTS: &[u8] = b"node:max-results";

#[derive(Clone, Copy, Debug)]
pub struct NodeOptions {
    /// The minimum length of a prefix, suffix or infix pattern. Shorter patterns match nothing.
    pub min_affix_bytes: usize,
    /// The maximum number of terms that a pattern expands to. Has no effect if it is at least [`limits::EXPANSIONS`],
    /// the hard limit per query.
    pub max_expansions: usize,
    /// The maximum offset and count for LIMIT. `None` selects the command's default.
    pub max_results: Option<usize>,
}

impl Default for NodeOptions {
    fn default() -> NodeOptions {
        NodeOptions { min_affix_bytes: 2, max_expansions: limits::EXPANSIONS, max_results: None }
    }
}

impl NodeOptions {
    /// Returns the arguments for the options that differ from their defaults.
    pub fn to_args(self) -> Vec<Vec<u8>> {
        let default = NodeOptions::default();
        let options = [
            (MIN_AFFIX, Some(self.min_affix_bytes).filter(|&own| own != default.min_affix_bytes)),
            (MAX_EXPANSIONS, Some(self.max_expansions).filter(|&own| own < default.max_expansions)),
            (MAX_RESULTS, self.max_results),
        ];
        let args = options.into_iter().filter_map(|(name, value)| {
            Some([b"PARAMS", &b"2"[..], name, value?.to_string().as_bytes()].map(Vec::from))
        });
        args.flatten().collect()
    }

    /// Applies a PARAMS pair if it is a node option. Returns false for an ordinary parameter.
    pub(crate) fn take(&mut self, name: &[u8], value: &[u8]) -> Result<bool, Error> {
        let count = || ArgCursor(&[value]).count("PARAMS");
        match name {
            MIN_AFFIX => self.min_affix_bytes = count()?,
            MAX_EXPANSIONS => self.max_expansions = count()?,
            MAX_RESULTS => self.max_results = Some(count()?),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Checks LIMIT's offset and count against `max`.
pub(crate) fn check_limit((offset, count): (usize, usize), max: usize) -> Result<(), Error> {
    if count > max {
        return Err(Error::Results("LIMIT", max));
    }
    if offset > max { Err(Error::Results("OFFSET", max)) } else { Ok(()) }
}
