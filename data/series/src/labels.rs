//! Labels, and the filters that select series by them.

use crate::SyntaxError;
use std::sync::Arc;

/// Pairs of a name and a value, in their original order. As in Redis, a name can occur several times.
///
/// Each string is preceded by its length, in groups of 7 bits.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Labels(Arc<[u8]>);

impl Labels {
    pub fn of<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Labels {
        let mut bytes = Vec::new();
        pairs.into_iter().flat_map(<[&[u8]; 2]>::from).for_each(|text| put_string(&mut bytes, text));
        if bytes.is_empty() { Labels::default() } else { Labels(bytes.into()) }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let mut rest = self.as_bytes();
        std::iter::from_fn(move || take_string(&mut rest).zip(take_string(&mut rest)))
    }

    /// Returns the first label with this name. As in Redis, selecting and grouping ignore its case, but filters do not.
    pub fn find(&self, name: &[u8]) -> Option<(&[u8], &[u8])> {
        self.iter().find(|(own, _)| own.eq_ignore_ascii_case(name))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Labels {
        Labels(bytes.into())
    }
}

pub(crate) fn put_string(out: &mut Vec<u8>, text: &[u8]) {
    let mut len = text.len();
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
    out.extend_from_slice(text);
}

pub(crate) fn take_string<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let digits = rest.split_off(..=rest.iter().take(9).position(|&byte| byte < 0x80)?)?;
    rest.split_off(..digits.iter().rev().fold(0, |len, &digit| len << 7 | usize::from(digit & 0x7f)))
}

/// Conditions that must all hold. At least one requires a value, so that an index can supply the candidates.
#[derive(Clone, Debug)]
pub struct LabelFilter(Vec<Condition>);

#[derive(Clone, Debug)]
struct Condition {
    name: Vec<u8>,
    /// Sorted. `None` stands for any value.
    values: Option<Vec<Vec<u8>>>,
    /// Whether a series must have such a label, or must not.
    is_required: bool,
}

impl LabelFilter {
    pub(crate) fn parse(words: &[&[u8]]) -> Result<LabelFilter, SyntaxError> {
        let conditions: Option<_> = words.iter().map(|word| Condition::parse(word)).collect();
        let filter = LabelFilter(conditions.ok_or(SyntaxError::Text("ERR TSDB: failed parsing labels"))?);
        if filter.required().next().is_none() {
            return Err(SyntaxError::Text("ERR TSDB: please provide at least one matcher"));
        }
        Ok(filter)
    }

    /// Returns label names, each with the values of which a matching series has one.
    pub fn required(&self) -> impl Iterator<Item = (&[u8], &[Vec<u8>])> {
        let required = self.0.iter().filter(|condition| condition.is_required);
        required.filter_map(|condition| Some((&condition.name[..], condition.values.as_deref()?)))
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|Condition { name, values, is_required }| {
            let is_listed = |value: &[u8]| {
                values.as_ref().is_none_or(|values| values.binary_search_by(|own| own[..].cmp(value)).is_ok())
            };
            labels.iter().any(|(own, value)| own == name && is_listed(value)) == *is_required
        })
    }
}

impl Condition {
    /// Parses `name=value` or `name=(value,…)`, or the same with `!=`. An empty value stands for a missing label. The first
    /// `=` ends the name, so a value can contain more.
    fn parse(word: &[u8]) -> Option<Condition> {
        let at = word.iter().position(|&byte| byte == b'=')?;
        let is_negated = word[..at].ends_with(b"!");
        let name = Some(word[..at - usize::from(is_negated)].to_vec()).filter(|name| !name.is_empty())?;
        let values = match &word[at + 1..] {
            [] => return Some(Condition { name, values: None, is_required: is_negated }),
            [b'(', rest @ ..] => {
                let list = rest.strip_suffix(b")")?;
                let items = list.split(|&byte| byte == b',').filter(|_| !list.is_empty());
                let mut values: Vec<_> =
                    items.map(|item| (!item.is_empty()).then(|| item.to_vec())).collect::<Option<_>>()?;
                values.sort_unstable();
                values.dedup();
                values
            }
            value => vec![value.to_vec()],
        };
        Some(Condition { name, values: Some(values), is_required: !is_negated })
    }
}
