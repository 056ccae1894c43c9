//! A tree of key prefixes whose size stays small for any number of keys.
//!
//! As the tree grows, small siblings are periodically merged under a wildcard name. As in lossy counting, a prefix is
//! undercounted by at most [`PRECISION`] of all memory, regardless of key order.

use super::names::KeyNameSegment;
use super::report::PrefixUsage;
use super::sums::{UsageBreakdown, WeightedTotals};
use client::printable_key;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const PRECISION: f64 = 0.001;
const NEW_NODES_MAX: usize = 8000;
/// Up to this many similar siblings keep their names, however small they are.
const SIBLINGS_KEPT: usize = 32;

type GeneralizeFn = fn(&KeyNameSegment) -> KeyNameSegment;

/// The merge strategies, each paired with a threshold. In the final result, a node smaller than this fraction of its
/// parent is eligible for merging.
const MERGES: [(GeneralizeFn, f64); 3] =
    [(KeyNameSegment::without_id, 0.05), (KeyNameSegment::first_word, 0.005), (KeyNameSegment::any, 0.005)];

#[derive(Default)]
pub(super) struct PrefixTree {
    root: PrefixNode,
    new_nodes: usize,
    /// The size threshold used in the last merge.
    small_bytes: f64,
}

#[derive(Default)]
struct PrefixNode {
    by_type: UsageBreakdown,
    /// An upper bound on the bytes missing from this node's total. The same prefix may have been seen earlier and
    /// merged into a wildcard while it was small, in which case counting restarted from zero.
    lost_bytes: f64,
    children: BTreeMap<KeyNameSegment, Box<PrefixNode>>,
}

impl PrefixTree {
    pub(super) fn add(
        &mut self,
        name: impl Iterator<Item = KeyNameSegment>,
        type_number: u64,
        sums: &WeightedTotals,
    ) {
        let mut node = &mut self.root;
        node.by_type.add(type_number, sums);
        for segment in name {
            node = node.children.entry(segment).or_insert_with(|| {
                self.new_nodes += 1;
                Box::new(PrefixNode { lost_bytes: self.small_bytes, ..PrefixNode::default() })
            });
            node.by_type.add(type_number, sums);
        }
        if self.new_nodes >= NEW_NODES_MAX {
            (self.new_nodes, self.small_bytes) = (0, self.root.bytes() * PRECISION);
            self.root.compact(&|node, _| node.bytes() + node.lost_bytes <= self.small_bytes);
        }
    }

    /// Returns the root prefix, which has at least one child if there are any keys.
    pub(super) fn finish(mut self, type_name: &dyn Fn(u64) -> String) -> PrefixUsage {
        let small_bytes = self.root.bytes() * PRECISION;
        self.root.compact(&|node, kept_bytes| node.bytes() < small_bytes.max(kept_bytes));
        self.root.prefix(b"", type_name)
    }
}

impl PrefixNode {
    fn bytes(&self) -> f64 {
        self.by_type.total().bytes
    }

    fn absorb(&mut self, other: PrefixNode) {
        self.by_type.merge(&other.by_type);
        self.lost_bytes = self.lost_bytes.max(other.lost_bytes);
        for (segment, child) in other.children {
            self.children.entry(segment).or_default().absorb(*child);
        }
    }

    /// Merges the small nodes in this subtree into wildcards. `is_small` decides whether a node may be merged. Its
    /// second argument is the size in bytes that the node needs to keep its own name in the final report.
    fn compact(&mut self, is_small: &dyn Fn(&PrefixNode, f64) -> bool) {
        if self.children.len() > 1 && is_small(self, 0.0) {
            let rest = PrefixNode { by_type: self.by_type.clone(), ..PrefixNode::default() };
            self.children = [(KeyNameSegment::rest(), Box::new(rest))].into();
        }
        for (generalize, share) in MERGES {
            let kept_bytes = self.bytes() * share;
            self.merge_children(generalize, &|child| is_small(child, kept_bytes));
        }
        self.children.values_mut().for_each(|child| child.compact(is_small));
    }

    fn merge_children(&mut self, generalize: GeneralizeFn, is_small: &dyn Fn(&PrefixNode) -> bool) {
        let mut groups = BTreeMap::<KeyNameSegment, Vec<_>>::new();
        for (segment, child) in std::mem::take(&mut self.children) {
            match Some(generalize(&segment)).filter(|general| *general != segment && is_small(&child)) {
                Some(general) => groups.entry(general).or_default().push((segment, child)),
                None => drop(self.children.insert(segment, child)),
            }
        }
        for (general, members) in groups {
            let is_merged = members.len() > SIBLINGS_KEPT || self.children.contains_key(&general);
            if is_merged {
                let merged = self.children.entry(general).or_default();
                members.into_iter().for_each(|(_, child)| merged.absorb(*child));
            } else {
                for (segment, child) in members {
                    self.children.entry(segment).or_default().absorb(*child);
                }
            }
        }
    }

    fn prefix(&self, path: &[u8], type_name: &dyn Fn(u64) -> String) -> PrefixUsage {
        let inner = self.children.iter().map(|(segment, child)| {
            let mut prefix =
                child.prefix(&[path, &segment.text, segment.separator.as_slice()].concat(), type_name);
            if prefix.prefixes.len() == 1 { prefix.prefixes.remove(0) } else { prefix }
        });
        let mut prefixes: Vec<PrefixUsage> = inner.collect();
        prefixes.sort_by_key(|prefix| Reverse(prefix.amount.bytes));
        PrefixUsage {
            name: printable_key(path) + if prefixes.is_empty() { "" } else { "*" },
            amount: self.by_type.total().amount(),
            types: self.by_type.parts(type_name),
            prefixes,
        }
    }
}
