//! The pending entries of a group in the order in which XREADGROUP CLAIM takes them: first those that XNACK has
//! released, then the others by the time of their delivery.
//!
//! A group builds its queue at the first XNACK or CLAIM, so other groups do not pay for it.

use super::{Pending, StreamId};
use crate::types::ordered::Ordered;

/// The place of a pending entry in the queue. The fields are in the order of their rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    is_owned: bool,
    pub delivery_time_ms: i64,
    turn: u32,
    pub id: StreamId,
}

impl Place {
    fn of(id: StreamId, pending: &Pending) -> Place {
        let (is_owned, delivery_time_ms) = (!pending.is_released(), pending.delivery_time_ms);
        Place { is_owned, delivery_time_ms, turn: pending.turn, id }
    }
}

/// **Invariant:** each pending entry of the group is in exactly one of the two sets.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    waiting: Ordered<Place>,
    /// Entries that were found to be deleted from the stream. They stay pending, but CLAIM does not visit them again.
    deleted: Ordered<Place>,
    next_turn: u32,
    released: usize,
}

impl Queue {
    /// Requires: no entry is released.
    pub fn of(pending: &Ordered<StreamId, Pending>) -> Queue {
        let mut places: Vec<_> = pending.iter().map(|(id, pending)| (Place::of(id, pending), ())).collect();
        places.sort_unstable();
        let waiting = places.into_iter().collect();
        Queue { waiting, deleted: Ordered::default(), next_turn: 1, released: 0 }
    }

    /// Stores an entry in `all` and in the queue, behind all others with the same delivery time. Returns what it replaces.
    #[inline(never)]
    pub fn set(
        &mut self,
        all: &mut Ordered<StreamId, Pending>,
        id: StreamId,
        mut pending: Pending,
    ) -> Option<Pending> {
        if self.next_turn == u32::MAX {
            self.renumber(all);
        }
        pending.turn = self.next_turn;
        self.next_turn += 1;
        let before = all.insert(id, pending).inspect(|before| self.remove(id, before));
        self.released += usize::from(pending.is_released());
        self.waiting.insert(Place::of(id, &pending), ());
        before
    }

    /// Numbers the entries from 0 again, in their order.
    #[cold]
    fn renumber(&mut self, pending: &mut Ordered<StreamId, Pending>) {
        let places: Vec<Place> = self.all().collect();
        (self.waiting, self.deleted, self.next_turn) = (Ordered::default(), Ordered::default(), 0);
        for place in places {
            let turn = self.next_turn;
            self.next_turn = (turn + 1).min(u32::MAX - 1);
            if let Some(mut renumbered) = pending.get(place.id).copied() {
                renumbered.turn = turn;
                pending.insert(place.id, renumbered);
            }
            self.waiting.insert(Place { turn, ..place }, ());
        }
    }

    /// Returns the entries of both sets, in order.
    fn all(&self) -> impl Iterator<Item = Place> {
        let mut waiting = self.waiting().peekable();
        let mut deleted = self.deleted.iter().map(|(place, ())| place).peekable();
        std::iter::from_fn(move || {
            let next_deleted = deleted.peek().copied();
            waiting
                .next_if(|&place| next_deleted.is_none_or(|deleted| place < deleted))
                .or_else(|| deleted.next())
        })
    }

    pub fn remove(&mut self, id: StreamId, pending: &Pending) {
        self.released -= usize::from(pending.is_released());
        let place = Place::of(id, pending);
        if self.waiting.remove(place).is_none() {
            self.deleted.remove(place);
        }
    }

    /// Returns the entries that may be claimed, in order.
    pub fn waiting(&self) -> impl Iterator<Item = Place> {
        self.waiting.iter().map(|(place, ())| place)
    }

    /// Records that the stream does not contain an entry any more.
    pub fn set_aside(&mut self, place: Place) {
        self.waiting.remove(place);
        self.deleted.insert(place, ());
    }

    pub fn released_len(&self) -> usize {
        self.released
    }

    /// Returns the released entries, in order.
    pub fn released(&self) -> impl Iterator<Item = StreamId> {
        self.all().take(self.released).map(|place| place.id)
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Queue>() + self.waiting.memory_bytes() + self.deleted.memory_bytes()
    }

    pub fn unshared_bytes(&self) -> usize {
        self.waiting.unshared_bytes() + self.deleted.unshared_bytes()
    }

    /// Returns the two sets, for defragmentation.
    pub fn sets_mut(&mut self) -> [&mut Ordered<Place>; 2] {
        [&mut self.waiting, &mut self.deleted]
    }
}

#[cfg(test)]
mod tests {
    use super::super::Group;
    use super::*;

    #[test]
    fn the_order_stays_when_the_turns_are_used_up() {
        let mut group = Group::new(StreamId::MIN, None);
        group.queue().next_turn = u32::MAX - 2;
        let order = [5, 3, 9, 1, 4];
        order.into_iter().for_each(|ms| group.release(StreamId::new(ms, 0), 1));
        assert!(group.released().map(|(id, _)| id.ms).eq(order));
        assert!(order.into_iter().all(|ms| group.acknowledge(StreamId::new(ms, 0))));
        assert_eq!((group.released_len(), group.queue().waiting().count()), (0, 0));
    }
}
