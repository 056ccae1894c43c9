//! `--test-memory`: writes patterns to memory and reads them back.
//!
//! This covers only the memory that the operating system gives to the process, so a clean run does not rule out a
//! defect. Testing all memory requires a bootable tool.

use std::hint::black_box;
use std::process::ExitCode;

/// The number of passes, as in Redis.
const PASSES: usize = 50;
const WORDS_PER_MEGABYTE: usize = (1 << 20) / size_of::<u64>();

/// Tests this many megabytes. The exit code is 1 if there is an error, or if no size is given.
pub fn run(megabytes: Option<usize>) -> ExitCode {
    let Some(megabytes) = megabytes.filter(|&megabytes| megabytes > 0) else {
        complain!("--test-memory needs a size in megabytes, as in: balas --test-memory 4096\n");
        return ExitCode::FAILURE;
    };
    let mut words: Vec<u64> = Vec::new();
    let count = megabytes.saturating_mul(WORDS_PER_MEGABYTE);
    if let Err(error) = words.try_reserve_exact(count) {
        complain!("Unable to allocate {megabytes} megabytes: {error}");
        return ExitCode::FAILURE;
    }
    words.resize(count, 0);
    for pass in 1..=PASSES {
        say!("[{pass} / {PASSES}] {megabytes} MB: address, 0x00, 0xff, 0x55, 0xaa, random");
        if let Some(at) = first_error(&mut words, pass as u64) {
            say!("\n*** MEMORY ERROR DETECTED at byte {} of {megabytes} MB", at * size_of::<u64>());
            return ExitCode::FAILURE;
        }
    }
    say!("\nYour memory passed this test.");
    say!(
        "It covers only the pages that this process got. To test all RAM, boot a tester such as Memtest86+."
    );
    ExitCode::SUCCESS
}

/// Tests all patterns. Returns the position of the first wrong word.
fn first_error(words: &mut [u64], pass: u64) -> Option<usize> {
    let solid = [0, u64::MAX, 0x5555_5555_5555_5555, 0xaaaa_aaaa_aaaa_aaaa];
    first_mismatch(words, |at| at as u64)
        .or_else(|| solid.into_iter().find_map(|pattern| first_mismatch(words, |_| pattern)))
        .or_else(|| first_mismatch(words, |at| pseudo_random(at as u64 ^ pass << 48)))
}

/// Writes `pattern` to all words, and compares them from both ends. Returns the position of the first wrong
/// word.
fn first_mismatch(words: &mut [u64], pattern: impl Fn(usize) -> u64) -> Option<usize> {
    words.iter_mut().enumerate().for_each(|(at, word)| *word = pattern(at));
    // Otherwise, the compiler would know the contents and not read them.
    let words = black_box(words);
    let is_wrong = |&at: &usize| words[at] != pattern(at);
    (0..words.len()).find(is_wrong).or_else(|| (0..words.len()).rev().find(is_wrong))
}

/// Returns pseudo-random bits for a number (the last steps of SplitMix64).
fn pseudo_random(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_memory_passes_and_a_wrong_word_is_found() {
        let mut words = vec![0; WORDS_PER_MEGABYTE];
        assert_eq!(first_error(&mut words, 1), None);
        let reads = std::cell::Cell::new(0);
        // The pattern changes when it is used for word 7 the second time.
        let pattern = |at: usize| {
            reads.set(reads.get() + u64::from(at == 7));
            if at == 7 { reads.get() } else { 0 }
        };
        assert_eq!(first_mismatch(&mut words, pattern), Some(7));
    }
}
