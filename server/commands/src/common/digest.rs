//! `Digest`: a 20-byte content hash, computed as in Redis' DEBUG DIGEST.
//!
//! Unordered parts are combined with XOR. Ordered parts are mixed: `digest = SHA1(digest xor SHA1(part))`.

use sha1::{Digest as _, Sha1};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Digest(pub [u8; 20]);

impl Digest {
    pub(crate) fn xor(&mut self, part: &[u8]) {
        let hash: [u8; 20] = Sha1::digest(part).into();
        self.0.iter_mut().zip(hash).for_each(|(own, other)| *own ^= other);
    }

    pub(crate) fn mix(&mut self, part: &[u8]) {
        self.xor(part);
        self.0 = Sha1::digest(self.0).into();
    }

    /// Returns the digest of an ordered pair, such as a field and its value.
    pub(crate) fn of_pair(first: &[u8], second: &[u8]) -> Digest {
        let mut pair = Digest::default();
        pair.mix(first);
        pair.mix(second);
        pair
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
