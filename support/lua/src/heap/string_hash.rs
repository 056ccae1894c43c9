//! The hash functions for string keys in Lua tables. They determine the iteration order of `pairs`.

/// The hash function for the strings of a Lua state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StringHashAlgorithm {
    /// The Lua 5.1 hash, applied to all bytes.
    #[default]
    Redis,
    /// 32-bit MurmurHash3, seeded with the string's length.
    Valkey,
}

impl StringHashAlgorithm {
    pub(crate) fn of(self, bytes: &[u8]) -> u32 {
        let len = bytes.len() as u32;
        match self {
            StringHashAlgorithm::Redis => bytes.iter().rfold(len, |hash, &byte| {
                hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(byte.into())
            }),
            StringHashAlgorithm::Valkey => murmur3(bytes, len),
        }
    }
}

fn murmur3(bytes: &[u8], seed: u32) -> u32 {
    let scramble = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, rest) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(seed, |hash, word| {
        (hash ^ scramble(u32::from_le_bytes(*word))).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    hash ^= scramble(rest.iter().rfold(0, |word, &byte| word << 8 | u32::from(byte))) ^ bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}
