//! Finds the time series of a database by their labels.
//!
//! **Invariant:** the index has a posting for each label of each series. The slot's lock is held while a key is added or
//! removed, and the index is updated in the same step. To change the labels of a series, replace its entry.

use crate::hash::hash;
use series::{KeyName, LabelFilter, Labels};
use std::collections::BTreeSet;

/// The hash of a label and its value, and a key that has it. Collisions only add candidates.
#[derive(Default)]
pub struct LabelIndex(BTreeSet<(u64, KeyName)>);

fn hash_of((name, value): (&[u8], &[u8])) -> u64 {
    hash(name).rotate_left(29) ^ hash(value)
}

impl LabelIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, key: &KeyName, labels: &Labels) {
        self.0.extend(labels.iter().map(|label| (hash_of(label), key.clone())));
    }

    #[inline(never)]
    pub(crate) fn remove(&mut self, key: &[u8], labels: &Labels) {
        let key = KeyName::from(key);
        labels.iter().for_each(|label| _ = self.0.remove(&(hash_of(label), key.clone())));
    }

    /// Returns each key once for each of its labels.
    pub(crate) fn keys(&self) -> Vec<KeyName> {
        self.0.iter().map(|(_, key)| key.clone()).collect()
    }

    /// Returns the keys that meet the most selective condition of `filter`. The time depends only on their number.
    pub(crate) fn candidates(&self, filter: &LabelFilter) -> Vec<KeyName> {
        let mut lists = Vec::from_iter(filter.required().map(|(name, values)| {
            values.iter().map(move |value| hash_of((name, value))).flat_map(|hash| {
                self.0.range((hash, KeyName::default())..).take_while(move |(own, _)| *own == hash)
            })
        }));
        // The shortest list is the first to end when all advance together.
        let mut ahead = lists.clone();
        let shortest = (0..lists.len()).cycle().find(|&at| lists.len() == 1 || ahead[at].next().is_none());
        shortest.map_or(Vec::new(), |at| lists.swap_remove(at).map(|(_, key)| key.clone()).collect())
    }
}
