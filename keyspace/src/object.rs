//! `Object`: a long string or a collection. An [`Entry`](crate::entry::Entry) stores a pointer to it, or the bytes of a
//! small collection.

mod patched;

pub use patched::PatchedString;

use crate::mover::Mover;
use crate::types::bytes::{PackBytes, Packing};
use crate::types::counted;
use crate::types::hash::HashValue;
use crate::types::list::ListValue;
use crate::types::set::SetValue;
use crate::types::stream::StreamValue;
use crate::types::zset::ZSetValue;
use std::borrow::Cow;
use std::ops::Range;

/// The types of values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Type {
    String,
    List,
    Set,
    ZSet,
    Hash,
    Stream,
}

impl Type {
    /// Returns the name in the reply to TYPE.
    pub const fn name(self) -> &'static str {
        match self {
            Type::String => "string",
            Type::List => "list",
            Type::Set => "set",
            Type::ZSet => "zset",
            Type::Hash => "hash",
            Type::Stream => "stream",
        }
    }
}

/// A reference-counted object. A snapshot or a connection clones the reference, and a command that changes the object
/// calls `make_mut`. This type has no weak references, which saves memory and time.
pub type SharedObject = triomphe::Arc<Object>;

/// A value that is not a short string.
#[derive(Clone, Debug)]
pub enum Object {
    /// A string that is too long for its entry.
    Str(Vec<u8>),
    /// A long string that has changed while others refer to its old bytes.
    Patched(Box<PatchedString>),
    List(ListValue),
    Set(SetValue),
    ZSet(ZSetValue),
    Hash(HashValue),
    Stream(StreamValue),
}

const _: () = assert!(size_of::<Object>() <= 40);

impl Object {
    pub fn type_of(&self) -> Type {
        match self {
            Object::Str(_) | Object::Patched(_) => Type::String,
            Object::List(_) => Type::List,
            Object::Set(_) => Type::Set,
            Object::ZSet(_) => Type::ZSet,
            Object::Hash(_) => Type::Hash,
            Object::Stream(_) => Type::Stream,
        }
    }

    /// Returns the encoding and bytes of a collection that is one block of memory.
    pub(crate) fn pack(&self) -> Option<(Packing, &PackBytes)> {
        match self {
            Object::Str(_) | Object::Patched(_) | Object::Stream(_) => None,
            Object::List(list) => Some((Packing::List, list.pack()?)),
            Object::Set(set) => set.pack(),
            Object::ZSet(zset) => Some((Packing::ZSet, zset.pack()?)),
            Object::Hash(hash) => Some((Packing::Hash, hash.pack()?)),
        }
    }

    /// Creates a collection from the result of [`Object::pack`].
    pub(crate) fn from_pack(packing: Packing, bytes: PackBytes) -> Object {
        match packing {
            Packing::List => Object::List(ListValue::from_pack(bytes)),
            Packing::Intset | Packing::Set => Object::Set(SetValue::from_pack(packing, bytes)),
            Packing::ZSet => Object::ZSet(ZSetValue::from_pack(bytes)),
            Packing::Hash => Object::Hash(HashValue::from_pack(bytes)),
        }
    }

    /// Returns the name in the reply to OBJECT ENCODING. Short strings are no objects, so their encoding is
    /// in the entry.
    pub fn encoding_name(&self) -> &'static str {
        match self {
            Object::Str(_) | Object::Patched(_) => "raw",
            Object::List(list) => list.encoding_name(),
            Object::Set(set) => set.encoding_name(),
            Object::ZSet(zset) => zset.encoding_name(),
            Object::Hash(hash) => hash.encoding_name(),
            Object::Stream(stream) => stream.encoding_name(),
        }
    }

    /// Returns the bytes of a string, and `None` for other types.
    #[inline]
    pub fn as_string(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Object::Str(bytes) => Some(Cow::Borrowed(bytes)),
            Object::Patched(string) => Some(string.to_bytes()),
            _ => None,
        }
    }

    /// Returns a part of a string, and `None` for other types. `range` gets the length of the string.
    #[inline]
    pub fn string_part(&self, range: impl FnOnce(usize) -> Range<usize>) -> Option<Cow<'_, [u8]>> {
        match self {
            Object::Str(bytes) => Some(Cow::Borrowed(&bytes[range(bytes.len())])),
            Object::Patched(string) => Some(string.bytes(range(string.len()))),
            _ => None,
        }
    }

    /// Returns the bytes of a string if they are one block of memory, so that others can share them.
    #[inline]
    pub fn as_contiguous(&self) -> Option<&[u8]> {
        match self {
            Object::Str(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Whether this is a string that [`Object::as_string`] must copy until
    /// [`Entry::settle_string`](crate::Entry::settle_string) has made it one block again.
    #[inline]
    pub fn is_unsettled(&self) -> bool {
        matches!(self, Object::Patched(_))
    }

    /// Returns the number of elements, or the length of a string.
    pub fn len(&self) -> usize {
        match self {
            Object::Str(bytes) => bytes.len(),
            Object::Patched(string) => string.len(),
            Object::List(list) => list.len(),
            Object::Set(set) => set.len(),
            Object::ZSet(zset) => zset.len(),
            Object::Hash(hash) => hash.len(),
            Object::Stream(stream) => stream.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Object::Str(bytes) => bytes.is_empty(),
            Object::Patched(string) => string.is_empty(),
            Object::List(list) => list.is_empty(),
            Object::Set(set) => set.is_empty(),
            Object::ZSet(zset) => zset.is_empty(),
            Object::Hash(hash) => hash.is_empty(),
            Object::Stream(stream) => stream.is_empty(),
        }
    }

    /// Returns the approximate memory of the value. For large values, it is estimated from a sample.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Object::Str(bytes) => bytes.capacity(),
            Object::Patched(string) => string.memory_bytes(),
            Object::List(list) => list.memory_bytes(),
            Object::Set(set) => set.memory_bytes(),
            Object::ZSet(zset) => zset.memory_bytes(),
            Object::Hash(hash) => hash.memory_bytes(),
            Object::Stream(stream) => stream.memory_bytes(),
        }
    }

    /// Returns the memory that the value shares with no clone, so that dropping it would free this much. Visits all parts.
    pub fn unshared_bytes(&self) -> usize {
        match self {
            Object::Str(bytes) => counted(bytes.capacity()),
            Object::Patched(string) => string.unshared_bytes(),
            Object::List(list) => list.unshared_bytes(),
            Object::Set(set) => set.unshared_bytes(),
            Object::ZSet(zset) => zset.unshared_bytes(),
            Object::Hash(hash) => hash.unshared_bytes(),
            Object::Stream(stream) => stream.unshared_bytes(),
        }
    }

    /// Returns the approximate number of allocations that must be freed. If there are many, the value should
    /// be freed in the background.
    pub fn free_effort(&self) -> usize {
        match self {
            Object::Str(_) | Object::Patched(_) => 1,
            Object::List(list) => list.free_effort(),
            Object::Set(set) => set.free_effort(),
            Object::ZSet(zset) => zset.free_effort(),
            Object::Hash(hash) => hash.free_effort(),
            Object::Stream(stream) => stream.free_effort(),
        }
    }
}

impl Object {
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        match self {
            Object::Str(bytes) => mover.vec(bytes),
            // It exists only until a snapshot or a reply is written.
            Object::Patched(_) => {}
            Object::List(list) => list.defragment(mover),
            Object::Set(set) => set.defragment(mover),
            Object::ZSet(zset) => zset.defragment(mover),
            Object::Hash(hash) => hash.defragment(mover),
            Object::Stream(stream) => stream.defragment(mover),
        }
    }
}

impl Default for Object {
    fn default() -> Object {
        Object::Str(Vec::new())
    }
}

/// The type of a collection, for generic code such as `get::<SetValue>(key)`.
pub trait TypedValue: Sized {
    const TYPE: Type;

    fn new() -> Self;

    /// Returns the collection, if the object has this type.
    fn from_object(object: &Object) -> Option<&Self>;

    fn from_object_mut(object: &mut Object) -> Option<&mut Self>;

    fn take_object(object: Object) -> Option<Self>;

    fn into_object(self) -> Object;

    /// Whether the collection has no elements. Commands remove an empty collection, except for streams.
    fn is_empty(&self) -> bool;
}

macro_rules! typed_value {
    ($value:ty, $variant:ident) => {
        impl TypedValue for $value {
            const TYPE: Type = Type::$variant;

            fn new() -> Self {
                <$value>::new()
            }

            fn from_object(object: &Object) -> Option<&Self> {
                match object {
                    Object::$variant(value) => Some(value),
                    _ => None,
                }
            }

            fn from_object_mut(object: &mut Object) -> Option<&mut Self> {
                match object {
                    Object::$variant(value) => Some(value),
                    _ => None,
                }
            }

            fn take_object(object: Object) -> Option<Self> {
                match object {
                    Object::$variant(value) => Some(value),
                    _ => None,
                }
            }

            fn into_object(self) -> Object {
                Object::$variant(self)
            }

            fn is_empty(&self) -> bool {
                <$value>::is_empty(self)
            }
        }
    };
}

typed_value!(ListValue, List);
typed_value!(SetValue, Set);
typed_value!(ZSetValue, ZSet);
typed_value!(HashValue, Hash);
typed_value!(StreamValue, Stream);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Limits;
    use crate::types::list::End;
    use crate::types::listpack::Element;
    use crate::types::stream::{NewId, StreamId};
    use std::collections::BTreeSet;

    #[test]
    fn objects_know_their_type() {
        let limits = Limits::default();
        let mut set = SetValue::new();
        set.insert(b"1", &limits);
        let mut object = set.into_object();
        assert_eq!((object.type_of(), object.encoding_name(), object.len()), (Type::Set, "intset", 1));
        assert!(HashValue::from_object(&object).is_none());
        assert!(SetValue::from_object_mut(&mut object).is_some_and(|set| set.remove(b"1")));
        assert!(object.is_empty());
    }

    #[test]
    fn an_object_is_small() {
        assert_eq!(size_of::<Object>(), 32);
        for object in [
            ListValue::new().into_object(),
            SetValue::new().into_object(),
            ZSetValue::new().into_object(),
            HashValue::new().into_object(),
        ] {
            assert!(object.memory_bytes() <= 8, "{object:?}");
        }
    }

    /// Clones a large value, calls `change`, and checks that the clone keeps its contents. Returns the share of the
    /// elements whose memory both values still use.
    fn shared_after<T: Clone>(
        mut value: T,
        elements: impl Fn(&T) -> Vec<&[u8]>,
        change: impl Fn(&mut T),
    ) -> f64 {
        let texts = |value: &T| elements(value).into_iter().map(<[u8]>::to_vec).collect::<Vec<_>>();
        let places = |value: &T| elements(value).into_iter().map(<[u8]>::as_ptr).collect::<BTreeSet<_>>();
        let (clone, before) = (value.clone(), texts(&value));
        change(&mut value);
        assert!(texts(&value) != before);
        assert!(texts(&clone) == before);
        let all = places(&clone);
        all.intersection(&places(&value)).count() as f64 / all.len() as f64
    }

    fn bytes(element: Element<'_>) -> &[u8] {
        match element {
            Element::Bytes(bytes) => bytes,
            Element::Int(_) => &[],
        }
    }

    fn fields(hash: &HashValue) -> Vec<&[u8]> {
        hash.iter().flat_map(|(field, value)| [bytes(field), bytes(value)]).collect()
    }

    fn members(zset: &ZSetValue) -> Vec<&[u8]> {
        zset.iter().map(|(member, _)| bytes(member)).collect()
    }

    #[test]
    fn a_change_copies_only_a_part_of_a_large_value() {
        let limits = Limits::default();
        let names: Vec<_> = (0..20_000).map(|index| format!("element {index}").into_bytes()).collect();
        let (mut hash, mut set, mut zset) = (HashValue::new(), SetValue::new(), ZSetValue::new());
        let (mut list, mut stream) = (ListValue::new(), StreamValue::new());
        for (index, name) in names.iter().enumerate() {
            hash.set(name, b"value", &limits);
            set.insert(name, &limits);
            zset.insert(name, index as f64, &limits);
            list.push(End::Tail, name, &limits);
            let id = NewId::Exact(StreamId { ms: index as u64 + 1, seq: 0 });
            stream.append(id, &[(b"field", name)], 0, &limits).unwrap();
        }
        let shared = shared_after(hash, fields, |hash| {
            hash.set(&names[7], b"another value", &limits);
        });
        assert!(shared > 0.99, "{shared} of a hash");
        let shared = shared_after(
            set,
            |set| set.iter().map(bytes).collect(),
            |set| {
                set.remove(&names[7]);
            },
        );
        assert!(shared > 0.99, "{shared} of a set");
        let shared = shared_after(zset, members, |zset| {
            zset.insert(&names[7], 1e9, &limits);
        });
        assert!(shared > 0.99, "{shared} of a sorted set");
        let shared = shared_after(
            list,
            |list| list.iter().map(bytes).collect(),
            |list| {
                list.set(7, b"another element", &limits);
            },
        );
        assert!(shared > 0.9, "{shared} of a list");
        let shared = shared_after(
            stream,
            |stream| {
                let entries = stream.range(StreamId::MIN, StreamId::MAX);
                entries.flat_map(|entry| entry.fields()).map(|(_, value)| bytes(value)).collect()
            },
            |stream| {
                stream.delete_all(&[StreamId { ms: 7, seq: 0 }]);
            },
        );
        assert!(shared > 0.9, "{shared} of a stream");
    }
}
