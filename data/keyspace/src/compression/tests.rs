use super::*;
use crate::defrag::DefragPassStatus;
use crate::entry::{Entry, NewValue, ValueRef};
use crate::types::EncodingLimits;
use crate::types::hash::HashValue;
use fastrand::Rng;
use protocol::Slot;

/// Returns a record of about 400 bytes. Records of one `kind` share their field names, and no others do.
fn record(kind: u64, number: u64) -> Vec<u8> {
    let (mut names, mut values) = (Rng::with_seed(kind), Rng::with_seed(number ^ 1 << 40));
    let mut field = || {
        let name = String::from_iter((0..24).map(|_| names.lowercase()));
        format!("\"{name}\":{},", values.u32(..10_000))
    };
    (0..12).flat_map(|_| field().into_bytes()).collect()
}

fn noise(len: usize, number: u64) -> Vec<u8> {
    let mut bytes = vec![0; len];
    Rng::with_seed(number).fill(&mut bytes);
    bytes
}

fn keyspace() -> Keyspace {
    let keyspace = Keyspace::new(2);
    keyspace.compression().set_mode(CompressionMode::Strings);
    keyspace
}

fn set(keyspace: &Keyspace, db: usize, key: &str, text: &[u8]) {
    let key = key.as_bytes();
    keyspace.compression().store(key, NewValue::Str(text), false, |value| {
        keyspace.dbs()[db].lock_write(Slot::of(key)).upsert(key, value, None);
    });
}

fn fill(keyspace: &Keyspace, db: usize, text: impl Fn(u64) -> Vec<u8>) {
    (0..300).for_each(|number| set(keyspace, db, &format!("key:{number}"), &text(number)));
}

fn copy(keyspace: &Keyspace, db: usize, key: &str) -> Entry {
    let key = key.as_bytes();
    keyspace.dbs()[db].lock(Slot::of(key)).get(key).unwrap().copied(key)
}

fn text_of(entry: &Entry) -> Vec<u8> {
    let ValueRef::String(string) = entry.value() else { panic!("not a string: {entry:?}") };
    string.to_bytes().into_owned()
}

fn assert_filled(keyspace: &Keyspace, db: usize, text: impl Fn(u64) -> Vec<u8>) {
    (0..300)
        .for_each(|number| assert_eq!(text_of(&copy(keyspace, db, &format!("key:{number}"))), text(number)));
}

fn memory_bytes(keyspace: &Keyspace) -> usize {
    let of_db = |db: &crate::Db| {
        let slots = keyspace.used_slots(&[db.index()]).collect::<Vec<_>>();
        slots.iter().map(|slot| db.lock(*slot).iter().map(Entry::memory_bytes).sum::<usize>()).sum::<usize>()
    };
    keyspace.dbs().iter().map(of_db).sum()
}

fn review(keyspace: &Keyspace, preference: DictionaryPreference) -> DictionaryReviewOutcome {
    keyspace.compression().review(keyspace, preference, &mut Rng::with_seed(1), &mut |_| ())
}

fn convert(keyspace: &Keyspace) {
    let mut pass = RecompressionPass::default();
    while pass.step(keyspace) != DefragPassStatus::Complete {}
}

fn trained() -> Keyspace {
    let keyspace = keyspace();
    fill(&keyspace, 0, |number| record(1, number));
    assert!(matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Replaced(_)));
    convert(&keyspace);
    keyspace
}

#[test]
fn a_dictionary_shrinks_strings_that_do_not_repeat_themselves() {
    let keyspace = keyspace();
    fill(&keyspace, 0, |number| record(1, number));
    let plain_bytes = memory_bytes(&keyspace);
    assert!(!copy(&keyspace, 0, "key:0").is_compressed());
    let keyspace = trained();
    assert!(memory_bytes(&keyspace) < plain_bytes / 2, "{} of {plain_bytes}", memory_bytes(&keyspace));
    assert_filled(&keyspace, 0, |number| record(1, number));
    assert!(matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Unchanged));
}

#[test]
fn other_data_gets_another_dictionary_and_the_old_one_goes_with_its_last_string() {
    let keyspace = trained();
    let exists = keyspace.compression().codec.load().dictionary.watch();
    let kept = copy(&keyspace, 0, "key:7");
    fill(&keyspace, 1, |number| record(2, number));
    assert!(matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Replaced(_)));
    assert_filled(&keyspace, 0, |number| record(1, number));
    convert(&keyspace);
    assert!((0..2).all(|db| copy(&keyspace, db, "key:7").is_compressed()));
    assert_filled(&keyspace, 0, |number| record(1, number));
    assert_filled(&keyspace, 1, |number| record(2, number));
    assert!(exists() && text_of(&kept) == record(1, 7));
    drop(kept);
    assert!(!exists());
}

#[test]
fn every_way_to_end_a_string_releases_its_dictionary() {
    // The second one stays too long for its entry.
    for text in [record(1, 7), [record(1, 7).repeat(8), noise(2000, 1)].concat()] {
        let keyspace = trained();
        let exists = keyspace.compression().codec.load().dictionary.watch();
        set(&keyspace, 0, "key", &text);
        let mut entries = Vec::from_iter((0..6).map(|_| copy(&keyspace, 0, "key")));
        assert!(entries[0].is_compressed());
        assert_eq!(entries[0].object_arc().is_some(), text.len() > 2000);
        drop(keyspace.dbs()[0].take_all());
        keyspace.forget_dictionary_if_empty();

        let same_size = vec![b'x'; entries[0].compressible().unwrap().stored_len()];
        entries[0].set_value(NewValue::Str(&same_size));
        entries[1].append(b"more");
        entries[2].edit_string(1..2, |bytes| bytes[0] = b'!');
        entries[3].set_value(NewValue::Int(1));
        assert_eq!(text_of(&entries[1]), [&text[..], b"more"].concat());
        assert_eq!(text_of(&entries[2]), [&text[..1], b"!", &text[2..]].concat());
        drop(entries.pop().unwrap().into_object());
        entries[4].set_expire(Some(5));
        let renamed = entries.pop().unwrap().renamed(b"another key");
        assert!(exists() && text_of(&renamed) == text);
        drop(renamed);
        assert!(!exists());
    }
}

#[test]
fn only_strings_of_some_lengths_are_compressed() {
    let keyspace = keyspace();
    let (min, max) = (*LENGTHS.start(), *LENGTHS.end());
    // The encoder searches a short string only for parts of the dictionary.
    keyspace.compression().set_dictionary(DictionaryContent(vec![b'a'; min].into()));
    for (len, is_compressed) in [(min - 1, false), (min, true), (max, true), (max + 1, false)] {
        set(&keyspace, 0, "key", &vec![b'a'; len]);
        let entry = copy(&keyspace, 0, "key");
        assert_eq!((entry.is_compressed(), text_of(&entry)), (is_compressed, vec![b'a'; len]));
        assert_eq!(entry.string_encoding(), Some(crate::StringEncoding::Raw));
        assert_eq!(entry.type_of(), crate::Type::String);
        assert!(!entry.is_empty_collection());
    }
}

#[test]
fn a_conversion_keeps_expiry_and_access_bits() {
    let mut entry = Entry::new(b"key", NewValue::Raw(&record(1, 1)), Some(77));
    entry.set_access(1234);
    trained().compression().convert(&mut entry);
    assert_eq!((entry.is_compressed(), entry.expire_at_ms(), entry.access()), (true, Some(77), 1234));
}

#[test]
fn incompressible_lengths_are_skipped_until_a_sample_shows_a_gain() {
    let keyspace = keyspace();
    fill(&keyspace, 0, |number| noise(400, number));
    assert!(matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Unchanged));
    fill(&keyspace, 1, |_| vec![b'a'; 400]);
    set(&keyspace, 1, "longer", &[b'a'; 4000]);
    assert!(!copy(&keyspace, 1, "key:0").is_compressed() && copy(&keyspace, 1, "longer").is_compressed());
    assert!(!matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Unchanged));
    convert(&keyspace);
    assert!(!copy(&keyspace, 0, "key:0").is_compressed() && copy(&keyspace, 1, "key:0").is_compressed());
}

#[test]
fn a_dictionary_has_no_secret_of_a_few_keys() {
    let secret = |number: u64| noise(16, number / 4);
    let texts =
        Vec::from_iter((0..400).map(|number| [record(1, number), secret(number), record(2, 0)].concat()));
    let dictionary = train(&texts).0;
    let has = |part: &[u8]| dictionary.windows(part.len()).any(|window| window == part);
    assert!(has(&record(1, 0)[..26]));
    assert!((0..400).step_by(4).all(|number| !secret(number).windows(8).any(has)));
}

#[test]
fn a_dictionary_of_flushed_keys_is_not_taken() {
    let keyspace = keyspace();
    fill(&keyspace, 0, |number| record(1, number));
    let mut flush = |work_bytes| {
        if work_bytes > sample::WORK_BYTES + 100_000 && !keyspace.is_empty() {
            keyspace.dbs()[0].take_all();
            keyspace.forget_dictionary_if_empty();
        }
    };
    let verdict = keyspace.compression().review(
        &keyspace,
        DictionaryPreference::New,
        &mut Rng::with_seed(1),
        &mut flush,
    );
    assert!(keyspace.is_empty() && matches!(verdict, DictionaryReviewOutcome::Unchanged));
    assert!(keyspace.compression().codec.load().dictionary.content().is_empty());
}

#[test]
fn an_old_dictionary_is_replaced_by_one_that_is_as_good() {
    let keyspace = keyspace();
    fill(&keyspace, 0, |_| record(1, 0)[..200].to_vec());
    let with_deleted_value = [&record(2, 0), &record(1, 0)[..200]].concat();
    keyspace.compression().set_dictionary(DictionaryContent(with_deleted_value.into()));
    convert(&keyspace);
    let exists = keyspace.compression().codec.load().dictionary.watch();
    assert!(matches!(review(&keyspace, DictionaryPreference::Current), DictionaryReviewOutcome::Unchanged));
    assert!(matches!(review(&keyspace, DictionaryPreference::New), DictionaryReviewOutcome::Replaced(_)));
    convert(&keyspace);
    assert!(!exists());
}

#[test]
fn a_trial_never_inflates_the_keys_and_keeps_the_better_dictionary() {
    // The strings that lose are visited first.
    for (gaining_keys, is_kept) in [(100, false), (600, true)] {
        let keyspace = trained();
        (0..gaining_keys).for_each(|number| set(&keyspace, 1, &format!("key:{number}"), &record(2, number)));
        let (previous, before) = (keyspace.compression().dictionary().unwrap(), memory_bytes(&keyspace));
        let candidate = train((0..300).map(|number| record(2, number)));
        let mut conversion = keyspace.compression().try_dictionary(candidate.clone()).unwrap();
        while conversion.step(&keyspace) != DefragPassStatus::Complete {
            assert!(memory_bytes(&keyspace) <= before);
        }
        assert!(keyspace.compression().dictionary() == Some(if is_kept { candidate } else { previous }));
        assert_eq!([0, 1].map(|db| copy(&keyspace, db, "key:7").is_compressed()), [!is_kept, is_kept]);
        assert_filled(&keyspace, 0, |number| record(1, number));
    }
}

#[test]
fn a_dictionary_covers_a_rare_layout_and_the_end_of_a_long_one() {
    let page = |number: u64| match number % 40 {
        39 => [noise(8000, 1), noise(50, number + 2)].concat(),
        _ => [noise(36_000, 0), noise(50, number + 2)].concat(),
    };
    let meter = CompressedSizeCalculator::new(train((0..400).map(page)));
    for text in [page(438), page(439)] {
        let bytes =
            meter.memory_bytes(KeyLayout { of: CompressedType::String, key_len: 10, expires: false }, &text);
        assert!(bytes < text.len() / 10, "{bytes} for {}", text.len());
    }
}

#[test]
fn an_encoded_dictionary_is_validated() {
    let longest = vec![0; DictionaryContent::MAX_ENCODED_BYTES];
    assert_eq!(DictionaryContent::decode(&longest).unwrap().encode(), longest);
    for invalid in [&[][..], b"\x01later format", &[&longest[..], b"x"].concat()] {
        assert!(DictionaryContent::decode(invalid).is_none());
    }
}

#[test]
fn the_estimate_is_what_a_keyspace_needs() {
    let (mut estimator, mut plain_bytes) = (SavingsEstimator::default(), 0);
    for number in 0..300 {
        let (key, text) = (format!("key:{number}"), record(1, number));
        let layout = KeyLayout { of: CompressedType::String, key_len: key.len(), expires: false };
        estimator.add_text(&key, layout, &text);
        plain_bytes += layout.memory_bytes(text.len());
    }
    let (estimated, real) = (plain_bytes - estimator.saved_bytes() as usize, memory_bytes(&trained()));
    assert!(estimated.abs_diff(real) < real / 10, "{estimated} for {real}");
}

#[test]
fn the_training_announces_its_table_before_its_first_string() {
    let (text, mut trainer, mut announced) = (noise(1 << 15, 0), DictionaryTrainer::default(), Vec::new());
    trainer.add(&text, &mut |_| ());
    trainer.finish(&mut |bytes| announced.push(bytes));
    // One call before the table exists, and one for each of the two passes over the string.
    assert!(announced.len() >= 3 && announced[0] >= 3 * text.len(), "{announced:?}");
}

#[test]
fn a_dictionary_lives_until_the_last_of_several_threads_has_freed_its_strings() {
    let keyspace = trained();
    let exists = keyspace.compression().codec.load().dictionary.watch();
    let entries = [0, 1, 2, 3].map(|number| (number, copy(&keyspace, 0, &format!("key:{number}"))));
    drop(keyspace);
    assert!(exists());
    std::thread::scope(|scope| {
        for (number, mut entry) in entries {
            scope.spawn(move || {
                for _ in 0..2000 {
                    entry = entry.copied(b"copy");
                    assert_eq!(text_of(&entry), record(1, number));
                }
            });
        }
    });
    assert!(!exists());
}

#[test]
fn a_shrinking_pass_converts_only_the_written_keys_that_gain() {
    let keyspace = trained();
    let compression = keyspace.compression();
    set(&keyspace, 1, "earlier", &record(2, 0));
    compression.track_writes(keyspace.len());
    set(&keyspace, 1, "gains", &record(2, 1));
    set(&keyspace, 1, "loses", &record(1, 1));
    assert!(compression.switch_dictionary(train((0..300).map(|number| record(2, number)))));
    let mut pass = RecompressionPass::shrinking(compression.end_tracking());
    while pass.step(&keyspace) != DefragPassStatus::Complete {}
    assert_eq!(
        ["earlier", "gains", "loses"].map(|key| copy(&keyspace, 1, key).is_compressed()),
        [false, true, true]
    );
}

/// Changes the hash at `key` as a command does.
fn edit_hash(keyspace: &Keyspace, key: &str, edit: impl FnOnce(&mut HashValue, &EncodingLimits)) {
    let key = key.as_bytes();
    let mut guard = keyspace.dbs()[0].lock_write(Slot::of(key));
    let (entry, _) =
        guard.get_or_insert_with(key, || NewValue::Object(crate::Object::Hash(HashValue::new())));
    edit(&mut entry.into_timed_mut::<HashValue>(key).unwrap(), &EncodingLimits::default());
}

fn with_hashes(value: impl Fn(u64) -> Vec<u8>) -> Keyspace {
    let keyspace = Keyspace::new(1);
    keyspace.compression().set_mode(CompressionMode::All);
    for number in 0..300 {
        edit_hash(&keyspace, &format!("key:{number}"), |hash, limits| {
            _ = hash.set(b"f", &value(number), limits)
        });
    }
    review(&keyspace, DictionaryPreference::Current);
    convert(&keyspace);
    keyspace
}

#[test]
fn a_hash_is_compressed_while_it_is_flat_and_has_no_field_expiry() {
    let keyspace = with_hashes(|number| record(1, number));
    let is_compressed_after = |edit: &dyn Fn(&mut HashValue, &EncodingLimits)| {
        edit_hash(&keyspace, "key:7", edit);
        let entry = copy(&keyspace, 0, "key:7");
        assert!(entry.type_of() == crate::Type::Hash && !entry.is_empty_collection());
        assert!(entry.compressible().is_none() && entry.string_encoding().is_none());
        assert_eq!(entry.collection::<HashValue>().unwrap().get(b"f").unwrap().to_vec(), record(1, 7));
        entry.is_compressed()
    };
    assert!(is_compressed_after(&|_, _| ()));
    assert!(!is_compressed_after(&|hash, _| _ = hash.expire_at(b"f", 5)));
    assert!(is_compressed_after(&|hash, _| _ = hash.persist(b"f")));
    // The plain form would be too long for its entry, and then the compressed form as well.
    assert!(is_compressed_after(&|hash, limits| _ = hash.set(b"g", &[b'a'; 1500], limits)));
    assert!(!is_compressed_after(&|hash, limits| _ = hash.set(b"g", &noise(1100, 1), limits)));
    // It becomes a table, and flat again.
    assert!(!is_compressed_after(&|hash, limits| _ = hash.set(b"g", &[b'a'; 5000], limits)));
    assert!(is_compressed_after(&|hash, _| _ = hash.remove(b"g")));
}

#[test]
fn every_way_to_end_a_hash_releases_its_dictionary() {
    let keyspace = with_hashes(|number| record(1, number));
    let exists = keyspace.compression().codec.load().dictionary.watch();
    let mut entry = copy(&keyspace, 0, "key:7");
    for number in 0..300 {
        edit_hash(&keyspace, &format!("key:{number}"), |hash, limits| match number % 3 {
            0 => _ = hash.remove(b"f"),
            1 => _ = hash.expire_at(b"f", 5),
            _ => _ = hash.set(b"f", &record(1, 0), limits),
        });
    }
    drop(keyspace.dbs()[0].take_all());
    keyspace.forget_dictionary_if_empty();
    entry.set_expire(Some(5));
    let renamed = entry.renamed(b"another key");
    assert!(exists() && renamed.is_compressed() && renamed.plain_memory_bytes() > 2 * renamed.memory_bytes());
    drop(renamed);
    assert!(!exists());
}

#[test]
fn incompressible_hashes_stay_plain_and_do_not_affect_strings() {
    let keyspace = with_hashes(|number| noise(300, number));
    let entry = copy(&keyspace, 0, "key:7");
    assert!(!entry.is_compressed() && keyspace.compression().unconverted(&entry).is_none());
    set(&keyspace, 0, "string", &[b'a'; 300]);
    assert!(copy(&keyspace, 0, "string").is_compressed());
}
