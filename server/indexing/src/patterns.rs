//! Glob patterns that restrict which keys a search can return. There may be many literal patterns, so those are looked
//! up in a set.

use protocol::glob;
use std::collections::BTreeSet;

const SPECIAL: &[u8] = b"*?[\\";

/// Returns the key that a literal pattern matches.
fn only_key(pattern: &[u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    let mut bytes = pattern.iter().copied();
    while let Some(byte) = bytes.next() {
        key.push(match byte {
            b'\\' => bytes.next()?,
            _ if SPECIAL.contains(&byte) => return None,
            _ => byte,
        });
    }
    Some(key)
}

/// Returns the words of FT._SHARD for a user's patterns. `None` stands for all keys.
pub(crate) fn words(patterns: Option<&[Box<[u8]>]>) -> Vec<Vec<u8>> {
    let count = patterns.map_or(-1, |patterns| patterns.len() as i64).to_string().into_bytes();
    [count].into_iter().chain(patterns.into_iter().flatten().map(|pattern| pattern.to_vec())).collect()
}

/// Returns a predicate that tests whether a key matches any of the patterns.
pub(crate) fn matcher(patterns: &[Box<[u8]>]) -> impl Fn(&[u8]) -> bool {
    let keys = BTreeSet::from_iter(patterns.iter().filter_map(|pattern| only_key(pattern)));
    let others = Vec::from_iter(patterns.iter().filter(|pattern| only_key(pattern).is_none()));
    move |key| keys.contains(key) || others.iter().any(|pattern| glob::matches(pattern, key))
}
