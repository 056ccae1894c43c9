//! A compact summary of a key, used for comparisons.

use crate::spill::{put_number, take_number};
use keyspace::Type;

const OPAQUE: u8 = 0x3E;
const UNREADABLE: u8 = 0x3F;
const HAS_EXPIRY: u8 = 0x40;
const HAS_DETAILS: u8 = 0x80;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueKind {
    Known(Type),
    /// A type that Balas cannot decode, so only the serialized value can be compared.
    Opaque,
    Unreadable,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeySummary {
    pub(crate) kind: ValueKind,
    /// The sum of the hashes of all elements.
    pub(crate) content: u128,
    pub(crate) expire_at_ms: Option<i64>,
    pub(crate) details: KeySummaryDetails,
}

/// The parts of a summary that most keys do not need.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct KeySummaryDetails {
    /// The name of an opaque type, or why the key is unreadable.
    pub text: String,
    /// The hash of a stream's consumer groups and their pending entries, or of a time series' compaction rules.
    pub groups: u128,
    /// A hash of a stream's `entries-added` count and greatest deleted ID. Redis 6 tracks neither. For a Top-K list or a
    /// t-digest, a hash of its estimates.
    pub counters: u128,
    /// A hash of the consumer group state that Redis and Valkey do not persist or replicate exactly: idle consumers,
    /// and read and delivery counts.
    pub bookkeeping: u128,
    /// The hash and expiration time of each field that has a TTL, sorted by hash.
    pub timed: Vec<(u128, i64)>,
    /// Whether all fields expire, so that the key disappears with the last one.
    pub are_all_timed: bool,
    /// Whether BLESS protects the key from eviction.
    pub is_blessed: bool,
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (array, rest) = bytes.split_first_chunk().expect("a summary is whole");
    *bytes = rest;
    *array
}

impl KeySummary {
    pub fn unreadable(reason: String) -> KeySummary {
        let details = KeySummaryDetails { text: reason, ..KeySummaryDetails::default() };
        KeySummary { kind: ValueKind::Unreadable, content: 0, expire_at_ms: None, details }
    }

    /// Returns the type name as reported by TYPE, or `None` if the key is unreadable.
    pub fn type_name(&self) -> Option<&str> {
        match self.kind {
            ValueKind::Known(known) => Some(known.name()),
            ValueKind::Opaque => Some(&self.details.text),
            ValueKind::Unreadable => None,
        }
    }

    /// Returns why Balas cannot decode the value, or why it could not be read.
    pub fn problem(&self) -> Option<&str> {
        (self.kind == ValueKind::Unreadable).then_some(&self.details.text)
    }

    /// Whether this is a value in a format that Balas does not know.
    pub fn is_opaque(&self) -> bool {
        self.kind == ValueKind::Opaque
    }

    pub fn expire_at_ms(&self) -> Option<i64> {
        self.expire_at_ms
    }

    pub fn is_blessed(&self) -> bool {
        self.details.is_blessed
    }

    /// Whether an encoded summary describes a key that could be read.
    pub(crate) fn is_readable(encoded: &[u8]) -> bool {
        encoded[0] & UNREADABLE != UNREADABLE
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let has_details = self.details != KeySummaryDetails::default();
        let kind = match self.kind {
            ValueKind::Known(known) => known as u8,
            ValueKind::Opaque => OPAQUE,
            ValueKind::Unreadable => UNREADABLE,
        };
        out.push(
            kind | self.expire_at_ms.map_or(0, |_| HAS_EXPIRY) | if has_details { HAS_DETAILS } else { 0 },
        );
        out.extend_from_slice(&self.content.to_le_bytes());
        self.expire_at_ms.iter().for_each(|at_ms| out.extend_from_slice(&at_ms.to_le_bytes()));
        if has_details {
            let KeySummaryDetails { text, groups, counters, bookkeeping, timed, are_all_timed, is_blessed } =
                &self.details;
            put_number(out, text.len() as u64);
            out.extend_from_slice(text.as_bytes());
            [groups, counters, bookkeeping]
                .iter()
                .for_each(|hash| out.extend_from_slice(&hash.to_le_bytes()));
            out.extend([are_all_timed, is_blessed].map(|flag| u8::from(*flag)));
            for (hash, at_ms) in timed {
                out.extend_from_slice(&hash.to_le_bytes());
                out.extend_from_slice(&at_ms.to_le_bytes());
            }
        }
    }

    /// Decodes a summary. Requires: `bytes` was produced by [`KeySummary::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> KeySummary {
        let bytes = &mut bytes;
        let [head] = take_array(bytes);
        let kind = match head & UNREADABLE {
            OPAQUE => ValueKind::Opaque,
            UNREADABLE => ValueKind::Unreadable,
            number => ValueKind::Known(Type::ALL[usize::from(number)]),
        };
        let content = u128::from_le_bytes(take_array(bytes));
        let expire_at_ms = (head & HAS_EXPIRY != 0).then(|| i64::from_le_bytes(take_array(bytes)));
        let mut details = KeySummaryDetails::default();
        if head & HAS_DETAILS != 0 {
            let len = take_number(bytes) as usize;
            details.text = String::from_utf8_lossy(bytes.split_off(..len).unwrap_or_default()).into_owned();
            [details.groups, details.counters, details.bookkeeping] =
                [(); 3].map(|()| u128::from_le_bytes(take_array(bytes)));
            [details.are_all_timed, details.is_blessed] = take_array::<2>(bytes).map(|flag| flag == 1);
            while !bytes.is_empty() {
                details
                    .timed
                    .push((u128::from_le_bytes(take_array(bytes)), i64::from_le_bytes(take_array(bytes))));
            }
        }
        KeySummary { kind, content, expire_at_ms, details }
    }
}
