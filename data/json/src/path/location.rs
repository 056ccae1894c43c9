//! `ValueLocation`: the position of a value matched by a path. A location does not borrow the document, so it remains usable
//! while other values change.

use crate::value::{JsonValueView, Number, Value};
use std::cmp::{Ordering, Reverse};

/// The concrete path from the root to a value. Array indices are stored as numbers, and member names as strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ValueLocation(pub(crate) Vec<Value>);

/// One step of a [`ValueLocation`], borrowed from the document.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum LocationStep<'a> {
    Index(usize),
    Name(&'a [u8]),
}

impl LocationStep<'_> {
    /// Returns the size in bytes of this step when stored in a [`ValueLocation`].
    pub(super) fn bytes(&self) -> usize {
        match self {
            LocationStep::Index(_) => size_of::<Value>(),
            LocationStep::Name(name) => JsonValueView::String(name).memory_bytes(),
        }
    }
}

impl ValueLocation {
    pub(crate) fn of(trail: &[LocationStep<'_>]) -> ValueLocation {
        let owned = |edge: &LocationStep| match *edge {
            LocationStep::Index(index) => Number::from(index as u64).into(),
            LocationStep::Name(name) => Value::from_utf8(name),
        };
        ValueLocation(trail.iter().map(owned).collect())
    }

    /// Returns whether removing the values at `locations` would turn a non-empty root container into an empty one.
    pub fn empty_the_root(locations: &[ValueLocation], root: &Value) -> bool {
        let mut children: Vec<_> = locations.iter().filter(|location| location.depth() == 1).collect();
        children.sort_by(|left, right| left.change_order(right));
        children.dedup();
        match root.view() {
            _ if children.is_empty() => false,
            JsonValueView::Array(array) => array.len() == children.len(),
            root => root.as_object().is_some_and(|object| object.len() == children.len()),
        }
    }

    /// Returns the nesting depth of this location. The root has depth 0.
    pub fn depth(&self) -> usize {
        self.0.len()
    }

    /// Orders locations so that changing one never shifts a later one: children before parents, and higher indices
    /// first.
    ///
    /// Names are sorted as in Redis. Removing a member moves the object's last member into the gap, so the order of
    /// removals decides the order of the remaining members.
    // Inlining would put dozens of copies of this function into each sort.
    #[inline(never)]
    pub fn change_order(&self, other: &ValueLocation) -> Ordering {
        let index = |edge: &Value| match edge.view() {
            JsonValueView::Number(Number::Int(index)) => Some(index as u64),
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

    /// Sorts locations by [`ValueLocation::change_order`], and drops any that are nested inside another location in the
    /// list.
    pub fn keep_outermost(locations: &mut Vec<ValueLocation>) {
        locations.sort_by(|left, right| right.change_order(left));
        locations.dedup_by(|inner, outer| inner.depth() > outer.depth() && inner.0.starts_with(&outer.0));
        locations.reverse();
    }
}
