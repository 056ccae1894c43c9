//! The list of value types, and `Object`, which holds a long string or a collection. An [`Entry`](crate::Entry) points
//! to its `Object`, unless the value is small enough to be stored inline.

pub use super::value_type::{TypedValue, ValueType};

use super::bytes::PackedBytes;
use super::declare::value_types;
use super::value_type::FromPack;
use crate::defragmenter::Defragmenter;
use protocol::DataType;
use series::{KeyName, Labels};
use std::borrow::Cow;

// Each line gives the variant name for `Type` and `Object`, then the value's module and type. `packed as` assigns tag
// numbers to the encodings that can be stored inline in an entry.
value_types! {
    String: string::StringValue;
    List: list::ListValue, packed as List = 1;
    Set: set::SetValue, packed as Intset = 2 | Set = 3;
    ZSet: zset::ZSetValue, packed as ZSet = 4;
    Hash: hash::HashValue, packed as Hash = 5 | ExpiringHash = 6;
    Stream: stream::StreamValue;
    Bloom: bloom::BloomValue;
    Json: json::JsonValue;
    Cuckoo: cuckoo::CuckooValue;
    CountMin: count_min::CountMinValue;
    TopK: top_k::TopKValue;
    TDigest: t_digest::TDigestValue;
    Array: array::ArrayValue;
    VectorSet: vector_set::VectorSetValue;
    TimeSeries: time_series::TimeSeriesValue;
    PathHash: path_hash::PathHashValue;
}

const _: () = assert!(size_of::<Object>() <= 32, "a larger value needs a `Box`");

/// A reference-counted, copy-on-write object. Snapshots and connections clone the reference, and commands call
/// `make_mut` before modifying the object. `triomphe::Arc` has no weak count, which saves memory and time.
pub type SharedObject = triomphe::Arc<Object>;

impl Type {
    /// Returns the name that the TYPE command reports.
    pub const fn name(self) -> &'static str {
        self.data_type().info().name
    }

    /// Returns [`ValueType::CAN_LINK`].
    pub fn can_link(self) -> bool {
        with_type!(self, T => T::CAN_LINK)
    }

    /// Returns the type's row if some servers lack it. Keys of such a type are not sent to them.
    #[inline]
    pub fn optional(self) -> Option<DataType> {
        Some(self.data_type()).filter(|of| of.info().capability.is_some())
    }
}

/// Dispatches the [`ValueType`] methods to the contained value.
impl Object {
    /// Returns the name for OBJECT ENCODING. Short strings are not objects, so the entry reports their encoding.
    pub fn encoding_name(&self) -> &'static str {
        with_value!(self, value => value.encoding_name())
    }

    pub fn len(&self) -> usize {
        with_value!(self, value => value.len())
    }

    pub fn is_empty(&self) -> bool {
        with_value!(self, value => value.is_empty())
    }

    pub fn memory_bytes(&self) -> usize {
        with_value!(self, value => value.memory_bytes())
    }

    pub fn unshared_bytes(&self) -> usize {
        with_value!(self, value => value.unshared_bytes())
    }

    pub fn free_effort(&self) -> usize {
        with_value!(self, value => value.free_effort())
    }

    #[inline]
    pub(crate) fn name_and_labels(&self) -> Option<(&KeyName, &Labels)> {
        with_value!(self, value => value.name_and_labels())
    }

    pub(crate) fn detach(&mut self, key: &[u8]) {
        with_value!(self, value => value.detach(key))
    }

    pub fn dependent_keys(&self) -> Vec<&[u8]> {
        with_value!(self, value => value.dependent_keys())
    }

    #[inline]
    pub fn repair_note(&self) -> Option<&'static str> {
        with_value!(self, value => value.repair_note())
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        with_value!(self, value => value.defragment(defragmenter))
    }

    pub(crate) fn shrink(&mut self) {
        with_value!(self, value => value.shrink())
    }

    pub(crate) fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        with_value!(self, value => value.pack())
    }
}

impl Default for Object {
    fn default() -> Object {
        Object::string(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::EncodingLimits;
    use crate::types::hash::HashValue;
    use crate::types::list::{ListEnd, ListValue};
    use crate::types::listpack::Element;
    use crate::types::set::SetValue;
    use crate::types::stream::{StreamId, StreamValue, XaddIdSpec};
    use crate::types::zset::ZSetValue;
    use std::collections::BTreeSet;

    #[test]
    fn objects_know_their_type() {
        let limits = EncodingLimits::default();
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
        let limits = EncodingLimits::default();
        let names: Vec<_> = (0..20_000).map(|index| format!("element {index}").into_bytes()).collect();
        let (mut hash, mut set, mut zset) = (HashValue::new(), SetValue::new(), ZSetValue::new());
        let (mut list, mut stream) = (ListValue::new(), StreamValue::new());
        for (index, name) in names.iter().enumerate() {
            hash.set(name, b"value", &limits);
            set.insert(name, &limits);
            zset.insert(name, index as f64, &limits);
            list.push(ListEnd::Tail, name, &limits);
            let id = XaddIdSpec::Exact(StreamId { ms: index as u64 + 1, seq: 0 });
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
            |list| list.stored().into_iter().map(bytes).collect(),
            |list| {
                list.set(7, b"another element", &limits);
            },
        );
        assert!(shared > 0.9, "{shared} of a list");
        let shared = shared_after(
            stream,
            |stream| stream.stored().into_iter().map(bytes).collect(),
            |stream| {
                stream.delete_all(&[StreamId { ms: 7, seq: 0 }]);
            },
        );
        assert!(shared > 0.9, "{shared} of a stream");
    }
}
