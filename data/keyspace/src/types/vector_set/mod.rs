//! Vector sets: named vectors with optional attributes, in a graph that finds the nearest by cosine similarity.
//!
//! Members have consecutive IDs, which index their labels, their vectors and their nodes in the graph. When one is removed, the last
//! takes over its ID, so no part has holes. All parts are copy-on-write in pages: a snapshot or a running search shares what has not changed.

mod projection;
mod quantization;
mod records;
mod saved;
mod search;
#[cfg(test)]
mod tests;

pub use projection::{Projection, ScaleRounding};
pub use quantization::{DIMENSIONS_MAX, EncodedVector, Quantization, StoredVector, VectorFormat};
pub use saved::VectorSetLoader;
pub use search::VectorQuery;

use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use crate::thin::ThinBytes;
use blocks::slab::Slab;
use blocks::sorted::SortedList;
use hnsw::{HnswGraph, Points};
use records::VectorRecords;
use std::fmt;
use std::ops::{Bound, RangeInclusive};

/// The range of M, the number of links per member and level. Level 0 has up to twice as many.
pub const M_RANGE: RangeInclusive<usize> = 4..=4096;
pub const DEFAULT_M: usize = 16;

/// A member's name and attributes. The name is `None` only in unused places of a slab.
#[derive(Clone, Default)]
struct Label {
    name: Option<ThinBytes>,
    attributes: Option<ThinBytes>,
}

impl Label {
    fn name(&self) -> &[u8] {
        self.name.as_deref().unwrap_or_default()
    }

    fn texts(&self) -> impl Iterator<Item = &ThinBytes> {
        self.name.iter().chain(&self.attributes)
    }

    fn heap_bytes(&self) -> usize {
        self.texts().map(ThinBytes::memory_bytes).sum()
    }
}

#[derive(Clone)]
struct VectorSet {
    labels: Slab<Label>,
    /// The IDs in the order of their names.
    by_name: SortedList<u32>,
    records: VectorRecords,
    graph: HnswGraph,
    projection: Option<Projection>,
    /// The memory of all names and attributes.
    text_bytes: usize,
    with_attributes: usize,
}

#[derive(Clone)]
pub struct VectorSetValue(Box<VectorSet>);

impl Default for VectorSetValue {
    fn default() -> VectorSetValue {
        VectorSetValue::empty(VectorFormat::default(), DEFAULT_M, None)
    }
}

impl fmt::Debug for VectorSetValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} vectors of {:?}", self.len(), self.format())
    }
}

/// A member of a vector set.
#[derive(Clone, Copy)]
pub struct Member<'a> {
    set: &'a VectorSetValue,
    id: u32,
}

impl<'a> Member<'a> {
    /// Returns a number below the set's length, which is valid until the set changes.
    pub fn id(self) -> u32 {
        self.id
    }

    pub fn name(self) -> &'a [u8] {
        self.set.0.labels[self.id].name()
    }

    pub fn attributes(self) -> Option<&'a [u8]> {
        self.set.0.labels[self.id].attributes.as_deref()
    }

    pub fn vector(self) -> StoredVector<'a> {
        StoredVector::of(self.set.0.records.vector(self.id))
    }

    pub fn score_with(self, other: Member<'_>) -> f64 {
        let records = &self.set.0.records;
        search::score_of(records.distance(records.vector(self.id), other.id))
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl VectorSetValue {
    pub fn format(&self) -> VectorFormat {
        self.0.records.format
    }

    pub fn m(&self) -> usize {
        self.0.graph.m()
    }

    pub fn projection(&self) -> Option<&Projection> {
        self.0.projection.as_ref()
    }

    /// Returns the number of members that have attributes.
    pub fn attribute_count(&self) -> usize {
        self.0.with_attributes
    }

    pub fn top_level(&self) -> usize {
        self.0.graph.top_level()
    }

    /// Requires: `id` is below the length.
    pub fn member(&self, id: u32) -> Member<'_> {
        Member { set: self, id }
    }

    pub fn find(&self, name: &[u8]) -> Option<Member<'_>> {
        let id = self.0.by_name.at(|id| self.member(id).name() < name)?;
        Some(self.member(id)).filter(|member| member.name() == name)
    }

    /// Returns the members between two names, in the order of their names.
    pub fn range<'s>(
        &'s self,
        start: Bound<&'s [u8]>,
        end: Bound<&'s [u8]>,
    ) -> impl Iterator<Item = Member<'s>> {
        let is_before = |bound: Bound<&'s [u8]>, is_end: bool| {
            move |id: u32| match bound {
                Bound::Unbounded => is_end,
                Bound::Included(name) | Bound::Excluded(name) => {
                    let own = self.member(id).name();
                    own < name || (own == name && is_end == matches!(bound, Bound::Included(_)))
                }
            }
        };
        self.0
            .by_name
            .between(is_before(start, false), is_before(end, true))
            .flatten()
            .map(|&id| self.member(id))
    }

    pub fn iter(&self) -> impl Iterator<Item = Member<'_>> {
        self.0.by_name.iter().map(|id| self.member(id))
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl VectorSetValue {
    /// Requires: `m` is in [`M_RANGE`], and the projection's output has the format's dimensions.
    pub fn empty(format: VectorFormat, m: usize, projection: Option<Projection>) -> VectorSetValue {
        VectorSetValue(Box::new(VectorSet {
            labels: Slab::default(),
            by_name: SortedList::default(),
            records: VectorRecords::new(format),
            graph: HnswGraph::new(m, m, 0),
            projection,
            text_bytes: 0,
            with_attributes: 0,
        }))
    }

    /// Adds a member or replaces its vector, and returns whether it is new. `width` is the beam width (EF) with which its neighbors
    /// are searched. Requires: the vector has this set's format.
    pub fn insert(&mut self, name: &[u8], EncodedVector(record): &EncodedVector, width: usize) -> bool {
        let existing = self.find(name).map(Member::id);
        let id = match existing {
            Some(id) if self.0.records.vector(id) == record => return false,
            Some(id) => {
                self.unlink(id);
                self.0.records.set(id, record);
                self.0.graph.reserve(id);
                id
            }
            None => self.add_unlinked(name, record),
        };
        self.0.graph.set_ef_construction(width);
        self.0.graph.insert(&self.0.records, id);
        existing.is_none()
    }

    fn add_unlinked(&mut self, name: &[u8], record: &[u8]) -> u32 {
        let VectorSet { labels, by_name, records, graph, text_bytes, .. } = &mut *self.0;
        let (id, label) =
            (records.push(record), Label { name: Some(ThinBytes::new(name)), attributes: None });
        *text_bytes += label.heap_bytes();
        labels.put(id, label);
        by_name.insert(id, |other| labels[other].name() < name);
        graph.reserve(id);
        id
    }

    fn unlink(&mut self, id: u32) {
        let len = self.len() as u32;
        self.0.graph.remove(&self.0.records, id, || (0..len).find(|&other| other != id));
    }

    /// Returns whether the member existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(id) = self.find(name).map(Member::id) else { return false };
        self.set_attributes_of(id, b"");
        self.unlink(id);
        let VectorSet { labels, by_name, records, graph, text_bytes, .. } = &mut *self.0;
        let last = labels.len() as u32 - 1;
        *text_bytes -= labels[id].heap_bytes();
        by_name.remove(|other| labels[other].name() < name);
        records.swap_remove(id);
        if id != last {
            by_name.replace(id, |other| labels[other].name() < labels[last].name());
            graph.rename(last, id);
            labels[id] = labels[last].clone();
        }
        labels.remove(last);
        true
    }

    /// Sets a member's attributes, or removes them if the text is empty. Returns whether the member exists.
    pub fn set_attributes(&mut self, name: &[u8], text: &[u8]) -> bool {
        self.find(name).map(Member::id).map(|id| self.set_attributes_of(id, text)).is_some()
    }

    fn set_attributes_of(&mut self, id: u32, text: &[u8]) {
        let set = &mut *self.0;
        let label = &mut set.labels[id];
        set.text_bytes -= label.heap_bytes();
        set.with_attributes -= usize::from(label.attributes.is_some());
        label.attributes = (!text.is_empty()).then(|| ThinBytes::new(text));
        set.text_bytes += label.heap_bytes();
        set.with_attributes += usize::from(label.attributes.is_some());
    }
}

impl ValueType for VectorSetValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    fn len(&self) -> usize {
        self.0.labels.len()
    }

    fn memory_bytes(&self) -> usize {
        let VectorSet { labels, by_name, records, graph, projection, text_bytes, .. } = &*self.0;
        size_of::<VectorSet>()
            + labels.memory_bytes()
            + text_bytes
            + by_name.memory_bytes()
            + records.memory_bytes()
            + graph.memory_bytes()
            + projection.as_ref().map_or(0, |projection| projection.matrix().len())
    }

    fn unshared_bytes(&self) -> usize {
        let texts = self.0.labels.unshared().flat_map(Label::texts).map(ThinBytes::unshared_bytes);
        size_of::<VectorSet>()
            + texts.sum::<usize>()
            + self.0.records.unshared_bytes()
            + self.0.graph.unshared_bytes()
    }

    fn free_effort(&self) -> usize {
        3 * self.len()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        let VectorSet { labels, records, graph, .. } = &mut *self.0;
        defragmenter.indices(records.page_count(), |defragmenter, page| {
            records.defragment_page(page as u32, defragmenter)
        });
        defragmenter.indices(labels.len(), |defragmenter, id| {
            let Label { name, attributes } = &mut labels[id as u32];
            name.iter_mut().chain(attributes).for_each(|text| text.defragment(defragmenter));
            graph.relocate(id as u32, |list| defragmenter.vec(list));
        });
    }
}
