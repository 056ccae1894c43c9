//! Modifies a document at the locations that a path matched.

use crate::path::{SetTarget, ValueLocation};
use crate::value::{ArrayRef, FloatType, JsonValueView, MAX_DEPTH, Number, ShapeBuilder, Value};
use std::mem;
use std::ops::Range;

/// How a value is copied when it is written to several locations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyMode {
    /// All copies share the value's memory blocks.
    Shared,
    /// Each location gets a [deep copy](Value::unshare).
    Separate,
}

impl CopyMode {
    pub fn make(self, mut value: Value) -> Value {
        if self == CopyMode::Separate {
            value.unshare();
        }
        value
    }
}

impl ValueLocation {
    /// Returns whether a value of this [depth](JsonValueView::depth) can be stored here without exceeding the nesting limit.
    pub fn has_room_for(&self, depth: usize) -> bool {
        self.depth() + depth <= MAX_DEPTH
    }
}

impl JsonValueView<'_> {
    /// Returns the result of Redis' JSON.CLEAR on this value, or `None` if the value would not change.
    pub fn cleared(self) -> Option<Value> {
        match self {
            JsonValueView::Array(array) if !array.is_empty() => Some(Value::EMPTY_ARRAY),
            JsonValueView::Object(object) if !object.is_empty() => Some(Value::EMPTY_OBJECT),
            JsonValueView::Number(number) if number.as_f64() != 0.0 => Some(Number::Int(0).into()),
            _ => None,
        }
    }
}

impl ArrayRef<'_> {
    /// Resolves a possibly negative index, and clamps it to the first or last element.
    pub fn nearest(self, index: i64) -> usize {
        let len = self.len() as i64;
        if index < 0 { index + len } else { index.min(len - 1) }.max(0) as usize
    }

    /// Returns the range of elements that Redis' JSON.ARRTRIM keeps.
    pub fn trimmed(self, start: i64, stop: i64) -> Range<usize> {
        let first = self.nearest(start);
        let last = self.nearest(stop);
        if self.is_empty() || start >= self.len() as i64 || first > last { 0..0 } else { first..last + 1 }
    }
}

impl Value {
    /// Returns the value at a location.
    pub fn at(&self, location: &ValueLocation) -> Option<JsonValueView<'_>> {
        location.0.iter().try_fold(self.view(), |parent, edge| match (parent, edge.view()) {
            (JsonValueView::Array(array), JsonValueView::Number(Number::Int(index))) => {
                array.get(index as usize)
            }
            (JsonValueView::Object(object), JsonValueView::String(name)) => object.get(name),
            _ => None,
        })
    }

    /// Returns whether the location's parent is an array of floats, at least one of which needs double precision.
    pub fn is_among_doubles(&self, location: &ValueLocation) -> bool {
        let Some((_, to_parent)) = location.0.split_last() else { return false };
        let elements = self.at(&ValueLocation(to_parent.to_vec())).and_then(JsonValueView::elements);
        let float = |element| {
            if let JsonValueView::Number(Number::Float(float)) = element { Some(float) } else { None }
        };
        elements.is_some_and(|mut elements| {
            elements.clone().all(|element| float(element).is_some())
                && elements.any(|element| float(element).is_some_and(|x| FloatType::F32.round(x) != x))
        })
    }

    /// Applies `change` to the value at a location. Returns `None` if there is no such value.
    pub fn update<R>(&mut self, location: &ValueLocation, change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        self.update_within(&location.0, change)
    }

    fn update_within<R>(&mut self, edges: &[Value], change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        let mut change = Some(change);
        let mut result = None;
        self.descend(edges, &mut |value| result = change.take().map(|change| change(value)));
        result
    }

    fn descend(&mut self, edges: &[Value], change: &mut dyn FnMut(&mut Value)) {
        let Some((edge, rest)) = edges.split_first() else { return change(self) };
        let enter = |child: &mut Value| child.descend(rest, change);
        match edge.view() {
            JsonValueView::Number(Number::Int(index)) => self.update_element(index as usize, enter),
            JsonValueView::String(name) => self.update_member(name, enter),
            _ => None,
        };
    }

    /// Removes the object member or array element at `location`, and returns whether it existed.
    pub fn remove(&mut self, location: &ValueLocation) -> bool {
        let Some((edge, to_parent)) = location.0.split_last() else { return false };
        let remove = |parent: &mut Value| match (parent.view(), edge.view()) {
            (JsonValueView::Array(array), JsonValueView::Number(Number::Int(index)))
                if (index as usize) < array.len() =>
            {
                parent.splice(index as usize..index as usize + 1, &[]);
                true
            }
            (_, JsonValueView::String(name)) => parent.remove_member(name),
            _ => false,
        };
        self.update_within(to_parent, remove) == Some(true)
    }

    /// Writes `value` to `target`, either replacing the matched values or adding a new object member. Returns whether
    /// anything was written. As in Redis, locations where the value would exceed the nesting limit are skipped.
    pub fn set(&mut self, target: SetTarget, value: &Value, copies: CopyMode) -> bool {
        match target {
            SetTarget::NewMember(location) => self.add(&location, value),
            SetTarget::Matches(mut locations) => {
                ValueLocation::keep_outermost(&mut locations);
                self.update_all(&locations, value, |old| *old = copies.make(value.clone()))
            }
        }
    }

    /// Applies an RFC 7396 merge patch to the matched values, or adds `patch` as a new object member. Returns whether
    /// anything was written. Locations where the patch would exceed the nesting limit are skipped.
    pub fn merge(&mut self, target: SetTarget, patch: &Value, copies: CopyMode) -> bool {
        match target {
            SetTarget::NewMember(location) => self.add(&location, patch),
            SetTarget::Matches(locations) => {
                self.update_all(&locations, patch, |old| old.patch(patch.view(), copies))
            }
        }
    }

    fn update_all(&mut self, locations: &[ValueLocation], new: &Value, change: impl Fn(&mut Value)) -> bool {
        // A parsed value is always shallow enough for the root, so skip computing its depth in that case.
        let depth = if locations.iter().all(|at| at.depth() == 0) { 0 } else { new.view().depth() };
        let with_room = locations.iter().filter(|location| location.has_room_for(depth));
        with_room.filter_map(|location| self.update(location, &change)).count() > 0
    }

    fn add(&mut self, location: &ValueLocation, value: &Value) -> bool {
        location.has_room_for(value.view().depth()) && self.add_member(location, value.clone())
    }

    /// Adds an object member at `location` if it does not exist. Returns whether it was added.
    pub(crate) fn add_member(&mut self, location: &ValueLocation, value: Value) -> bool {
        let Some((name, to_parent)) = location.0.split_last() else { return false };
        let add = |parent: &mut Value| match (parent.view(), name.view()) {
            (JsonValueView::Object(object), JsonValueView::String(name)) if object.get(name).is_none() => {
                let mut names = ShapeBuilder::default();
                names.push(name);
                parent.add_members(&names.0, &mut [value]);
                true
            }
            _ => false,
        };
        self.update_within(to_parent, add) == Some(true)
    }

    fn patch(&mut self, patch: JsonValueView<'_>, copies: CopyMode) {
        let JsonValueView::Object(members) = patch else { return *self = copies.make(patch.to_value()) };
        if self.view().as_object().is_none() {
            *self = Value::EMPTY_OBJECT;
        }
        // Add new members in batches. Removing a member moves the object's last member into the gap, so flush the batch
        // before each removal to get the same member order as adding them one by one.
        let mut names = ShapeBuilder::default();
        let mut values = Vec::new();
        for (name, patch) in members.iter() {
            if patch.is_null() {
                if self.view().as_object().is_some_and(|object| object.get(name).is_some()) {
                    self.add_members(&mem::take(&mut names).0, &mut mem::take(&mut values));
                    self.remove_member(name);
                }
            } else if self.update_member(name, |member| member.patch(patch, copies)).is_none() {
                let mut member = Value::NULL;
                member.patch(patch, copies);
                names.push(name);
                values.push(member);
            }
        }
        self.add_members(&names.0, &mut values);
    }
}
