//! `Fields`: the hash at one path.

use crate::defragmenter::Defragmenter;
use crate::types::bytes::INLINE_MAX;
use crate::types::counted;
use crate::types::hash::HashValue;
use crate::types::value_type::ValueType;
use std::mem;
use triomphe::Arc;

#[derive(Clone)]
pub(super) enum Fields {
    /// Flat records of up to [`INLINE_MAX`] bytes, which are copied with their node. Empty if no path ends at the node.
    Small(HashValue),
    Large(Arc<HashValue>),
}

impl Default for Fields {
    fn default() -> Fields {
        Fields::Small(HashValue::new())
    }
}

impl Fields {
    /// Returns the hash, unless it is empty.
    #[inline]
    pub(super) fn get(&self) -> Option<&HashValue> {
        match self {
            // An empty hash has no allocation. Its length would have to be read from another block.
            Fields::Small(hash) => (hash.memory_bytes() > 0).then_some(hash),
            Fields::Large(hash) => Some(hash),
        }
    }

    pub(super) fn change<R>(&mut self, change: impl FnOnce(&mut HashValue) -> R) -> R {
        let (hash, was_small) = match self {
            Fields::Small(hash) => (hash, true),
            Fields::Large(hash) => (Arc::make_mut(hash), false),
        };
        let result = change(hash);
        hash.shrink();
        let is_small = hash.flat_bytes().is_some_and(|bytes| bytes.len() <= INLINE_MAX);
        if hash.is_empty() {
            *self = Fields::default();
        } else if is_small != was_small {
            let hash = mem::take(hash);
            *self = if is_small { Fields::Small(hash) } else { Fields::Large(Arc::new(hash)) };
        }
        result
    }

    /// Returns the memory usage in bytes. Copying the node does not change the result.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Fields::Small(_) => {
                self.get().and_then(HashValue::flat_bytes).map_or(0, |bytes| counted(bytes.len()))
            }
            Fields::Large(hash) => size_of::<(usize, HashValue)>() + hash.memory_bytes(),
        }
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        match self {
            Fields::Small(_) => self.memory_bytes(),
            Fields::Large(hash) if hash.is_unique() => {
                size_of::<(usize, HashValue)>() + hash.unshared_bytes()
            }
            Fields::Large(_) => 0,
        }
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match self {
            Fields::Small(hash) => hash.defragment(defragmenter),
            Fields::Large(hash) => {
                if let Some(hash) = defragmenter.shared(hash) {
                    hash.defragment(defragmenter);
                }
            }
        }
    }
}
