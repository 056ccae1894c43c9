//! Defragments a radix tree in steps.
//!
//! A position has the rank of a path in its upper 64 bits, and the position within that path's fields in the lower ones.

use super::node::Node;
use crate::defragmenter::Defragmenter;
use std::{mem, slice};
use triomphe::Arc;

/// Moves blocks from the position `at` until the budget runs out. Returns the next position, or `None` at the end.
pub(super) fn resume(root: &mut Node, defragmenter: &mut Defragmenter, at: u128) -> Option<u128> {
    let (first_rank, mut in_fields) = ((at >> 64) as usize, at as u64);
    let (mut levels, mut rank) = (vec![slice::from_mut(root).iter_mut()], 0);
    while let Some(siblings) = levels.last_mut() {
        let Some(node) = siblings.next() else {
            levels.pop();
            continue;
        };
        if rank + node.paths() <= first_rank {
            rank += node.paths();
            continue;
        }
        if rank > first_rank && defragmenter.is_exhausted() {
            return Some((rank as u128) << 64);
        }
        // Earlier steps have moved the nodes that lead to the position.
        let is_unvisited = rank >= first_rank && in_fields == 0;
        if is_unvisited {
            node.label.defragment(defragmenter);
        }
        if is_unvisited
            && let Some(children) = node.children.as_mut().and_then(|children| defragmenter.shared(children))
        {
            defragmenter.slice(&mut children.nodes);
        }
        if node.fields.get().is_some() {
            if rank >= first_rank
                && let Some(stopped_at) = defragmenter
                    .inner_value(mem::take(&mut in_fields), |defragmenter| {
                        node.fields.defragment(defragmenter)
                    })
            {
                return Some((rank as u128) << 64 | u128::from(stopped_at));
            }
            rank += 1;
        }
        if let Some(children) = &mut node.children {
            let paths = children.paths;
            match Arc::get_mut(children) {
                Some(children) => levels.push(children.nodes.iter_mut()),
                None => rank += paths,
            }
        }
    }
    None
}
