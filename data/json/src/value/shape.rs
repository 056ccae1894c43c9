//! `ObjectShape`: an object's member names in one block, each prefixed with a length byte.

use super::block::SharedAllocation;
use super::intern;

pub(super) type ObjectShape = SharedAllocation<(), u8>;

/// Maximum number of names in a shape, kept small because lookup is a linear search.
pub(super) const MAX_NAMES: usize = 254;
/// The length byte that marks a long name, whose actual length is in the next 8 bytes. Long names occur in `ShapeBuilder`, but
/// never in a shape.
const LONG: u8 = u8::MAX;

/// A growable list of member names, each prefixed with its length.
#[derive(Default)]
pub(crate) struct ShapeBuilder(pub Vec<u8>);

impl ShapeBuilder {
    #[inline]
    pub(crate) fn push(&mut self, name: &[u8]) {
        if name.len() < usize::from(LONG) {
            self.0.push(name.len() as u8);
        } else {
            self.0.push(LONG);
            self.0.extend_from_slice(&name.len().to_le_bytes());
        }
        self.0.extend_from_slice(name);
    }
}

/// An iterator over the names encoded in [`ShapeBuilder`] or in a shape.
#[derive(Clone)]
pub(super) struct NameIter<'a>(pub &'a [u8]);

impl<'a> Iterator for NameIter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (len, rest) = match self.0.split_first()? {
            (&LONG, rest) => {
                rest.split_first_chunk().map(|(len, rest)| (usize::from_le_bytes(*len), rest))?
            }
            (&len, rest) => (usize::from(len), rest),
        };
        let (name, rest) = rest.split_at_checked(len)?;
        self.0 = rest;
        Some(name)
    }
}

/// Returns the shape for `count` names, or `None` if there are too many, or one is too long or repeated.
pub(super) fn shape(names: &[u8], count: usize) -> Option<ObjectShape> {
    if count > MAX_NAMES {
        return None;
    }
    intern::names(names, || {
        let mut sorted: Vec<_> = NameIter(names).collect();
        sorted.sort_unstable_by_key(|name| (name.len(), *name));
        are_short(names) && sorted.windows(2).all(|two| two[0] != two[1])
    })
}

/// Returns whether all names are short enough for a shape.
pub(super) fn are_short(names: &[u8]) -> bool {
    NameIter(names).all(is_short)
}

pub(super) fn is_short(name: &[u8]) -> bool {
    name.len() < usize::from(LONG)
}

/// Finds `name`, and returns its position and the copy stored in the shape.
#[inline]
pub(super) fn find<'a>(shape: &'a ObjectShape, name: &[u8]) -> Option<(usize, &'a [u8])> {
    // Comparing the last byte first rejects most names without calling `memcmp`.
    NameIter(&shape.slice).enumerate().find(|(_, other)| other.last() == name.last() && *other == name)
}

/// Returns a copy of `shape` with `names` appended.
///
/// Requires: the names are [short](are_short) and not already in `shape`.
pub(super) fn extended(shape: &ObjectShape, names: &[u8]) -> ObjectShape {
    intern::valid_names(&[&shape.slice, names].concat())
}

/// Returns a copy of `shape` with the name at `position` removed and the last name moved into its place.
pub(super) fn swap_removed(shape: &ObjectShape, position: usize) -> ObjectShape {
    let mut names = NameIter(&shape.slice);
    let removed_bytes = names.nth(position).map_or(0, |name| 1 + name.len());
    let before = &shape.slice[..shape.slice.len() - names.0.len() - removed_bytes];
    let after = names.0;
    let (between, last) = after.split_at(after.len() - names.last().map_or(0, |name| 1 + name.len()));
    intern::valid_names(&[before, last, between].concat())
}
