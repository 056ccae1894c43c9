//! `ValueType`: the interface that every value type implements.

use super::bytes::PackedBytes;
use super::object::{Object, Packing, Type};
use crate::defragmenter::Defragmenter;
use series::{KeyName, Labels};
use std::borrow::Cow;
use std::fmt::Debug;

/// A data type that a key can hold. All types are listed in [`super::object`].
///
/// An implementing type must fit in three machine words. Snapshots and COPY clone values, so cloning a large value must
/// share its data rather than copy it.
pub trait ValueType: Clone + Debug + Default {
    /// Whether [`ValueType::pack`] can return `Some`. If so, an empty value must not allocate.
    const CAN_PACK: bool = false;

    /// Whether values can be linked, so that a command changes keys that it does not name. It checks the permissions itself.
    const CAN_LINK: bool = false;

    /// Returns the name in the reply to OBJECT ENCODING.
    fn encoding_name(&self) -> &'static str;

    /// Returns the number of elements, or the length of a string.
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value's approximate memory usage in bytes. For large values, it may be estimated from a sample.
    fn memory_bytes(&self) -> usize;

    /// Returns the number of bytes that dropping the value would free, which excludes parts shared with clones.
    /// Traverses the whole value instead of sampling.
    fn unshared_bytes(&self) -> usize;

    /// Returns the approximate number of allocations. If there are many, the value is freed in the background.
    fn free_effort(&self) -> usize;

    /// Moves the value's allocations out of sparsely used memory pages.
    fn defragment(&mut self, defragmenter: &mut Defragmenter);

    /// Applies [the rule for shrinking](blocks::shrink) to a value that [can be packed](ValueType::CAN_PACK): moves it to
    /// a smaller block or a compact encoding, without changing [`ValueType::encoding_name`]. The entry calls this once
    /// after each change. The parts of a large value shrink as they are changed.
    #[inline]
    fn shrink(&mut self) {}

    /// Returns the encoding and bytes of a small value, for inline storage in its entry. A type that can return `Some`
    /// must also implement [`FromPack`].
    #[inline]
    fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        None
    }

    /// Whether OBJECT ENCODING reports `hashtable`, but the value is small enough to be stored without a table.
    #[inline]
    fn is_flat_hashtable(&self) -> bool {
        false
    }

    /// For a type whose values contain the name of their key, returns that name and the labels for the
    /// [label index](crate::label_index). Requires: the type is [optional](Type::optional).
    #[inline]
    fn name_and_labels(&self) -> Option<(&KeyName, &Labels)> {
        None
    }

    /// Gives a value with a [name](ValueType::name_and_labels) that of `key`, and ends its links. It is called for a copy,
    /// and for a value that is stored under another key than its own.
    fn detach(&mut self, _key: &[u8]) {}

    /// Returns the other keys that a write to this value can change.
    fn dependent_keys(&self) -> Vec<&[u8]> {
        Vec::new()
    }

    /// Describes, for the log, how loading has repaired a value that Redis had saved in an inconsistent state.
    #[inline]
    fn repair_note(&self) -> Option<&'static str> {
        None
    }
}

/// A type whose small values are stored inline in their keyspace entries.
pub(super) trait FromPack {
    /// Creates a value from the result of [`ValueType::pack`].
    fn from_pack(packing: Packing, bytes: PackedBytes) -> Self;
}

/// Converts between a value and its [`Object`], for generic code such as `typed::<SetValue>(key)`. Implemented by the
/// `value_types!` macro.
pub trait TypedValue: ValueType {
    const TYPE: Type;
    /// The name in the reply to TYPE.
    const NAME: &'static str = Self::TYPE.name();

    #[inline]
    fn new() -> Self {
        Self::default()
    }

    /// Returns the value, if the object has this type.
    fn from_object(object: &Object) -> Option<&Self>;

    fn from_object_mut(object: &mut Object) -> Option<&mut Self>;

    fn take_object(object: Object) -> Option<Self>;

    fn into_object(self) -> Object;
}
