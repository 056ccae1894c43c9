//! The nodes that a search has seen.

use std::cell::Cell;

thread_local! {
    /// A bitmap of zeros. Searches reuse it, so that their cost does not depend on the size of the graph.
    static SPARE_BITS: Cell<Vec<u64>> = const { Cell::new(Vec::new()) };
}

/// A set of nodes, both as a bitmap and as a list.
pub(crate) struct VisitedNodes {
    bits: Vec<u64>,
    list: Vec<u32>,
}

impl VisitedNodes {
    /// `end` is an exclusive upper bound on node IDs.
    pub(crate) fn new(end: usize, expected: usize) -> VisitedNodes {
        let mut bits = SPARE_BITS.take();
        if bits.len() < end.div_ceil(64) {
            bits = vec![0; end.div_ceil(64)];
        }
        VisitedNodes { bits, list: Vec::with_capacity(expected.min(end)) }
    }

    /// Adds nodes, and returns those that are new. The CPU cannot predict which they are, so the loop has no branch.
    #[inline]
    pub(crate) fn add(&mut self, nodes: &[u32]) -> &[u32] {
        let start = self.list.len();
        self.list.extend_from_slice(nodes);
        let (bits, new) = (&mut self.bits[..], &mut self.list[start..]);
        let mut len = 0;
        for &node in nodes {
            let word = &mut bits[node as usize / 64];
            new[len] = node;
            len += (!*word >> (node % 64) & 1) as usize;
            *word |= 1 << (node % 64);
        }
        self.list.truncate(start + len);
        &self.list[start..]
    }
}

impl Drop for VisitedNodes {
    fn drop(&mut self) {
        if self.bits.len() < 8 * self.list.len() {
            self.bits.fill(0);
        } else {
            self.list.iter().for_each(|&node| self.bits[node as usize / 64] = 0);
        }
        SPARE_BITS.set(std::mem::take(&mut self.bits));
    }
}
