//! Lists.
//!
//! | encoding | data | used |
//! |---|---|---|
//! | `listpack` | one listpack | while the list fits in one node (`list-max-listpack-size`) |
//! | `quicklist` | a deque of nodes; inner nodes may be compressed | beyond that limit, until the list shrinks to half of it |

mod node;
mod quicklist;

pub use node::Node;
pub use quicklist::Quicklist;

use super::EncodingLimits;
use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::list::quicklist::NodeLimit;
use crate::types::listpack::{Element, Listpack};
use crate::types::object::Packing;
use crate::types::value_type::{FromPack, ValueType};
use node::NodeIter;
use std::borrow::Cow;
use std::ops::{ControlFlow, Range};

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListEnd {
    Head,
    Tail,
}

/// The position for LINSERT, relative to the pivot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InsertSide {
    Before,
    After,
}

#[derive(Clone, Debug)]
pub struct ListValue {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Listpack(Listpack),
    Quicklist(Box<Quicklist>),
}

/// A list's encoding, as exposed to the RDB writer.
pub enum ListEncodingView<'a> {
    Listpack(&'a Listpack),
    Quicklist(&'a Quicklist),
}

impl Default for ListValue {
    fn default() -> Self {
        ListValue { repr: Repr::Listpack(Listpack::new()) }
    }
}

impl ListValue {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn encoding(&self) -> ListEncodingView<'_> {
        match &self.repr {
            Repr::Listpack(pack) => ListEncodingView::Listpack(pack),
            Repr::Quicklist(quick) => ListEncodingView::Quicklist(quick),
        }
    }

    /// Returns the `list-compress-depth` stored with this list, or 0 for a listpack.
    pub fn compress_depth(&self) -> usize {
        match &self.repr {
            Repr::Listpack(_) => 0,
            Repr::Quicklist(quick) => quick.compress_depth(),
        }
    }

    /// Estimates the additional memory that the list would need if no node were compressed.
    pub(crate) fn saved_bytes(&self) -> usize {
        match &self.repr {
            Repr::Listpack(_) => 0,
            Repr::Quicklist(quick) => quick.estimate(Node::saved_bytes),
        }
    }

    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.len(),
            Repr::Quicklist(quick) => quick.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match &self.repr {
            Repr::Listpack(pack) => pack.is_empty(),
            Repr::Quicklist(quick) => quick.is_empty(),
        }
    }
}

impl ValueType for ListValue {
    const CAN_PACK: bool = true;

    fn encoding_name(&self) -> &'static str {
        match self.repr {
            Repr::Listpack(_) => "listpack",
            Repr::Quicklist(_) => "quicklist",
        }
    }

    fn len(&self) -> usize {
        ListValue::len(self)
    }

    fn memory_bytes(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.capacity(),
            Repr::Quicklist(quick) => quick.memory_bytes(),
        }
    }

    fn unshared_bytes(&self) -> usize {
        match &self.repr {
            Repr::Listpack(pack) => pack.capacity(),
            Repr::Quicklist(quick) => quick.nodes().iter().map(Node::unshared_bytes).sum(),
        }
    }

    fn free_effort(&self) -> usize {
        match &self.repr {
            Repr::Listpack(_) => 1,
            Repr::Quicklist(quick) => 1 + quick.nodes().len(),
        }
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.repr {
            Repr::Listpack(pack) => pack.defragment(defragmenter),
            Repr::Quicklist(list) => defragmenter.boxed(list).defragment(defragmenter),
        }
    }

    #[inline]
    fn shrink(&mut self) {
        if let Repr::Listpack(pack) = &mut self.repr {
            pack.shrink();
        }
    }

    fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        match &self.repr {
            Repr::Listpack(pack) => Some((Packing::List, Cow::Borrowed(pack.pack_bytes()))),
            Repr::Quicklist(_) => None,
        }
    }
}

impl FromPack for ListValue {
    fn from_pack(_: Packing, bytes: PackedBytes) -> Self {
        ListValue { repr: Repr::Listpack(Listpack::from_valid(bytes)) }
    }
}

// ---- Loading ---------------------------------------------------------------------------------------------

impl ListValue {
    /// Creates a list that was saved as a single node in an RDB file.
    pub fn from_listpack(pack: Listpack, limits: &EncodingLimits) -> Self {
        if NodeLimit::of(limits).admits(pack.byte_len(), pack.len()) {
            return ListValue { repr: Repr::Listpack(pack) };
        }
        let mut quick = Quicklist::new(limits);
        quick.push_node(ListEnd::Tail, Node::packed(&pack));
        ListValue::from_quicklist(quick, limits)
    }

    /// Creates a list from nodes loaded from an RDB file. As in Redis, the result is converted to a listpack if it is a
    /// single node within the limit.
    pub fn from_quicklist(quick: Quicklist, limits: &EncodingLimits) -> Self {
        let mut list = ListValue { repr: Repr::Quicklist(Box::new(quick)) };
        list.shrink_to_listpack(NodeLimit::of(limits));
        list
    }

    /// Creates a list from individual elements, for old RDB types and SORT … STORE. Builds a quicklist, then converts
    /// it to a listpack if it is small enough.
    pub fn from_elements<T: AsRef<[u8]>>(
        elements: impl IntoIterator<Item = T>,
        limits: &EncodingLimits,
    ) -> Self {
        let mut quick = Quicklist::new(limits);
        for element in elements {
            quick.push(ListEnd::Tail, element.as_ref(), limits);
        }
        ListValue::from_quicklist(quick, limits)
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

impl ListValue {
    /// Converts a listpack to a quicklist if adding `count` elements totaling `bytes` bytes would exceed the node
    /// limit.
    fn before_growing(&mut self, bytes: usize, count: usize, limits: &EncodingLimits) {
        let Repr::Listpack(pack) = &mut self.repr else { return };
        let limit = NodeLimit::of(limits);
        if limit.is_exceeded(pack.byte_len().saturating_add(bytes), pack.len() + count) {
            let mut quick = Quicklist::new(limits);
            quick.push_node(ListEnd::Tail, Node::packed(pack));
            self.repr = Repr::Quicklist(Box::new(quick));
        }
    }

    /// Converts a quicklist back to a listpack once it has shrunk to half the node limit. The margin keeps a list near
    /// the limit from switching encodings repeatedly.
    fn after_shrinking(&mut self, limits: &EncodingLimits) {
        self.shrink_to_listpack(NodeLimit::of(limits).halved());
    }

    fn shrink_to_listpack(&mut self, limit: NodeLimit) {
        let Repr::Quicklist(quick) = &mut self.repr else { return };
        if quick.is_empty() {
            self.repr = Repr::Listpack(Listpack::new());
        } else if let Some(pack) = quick.to_listpack(limit) {
            self.repr = Repr::Listpack(pack);
        }
    }
}

// ---- Operations ------------------------------------------------------------------------------------------

impl ListValue {
    /// Pushes elements one at a time, so pushing to the head reverses their order.
    pub fn push_all<T: AsRef<[u8]>>(
        &mut self,
        end: ListEnd,
        elements: impl IntoIterator<Item = T> + Clone,
        limits: &EncodingLimits,
    ) {
        let add = |(bytes, count), element: T| (bytes + element.as_ref().len(), count + 1);
        let (bytes, count) = elements.clone().into_iter().fold((0, 0), add);
        self.before_growing(bytes, count, limits);
        for element in elements {
            self.push_unchecked(end, element.as_ref(), limits);
        }
    }

    pub fn push(&mut self, end: ListEnd, element: &[u8], limits: &EncodingLimits) {
        self.before_growing(element.len(), 1, limits);
        self.push_unchecked(end, element, limits);
    }

    fn push_unchecked(&mut self, end: ListEnd, element: &[u8], limits: &EncodingLimits) {
        match &mut self.repr {
            Repr::Listpack(pack) if end == ListEnd::Head => pack.push_front(element),
            Repr::Listpack(pack) => pack.push_back(element),
            Repr::Quicklist(quick) => quick.push(end, element, limits),
        }
    }

    pub fn pop(&mut self, end: ListEnd, limits: &EncodingLimits) -> Option<Vec<u8>> {
        let mut popped = None;
        self.pop_with(end, limits, |element| popped = Some(element.to_vec()));
        popped
    }

    /// Like [`ListValue::pop`], but passes the element to `visit` instead of copying it.
    pub fn pop_with(&mut self, end: ListEnd, limits: &EncodingLimits, mut visit: impl FnMut(Element<'_>)) {
        match &mut self.repr {
            Repr::Listpack(pack) => {
                let Some(pos) = (if end == ListEnd::Head { pack.first() } else { pack.last() }) else {
                    return;
                };
                visit(pack.at(pos));
                pack.delete(pos);
            }
            Repr::Quicklist(quick) => quick.pop(end, visit),
        }
        self.after_shrinking(limits);
    }

    /// Passes the element at `index` to `visit`. Negative indices count from the end. Returns `false` if `index` is out
    /// of range.
    pub fn get_with(&self, index: i64, visit: impl FnMut(Element<'_>)) -> bool {
        absolute_index(index, self.len())
            .map(|index| self.visit(index..index + 1, ListEnd::Head, visit))
            .is_some()
    }

    /// Replaces the element at `index`. Returns `false` if `index` is out of range.
    pub fn set(&mut self, index: i64, element: &[u8], limits: &EncodingLimits) -> bool {
        self.before_growing(element.len(), 1, limits);
        let replaced = match &mut self.repr {
            Repr::Listpack(pack) => match pack.seek(index) {
                Some(pos) => {
                    pack.replace(pos, Element::of(element));
                    true
                }
                None => false,
            },
            Repr::Quicklist(quick) => match absolute_index(index, quick.len()) {
                Some(index) => {
                    quick.replace(index, element, limits);
                    true
                }
                None => false,
            },
        };
        if replaced {
            self.after_shrinking(limits);
        }
        replaced
    }

    /// Inserts an element next to the first occurrence of `pivot`. Returns `false` if `pivot` is not found.
    pub fn insert(
        &mut self,
        pivot: &[u8],
        place: InsertSide,
        element: &[u8],
        limits: &EncodingLimits,
    ) -> bool {
        self.before_growing(element.len(), 1, limits);
        match &mut self.repr {
            Repr::Listpack(pack) => {
                let Some(pos) = pack.find(pivot, 1) else { return false };
                match place {
                    InsertSide::Before => pack.insert_before(pos, Element::of(element)),
                    InsertSide::After => {
                        pack.insert_after(pos, Element::of(element));
                    }
                }
                true
            }
            Repr::Quicklist(quick) => quick.insert(pivot, place, element, limits),
        }
    }

    /// Removes elements equal to `element`: the first `count`, the last `-count`, or all if `count` is 0.
    /// Returns how many were removed.
    pub fn remove(&mut self, count: i64, element: &[u8], limits: &EncodingLimits) -> usize {
        let most =
            if count == 0 { usize::MAX } else { usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX) };
        let from = if count < 0 { ListEnd::Tail } else { ListEnd::Head };
        let removed = match &mut self.repr {
            Repr::Listpack(pack) => quicklist::remove_from_pack(pack, from, most, element),
            Repr::Quicklist(quick) => quick.remove(from, most, element),
        };
        if removed > 0 {
            self.after_shrinking(limits);
        }
        removed
    }

    /// Keeps the elements from `start` to `stop`, inclusive. Negative indices count from the end. Returns how
    /// many were removed.
    pub fn trim(&mut self, start: i64, stop: i64, limits: &EncodingLimits) -> usize {
        let len = self.len();
        let kept = index_range(start, stop, len);
        match &mut self.repr {
            Repr::Listpack(pack) => {
                pack.delete_range(kept.end, len - kept.end);
                pack.delete_range(0, kept.start);
            }
            Repr::Quicklist(quick) => {
                quick.trim(ListEnd::Tail, len - kept.end);
                quick.trim(ListEnd::Head, kept.start);
            }
        }
        self.after_shrinking(limits);
        len - kept.len()
    }

    /// Calls `visit` for the elements at `indices` (see [`index_range`]), in reverse order if `from` is the tail.
    #[inline]
    pub fn visit(&self, indices: Range<usize>, from: ListEnd, mut visit: impl FnMut(Element<'_>)) {
        self.visit_while(indices, from, |element| {
            visit(element);
            ControlFlow::Continue(())
        });
    }

    /// Like [`ListValue::visit`], but stops when `visit` returns `Break`. This takes a callback because an iterator
    /// could not borrow from temporarily decompressed nodes.
    #[inline]
    pub fn visit_while(
        &self,
        indices: Range<usize>,
        from: ListEnd,
        visit: impl FnMut(Element<'_>) -> ControlFlow<()>,
    ) {
        let _ = match &self.repr {
            Repr::Listpack(pack) => NodeIter::Listpack(pack.range(indices)).visit(from, visit),
            Repr::Quicklist(quick) => quick.visit(indices, from, visit),
        };
    }

    /// Iterates over owned copies of all elements. The copies are made lazily, one node at a time.
    pub fn texts(&self) -> Box<dyn Iterator<Item = Vec<u8>> + '_> {
        let copy = |element: Element<'_>| element.to_vec();
        let copies = move |node: &Node| node.read(0..node.len(), |all| Vec::from_iter(all.map(copy)));
        match &self.repr {
            Repr::Listpack(pack) => Box::new(pack.iter().map(copy)),
            Repr::Quicklist(quick) => Box::new(quick.nodes().iter().flat_map(copies)),
        }
    }
}

/// Resolves a possibly negative index to an offset from the head. Returns `None` if it is out of range.
fn absolute_index(index: i64, len: usize) -> Option<usize> {
    let index = if index < 0 { index.checked_add(i64::try_from(len).ok()?)? } else { index };
    usize::try_from(index).ok().filter(|&index| index < len)
}

/// Converts an inclusive range of possibly negative indices (LRANGE, LTRIM, ZRANGE) to a half-open range. The result is
/// clamped to `0..len`, and is empty if `stop` is before `start`.
pub fn index_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let signed_len = i64::try_from(len).unwrap_or(i64::MAX);
    let absolute = |index: i64| if index < 0 { index.saturating_add(signed_len) } else { index };
    let start = absolute(start).max(0);
    let stop = absolute(stop).min(signed_len - 1);
    if start > stop {
        return 0..0;
    }
    start as usize..stop as usize + 1
}

#[cfg(test)]
mod tests;
