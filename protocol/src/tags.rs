//! A short hash tag for each slot, used to route a key or cursor to a chosen slot.

use crate::slot::{SLOT_COUNT, Slot};
use std::sync::LazyLock;

/// The characters used in tags. This order yields the same tags as `redis-benchmark`, so that benchmarks run with it or
/// with Balas' tools use the same keys.
const ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// A hash tag of up to three characters, padded with the closing `}`.
pub type PaddedHashTag = [u8; 3];

static TAGS: LazyLock<Vec<PaddedHashTag>> = LazyLock::new(|| {
    let mut tags = vec![PaddedHashTag::default(); SLOT_COUNT];
    // Later tags overwrite earlier ones, so iterate in reverse. Each slot then ends up with its shortest tag, with ties
    // broken by `ALPHABET` order.
    for len in (1..=3).rev() {
        for number in (0..ALPHABET.len().pow(len as u32)).rev() {
            let tag = spell(number, len);
            tags[Slot::of(&tag[..len]).index()] = tag;
        }
    }
    tags
});

/// Encodes `number` as a tag of `len` characters, using `ALPHABET` as the digits.
fn spell(mut number: usize, len: usize) -> PaddedHashTag {
    let mut tag = [b'}'; 3];
    for character in tag[..len].iter_mut().rev() {
        *character = ALPHABET[number % ALPHABET.len()];
        number /= ALPHABET.len();
    }
    tag
}

/// Returns the tag of a slot.
pub fn of(slot: Slot) -> PaddedHashTag {
    TAGS[slot.index()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tag_is_in_its_slot() {
        for slot in Slot::all() {
            assert_eq!(Slot::of(&[b"key:{", &of(slot)[..], b"}:1"].concat()), slot);
        }
    }

    #[test]
    fn tags_are_those_of_redis_benchmark() {
        let first: Vec<PaddedHashTag> = Slot::all().take(4).map(of).collect();
        assert_eq!(first, [*b"06S", *b"Qi}", *b"5L5", *b"4Iu"]);
    }
}
