//! Converts between a vector set's graph and the form in RDB files, where Redis requires every link to have a reverse link.
//!
//! A saved member lists its own links first, and then the members that only link to it. Loading keeps as many as fit, so every link
//! survives, and some gain a reverse link. No distance is computed.

use super::{Member, StoredVector, VectorSetValue};
use crate::ValueType;
use foldhash::HashMap;
use hnsw::MAX_LEVEL;
use std::hash::BuildHasher;

/// Redis limits the links of a member. Links to a member with more incoming ones than this are saved only if they are mutual.
const SOURCES_MAX: usize = 8192;

impl Member<'_> {
    /// Returns the IDs of the members that are linked with this one in either direction, on each level from 0.
    pub fn mutual_links(self) -> impl Iterator<Item = Vec<u32>> {
        let graph = &self.set.0.graph;
        graph.levels(self.id).enumerate().map(move |(level, targets)| {
            let sources = graph.sources(self.id, level);
            let is_saved =
                |id: &&u32| graph.sources(**id, level).len() <= SOURCES_MAX || sources.contains(id);
            let others = sources.iter().filter(|id| sources.len() <= SOURCES_MAX && !targets.contains(id));
            targets.iter().filter(is_saved).chain(others).copied().collect()
        })
    }
}

/// Builds a vector set from saved members, whose links can refer to later ones.
pub struct VectorSetLoader {
    set: VectorSetValue,
    /// The ID in the set for each saved ID.
    ids: HashMap<u64, u32>,
    /// The number of links of each member, on each of its levels.
    counts: Vec<u32>,
    links: Vec<u64>,
}

impl VectorSetLoader {
    pub fn new(set: VectorSetValue) -> VectorSetLoader {
        VectorSetLoader { set, ids: HashMap::default(), counts: Vec::new(), links: Vec::new() }
    }

    /// Adds a member with its links by level. Returns `None` if it is invalid or repeated.
    pub fn add(
        &mut self,
        (saved_id, name): (u64, &[u8]),
        attributes: &[u8],
        vector: StoredVector<'_>,
        levels: &[&[u64]],
    ) -> Option<()> {
        let is_valid = (1..=MAX_LEVEL + 1).contains(&levels.len())
            && vector.components.len() == self.set.format().component_bytes()
            && self.set.find(name).is_none()
            && self.ids.insert(saved_id, self.set.len() as u32).is_none();
        let id = is_valid.then(|| self.set.add_unlinked(name, &vector.to_record()))?;
        self.set.set_attributes_of(id, attributes);
        self.set.0.graph.restore_node(id, levels.len() - 1);
        for &links in levels {
            self.counts.push(links.len().try_into().ok()?);
            self.links.extend(links);
        }
        Some(())
    }

    /// Links the members. Returns `None` if a link leads nowhere, or has no reverse link.
    pub fn finish(mut self) -> Option<VectorSetValue> {
        let (len, set) = (self.set.len() as u32, &mut *self.set.0);
        let (mut counts, mut links) = (self.counts.iter(), self.links.iter());
        // Each link adds a hash that its reverse link subtracts.
        let (hasher, mut balance) = (self.ids.hasher(), 0_u64);
        for from in 0..len {
            for level in 0..set.graph.levels(from).count() {
                for saved_id in links.by_ref().take(*counts.next()? as usize) {
                    let to = *self
                        .ids
                        .get(saved_id)
                        .filter(|&&to| to != from && set.graph.levels(to).count() > level)?;
                    let hash = hasher.hash_one((from.min(to), from.max(to), level));
                    balance = if from < to { balance.wrapping_add(hash) } else { balance.wrapping_sub(hash) };
                    set.graph.restore_link(from, to, level);
                }
            }
        }
        (0..len).for_each(|id| set.graph.ensure_incoming_link(&set.records, id));
        (balance == 0).then_some(self.set)
    }
}
