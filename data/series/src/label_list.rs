//! TS.QUERYLABELS: the distinct names of labels, or the values of one.

use crate::labels::{put_string, take_string};
use crate::syntax::{Result, Words, error, is};
use crate::{LabelFilter, Labels, SyntaxError};
use std::collections::BTreeSet;

pub struct LabelListing {
    /// The label whose values are listed. `None` lists the names.
    name: Option<Vec<u8>>,
    pub filter: Option<LabelFilter>,
}

/// The result of a [`LabelListing`].
#[derive(Default)]
pub struct LabelList(pub BTreeSet<Box<[u8]>>);

impl LabelListing {
    /// Parses `LABELS` or `VALUES name`, followed by `[FILTER condition …]`.
    pub fn parse(words: Words<'_>) -> Result<LabelListing> {
        let (name, rest) = match words {
            [kind, rest @ ..] if is(kind, "LABELS") => (None, rest),
            [kind, name, rest @ ..] if is(kind, "VALUES") => (Some(name.to_vec()), rest),
            [kind, ..] if !is(kind, "VALUES") => {
                return Err(error!("unknown subtype, must be one of LABELS|VALUES"));
            }
            _ => return Err(SyntaxError::Arity),
        };
        let filter = match rest {
            [] => None,
            [word, ..] if !is(word, "FILTER") => return Err(error!("unknown argument, expected FILTER")),
            [_] => return Err(error!("FILTER given with no filter expressions")),
            [_, conditions @ ..] => Some(LabelFilter::parse(conditions)?),
        };
        Ok(LabelListing { name, filter })
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.matches(labels))
    }

    /// Adds the labels of a matching series. As in Redis, only the least value of a repeated name counts.
    pub fn add(&self, labels: &Labels, LabelList(list): &mut LabelList) {
        let mut add = |text: &[u8]| {
            if !list.contains(text) {
                list.insert(text.into());
            }
        };
        match &self.name {
            None => labels.iter().for_each(|(name, _)| add(name)),
            Some(name) => {
                let values = labels.iter().filter(|(own, _)| own == name).map(|(_, value)| value);
                values.min().into_iter().for_each(add);
            }
        }
    }
}

impl LabelList {
    /// Returns the form in which shards exchange it.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.0.iter().for_each(|text| put_string(&mut bytes, text));
        bytes
    }

    pub fn decode(mut bytes: &[u8]) -> Option<LabelList> {
        let texts =
            std::iter::from_fn(|| (!bytes.is_empty()).then(|| take_string(&mut bytes).map(Box::from)));
        texts.collect::<Option<_>>().map(LabelList)
    }
}
