//! `OrderedMap`: a copy-on-write sorted map for small items.
//!
//! ```text
//!  branch   │ last key · number of items · Arc │ …      up to `WIDTH` children
//!  leaf     │ key · value │ key · value │ …             up to `WIDTH` items
//! ```
//!
//! This is a B+ tree. Unlike with a `BTreeMap`, a write during a snapshot copies only the nodes on its path,
//! defragmentation can move one node at a time, and a key's rank is found without visiting the items before it. Nodes
//! are sized to fit their items, so a half-full node wastes little memory.

use crate::defragmenter::Defragmenter;
use crate::types::counted;
use blocks::shrink::Buffer;
use std::ops::RangeInclusive;
use std::{mem, slice};
use triomphe::Arc;

/// The maximum number of items in a leaf, and of children in a branch.
const WIDTH: usize = 64;

/// **Invariant:** all leaves have the same depth, and only the root can be empty.
#[derive(Clone, Debug)]
pub(super) struct OrderedMap<K, V = ()> {
    root: Node<K, V>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<BranchChild<K, V>>),
}

#[derive(Clone, Debug)]
struct BranchChild<K, V> {
    /// The greatest key in this subtree.
    last: K,
    /// The number of items in this subtree.
    len: usize,
    node: Arc<Node<K, V>>,
}

/// What an insertion does if its key exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DuplicateKeyPolicy {
    Replace,
    Repeat,
}

enum InsertOutcome<K, V> {
    Replaced(V),
    Added,
    /// The node was full and has been split. Contains the new right sibling.
    Split(Node<K, V>),
}

impl<K, V> Default for Node<K, V> {
    fn default() -> Self {
        Node::Leaf(Vec::new())
    }
}

impl<K, V> Node<K, V> {
    fn unshared_bytes(&self, of_value: &impl Fn(&V) -> usize) -> usize {
        match self {
            Node::Leaf(items) => {
                counted(items.capacity() * size_of::<(K, V)>())
                    + items.iter().map(|item| of_value(&item.1)).sum::<usize>()
            }
            Node::Branch(children) => {
                let unshared = children.iter().filter(|child| child.node.is_unique());
                counted(children.capacity() * size_of::<BranchChild<K, V>>())
                    + unshared
                        .map(|child| size_of::<Self>() + child.node.unshared_bytes(of_value))
                        .sum::<usize>()
            }
        }
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        OrderedMap { root: Node::default(), len: 0 }
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl<K: Ord + Copy, V: Clone> OrderedMap<K, V> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn first_key(&self) -> Option<K> {
        self.leaf_from(0).first().map(|item| item.0)
    }

    pub(super) fn last_key(&self) -> Option<K> {
        self.root.last_key()
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        self.first_from(key).filter(|item| item.0 == key).map(|item| item.1)
    }

    /// Returns the first item whose key is at least `key`.
    #[inline]
    pub(super) fn first_from(&self, key: K) -> Option<(K, &V)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children.get(child_for(children, key))?.node,
                Node::Leaf(items) => return items.get(place_for(items, key)).map(|item| (item.0, &item.1)),
            }
        }
    }

    pub(super) fn item_at(&self, rank: usize) -> Option<(K, &V)> {
        self.leaf_from(rank).first().map(|item| (item.0, &item.1))
    }

    /// Returns the number of items with a smaller key.
    pub(super) fn rank(&self, key: K) -> usize {
        let mut node = &self.root;
        let mut before = 0;
        loop {
            match node {
                Node::Leaf(items) => return before + place_for(items, key),
                Node::Branch(children) => {
                    let (smaller, rest) = children.split_at(child_for(children, key));
                    before += smaller.iter().map(|child| child.len).sum::<usize>();
                    let Some(child) = rest.first() else { return before };
                    node = &child.node;
                }
            }
        }
    }

    pub(super) fn iter(&self) -> Iter<'_, K, V> {
        self.iter_from_rank(0)
    }

    /// Returns the items whose keys are in `keys`. An empty or inverted range yields nothing.
    pub(super) fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = (K, &V)> {
        self.iter_from_rank(self.rank(*keys.start())).take_while(move |(key, _)| key <= keys.end())
    }

    /// Iterates in key order, skipping the first `rank` items.
    pub(super) fn iter_from_rank(&self, rank: usize) -> Iter<'_, K, V> {
        Iter { map: self, leaf: [].iter(), next_rank: rank }
    }

    /// Returns the items from `rank` to the end of the leaf that contains it.
    fn leaf_from(&self, mut rank: usize) -> &[(K, V)] {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.get(rank..).unwrap_or_default(),
                Node::Branch(children) => {
                    let Some(index) = child_with_rank(children, &mut rank) else { return &[] };
                    node = &children[index].node;
                }
            }
        }
    }

    /// Returns the approximate memory usage in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        match &self.root {
            Node::Leaf(items) => items.capacity() * size_of::<(K, V)>(),
            Node::Branch(_) => {
                let per_node = size_of::<BranchChild<K, V>>() + size_of::<usize>() + size_of::<Node<K, V>>();
                self.len * size_of::<(K, V)>() * 5 / 4 + self.node_count() * per_node
            }
        }
    }

    /// Returns the total size in bytes of the nodes that no clone shares.
    pub(super) fn unshared_bytes(&self) -> usize {
        self.unshared_bytes_with(&|_| 0)
    }

    /// Like [`OrderedMap::unshared_bytes`], and adds `of_value` for each value in those nodes.
    pub(super) fn unshared_bytes_with(&self, of_value: &impl Fn(&V) -> usize) -> usize {
        self.root.unshared_bytes(of_value)
    }

    /// Returns the approximate number of nodes.
    pub(super) fn node_count(&self) -> usize {
        self.len.div_ceil(WIDTH * 2 / 3)
    }
}

/// Returns the index of the first item whose key is at least `key`.
fn place_for<K: Ord, V>(items: &[(K, V)], key: K) -> usize {
    items.partition_point(|item| item.0 < key)
}

/// Returns the index of the first child with a key of at least `key`.
fn child_for<K: Ord, V>(children: &[BranchChild<K, V>], key: K) -> usize {
    children.partition_point(|child| child.last < key)
}

/// Returns the index of the child that contains `rank`, and makes `rank` relative to that child.
fn child_with_rank<K, V>(children: &[BranchChild<K, V>], rank: &mut usize) -> Option<usize> {
    for (index, child) in children.iter().enumerate() {
        if *rank < child.len {
            return Some(index);
        }
        *rank -= child.len;
    }
    None
}

/// An iterator over items, in the order of their keys.
pub(super) struct Iter<'a, K, V> {
    map: &'a OrderedMap<K, V>,
    leaf: slice::Iter<'a, (K, V)>,
    /// The rank of the first item after `leaf`.
    next_rank: usize,
}

impl<'a, K: Ord + Copy, V: Clone> Iterator for Iter<'a, K, V> {
    type Item = (K, &'a V);

    fn next(&mut self) -> Option<(K, &'a V)> {
        if self.leaf.len() == 0 {
            self.leaf = self.map.leaf_from(self.next_rank).iter();
            self.next_rank += self.leaf.len();
        }
        self.leaf.next().map(|(key, value)| (*key, value))
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl<K: Ord + Copy, V: Clone> OrderedMap<K, V> {
    /// Builds a map from items that are already sorted by key.
    pub(super) fn from_sorted(items: &[(K, V)]) -> Self {
        let mut level: Vec<_> = items.chunks(WIDTH).map(|items| Node::Leaf(items.to_vec())).collect();
        while level.len() > 1 {
            let children: Vec<_> = level.into_iter().map(BranchChild::of).collect();
            level = children.chunks(WIDTH).map(|children| Node::Branch(children.to_vec())).collect();
        }
        OrderedMap { root: level.pop().unwrap_or_default(), len: items.len() }
    }

    /// Like [`OrderedMap::first_from`], for changing the value.
    #[inline]
    pub(super) fn first_from_mut(&mut self, key: K) -> Option<(K, &mut V)> {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Branch(children) => {
                    let index = child_for(children, key);
                    node = Arc::make_mut(&mut children.get_mut(index)?.node);
                }
                Node::Leaf(items) => {
                    let place = place_for(items, key);
                    return items.get_mut(place).map(|item| (item.0, &mut item.1));
                }
            }
        }
    }

    /// Sets the value of a key. Returns the value that it replaces.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.put((key, value), DuplicateKeyPolicy::Replace)
    }

    /// Adds an item, even if others have the same key.
    pub(super) fn add(&mut self, key: K, value: V) {
        self.put((key, value), DuplicateKeyPolicy::Repeat);
    }

    fn put(&mut self, item: (K, V), if_present: DuplicateKeyPolicy) -> Option<V> {
        match self.root.insert(item, if_present) {
            InsertOutcome::Replaced(old) => return Some(old),
            InsertOutcome::Added => {}
            InsertOutcome::Split(mut right) => {
                // A split at the end preallocates a full-size right node. If the root was a leaf, the map now has only
                // two leaves, and that spare capacity would be about half of its memory, so free it.
                if let Node::Leaf(items) = &mut right {
                    items.shrink();
                }
                let left = mem::take(&mut self.root);
                self.root = Node::Branch(vec![BranchChild::of(left), BranchChild::of(right)]);
            }
        }
        self.len += 1;
        None
    }

    /// Removes one item with this key, and returns its value.
    pub(super) fn remove(&mut self, key: K) -> Option<V> {
        let value = self.root.remove(key)?;
        self.len -= 1;
        if self.len == 0 {
            self.root = Node::default();
        }
        while let Node::Branch(children) = &mut self.root
            && children.len() <= 1
        {
            self.root = children.pop().map(|only| Arc::unwrap_or_clone(only.node)).unwrap_or_default();
        }
        Some(value)
    }
}

impl<K: Ord + Copy, V: Clone> BranchChild<K, V> {
    /// Requires: the node is not empty.
    fn of(node: Node<K, V>) -> Self {
        BranchChild {
            last: node.last_key().expect("only the root is empty"),
            len: node.len(),
            node: Arc::new(node),
        }
    }

    fn update_last(&mut self) {
        self.last = self.node.last_key().unwrap_or(self.last);
    }
}

impl<K: Ord + Copy, V: Clone> Node<K, V> {
    fn width(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.iter().map(|child| child.len).sum(),
        }
    }

    fn last_key(&self) -> Option<K> {
        match self {
            Node::Leaf(items) => items.last().map(|item| item.0),
            Node::Branch(children) => children.last().map(|child| child.last),
        }
    }

    fn insert(&mut self, item: (K, V), if_present: DuplicateKeyPolicy) -> InsertOutcome<K, V> {
        let right = match self {
            Node::Leaf(items) => {
                let place = place_for(items, item.0);
                if if_present == DuplicateKeyPolicy::Replace
                    && let Some(present) = items.get_mut(place).filter(|present| present.0 == item.0)
                {
                    return InsertOutcome::Replaced(mem::replace(&mut present.1, item.1));
                }
                insert_or_split(items, place, item).map(Node::Leaf)
            }
            Node::Branch(children) => {
                let index = child_for(children, item.0).min(children.len() - 1);
                let child = &mut children[index];
                let right = match Arc::make_mut(&mut child.node).insert(item, if_present) {
                    InsertOutcome::Replaced(old) => return InsertOutcome::Replaced(old),
                    InsertOutcome::Added => None,
                    InsertOutcome::Split(right) => Some(BranchChild::of(right)),
                };
                child.len = child.len + 1 - right.as_ref().map_or(0, |right| right.len);
                child.update_last();
                right.and_then(|right| insert_or_split(children, index + 1, right)).map(Node::Branch)
            }
        };
        right.map_or(InsertOutcome::Added, InsertOutcome::Split)
    }

    fn remove(&mut self, key: K) -> Option<V> {
        match self {
            Node::Leaf(items) => {
                let place = place_for(items, key);
                items.get(place).filter(|item| item.0 == key)?;
                Some(remove_and_shrink(items, place).1)
            }
            Node::Branch(children) => {
                let index = child_for(children, key);
                let child = children.get_mut(index)?;
                let value = Arc::make_mut(&mut child.node).remove(key)?;
                child.len -= 1;
                child.update_last();
                if child.len == 0 {
                    remove_and_shrink(children, index);
                } else if child.node.width() < WIDTH / 2 {
                    merge_with_neighbor(children, index);
                }
                Some(value)
            }
        }
    }
}

/// Inserts into a node. If the node is full, splits it and returns the new right sibling.
fn insert_or_split<T>(node: &mut Vec<T>, place: usize, new: T) -> Option<Vec<T>> {
    if node.len() < WIDTH {
        node.grow_for(1);
        node.insert(place, new);
        return None;
    }
    if place == WIDTH {
        // The new item goes at the very end. Keys such as stream IDs and timestamps usually arrive in ascending order,
        // so an even split would leave the left node half empty forever. Keep it full instead, and preallocate the
        // right node for the keys to come.
        let mut right = Vec::with_capacity(WIDTH);
        right.push(new);
        return Some(right);
    }
    let mut right = node.split_off(WIDTH / 2);
    node.shrink();
    match place.checked_sub(WIDTH / 2) {
        None => insert_or_split(node, place, new),
        Some(place) => insert_or_split(&mut right, place, new),
    };
    Some(right)
}

fn remove_and_shrink<T>(node: &mut Vec<T>, place: usize) -> T {
    let removed = node.remove(place);
    node.shrink();
    removed
}

/// Merges the child at `index` with an adjacent sibling, if the merged node would be at most three-quarters full.
fn merge_with_neighbor<K: Ord + Copy, V: Clone>(children: &mut Vec<BranchChild<K, V>>, index: usize) {
    let fits = |&left: &usize| {
        children
            .get(left + 1)
            .is_some_and(|right| children[left].node.width() + right.node.width() <= WIDTH * 3 / 4)
    };
    let Some(left) = index.checked_sub(1).into_iter().chain([index]).find(fits) else { return };
    let right = remove_and_shrink(children, left + 1);
    let left = &mut children[left];
    (left.last, left.len) = (right.last, left.len + right.len);
    match (Arc::make_mut(&mut left.node), Arc::unwrap_or_clone(right.node)) {
        (Node::Leaf(items), Node::Leaf(more)) => append(items, more),
        (Node::Branch(children), Node::Branch(more)) => append(children, more),
        _ => unreachable!("all leaves have the same depth"),
    }
}

fn append<T>(node: &mut Vec<T>, more: Vec<T>) {
    node.grow_for(more.len());
    node.extend(more);
}

// ---- Defragmentation -------------------------------------------------------------------------------------

impl<K: Ord + Copy, V: Clone> OrderedMap<K, V> {
    /// Defragments all nodes, as one resumable [part](Defragmenter::part) of the value that owns the map.
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.part(|defragmenter, at| {
            self.defragment_leaf(defragmenter, at as usize).map(|next| next as u128)
        });
    }

    /// Returns the value at `rank`, unless a clone shares its node.
    pub(super) fn unshared_value_at(&mut self, mut rank: usize) -> Option<&mut V> {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.get_mut(rank).map(|item| &mut item.1),
                Node::Branch(children) => {
                    let index = child_with_rank(children, &mut rank)?;
                    node = Arc::get_mut(&mut children[index].node)?;
                }
            }
        }
    }

    /// Defragments the leaf that contains `rank`, and any branch nodes whose leftmost leaf it is. Returns the rank to
    /// resume from, or `None` at the end.
    pub(crate) fn defragment_leaf(&mut self, defragmenter: &mut Defragmenter, rank: usize) -> Option<usize> {
        Some(rank + self.root.defragment(defragmenter, rank)?).filter(|&next| next < self.len)
    }
}

impl<K, V> Node<K, V> {
    /// Defragments the leaf that contains `rank`. Returns how many items to advance by.
    fn defragment(&mut self, defragmenter: &mut Defragmenter, mut rank: usize) -> Option<usize> {
        match self {
            Node::Leaf(items) => {
                defragmenter.vec(items);
                items.len().checked_sub(rank).filter(|&rest| rest > 0)
            }
            Node::Branch(children) => {
                if rank == 0 {
                    defragmenter.vec(children);
                }
                let index = child_with_rank(children, &mut rank)?;
                let BranchChild { len, node, .. } = &mut children[index];
                match if rank == 0 { defragmenter.shared(node) } else { Arc::get_mut(node) } {
                    Some(node) => node.defragment(defragmenter, rank),
                    None => Some(*len - rank),
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "ordered_tests.rs"]
mod tests;
