//! The simulated data: every write that any server has accepted, as a tree.

/// A dataset, identified by its last write. It contains that write and all its ancestors in the tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Data(usize);

impl Data {
    pub(super) const EMPTY: Data = Data(0);
}

/// The tree of writes. Each entry holds a write's parent and its depth.
pub(super) struct Writes(Vec<(Data, u64)>);

impl Writes {
    pub(super) fn new() -> Writes {
        Writes(vec![(Data::EMPTY, 0)])
    }

    /// Appends a write to `data`, and returns the resulting dataset.
    pub(super) fn append(&mut self, data: Data) -> Data {
        self.0.push((data, self.offset(data) + 1));
        Data(self.0.len() - 1)
    }

    /// Returns the number of writes in a dataset, which serves as the replication offset.
    pub(super) fn offset(&self, data: Data) -> u64 {
        self.0[data.0].1
    }

    /// Returns `data` without its last `count` writes.
    pub(super) fn before(&self, data: Data, count: u64) -> Data {
        (0..count).fold(data, |data, _| self.0[data.0].0)
    }

    /// Returns whether `data` has all writes of `part`.
    pub(super) fn contains(&self, data: Data, part: Data) -> bool {
        self.offset(data).checked_sub(self.offset(part)).is_some_and(|more| self.before(data, more) == part)
    }
}
