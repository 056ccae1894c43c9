//! `Ref` and `RefMut`: uniform access to an object, whether it is allocated separately or stored inline in its entry.

use crate::entry::{Entry, NewValue};
use crate::object::{Object, Packing, TypedValue};
use crate::types::bytes::INLINE_MAX;
use std::fmt;
use std::mem;
use std::ops::{Deref, DerefMut};

/// A reference to an object or a collection.
pub struct Ref<'a, T>(RefInner<'a, T>);

enum RefInner<'a, T> {
    Outside(&'a T),
    /// A copy of a small collection that is stored in its entry.
    WorkingCopy(T),
}

impl<'a, T> Ref<'a, T> {
    #[inline]
    pub fn outside(value: &'a T) -> Self {
        Ref(RefInner::Outside(value))
    }

    #[inline]
    pub(super) fn copied(value: T) -> Self {
        Ref(RefInner::WorkingCopy(value))
    }
}

impl<'a> Ref<'a, Object> {
    /// Downcasts the object to a `T`. Returns `None` if it has a different type.
    #[inline]
    pub fn typed<T: TypedValue>(self) -> Option<Ref<'a, T>> {
        match self.0 {
            RefInner::Outside(object) => T::from_object(object).map(Ref::outside),
            RefInner::WorkingCopy(object) => T::take_object(object).map(Ref::copied),
        }
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match &self.0 {
            RefInner::Outside(value) => value,
            RefInner::WorkingCopy(value) => value,
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Ref<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// A mutable reference to a collection. A collection that can be stored in its entry is copied or moved out of the entry,
/// and is written back in its smallest form when the reference is dropped.
pub struct RefMut<'a, T: TypedValue>(RefMutInner<'a, T>);

enum RefMutInner<'a, T: TypedValue> {
    Outside(&'a mut T),
    WorkingCopy(WorkingCopy<'a, T>),
}

struct WorkingCopy<'a, T: TypedValue> {
    entry: &'a mut Entry,
    value: T,
    is_changed: bool,
}

impl<'a, T: TypedValue> RefMut<'a, T> {
    #[inline]
    pub(super) fn outside(value: &'a mut T) -> Self {
        RefMut(RefMutInner::Outside(value))
    }

    #[inline]
    pub(super) fn copied(entry: &'a mut Entry, value: T) -> Self {
        RefMut(RefMutInner::WorkingCopy(WorkingCopy { entry, value, is_changed: false }))
    }

    /// Whether the value was decoded from a compressed hash.
    #[inline]
    pub(crate) fn was_compressed(&self) -> bool {
        matches!(&self.0, RefMutInner::WorkingCopy(copy) if copy.entry.compressed_hash().is_some())
    }

    /// Offers a changed flat hash without field expiries to `store`, as packed bytes. If `store` returns true, it has
    /// replaced the entry's value, and nothing is written back. Requires: the value is not changed afterward.
    #[inline(never)]
    pub(crate) fn store_hash_with(&mut self, store: impl FnOnce(&mut Entry, &[u8]) -> bool) {
        if let RefMutInner::WorkingCopy(WorkingCopy { entry, value, is_changed: is_changed @ true }) =
            &mut self.0
        {
            value.shrink();
            if let Some((Packing::Hash, packed)) = value.pack() {
                *is_changed = !store(entry, &packed);
            }
        }
    }
}

impl<T: TypedValue> Deref for RefMut<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match &self.0 {
            RefMutInner::Outside(value) => value,
            RefMutInner::WorkingCopy(copy) => &copy.value,
        }
    }
}

impl<T: TypedValue> DerefMut for RefMut<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        match &mut self.0 {
            RefMutInner::Outside(value) => value,
            RefMutInner::WorkingCopy(copy) => {
                copy.is_changed = true;
                &mut copy.value
            }
        }
    }
}

impl<T: TypedValue> Drop for WorkingCopy<'_, T> {
    #[inline]
    fn drop(&mut self) {
        let mut must_store = self.is_changed;
        // A value that was moved out of its object returns there, unless it has become small enough for the entry.
        if let Some(outside) = self.entry.object_mut().and_then(T::from_object_mut) {
            if must_store {
                self.value.shrink();
                must_store = self.value.pack().is_some_and(|(_, bytes)| bytes.len() <= INLINE_MAX);
            }
            if !must_store {
                mem::swap(outside, &mut self.value);
            }
        }
        if must_store {
            let object = mem::replace(&mut self.value, T::new()).into_object();
            self.entry.set_value(NewValue::Object(object));
        }
    }
}
