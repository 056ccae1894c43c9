//! A sorted map for the names of groups and consumers. Most have few names, and a node of a B-tree has room for eleven.

use crate::mover::{Mover, is_name_sparse};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

const MAX_FEW: usize = 8;

/// **Invariant:** `few` is sorted, and it or `many` is empty.
#[derive(Clone, Default, Debug)]
pub(super) struct Names<V> {
    few: Vec<(Box<[u8]>, V)>,
    many: BTreeMap<Box<[u8]>, V>,
}

impl<V> Names<V> {
    pub fn len(&self) -> usize {
        self.few.len() + self.many.len()
    }

    fn place(&self, name: &[u8]) -> Result<usize, usize> {
        self.few.binary_search_by(|(held, _)| (**held).cmp(name))
    }

    pub fn get(&self, name: &[u8]) -> Option<&V> {
        self.place(name).map_or_else(|_| self.many.get(name), |at| Some(&self.few[at].1))
    }

    pub fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        self.place(name).map_or_else(|_| self.many.get_mut(name), |at| Some(&mut self.few[at].1))
    }

    /// Returns `false`, and changes nothing, if the name exists.
    pub fn insert(&mut self, name: &[u8], value: V) -> bool {
        let (Err(at), None) = (self.place(name), self.many.get(name)) else { return false };
        if self.many.is_empty() && self.few.len() < MAX_FEW {
            self.few.reserve_exact(1);
            self.few.insert(at, (name.into(), value));
        } else {
            self.many.extend(std::mem::take(&mut self.few));
            self.many.insert(name.into(), value);
        }
        true
    }

    pub fn remove(&mut self, name: &[u8]) -> Option<V> {
        self.place(name).map_or_else(|_| self.many.remove(name), |at| Some(self.few.remove(at).1))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        let few = self.few.iter().map(|(name, value)| (&**name, value));
        few.chain(self.many.iter().map(|(name, value)| (&**name, value)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&[u8], &mut V)> {
        let few = self.few.iter_mut().map(|(name, value)| (&**name, value));
        few.chain(self.many.iter_mut().map(|(name, value)| (&**name, value)))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn values_in(&self, names: (Bound<&[u8]>, Bound<&[u8]>)) -> impl Iterator<Item = &V> {
        let few = self.few.iter().filter(move |(name, _)| RangeBounds::<[u8]>::contains(&names, &**name));
        few.map(|(_, value)| value).chain(self.many.range::<[u8], _>(names).map(|(_, value)| value))
    }

    /// Moves the map and its names, but not what the values point to.
    pub fn defragment(&mut self, mover: &mut Mover) {
        let Names { few, many } = self;
        mover.vec(few);
        few.iter_mut().for_each(|(name, _)| mover.bytes(name));
        if mover
            .must_move_tree(many.len(), |is_sparse| many.keys().any(|name| is_name_sparse(name, is_sparse)))
        {
            *many = std::mem::take(many).into_iter().map(|(name, value)| (name.clone(), value)).collect();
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
            let (mut names, mut model) = (Names::default(), BTreeMap::<Vec<u8>, u32>::new());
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
