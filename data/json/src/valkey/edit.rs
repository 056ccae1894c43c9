//! `DocumentEdit`: one change at one location. Unlike the write that produced it, an edit can be expressed as a command that
//! behaves the same in Redis and Valkey.

use super::pointer;
use crate::change::CopyMode;
use crate::path::ValueLocation;
use crate::value::{JsonValueView, Number, Value};
use std::ops::Range;

/// The maximum size of an object that is replicated whole to preserve its member order. If JSON.DEL would reorder such
/// an object's members in Redis, the removal is replicated as a JSON.SET instead.
const SMALL_OBJECT_BYTES: usize = 4096;
/// The longest member name allowed in a generated path. Names are capped because Valkey limits path length.
const MAX_NAME_BYTES: usize = 256;

#[derive(Clone, Debug)]
pub enum DocumentEdit {
    /// Replaces a value, unless an earlier edit has removed it.
    Replace(Value),
    /// Adds a new object member. The last step of the location is the member's name.
    Add(Value),
    /// Removes the named members from an object, preserving the order of the remaining members.
    RemoveMembers(Vec<Value>),
    /// Appends to a string.
    Append(Value),
    /// Inserts elements before an index.
    Insert(usize, Value),
    RemoveElement(usize),
    /// Trims an array to a non-empty range.
    Keep(Range<usize>),
}

/// Edits, in the order in which they are applied.
#[derive(Clone, Debug, Default)]
pub struct EditList(pub(super) Vec<(ValueLocation, DocumentEdit)>);

/// A command that replicates an edit. The key argument is omitted.
pub struct ReplicatedCommand {
    pub name: &'static str,
    pub arguments: Vec<Vec<u8>>,
}

impl EditList {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Estimates the bytes that the edits allocate and free, as `(added, freed)`. The first edit is not counted,
    /// because the regular `maxmemory` check before a command already covers it.
    pub fn further_bytes(&self, root: &Value) -> (usize, usize) {
        let (mut added, mut freed) = (0_usize, 0_usize);
        for (location, edit) in self.0.iter().skip(1) {
            let old = || root.at(location).map_or(0, JsonValueView::memory_bytes);
            let (more, less) = match edit {
                DocumentEdit::Replace(new) => (new.memory_bytes(), old()),
                DocumentEdit::Add(new) | DocumentEdit::Insert(_, new) => (new.view().memory_bytes(), 0),
                // Count the old string too: if it is shared, appending copies it.
                DocumentEdit::Append(suffix) => (suffix.memory_bytes() + old(), 0),
                _ => (0, 0),
            };
            (added, freed) = (added.saturating_add(more), freed.saturating_add(less));
        }
        (added, freed.min(root.memory_bytes()))
    }

    pub fn apply(self, root: &mut Value, copies: CopyMode) {
        self.apply_and(root, copies, |_, _, _, _| {});
    }

    /// Applies the edits, and returns commands that reproduce them in both Redis and Valkey. Returns `None` if the
    /// whole document should be replicated instead, because no such commands exist or they would be larger than the
    /// document.
    pub fn apply_for_effects(self, root: &mut Value, copies: CopyMode) -> Option<Vec<ReplicatedCommand>> {
        let mut all = Some(Vec::new());
        let mut bytes = 0;
        self.apply_and(root, copies, |root, location, edit, keeps_order| {
            let is_worth_it = bytes <= root.memory_bytes().max(SMALL_OBJECT_BYTES);
            let Some(so_far) = all.as_mut() else { return };
            match is_worth_it.then(|| effects(root, location, edit, keeps_order)).flatten() {
                Some(effects) => {
                    let words = effects.iter().flat_map(|effect| &effect.arguments);
                    bytes += words.map(|word| word.len() + size_of::<Vec<u8>>()).sum::<usize>();
                    so_far.extend(effects);
                }
                None => all = None,
            }
        });
        all
    }

    /// Applies the edits, calling `applied` after each. The callback's last argument is true if Redis would leave the
    /// members in the same order.
    fn apply_and(
        self,
        root: &mut Value,
        copies: CopyMode,
        mut applied: impl FnMut(&Value, &ValueLocation, &DocumentEdit, bool),
    ) {
        for (at, (location, edit)) in self.0.into_iter().enumerate() {
            let is_displaced =
                at > 0 && matches!(edit, DocumentEdit::Replace(_)) && root.at(&location).is_none();
            let Some(location) =
                (if is_displaced { pointer::resolve(root, &location) } else { Some(location) })
            else {
                continue;
            };
            let keeps_order = edit.keeps_order_in_redis(root, &location);
            match &edit {
                DocumentEdit::Add(new) => drop(root.add_member(&location, copies.make(new.clone()))),
                _ => drop(root.update(&location, |value| edit.change(value, copies))),
            }
            applied(root, &location, &edit, keeps_order);
        }
    }
}

impl DocumentEdit {
    fn change(&self, value: &mut Value, copies: CopyMode) {
        match self {
            DocumentEdit::Replace(new) | DocumentEdit::Add(new) => *value = copies.make(new.clone()),
            DocumentEdit::RemoveMembers(names) => value.remove_members_in_order(names),
            DocumentEdit::Append(suffix) => drop(value.push_str(suffix.as_str().unwrap_or_default())),
            DocumentEdit::Insert(at, new) => {
                let new = new.elements().into_iter().flatten().map(|element| copies.make(element.to_value()));
                value.splice(*at..*at, &Vec::from_iter(new));
            }
            DocumentEdit::RemoveElement(at) => value.splice(*at..at + 1, &[]),
            DocumentEdit::Keep(range) => {
                let len = value.view().as_array().map_or(0, |array| array.len());
                for outside in [range.end..len, 0..range.start].into_iter().filter(|range| !range.is_empty())
                {
                    value.splice(outside, &[]);
                }
            }
        }
    }

    /// Returns whether this edit preserves member order in Redis, which moves the last member into a removed member's
    /// position.
    ///
    /// Requires: the edit has not been applied.
    pub(super) fn keeps_order_in_redis(&self, root: &Value, location: &ValueLocation) -> bool {
        let DocumentEdit::RemoveMembers(names) = self else { return true };
        let Some(object) = root.at(location).and_then(JsonValueView::as_object) else { return true };
        let is_near_end = |name: &Value| {
            let position = name.as_str().and_then(|name| object.position(name.as_bytes()));
            position.is_some_and(|position| position + 2 >= object.len())
        };
        names.len() + 1 >= object.len() || names.iter().all(is_near_end)
    }
}

/// Returns the commands that replicate an already applied edit, or `None` if no commands behave the same in Redis and
/// Valkey.
fn effects(
    root: &Value,
    location: &ValueLocation,
    edit: &DocumentEdit,
    keeps_order: bool,
) -> Option<Vec<ReplicatedCommand>> {
    let path = portable_path(&location.0)?;
    let command = |name, rest: Vec<Vec<u8>>| {
        Some(vec![ReplicatedCommand { name, arguments: std::iter::once(path.clone()).chain(rest).collect() }])
    };
    let number = |number: usize| number.to_string().into_bytes();
    // Never emit JSON.SET for the root: in Valkey, that would clear the key's TTL.
    let set = || command("JSON.SET", vec![text(root.at(location).filter(|_| location.depth() > 0)?)]);
    match edit {
        // Valkey treats a slash in a new member's name as a path separator, so JSON.SET cannot add this member.
        DocumentEdit::Add(_) if location.0.last()?.as_str()?.contains('/') => None,
        DocumentEdit::Replace(_) | DocumentEdit::Add(_) => set(),
        DocumentEdit::RemoveMembers(names) => {
            let object = root.at(location)?;
            // Use JSON.SET if the object is now empty, because Redis deletes the key when JSON.DEL empties a document.
            let is_empty = object.as_object()?.is_empty();
            if is_empty || !keeps_order && object.memory_bytes() <= SMALL_OBJECT_BYTES {
                return set();
            }
            let delete = |name| {
                let path = portable_path(&[&location.0, std::slice::from_ref(name)].concat())?;
                Some(ReplicatedCommand { name: "JSON.DEL", arguments: vec![path] })
            };
            names.iter().map(delete).collect()
        }
        DocumentEdit::Append(suffix) => command("JSON.STRAPPEND", vec![text(suffix.view())]),
        DocumentEdit::Insert(at, new) => {
            command("JSON.ARRINSERT", std::iter::once(number(*at)).chain(new.elements()?.map(text)).collect())
        }
        DocumentEdit::RemoveElement(at) => command("JSON.ARRPOP", vec![number(*at)]),
        DocumentEdit::Keep(range) => {
            command("JSON.ARRTRIM", vec![number(range.start), number(range.end - 1)])
        }
    }
}

fn text(value: JsonValueView<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    value.write(&mut text);
    text
}

/// Returns a path that selects the given location in both Redis and Valkey. Returns `None` if a member name is too long
/// or contains a character that the two servers treat differently.
fn portable_path(edges: &[Value]) -> Option<Vec<u8>> {
    let mut path = b"$".to_vec();
    for edge in edges {
        match edge.view() {
            JsonValueView::Number(Number::Int(index)) => path.extend(format!("[{index}]").bytes()),
            JsonValueView::String(name)
                if name.len() <= MAX_NAME_BYTES && !name.iter().any(|byte| b"\0'\\~".contains(byte)) =>
            {
                path.extend([b"['", name, b"']"].concat());
            }
            _ => return None,
        }
    }
    Some(path)
}
