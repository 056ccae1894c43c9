//! Estimates what `value-compression` would save on the strings or hashes of running nodes, by reading some of them.

use super::peek::{NumberedKeys, SampledKeyRef, ValueReader, ValueSources, byte_pairs};
use super::sums::SampledKey;
use client::{ClientError, InfoReply, attribute};
use keyspace::compression::{
    CompressedType, HASH_LENGTHS, KeyLayout, LENGTHS, SavingsEstimator, StringMetadata, text_of_hash,
};

/// The maximum total size of the values read in one pipeline. A larger value is read on its own. Replies that
/// overflow Redis' fixed 16 KB buffer use extra memory, which could trigger evictions before the next command.
const ROUND_BYTES: usize = 16 * 1024;

/// Receives the index of a key in the sample, and its text.
type TextVisitor<'a> = &'a mut dyn FnMut(usize, &[u8]);

/// A sample of the strings or of the hashes of all nodes.
pub(super) struct TextSample {
    of: CompressedType,
    estimator: SavingsEstimator<SampledKeyRef>,
}

impl TextSample {
    pub(super) fn new(of: CompressedType) -> TextSample {
        TextSample { of, estimator: SavingsEstimator::default() }
    }

    pub(super) fn add(&mut self, key: &SampledKey<'_>) {
        // A key that uses more memory must be too long to compress. A hash table in Redis is mostly overhead.
        let max_bytes = match self.of {
            CompressedType::String => 2 * LENGTHS.end(),
            CompressedType::Hash => 4 * HASH_LENGTHS.end(),
        };
        if (*self.of.lengths().start() as u64..=max_bytes as u64).contains(&key.bytes) {
            let layout = KeyLayout { of: self.of, key_len: key.name.len(), expires: key.has_expiry };
            let metadata = StringMetadata { layout, bytes: key.bytes as usize, weight: key.weight };
            self.estimator.add((key.database, key.name), metadata, || SampledKeyRef::of(key));
        }
    }

    /// Returns the memory that Balas would save on the keys of `sources`.
    pub(super) fn saving_bytes(&self, sources: &mut ValueSources<'_>) -> Result<u64, ClientError> {
        let read = if self.of == CompressedType::String { read_strings } else { read_hashes };
        self.estimator.read_saved_bytes(|keys, take| {
            sources.read(keys, |reader, keys| rounds(keys).try_for_each(|round| read(reader, round, take)))
        })
    }
}

/// Divides keys into pipelines of [`ROUND_BYTES`].
fn rounds<'a, 'k>(mut keys: &'a NumberedKeys<'k>) -> impl Iterator<Item = &'a NumberedKeys<'k>> {
    std::iter::from_fn(move || {
        let ((_, first), others) = keys.split_first()?;
        let mut bytes = first.bytes;
        let fitting = others.iter().take_while(|(_, key)| {
            bytes += key.bytes;
            bytes <= ROUND_BYTES
        });
        keys.split_off(..=fitting.count())
    })
}

fn read_strings(
    reader: &mut ValueReader<'_>,
    keys: &NumberedKeys<'_>,
    take: TextVisitor<'_>,
) -> Result<(), ClientError> {
    // Read one extra byte to detect strings that are too long.
    let last = LENGTHS.end().to_string();
    let replies =
        reader.ask(keys.iter().map(|(_, key)| [&b"GETRANGE"[..], &key.name, b"0", last.as_bytes()]))?;
    for ((number, _), reply) in keys.iter().zip(&replies) {
        reply.bytes().filter(|text| LENGTHS.contains(&text.len())).inspect(|text| take(*number, text));
    }
    Ok(())
}

fn read_hashes(
    reader: &mut ValueReader<'_>,
    keys: &NumberedKeys<'_>,
    take: TextVisitor<'_>,
) -> Result<(), ClientError> {
    // Unlike HGETALL, this bounds the reply if a hash has grown.
    let replies =
        reader.ask(keys.iter().map(|(_, key)| [&b"HSCAN"[..], &key.name, b"0", b"COUNT", b"512"]))?;
    let mut found = Vec::from_iter(keys.iter().zip(&replies).filter_map(|((number, key), reply)| {
        let [cursor, fields] = reply.items() else { return None };
        let fields = (cursor.bytes()? == b"0").then(|| byte_pairs(fields))?;
        Some((*number, text_of_hash(&fields)?, &key.name[..], fields.len().to_string(), fields))
    }));
    if has_field_expiries(reader.info) {
        let commands = found.iter().map(|(_, _, key, count, fields)| {
            let head = [&b"HTTL"[..], key, b"FIELDS", count.as_bytes()];
            Vec::from_iter(head.into_iter().chain(fields.iter().map(|(name, _)| *name)))
        });
        let mut ttls = reader.ask(commands)?.into_iter();
        found
            .retain(|_| ttls.next().is_some_and(|all| all.items().iter().all(|ttl| ttl.integer() < Some(0))));
    }
    found.iter().for_each(|(number, text, ..)| take(*number, text));
    Ok(())
}

/// Whether any hash of the node has a field with an expiry. Such a hash is not compressed.
fn has_field_expiries(info: &InfoReply) -> bool {
    let has_any = |line, name| attribute(line, ',', name).is_some_and(|count| count != "0");
    info.numbered("db")
        .any(|(_, line)| has_any(line, "subexpiry") || has_any(line, "keys_with_volatile_items"))
}
