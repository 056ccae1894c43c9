//! A sorted map keyed by group or consumer name. Small maps use a `Vec` to save memory, because a `BTreeMap` allocates
//! room for at least eleven items.

use crate::defragmenter::{Defragmenter, is_name_sparse};
use NameMap::{Few, Many};
use blocks::shrink::{Buffer, with_room};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

const MAX_FEW: usize = 8;

type NameMapEntry<V> = (Box<[u8]>, V);

#[derive(Clone, Debug)]
pub(super) enum NameMap<V> {
    /// Sorted by name.
    Few(Vec<NameMapEntry<V>>),
    Many(BTreeMap<Box<[u8]>, V>),
}

impl<V> Default for NameMap<V> {
    fn default() -> NameMap<V> {
        Few(Vec::new())
    }
}

fn place<V>(few: &[NameMapEntry<V>], name: &[u8]) -> Result<usize, usize> {
    few.binary_search_by(|(held, _)| (**held).cmp(name))
}

impl<V> NameMap<V> {
    pub(super) fn len(&self) -> usize {
        match self {
            Few(few) => few.len(),
            Many(many) => many.len(),
        }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&V> {
        match self {
            Few(few) => place(few, name).ok().map(|at| &few[at].1),
            Many(many) => many.get(name),
        }
    }

    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        match self {
            Few(few) => place(few, name).ok().map(|at| &mut few[at].1),
            Many(many) => many.get_mut(name),
        }
    }

    /// Inserts a value. Returns `false`, and changes nothing, if the name is already taken.
    pub(super) fn insert(&mut self, name: &[u8], value: V) -> bool {
        match self {
            Few(few) => {
                let Err(at) = place(few, name) else { return false };
                few.grow_for(1);
                few.insert(at, (name.into(), value));
                if few.len() > MAX_FEW {
                    *self = Many(few.drain(..).collect());
                }
                true
            }
            Many(many) => !many.contains_key(name) && many.insert(name.into(), value).is_none(),
        }
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<V> {
        match self {
            Few(few) => {
                let (_, value) = few.remove(place(few, name).ok()?);
                few.shrink();
                Some(value)
            }
            Many(many) => {
                let value = many.remove(name)?;
                if with_room(many.len()) <= MAX_FEW {
                    *self = Few(std::mem::take(many).into_iter().collect());
                }
                Some(value)
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        let (few, many) = match self {
            Few(few) => (few.iter(), Default::default()),
            Many(many) => (Default::default(), many.iter()),
        };
        few.map(|(name, value)| (&**name, value)).chain(many.map(|(name, value)| (&**name, value)))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&[u8], &mut V)> {
        let (few, many) = match self {
            Few(few) => (few.iter_mut(), Default::default()),
            Many(many) => (Default::default(), many.iter_mut()),
        };
        few.map(|(name, value)| (&**name, value)).chain(many.map(|(name, value)| (&**name, value)))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub(super) fn values_in(&self, names: (Bound<&[u8]>, Bound<&[u8]>)) -> impl Iterator<Item = &V> {
        let (few, many) = match self {
            Few(few) => (few.iter(), Default::default()),
            Many(many) => (Default::default(), many.range::<[u8], _>(names)),
        };
        let few = few.filter(move |(name, _)| RangeBounds::<[u8]>::contains(&names, &**name));
        few.map(|(_, value)| value).chain(many.map(|(_, value)| value))
    }

    /// Defragments the map and its keys, but not allocations owned by the values.
    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match self {
            Few(few) => {
                defragmenter.vec(few);
                few.iter_mut().for_each(|(name, _)| defragmenter.bytes(name));
            }
            Many(many) => {
                if defragmenter.must_move_tree(many.len(), |is_sparse| {
                    many.keys().any(|name| is_name_sparse(name, is_sparse))
                }) {
                    *many =
                        std::mem::take(many).into_iter().map(|(name, value)| (name.clone(), value)).collect();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behaves_like_a_sorted_map() {
        for seed in 0..50 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (mut names, mut model) = (NameMap::default(), BTreeMap::<Vec<u8>, u32>::new());
            for step in 0..400 {
                let name = &[rng.u8(..12)][..];
                if step % 100 < 50 && rng.u8(..5) > 0 {
                    let is_new = *model.entry(name.to_vec()).or_insert(step) == step;
                    assert_eq!(names.insert(name, step), is_new, "seed {seed}");
                } else {
                    assert_eq!(names.remove(name), model.remove(name), "seed {seed}");
                }
                assert_eq!((names.len(), names.get(name)), (model.len(), model.get(name)), "seed {seed}");
                assert!(names.iter().eq(model.iter().map(|(name, value)| (&name[..], value))), "seed {seed}");
                let range = (Bound::Included(name), Bound::Unbounded);
                let expected = model.range::<[u8], _>(range).map(|(_, value)| value);
                assert!(names.values_in(range).eq(expected), "seed {seed}");
            }
        }
    }
}
