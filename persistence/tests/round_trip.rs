//! Saves values of all types and encodings to RDB files and DUMP payloads, and loads them again.

mod support;

use balas_persistence::rdb::*;
use balas_persistence::streaming_buffer::StreamingBuffer;
use keyspace::access::LfuConfig;
use keyspace::object::TypedValue;
use keyspace::table::TableItem;
use keyspace::types::EncodingLimits;
use keyspace::types::hash::HashValue;
use keyspace::types::list::{ListEnd, ListValue};
use keyspace::types::set::SetValue;
use keyspace::types::stream::{GroupLoader, StreamId, StreamValue, XaddIdSpec};
use keyspace::types::zset::ZSetValue;
use keyspace::{Entry, NewValue, ValueRef};
use proptest::prelude::*;
use support::content::content;

fn config() -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    let config = Config::with_cases(64);
    let rng_seed = match config.rng_seed {
        RngSeed::Random => RngSeed::Fixed(0x6261_6c61_735f_7264),
        fixed => fixed,
    };
    Config { failure_persistence: None, rng_seed, ..config }
}

/// Returns limits with which short collections have the encodings of large ones.
fn low_limits() -> EncodingLimits {
    EncodingLimits {
        list_max_listpack_size: 3,
        list_plain_node_bytes: 40,
        hash_max_listpack_entries: 2,
        set_max_intset_entries: 2,
        set_max_listpack_entries: 3,
        zset_max_listpack_entries: 2,
        ..EncodingLimits::default()
    }
}

fn encoding(value: ValueRef<'_>) -> &'static str {
    match value {
        ValueRef::Int(_) => "int",
        ValueRef::String(_) => "raw",
        ValueRef::Object(object) => object.encoding_name(),
    }
}

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        any::<i64>().prop_map(|n| n.to_string().into_bytes()),
        (-300i64..300).prop_map(|n| n.to_string().into_bytes()),
        "[a-c]{0,12}".prop_map(String::into_bytes),
        proptest::collection::vec(any::<u8>(), 0..30),
        (0usize..3000).prop_map(|len| b"abcdefg".iter().cycle().take(len).copied().collect()),
    ]
}

fn limits() -> impl Strategy<Value = EncodingLimits> {
    prop_oneof![Just(EncodingLimits::default()), Just(low_limits())]
}

/// Generates an entry, and the limits with which it was created.
fn value() -> impl Strategy<Value = (Entry, EncodingLimits)> {
    let texts = || proptest::collection::vec(text(), 1..20);
    let score = prop_oneof![
        any::<f64>().prop_filter("a score is a number", |score| !score.is_nan()),
        (-5i32..5).prop_map(f64::from),
        Just(f64::INFINITY),
        Just(-0.0),
    ];
    let plain =
        (text(), limits()).prop_map(|(text, limits)| (Entry::new(b"k", NewValue::Str(&text), None), limits));
    let list = (texts(), limits()).prop_map(|(texts, limits)| {
        let mut list = ListValue::new();
        list.push_all(ListEnd::Tail, &texts, &limits);
        (of(list), limits)
    });
    let set = (texts(), limits()).prop_map(|(texts, limits)| {
        let mut set = SetValue::new();
        set.insert_all(&texts, &limits);
        (of(set), limits)
    });
    let ints = (proptest::collection::vec(any::<i32>(), 1..20), limits()).prop_map(|(ints, limits)| {
        let mut set = SetValue::new();
        set.insert_all(&ints.iter().map(|n| n.to_string()).collect::<Vec<_>>(), &limits);
        (of(set), limits)
    });
    let hash = (proptest::collection::vec((text(), text()), 1..20), limits()).prop_map(|(fields, limits)| {
        let mut hash = HashValue::new();
        hash.set_all(&fields, &limits);
        (of(hash), limits)
    });
    let zset = (proptest::collection::vec((text(), score), 1..20), limits()).prop_map(|(members, limits)| {
        let mut zset = ZSetValue::new();
        for (member, score) in members {
            zset.insert(&member, score, &limits);
        }
        (of(zset), limits)
    });
    prop_oneof![plain, list, set, ints, hash, zset, stream()]
}

/// Generates streams with deleted entries and consumer groups.
fn stream() -> impl Strategy<Value = (Entry, EncodingLimits)> {
    let entry = (1u64..50, proptest::collection::vec((text(), text()), 1..4), any::<bool>());
    let group = ("[a-c]{0,3}", any::<[u16; 4]>());
    let groups = proptest::collection::vec(group, 0..3);
    (proptest::collection::vec(entry, 0..30), groups).prop_map(|(entries, groups)| {
        let limits = EncodingLimits { stream_node_max_entries: 5, ..EncodingLimits::default() };
        let mut stream = StreamValue::new();
        let (mut ms, mut to_delete) = (0, Vec::new());
        for (step, fields, is_deleted) in entries {
            ms += step;
            let id = StreamId::new(ms, step);
            stream.append(XaddIdSpec::Exact(id), &fields, 0, &limits).unwrap();
            if is_deleted {
                to_delete.push(id);
            }
        }
        for (name, [last, time_ms, count, read]) in groups {
            let entries_read = (read % 2 == 0).then_some(i64::from(read));
            let mut loader = GroupLoader::new(StreamId::new(last.into(), 0), entries_read);
            loader.pending(StreamId::new(count.into(), 1), time_ms.into(), count.into()).unwrap();
            loader.consumer(b"idle", 5, None).unwrap();
            let owner = loader.consumer(b"owner", time_ms.into(), Some(7)).unwrap();
            loader.owned(owner, StreamId::new(count.into(), 1)).unwrap();
            stream.insert_group(name.as_bytes(), loader.finish().unwrap());
        }
        stream.delete_all(&to_delete);
        (of(stream), limits)
    })
}

fn of(value: impl TypedValue) -> Entry {
    Entry::new(b"k", NewValue::Object(value.into_object()), None)
}

/// Returns an RDB file with one database that contains the encoded entries.
fn file(encoded: &[u8], version: Dialect) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), version, true).unwrap();
    writer.select_db(0).unwrap();
    writer.entries(encoded).unwrap();
    writer.finish().unwrap()
}

fn entries_of(file: &[u8], limits: &EncodingLimits) -> Result<Vec<LoadedEntry>, RdbError> {
    let mut reader = Reader::new(file, ReadOptions { limits: *limits, ..ReadOptions::default() });
    let mut entries = Vec::new();
    loop {
        match reader.next()? {
            RdbReadEvent::Entry(entry) => entries.push(entry),
            RdbReadEvent::Eof(_) => return Ok(entries),
            _ => {}
        }
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn loaded_values_are_equal_to_saved_ones(
        (entry, limits) in value(),
        v10 in any::<bool>(),
        compress in any::<bool>(),
        expire_at_ms in proptest::option::of(0i64..),
    ) {
        let version = if v10 { Dialect::Redis70 } else { Dialect::Redis72 };
        let encoder = Encoder::new(EncodeOptions { dialect: version, compress, access: EvictionMetadataKind::None });
        let mut encoded = Vec::new();
        encoder.parts(&mut encoded, b"the key", expire_at_ms, EvictionMetadata::default(), entry.value());
        let mut loaded = entries_of(&file(&encoded, version), &limits).unwrap();
        prop_assert_eq!(loaded.len(), 1);
        let loaded = loaded.remove(0);
        prop_assert_eq!(loaded.expire_at_ms, expire_at_ms);
        let back = loaded.value.into_entry(&loaded.key, expire_at_ms);
        prop_assert_eq!(back.key(), b"the key");
        prop_assert_eq!(content(back.value()), content(entry.value()));
        prop_assert_eq!(encoding(back.value()), encoding(entry.value()));
    }

    #[test]
    fn restored_values_are_equal_to_dumped_ones((entry, limits) in value()) {
        let payload = dump(entry.value(), true);
        let back = restore(&payload, &limits).unwrap().into_entry(b"k", None);
        prop_assert_eq!(content(back.value()), content(entry.value()));
    }

    #[test]
    fn damaged_payloads_are_errors_or_valid((entry, limits) in value(), at in any::<prop::sample::Index>(), with in 1u8..) {
        let mut payload = dump(entry.value(), true);
        let at = at.index(payload.len());
        payload[at] ^= with;
        prop_assert!(matches!(restore(&payload, &limits), Err(RestoreError::Footer)));
        // The same damage with a correct checksum must not cause a panic.
        let body = payload.len() - 8;
        let crc = balas_persistence::crc64::crc64(0, &payload[..body]);
        payload[body..].copy_from_slice(&crc.to_le_bytes());
        if let Ok(value) = restore(&payload, &limits) {
            // A value that is accepted must be valid.
            let back = value.into_entry(b"k", None);
            content(back.value());
            prop_assert!(restore(&dump(back.value(), true), &limits).is_ok());
        }
    }

    #[test]
    fn a_truncated_file_is_an_eof_error((entry, limits) in value(), at in any::<prop::sample::Index>()) {
        let mut encoded = Vec::new();
        Encoder::default().entry(&mut encoded, &entry);
        let mut file = file(&encoded, Dialect::Redis72);
        file.truncate(at.index(file.len()));
        let error = entries_of(&file, &limits).unwrap_err();
        prop_assert!(matches!(error, RdbError::Eof { offset } if offset <= file.len() as u64), "{}", error);
    }
}

#[test]
fn many_entries_are_loaded() {
    let mut encoded = Vec::new();
    for number in 0..50_000 {
        let entry = Entry::new(format!("key:{number}").as_bytes(), NewValue::Str(&[b'v'; 30]), None);
        Encoder::default().entry(&mut encoded, &entry);
    }
    let loaded = entries_of(&file(&encoded, Dialect::Redis72), &EncodingLimits::default()).unwrap();
    assert_eq!(loaded.len(), 50_000);
    assert_eq!(loaded[49_999].key, b"key:49999");
}

#[test]
fn large_values_are_encoded_in_pieces() {
    let limits = EncodingLimits::default();
    let mut rng = fastrand::Rng::with_seed(2);
    let texts: Vec<String> = (0..20_000).map(|index| format!("{index} {}", rng.u64(..))).collect();
    let random: Vec<u8> = (0..1_000_000).map(|_| rng.u8(..)).collect();
    let half_random = [&random[..200_000], &[0; 500_000]].concat();
    let (mut list, mut hash, mut zset) = (ListValue::new(), HashValue::new(), ZSetValue::new());
    list.push_all(ListEnd::Tail, &texts, &limits);
    for text in &texts {
        hash.set(text.as_bytes(), b"value", &limits);
        zset.insert(text.as_bytes(), 1.5, &limits);
    }
    let string = |text: &[u8]| Entry::new(b"k", NewValue::Str(text), None);
    let entries =
        [of(list), of(hash), of(zset), string(&random), string(&half_random), string(&[b'a'; 1_000_000])];
    for entry in entries {
        let (mut encoded, mut rest, mut longest) = (Vec::new(), Vec::new(), 0);
        let mut take = |piece: &mut Vec<u8>| {
            longest = longest.max(piece.len());
            encoded.append(piece);
        };
        let mut pieces = StreamingBuffer::new(&mut rest, &mut take);
        Encoder::default().parts_in_pieces(
            &mut pieces,
            b"k",
            None,
            EvictionMetadata::default(),
            entry.value(),
        );
        encoded.append(&mut rest);
        assert!(longest < 200_000, "a piece of {longest} bytes");
        let loaded = entries_of(&file(&encoded, Dialect::Redis72), &limits).unwrap().remove(0);
        assert!(content(loaded.value.into_entry(b"k", None).value()) == content(entry.value()));
    }
}

#[test]
fn a_wrong_checksum_is_an_error() {
    let mut encoded = Vec::new();
    Encoder::default().entry(&mut encoded, &Entry::new(b"k", NewValue::Str(b"value"), None));
    let mut file = file(&encoded, Dialect::Redis72);
    let value_at = file.len() - 9 - 1;
    file[value_at] ^= 1;
    let error = entries_of(&file, &EncodingLimits::default()).unwrap_err();
    assert!(matches!(error, RdbError::Checksum { .. }), "{error}");
}

#[test]
fn access_data_is_saved() {
    let now_ms = 1_700_000_000_000;
    let mut entry = Entry::new(b"k", NewValue::Int(1), Some(now_ms + 5));
    let mut encoded = Vec::new();
    entry.set_access(keyspace::access::lru_idle_for(100, now_ms));
    let idle = EncodeOptions { access: EvictionMetadataKind::Idle { now_ms }, ..EncodeOptions::default() };
    Encoder::new(idle).entry(&mut encoded, &entry);
    entry.set_access(keyspace::access::lfu_with(77, now_ms));
    let config = LfuConfig::default();
    let freq =
        EncodeOptions { access: EvictionMetadataKind::Freq { now_ms, config }, ..EncodeOptions::default() };
    Encoder::new(freq).entry(&mut encoded, &entry);
    // These keys were read after the snapshot had begun.
    entry.set_access(keyspace::access::lru(now_ms + 90_000));
    Encoder::new(idle).entry(&mut encoded, &entry);
    entry.set_access(keyspace::access::lfu_with(77, now_ms + 90_000));
    Encoder::new(freq).entry(&mut encoded, &entry);
    let loaded = entries_of(&file(&encoded, Dialect::Redis72), &EncodingLimits::default()).unwrap();
    assert_eq!(loaded[0].usage, AccessInfo { idle_s: Some(100), freq: None, is_blessed: false });
    assert_eq!(loaded[1].usage, AccessInfo { idle_s: None, freq: Some(77), is_blessed: false });
    assert_eq!(loaded[1].expire_at_ms, Some(now_ms + 5));
    assert_eq!((loaded[2].usage.idle_s, loaded[3].usage.freq), (Some(0), Some(77)));
}

#[test]
fn huge_lengths_allocate_no_memory() {
    for length_type in [0x81, 0x80] {
        let mut file = b"REDIS0011\x00\x01k".to_vec();
        file.extend_from_slice(&[length_type, 0x7F, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF]);
        file.extend_from_slice(&[b'x'; 100]);
        let error = entries_of(&file, &EncodingLimits::default()).unwrap_err();
        assert!(matches!(error, RdbError::Eof { .. }), "{error}");
    }
}
