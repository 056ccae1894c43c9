//! Checks word positions against the SLOP and INORDER constraints.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Constraints on word distance and order. The default is unconstrained.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct ProximityConstraint {
    /// The maximum number of other words between the first and last matched words.
    pub slop: Option<usize>,
    pub is_in_order: bool,
}

impl ProximityConstraint {
    /// Checks the constraints, given the sorted positions of each AND operand. Operands without positions are ignored.
    pub(crate) fn holds(&self, parts: &[impl AsRef<[u32]>]) -> bool {
        let parts = Vec::from_iter(parts.iter().map(AsRef::as_ref).filter(|part| !part.is_empty()));
        if parts.len() < 2 {
            return true;
        }
        let width = self.slop.map_or(usize::MAX, |slop| slop.saturating_add(parts.len() - 1));
        if self.is_in_order { fit_in_order(parts, width) } else { fit(parts, width) }
    }
}

/// Whether the parts occur in order, with the last at most `width` positions after the first.
fn fit_in_order(mut parts: Vec<&[u32]>, width: usize) -> bool {
    for &first in parts[0] {
        let mut last = first;
        for part in &mut parts[1..] {
            *part = &part[part.partition_point(|&position| position < last)..];
            let Some(&next) = part.first() else { return false };
            last = next;
        }
        if (last - first) as usize <= width {
            return true;
        }
    }
    false
}

/// Whether the parts occur in any order, with the last at most `width` positions after the first. They must not all
/// match at the same position.
fn fit(mut parts: Vec<&[u32]>, width: usize) -> bool {
    let mut last = parts.iter().fold(0, |last, part| part[0].max(last));
    // If several parts are at the same position, advance the one whose next occurrence is earliest.
    let head =
        |(at, part): (usize, &&[u32])| Reverse((part[0], part.get(1).copied().unwrap_or(u32::MAX), at));
    let mut heads = BinaryHeap::from_iter(parts.iter().enumerate().map(head));
    while let Some(Reverse((first, _, at))) = heads.pop() {
        if (1..=width).contains(&((last - first) as usize)) {
            return true;
        }
        parts[at] = &parts[at][1..];
        let Some(&next) = parts[at].first() else { break };
        last = last.max(next);
        heads.push(head((at, &parts[at])));
    }
    false
}
