//! `Location`: the place of one match, which stays valid while other places change.

use crate::value::{Number, Value, View};
use std::cmp::{Ordering, Reverse};

/// The way from the root to a value: the indices as numbers, and the names as strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Location(pub(crate) Vec<Value>);

impl Location {
    /// Returns the number of containers around the value.
    pub fn depth(&self) -> usize {
        self.0.len()
    }

    /// An order in which no change moves a later location: children before their parents, and indices from the end.
    ///
    /// Names are sorted as in Redis, because the order of removals decides the order of the remaining members.
    pub fn change_order(&self, other: &Location) -> Ordering {
        let index = |edge: &Value| match edge.view() {
            View::Number(Number::Int(index)) => Some(index as u64),
            name => name.as_str()?.parse().ok(),
        };
        let compare = |(left, right): (&Value, &Value)| {
            index(left)
                .map(Reverse)
                .cmp(&index(right).map(Reverse))
                .then_with(|| left.as_str().cmp(&right.as_str()))
        };
        let difference = self.0.iter().zip(&other.0).find(|(left, right)| left != right);
        difference.map_or_else(|| other.depth().cmp(&self.depth()), compare)
    }

    /// Sorts locations by [`Location::change_order`], and drops those that are within another one.
    pub fn keep_outermost(locations: &mut Vec<Location>) {
        locations.sort_by(|left, right| right.change_order(left));
        locations.dedup_by(|inner, outer| inner.depth() > outer.depth() && inner.0.starts_with(&outer.0));
        locations.reverse();
    }
}
