use proptest::prelude::*;

use super::block::WIDE_KEY;
use super::*;
use crate::ValueType;
use crate::types::EncodingLimits;
use crate::types::hash::HashValue;
use crate::types::set::SetValue;
use std::collections::BTreeMap;

fn text(entry: &Entry) -> Vec<u8> {
    match entry.value() {
        ValueRef::Int(n) => n.to_string().into_bytes(),
        ValueRef::String(string) => string.to_bytes().into_owned(),
        ValueRef::Object(object) => panic!("not a string: {object:?}"),
    }
}

fn address(entry: &Entry) -> usize {
    entry.0.as_ptr() as usize
}

#[test]
fn a_short_string_needs_only_header_and_padding() {
    assert_eq!(Entry::new(&[b'k'; 16], NewValue::Str(&[b'v'; 32]), None).memory_bytes(), 56);
    assert_eq!(Entry::new(&[b'k'; 16], NewValue::Str(&[b'v'; 32]), Some(1)).memory_bytes(), 64);
    assert_eq!(Entry::new(b"counter1", NewValue::Str(b"123456789012345"), None).memory_bytes(), 24);
}

#[test]
fn only_canonical_text_is_an_integer() {
    let numbers: [&[u8]; 6] =
        [b"0", b"7", b"-1", b"1234567890", b"9223372036854775807", b"-9223372036854775808"];
    for number in numbers {
        assert_eq!(parse_i64(number).unwrap().to_string().as_bytes(), number);
    }
    let others: [&[u8]; 13] = [
        b"",
        b"-",
        b"+1",
        b"01",
        b"-0",
        b"00",
        b" 1",
        b"1 ",
        b"1.0",
        b"9223372036854775808",
        b"-9223372036854775809",
        b"100000000000000000000",
        b"1\xff",
    ];
    for other in others {
        assert_eq!(parse_i64(other), None, "{}", other.escape_ascii());
    }
}

#[test]
fn encodings_are_those_of_redis() {
    use StringEncoding::*;
    let long = [b'x'; EMBSTR_MAX + 1];
    let huge = [b'x'; INLINE_MAX + 1];
    let cases = [
        (NewValue::Str(b"12"), Int),
        (NewValue::Str(b"012"), Embstr),
        (NewValue::Plain(b"12"), Embstr),
        (NewValue::Raw(b"12"), Raw),
        (NewValue::Str(&long[1..]), Embstr),
        (NewValue::Str(&long), Raw),
        (NewValue::Str(&huge), Raw),
    ];
    for (value, encoding) in cases {
        let mut entry = Entry::new(b"k", value.clone(), None);
        assert_eq!(entry.string_encoding(), Some(encoding), "{value:?}");
        assert_eq!(entry.type_of(), Type::String);
        entry.string_mut(|text| text.push(b'1'));
        assert_eq!(entry.string_encoding(), Some(Raw), "{value:?}, appended to");
        entry.set_value(value);
        assert_eq!(entry.string_encoding(), Some(encoding), "set again");
    }
}

#[test]
fn a_value_of_the_same_size_is_replaced_in_place() {
    let mut entry = Entry::new(b"key", NewValue::Str(b"hello"), Some(5));
    let block = address(&entry);
    entry.set_value(NewValue::Str(b"world"));
    entry.set_value(NewValue::Str(b"wo"));
    entry.set_expire(Some(9));
    assert_eq!((address(&entry), text(&entry), entry.expire_at_ms()), (block, b"wo".to_vec(), Some(9)));

    let mut counter = Entry::new(b"n", NewValue::Str(b"9"), None);
    let block = address(&counter);
    counter.set_value(NewValue::Int(1 << 54));
    assert_eq!((address(&counter), text(&counter)), (block, b"18014398509481984".to_vec()));
}

#[test]
fn an_integer_takes_only_the_bytes_that_it_needs() {
    let limits = (0..64).flat_map(|bits| [i64::MAX >> bits, i64::MIN >> bits]);
    for number in limits.flat_map(|limit| [limit.wrapping_sub(1), limit, limit.wrapping_add(1)]) {
        let len = (1..8).find(|len| matches!(number >> (8 * len - 1), 0 | -1)).unwrap_or(8);
        for key_len in 0..=16 {
            let entry = Entry::new(&[0xaa; 16][..key_len], NewValue::Int(number), None);
            assert_eq!(text(&entry), number.to_string().as_bytes());
            assert_eq!(entry.memory_bytes(), (8 + key_len + len).next_multiple_of(8), "{number}");
        }
    }
}

#[test]
fn keys_of_any_length() {
    for len in [0, 1, WIDE_KEY - 1, WIDE_KEY, WIDE_KEY + 9] {
        let key: Vec<u8> = (0..len).map(|i| (i % 253) as u8).collect();
        let mut entry = Entry::new(&key, NewValue::Str(b"value"), Some(1));
        entry.set_expire(None);
        entry.set_value(NewValue::Int(5));
        assert!(entry.key() == key, "{len} bytes");
        let short = entry.renamed(b"short");
        assert_eq!((short.key(), text(&short)), (&b"short"[..], b"5".to_vec()));
        assert!(short.renamed(&key).key() == key);
    }
}

#[test]
fn a_change_does_not_affect_a_snapshot() {
    let mut entry = Entry::new(b"k", NewValue::Str(&[b'a'; 2_000]), None);
    let snapshot = entry.object_arc().unwrap().clone();
    entry.string_mut(|text| text.truncate(3));
    assert_eq!(text(&entry), b"aaa");
    assert!(snapshot.as_contiguous().is_some_and(|text| text.len() == 2_000));
    assert_eq!(SharedObject::strong_count(&snapshot), 1, "the value was copied before the change");
}

#[test]
fn a_change_of_a_long_string_does_not_copy_it_as_a_whole() {
    const LEN: usize = 3 << 20;
    let mut entry = Entry::new(b"k", NewValue::Str(&vec![b'a'; LEN]), None);
    let snapshot = entry.object_arc().unwrap().clone();
    entry.edit_string(10..12, |part| part.fill(b'b')).unwrap();
    entry.append(b"end").unwrap();
    let mut expected = vec![b'a'; LEN];
    expected[10..12].fill(b'b');
    expected.extend_from_slice(b"end");
    assert!(text(&entry) == expected);
    assert_eq!((entry.type_of(), entry.string_encoding()), (Type::String, Some(StringEncoding::Raw)));
    assert!(entry.object_arc().unwrap().memory_bytes() < LEN + LEN / 8);
    assert!(!entry.settle_string(), "the snapshot still needs the old string");

    assert!(snapshot.as_contiguous().is_some_and(|text| text == vec![b'a'; LEN]));
    drop(snapshot);
    while entry.settle_string() {}
    assert!(entry.object_arc().unwrap().as_contiguous().is_some_and(|text| text == expected));
}

#[test]
fn objects_are_dropped_exactly_once() {
    let object = SharedObject::new(Object::string(b"value".to_vec()));
    let new = || Entry::new(b"k", NewValue::Shared(object.clone()), None);
    drop(new());
    new().set_value(NewValue::Int(1));
    new().set_value(NewValue::Str(b"a string"));
    new().set_value(NewValue::Shared(object.clone()));
    new().set_expire(Some(1));
    drop(new().renamed(b"another key"));
    drop(new().copied(b"another key"));
    let (first, second) = (new(), new().into_object());
    assert_eq!(SharedObject::strong_count(&object), 3);
    drop((first, second));
    assert_eq!(SharedObject::strong_count(&object), 1);
}

#[test]
fn a_collection_is_not_a_string() {
    let set = SharedObject::new(Object::Set(crate::types::set::SetValue::new()));
    let mut entry = Entry::new(b"k", NewValue::Shared(set.clone()), None);
    assert_eq!(entry.string_mut(|_| unreachable!("not a string")), None::<()>);
    assert_eq!((entry.type_of(), entry.string_encoding()), (Type::Set, None));
    assert!(SharedObject::ptr_eq(entry.object_arc().unwrap(), &set), "the value was not copied");
}

#[test]
fn a_small_collection_needs_no_memory_of_its_own() {
    let limits = EncodingLimits::default();
    let mut numbers = SetValue::new();
    (1..=5).for_each(|n| assert!(numbers.insert(n.to_string().as_bytes(), &limits)));
    let mut entry = Entry::new(b"numbers", NewValue::Object(Object::Set(numbers)), None);
    assert_eq!(entry.memory_bytes(), (8 + 7 + 8 + 5 * 2_usize).next_multiple_of(8));
    assert_eq!((entry.type_of(), entry.string_encoding()), (Type::Set, None));
    assert!(entry.collection::<HashValue>().is_none() && entry.collection_mut::<HashValue>().is_none());
    assert_eq!(entry.string_mut(|_| unreachable!("not a string")), None::<()>);

    let block = address(&entry);
    assert!(entry.collection_mut::<SetValue>().is_some_and(|mut set| !set.insert(b"3", &limits)));
    assert_eq!(address(&entry), block, "nothing was changed");
    let mut set = entry.collection_mut::<SetValue>().unwrap();
    (0..2_000).for_each(|n| assert!(set.insert(format!("member {n}").as_bytes(), &limits)));
    drop(set);
    assert!(entry.object_arc().is_some_and(|object| object.len() == 2_005));
}

/// A hash, which is stored in its entry as long as it is small.
#[derive(Clone, Debug)]
enum HashStep {
    Set(u8, Vec<u8>),
    Remove(u8),
    Expire(Option<i64>),
    Rename(Vec<u8>),
    Copy(Vec<u8>),
    /// A field gets an expiry, or loses it.
    Time(u8, bool),
}

fn hash_step() -> impl Strategy<Value = HashStep> {
    prop_oneof![
        4 => (0..12_u8, prop::collection::vec(any::<u8>(), 0..64)).prop_map(|(n, value)| HashStep::Set(n, value)),
        1 => (0..12_u8, prop::collection::vec(any::<u8>(), 600..1_200)).prop_map(|(n, value)| HashStep::Set(n, value)),
        3 => (0..12_u8).prop_map(HashStep::Remove),
        1 => any::<Option<i64>>().prop_map(HashStep::Expire),
        1 => bytes().prop_map(HashStep::Rename),
        1 => bytes().prop_map(HashStep::Copy),
        1 => any::<(u8, bool)>().prop_map(|(n, expires)| HashStep::Time(n % 12, expires)),
    ]
}

#[test]
fn a_key_expires_after_the_millisecond_of_its_expiry() {
    let entry = Entry::new(b"k", NewValue::Int(1), Some(1_000));
    assert!(!entry.is_expired(1_000) && entry.is_expired(1_001));
    assert!(!Entry::new(b"k", NewValue::Int(1), None).is_expired(i64::MAX));
}

#[derive(Clone, Debug)]
enum Step {
    Set(Vec<u8>),
    SetPlain(Vec<u8>),
    SetRaw(Vec<u8>),
    SetInt(i64),
    SetObject(Vec<u8>),
    Expire(Option<i64>),
    Append(Vec<u8>),
    Truncate(usize),
    Access(u32),
    Rename(Vec<u8>),
    Copy(Vec<u8>),
    /// A snapshot shares the value.
    Pin,
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        "-?[0-9]{0,21}".prop_map(String::into_bytes),
        prop::collection::vec(any::<u8>(), 0..80),
        prop::collection::vec(any::<u8>(), INLINE_MAX - 4..INLINE_MAX + 4),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        bytes().prop_map(Step::Set),
        bytes().prop_map(Step::SetPlain),
        bytes().prop_map(Step::SetRaw),
        any::<i64>().prop_map(Step::SetInt),
        bytes().prop_map(Step::SetObject),
        any::<Option<i64>>().prop_map(Step::Expire),
        bytes().prop_map(Step::Append),
        (0..100usize).prop_map(Step::Truncate),
        any::<u32>().prop_map(Step::Access),
        bytes().prop_map(Step::Rename),
        bytes().prop_map(Step::Copy),
        Just(Step::Pin),
    ]
}

/// The expected state of an entry.
#[derive(Clone, Debug, PartialEq)]
struct Model {
    key: Vec<u8>,
    text: Vec<u8>,
    encoding: StringEncoding,
    expire_at_ms: Option<i64>,
    access: u32,
}

impl Model {
    fn of(entry: &Entry) -> Model {
        Model {
            key: entry.key().to_vec(),
            text: text(entry),
            encoding: entry.string_encoding().unwrap(),
            expire_at_ms: entry.expire_at_ms(),
            access: entry.access(),
        }
    }

    fn set(&mut self, text: &[u8], encoding: StringEncoding) {
        (self.text, self.encoding) = (text.to_vec(), encoding);
    }
}

fn plain_encoding(text: &[u8]) -> StringEncoding {
    if text.len() <= EMBSTR_MAX { StringEncoding::Embstr } else { StringEncoding::Raw }
}

fn apply(step: Step, entry: Entry, model: &mut Model, pinned: &mut Vec<(SharedObject, Vec<u8>)>) -> Entry {
    let mut entry = entry;
    match step {
        Step::Set(text) => {
            entry.set_value(NewValue::Str(&text));
            let is_int = parse_i64(&text).is_some();
            model.set(&text, if is_int { StringEncoding::Int } else { plain_encoding(&text) });
        }
        Step::SetPlain(text) => {
            entry.set_value(NewValue::Plain(&text));
            model.set(&text, plain_encoding(&text));
        }
        Step::SetRaw(text) => {
            entry.set_value(NewValue::Raw(&text));
            model.set(&text, StringEncoding::Raw);
        }
        Step::SetInt(n) => {
            entry.set_value(NewValue::Int(n));
            model.set(n.to_string().as_bytes(), StringEncoding::Int);
        }
        Step::SetObject(text) => {
            entry.set_value(NewValue::Object(Object::string(text.clone())));
            model.set(&text, StringEncoding::Raw);
        }
        Step::Expire(at_ms) => {
            entry.set_expire(at_ms);
            model.expire_at_ms = at_ms;
        }
        Step::Append(more) => {
            entry.string_mut(|text| text.extend_from_slice(&more));
            model.set(&[&model.text[..], &more].concat(), StringEncoding::Raw);
        }
        Step::Truncate(len) => {
            entry.string_mut(|text| text.truncate(len));
            model.text.truncate(len);
            model.encoding = StringEncoding::Raw;
        }
        Step::Access(access) => {
            entry.set_access(access);
            model.access = access & 0x1ff_ffff;
        }
        Step::Rename(key) => {
            entry = entry.renamed(&key);
            model.key = key;
        }
        Step::Copy(key) => {
            let copy = entry.copied(&key);
            assert_eq!(Model::of(&entry), *model);
            entry = copy;
            model.key = key;
        }
        Step::Pin => pinned.extend(entry.object_arc().map(|object| (object.clone(), model.text.clone()))),
    }
    entry
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_hash_is_the_same_inside_and_outside_of_its_entry(steps in prop::collection::vec(hash_step(), 0..60)) {
        let limits = EncodingLimits { hash_max_listpack_value_bytes: 2_000, ..EncodingLimits::default() };
        let mut entry = Entry::new(b"hash", NewValue::Object(Object::Hash(HashValue::new())), None);
        let (mut model, mut key, mut expire_at_ms) = (BTreeMap::new(), b"hash".to_vec(), None);
        for step in steps {
            match step {
                HashStep::Set(n, value) => {
                    let is_new = entry.collection_mut::<HashValue>().unwrap().set(&[n], &value, &limits);
                    prop_assert_eq!(is_new, model.insert(vec![n], value).is_none());
                }
                HashStep::Remove(n) => {
                    let removed = entry.collection_mut::<HashValue>().unwrap().remove(&[n]);
                    prop_assert_eq!(removed, model.remove(&vec![n]).is_some());
                }
                HashStep::Expire(at_ms) => {
                    entry.set_expire(at_ms);
                    expire_at_ms = at_ms;
                }
                HashStep::Rename(to) => {
                    entry = entry.renamed(&to);
                    key = to;
                }
                HashStep::Copy(to) => {
                    entry = entry.copied(&to);
                    key = to;
                }
                HashStep::Time(n, expires) => {
                    let mut hash = entry.collection_mut::<HashValue>().unwrap();
                    if expires { hash.expire_at(&[n], 5) } else { hash.persist(&[n]) };
                }
            }
            let hash = entry.collection::<HashValue>().unwrap();
            let held: BTreeMap<_, _> = hash.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
            prop_assert_eq!(&held, &model);
            prop_assert_eq!((entry.key(), entry.expire_at_ms()), (&key[..], expire_at_ms));
            prop_assert_eq!((entry.type_of(), entry.is_empty_collection()), (Type::Hash, model.is_empty()));
        }
    }

    #[test]
    fn each_change_affects_only_its_part_of_the_entry(
        key in bytes(),
        first in bytes(),
        expire_at_ms in any::<Option<i64>>(),
        steps in prop::collection::vec(step(), 0..40),
    ) {
        let mut entry = Entry::new(&key, NewValue::Plain(&first), expire_at_ms);
        let encoding = plain_encoding(&first);
        let mut model = Model { key, text: first, encoding, expire_at_ms, access: 0 };
        let mut pinned = Vec::new();
        for step in steps {
            entry = apply(step, entry, &mut model, &mut pinned);
            prop_assert_eq!(&Model::of(&entry), &model);
        }
        for (object, text) in pinned {
            prop_assert!(object.as_contiguous().is_some_and(|held| held == text));
        }
    }
}

#[test]
fn the_first_expiry_of_a_small_hash_takes_little_memory() {
    // The second hash is not packed in its entry, so its expiries are an allocation of their own.
    for (value_len, encoding, most_bytes) in [(8, "listpackex", 32), (100, "hashtable", 80)] {
        let mut hash = HashValue::new();
        hash.set(b"field", &vec![b'x'; value_len], &EncodingLimits::default());
        let mut entry = Entry::new(b"key", NewValue::Object(Object::Hash(hash)), None);
        let before = entry.memory_bytes();
        entry.collection_mut::<HashValue>().unwrap().expire_at(b"field", 5);
        assert_eq!(entry.first_field_expiry_ms(), Some(5));
        assert_eq!(entry.timed_fields().unwrap().encoding_name(), encoding);
        assert!(entry.memory_bytes() <= before + most_bytes, "{} bytes after {before}", entry.memory_bytes());
    }
}
