//! Traversals of a value's memory blocks: measuring unshared memory, making deep copies, and defragmenting.

use super::block::{self, SharedAllocation};
use super::wide::WideObject;
use super::{Value, ValueRepr, array};
use triomphe::Arc;

/// Strings and name lists up to this size stay shared in a deep copy. A deep copy should use as much memory as a
/// reloaded document, and loading usually shares such short values by interning them.
const MAX_SHARED_BYTES: usize = 64;

/// Decides which blocks [`Value::defragment`] moves, and when it stops.
pub trait DefragPolicy {
    /// Returns whether the block that contains `content` should be reallocated to reduce fragmentation.
    fn must_move<T>(&mut self, content: &T, block_bytes: usize) -> bool;

    fn is_exhausted(&self) -> bool;
}

impl Value {
    /// Returns the number of bytes that dropping the value would free.
    pub fn unshared_bytes(&self) -> usize {
        fn of_parent<H>(block: &SharedAllocation<H, Value>) -> usize {
            block::bytes(block) + block.slice.iter().map(Value::unshared_bytes).sum::<usize>()
        }
        match &self.0 {
            ValueRepr::Text(block) | ValueRepr::Growing(_, block) | ValueRepr::Packed(.., block)
                if block::is_unique(block) =>
            {
                block::bytes(block)
            }
            ValueRepr::Items(.., block) if block::is_unique(block) => of_parent(block),
            ValueRepr::Record(.., block) if block::is_unique(block) => {
                let shape = &block.header.header;
                of_parent(block) + if block::is_unique(shape) { block::bytes(shape) } else { 0 }
            }
            ValueRepr::Branch(_, parts) if parts.is_unique() => {
                array::branch_bytes(parts)
                    + parts.iter().map(|part| part.array.unshared_bytes()).sum::<usize>()
            }
            ValueRepr::WideObject(_, wide) if wide.is_unique() => {
                let shared = |array: &Value| array.memory_bytes() - array.unshared_bytes();
                wide.memory_bytes() - shared(&wide.names) - shared(&wide.values) - wide.table.shared_bytes()
            }
            _ => 0,
        }
    }

    /// Copies the shared blocks, so that the value uses as much memory as it would after being saved and reloaded.
    pub fn unshare(&mut self) {
        let unshare_all = |children: &mut [Value]| children.iter_mut().for_each(Value::unshare);
        let copy =
            |block: &SharedAllocation<(), u8>| SharedAllocation::from_header_and_slice((), &block.slice);
        match &mut self.0 {
            ValueRepr::Text(block) if block.slice.len() <= MAX_SHARED_BYTES => {}
            ValueRepr::Text(block) | ValueRepr::Growing(_, block) | ValueRepr::Packed(.., block)
                if !block::is_unique(block) =>
            {
                *block = copy(block);
            }
            ValueRepr::Items(.., block) => block::modify(block, unshare_all),
            ValueRepr::Record(.., block) => {
                block::modify(block, unshare_all);
                if block.header.header.slice.len() > MAX_SHARED_BYTES {
                    block::set_header(block, copy(&block.header.header));
                }
            }
            ValueRepr::Branch(_, parts) => {
                Arc::make_mut(parts).iter_mut().for_each(|part| part.array.unshare())
            }
            ValueRepr::WideObject(_, wide) => {
                let WideObject { names, values, table } = Arc::make_mut(wide);
                [names, values].into_iter().for_each(Value::unshare);
                table.segments.iter_mut().for_each(|segment| _ = Arc::make_mut(segment));
            }
            _ => {}
        }
    }

    /// Defragments the unshared blocks. Returns the position to resume from if `mover` runs out of budget.
    ///
    /// A position is the total [size in bytes](Value::memory_bytes) of all preceding values, so finished subtrees can
    /// be skipped without visiting them. Pass 0 as `from` on the first call.
    pub fn defragment(&mut self, mover: &mut impl DefragPolicy, from: usize) -> Option<usize> {
        if from == 0 {
            self.move_own_blocks(mover);
        }
        match &mut self.0 {
            ValueRepr::Items(.., block) if block::is_unique(block) => {
                block::modify(block, |items| defragment_all(items, mover, from))
            }
            ValueRepr::Record(.., block) if block::is_unique(block) => {
                block::modify(block, |values| defragment_all(values, mover, from))
            }
            ValueRepr::Branch(_, parts) => {
                defragment_all(Arc::get_mut(parts)?.iter_mut().map(|part| &mut part.array), mover, from)
            }
            ValueRepr::WideObject(_, wide) => {
                let WideObject { names, values, .. } = Arc::get_mut(wide)?;
                defragment_all([names, values], mover, from)
            }
            _ => None,
        }
    }

    fn move_own_blocks(&mut self, mover: &mut impl DefragPolicy) {
        match &mut self.0 {
            ValueRepr::Text(block) | ValueRepr::Growing(_, block) | ValueRepr::Packed(.., block) => {
                move_block(block, mover)
            }
            ValueRepr::Items(.., block) => move_block(block, mover),
            ValueRepr::Record(.., block) if block::is_unique(block) => {
                move_block(block, mover);
                block.with_arc_mut(|arc| {
                    if let Some(record) = Arc::get_mut(arc) {
                        move_block(record.header_mut(), mover);
                    }
                });
            }
            ValueRepr::Branch(_, parts) => move_vec(parts, mover),
            ValueRepr::WideObject(_, wide) if wide.is_unique() => {
                if mover.must_move(&**wide, size_of::<WideObject>()) {
                    *wide = Arc::new(WideObject::clone(wide));
                }
                Arc::make_mut(wide).table.segments.iter_mut().for_each(|segment| move_vec(segment, mover));
            }
            _ => {}
        }
    }
}

fn defragment_all<'a>(
    children: impl IntoIterator<Item = &'a mut Value>,
    mover: &mut impl DefragPolicy,
    from: usize,
) -> Option<usize> {
    // Children start at position 1, because position 0 refers to the parent.
    let mut start = 1;
    for child in children {
        let end = start + child.memory_bytes();
        if end > from.max(start) {
            if start > from && mover.is_exhausted() {
                return Some(start);
            }
            if let Some(stop) = child.defragment(mover, from.saturating_sub(start)) {
                return Some(start + stop);
            }
        }
        start = end;
    }
    None
}

fn move_block<H: Clone, T: Clone>(block: &mut SharedAllocation<H, T>, mover: &mut impl DefragPolicy) {
    if block::is_unique(block)
        && block.slice.first().is_some_and(|first| mover.must_move(first, block::bytes(block)))
    {
        *block = block::copy(block);
    }
}

fn move_vec<T: Clone>(items: &mut Arc<Vec<T>>, mover: &mut impl DefragPolicy) {
    if items.is_unique()
        && (mover.must_move(&**items, size_of::<Vec<T>>())
            || items.first().is_some_and(|first| mover.must_move(first, size_of_val(&items[..]))))
    {
        *items = Arc::new(items.to_vec());
    }
}
