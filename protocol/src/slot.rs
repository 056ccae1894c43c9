//! Hash slots: CRC16 of the key, or of its `{tag}`, modulo 16,384 (Redis Cluster specification).

use std::fmt;

/// The number of hash slots.
pub const SLOT_COUNT: usize = 16_384;

/// A hash slot, always below [`SLOT_COUNT`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Slot(u16);

impl Slot {
    pub const FIRST: Slot = Slot(0);
    pub const LAST: Slot = Slot(SLOT_COUNT as u16 - 1);

    /// Returns `None` if `n` is not below [`SLOT_COUNT`].
    pub const fn new(n: u16) -> Option<Slot> {
        if (n as usize) < SLOT_COUNT { Some(Slot(n)) } else { None }
    }

    /// Returns the slot of a key.
    #[inline]
    pub fn of(key: &[u8]) -> Slot {
        slot_of(key)
    }

    #[inline]
    pub const fn get(self) -> u16 {
        self.0
    }

    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns all slots in ascending order.
    pub fn all() -> impl DoubleEndedIterator<Item = Slot> + ExactSizeIterator {
        (0..SLOT_COUNT as u16).map(Slot)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.0)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A slice-by-16 CRC16, which hashes 16 bytes per step. Hashing the key byte by byte would account for 5% of the cost
/// of a GET.
static CRC16: crc::Crc<u16, crc::Table<16>> = crc::Crc::<u16, crc::Table<16>>::new(&crc::CRC_16_XMODEM);

/// Returns the slot of `key`. If the key contains a hash tag, only the tag is hashed. The tag is the text between the
/// first `{` and the first `}` after it, if it is not empty.
#[inline]
pub fn slot_of(key: &[u8]) -> Slot {
    Slot(checksum(hashed_part(key)) & (SLOT_COUNT as u16 - 1))
}

#[inline]
fn checksum(bytes: &[u8]) -> u16 {
    if bytes.len() >= 16 {
        return CRC16.checksum(bytes);
    }
    // Use the tables directly, because the `crc` crate would process a short input one byte at a time. Table `n` holds
    // the checksum of a byte followed by `n` zeros, so the lookups are independent and the CPU can run them in
    // parallel.
    bytes.iter().rev().zip(CRC16.table()).fold(0, |sum, (&byte, table)| sum ^ table[usize::from(byte)])
}

#[inline]
fn hashed_part(key: &[u8]) -> &[u8] {
    if !may_have_tag(key) {
        return key;
    }
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let after = &key[open + 1..];
    match memchr::memchr(b'}', after) {
        Some(close) if close > 0 => &after[..close],
        _ => key,
    }
}

/// A fast pre-check that avoids a `memchr` call for most short keys. Returns false only if the key is at most 16 bytes
/// long and contains no `{`.
#[inline]
fn may_have_tag(key: &[u8]) -> bool {
    if key.len() > 16 {
        return true;
    }
    match (key.first_chunk(), key.last_chunk()) {
        (Some(&first), Some(&last)) => contains_brace(first) || contains_brace(last),
        _ => key.contains(&b'{'),
    }
}

/// Whether one of the eight bytes is a `{`.
#[inline]
fn contains_brace(bytes: [u8; 8]) -> bool {
    const ONES: u64 = u64::MAX / 0xff;
    const BRACES: u64 = ONES * b'{' as u64;
    // The XOR turns each `{` into a zero byte, which the standard "has zero byte" bit trick then detects.
    let zero_if_brace = u64::from_ne_bytes(bytes) ^ BRACES;
    zero_if_brace.wrapping_sub(ONES) & !zero_if_brace & (ONES << 7) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_match_the_specification() {
        // The results of CLUSTER KEYSLOT in Redis.
        for (key, slot) in [("foo", 12182), ("bar", 5061), ("123456789", 12739), ("", 0), ("hello", 866)] {
            assert_eq!(slot_of(key.as_bytes()).get(), slot, "{key}");
        }
    }

    #[test]
    fn slots_match_another_implementation() {
        let mut key = Vec::new();
        for n in 0..2000_u32 {
            key.push((n * 7 + n / 251) as u8 | 0x80);
            key.truncate(1 + (n as usize * 13) % 300);
            let expected = crc16::State::<crc16::XMODEM>::calculate(&key) % SLOT_COUNT as u16;
            assert_eq!(slot_of(&key).get(), expected, "{key:?}");
        }
    }

    #[test]
    fn only_a_non_empty_first_tag_counts() {
        let same = |a: &str, b: &str| assert_eq!(slot_of(a.as_bytes()), slot_of(b.as_bytes()), "{a} {b}");
        same("{user1000}.following", "user1000");
        same("foo{bar}{zap}", "bar");
        same("foo{{bar}}zap", "{bar");
        assert_ne!(slot_of(b"foo{}{bar}"), slot_of(b"bar"));
        assert_ne!(slot_of(b"foo{bar"), slot_of(b"bar"));
    }

    #[test]
    fn tags_are_found_at_every_position_in_keys_of_every_length() {
        for length in 3..40 {
            // Bytes that a wrong `contains_brace` could mistake for a brace.
            for filler in [0, b'z', b'|', b'{' ^ 0x80, 0xff] {
                let plain = vec![filler; length];
                assert_eq!(slot_of(&plain), Slot(CRC16.checksum(&plain) % SLOT_COUNT as u16), "{plain:?}");
                for at in 0..length - 2 {
                    let mut key = plain.clone();
                    key[at..at + 3].copy_from_slice(b"{a}");
                    assert_eq!(slot_of(&key), slot_of(b"a"), "{key:?}");
                }
            }
        }
    }
}
