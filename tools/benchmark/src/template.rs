//! An encoded request with placeholders that are filled in for each batch.

use fastrand::Rng;
use memchr::memmem;
use protocol::tags::PaddedHashTag;

/// A placeholder for a random number, which is zero-padded to the placeholder's width.
const RANDOM: &[u8] = b"__rand_int__";
/// A placeholder whose letters are replaced with a slot's hash tag.
const TAG: &[u8] = b"{tag}";
/// The number of distinct 12-digit values.
pub(crate) const MAX_KEYSPACE: u64 = 1_000_000_000_000;

/// The values of `__rand_int__` in a batch.
pub(crate) enum RandIntSource {
    Random(Rng),
    /// The next number, before it is reduced modulo the keyspace size.
    Sequential(u64),
}

impl RandIntSource {
    fn next_below(&mut self, end: u64) -> u64 {
        match self {
            RandIntSource::Random(rng) => rng.u64(..end),
            RandIntSource::Sequential(next) => std::mem::replace(next, next.wrapping_add(1)) % end,
        }
    }
}

/// One request in RESP, with the offsets of its placeholders.
pub(crate) struct RequestTemplate {
    request: Vec<u8>,
    keyspace: u64,
    numbers: Vec<usize>,
    tags: Vec<usize>,
}

impl RequestTemplate {
    /// Finds the placeholders in `request`. `__rand_int__` is recognized only if `keyspace` is set, and `{tag}` only in
    /// cluster mode.
    pub(crate) fn new(request: Vec<u8>, keyspace: Option<u64>, is_cluster: bool) -> RequestTemplate {
        let find = |placeholder, is_wanted: bool| {
            if is_wanted { memmem::find_iter(&request, placeholder).collect() } else { Vec::new() }
        };
        let numbers = find(RANDOM, keyspace.is_some());
        let tags = find(TAG, is_cluster);
        RequestTemplate { request, keyspace: keyspace.unwrap_or(0).clamp(1, MAX_KEYSPACE), numbers, tags }
    }

    pub(crate) fn request(&self) -> &[u8] {
        &self.request
    }

    pub(crate) fn has_tags(&self) -> bool {
        !self.tags.is_empty()
    }

    pub(crate) fn numbers_per_request(&self) -> u64 {
        self.numbers.len() as u64
    }

    pub(crate) fn has_placeholders(&self) -> bool {
        self.has_tags() || !self.numbers.is_empty()
    }

    /// Writes new numbers and `tag` into `batch`, which consists of copies of the request.
    pub(crate) fn fill(&self, batch: &mut [u8], mut numbers: RandIntSource, tag: PaddedHashTag) {
        for request in batch.chunks_exact_mut(self.request.len()) {
            for &at in &self.numbers {
                write_digits(&mut request[at..at + RANDOM.len()], numbers.next_below(self.keyspace));
            }
            for &at in &self.tags {
                request[at + 1..at + TAG.len() - 1].copy_from_slice(&tag);
            }
        }
    }
}

fn write_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(request: &str, keyspace: Option<u64>, is_cluster: bool) -> String {
        let mut batch = request.repeat(2).into_bytes();
        RequestTemplate::new(request.into(), keyspace, is_cluster).fill(
            &mut batch,
            RandIntSource::Random(Rng::with_seed(1)),
            *b"Qi}",
        );
        String::from_utf8(batch).unwrap()
    }

    #[test]
    fn placeholders_are_text_without_their_options() {
        let request = "\0{tag}:__rand_int__ ";
        assert_eq!(filled(request, None, false), request.repeat(2));
        assert_eq!(filled(request, None, true), "\0{Qi}}:__rand_int__ ".repeat(2));
        assert_eq!(filled(request, Some(0), false), "\0{tag}:000000000000 ".repeat(2));
    }

    #[test]
    fn each_placeholder_gets_its_own_number() {
        let batch = filled("__rand_int__ __rand_int__ ", Some(u64::MAX), false);
        let mut numbers: Vec<u64> = batch.split_whitespace().map(|text| text.parse().unwrap()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), 4);
        assert!(numbers[3] > u64::from(u32::MAX));
    }
}
