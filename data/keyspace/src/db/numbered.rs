//! The numbers of the databases. SWAPDB exchanges two numbers, and leaves the keys where they are.

use std::ops::Index;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed, Ordering::SeqCst};

use crate::db::Db;

/// The databases of a keyspace, by number.
///
/// A reference to a [`Db`] follows its keys when it gets another number. A thread that lets commands run between its
/// steps, and needs a certain number, must therefore look up the database in each step.
pub struct Databases {
    stored: Box<[Db]>,
    /// For each number, the database's position in `stored`.
    positions: Box<[AtomicU32]>,
    is_swapping: AtomicBool,
}

impl Databases {
    pub(super) fn new(count: usize, create: impl FnMut(usize) -> Db) -> Databases {
        Databases {
            stored: (0..count).map(create).collect(),
            positions: (0..count as u32).map(AtomicU32::new).collect(),
            is_swapping: AtomicBool::new(false),
        }
    }

    #[expect(clippy::len_without_is_empty, reason = "there is always a database")]
    pub fn len(&self) -> usize {
        self.stored.len()
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&Db> {
        self.stored.get(self.positions.get(index)?.load(Relaxed) as usize)
    }

    /// Returns the databases in the order of their numbers. If SWAPDB runs meanwhile, one may be returned in place of
    /// another.
    pub fn iter(&self) -> impl Iterator<Item = &Db> + Clone {
        self.positions.iter().map(|position| &self.stored[position.load(Relaxed) as usize])
    }

    /// Returns each database once, in an order that SWAPDB does not change.
    pub(crate) fn stored(&self) -> &[Db] {
        &self.stored
    }

    /// Exchanges the numbers of two databases. The side tables move, so that they stay with their number.
    pub(super) fn swap(&self, one: &Db, other: &Db) {
        self.is_swapping.store(true, SeqCst);
        let (a, b) = (one.index(), other.index());
        let position = self.positions[a].load(Relaxed);
        self.positions[a].store(self.positions[b].load(Relaxed), Relaxed);
        self.positions[b].store(position, Relaxed);
        one.index.store(b, Relaxed);
        other.index.store(a, Relaxed);
        for slot in one.slots_with_clients_here_or_in(other) {
            let (mut first, mut second) = (one.lock(slot), other.lock(slot));
            let side = first.replace_side(None);
            first.replace_side(second.replace_side(side));
        }
        self.is_swapping.store(false, SeqCst);
    }

    /// Whether another thread is in the middle of a SWAPDB.
    pub fn is_swapping(&self) -> bool {
        self.is_swapping.load(SeqCst)
    }
}

impl Index<usize> for Databases {
    type Output = Db;

    fn index(&self, index: usize) -> &Db {
        self.get(index).expect("the database exists")
    }
}
