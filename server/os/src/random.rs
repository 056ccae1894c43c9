//! Random numbers from the operating system, for seeds, IDs and passwords, which must not be predictable.

/// Derives two seeds deterministically from `text`.
pub fn seeds_of(text: &[u8]) -> [u64; 2] {
    let digest = <sha2::Sha256 as sha2::Digest>::digest(text);
    [0, 8].map(|at| u64::from_le_bytes(std::array::from_fn(|byte| digest[at + byte])))
}

/// Fills a buffer with random bytes.
pub fn fill(bytes: &mut [u8]) {
    // Panic on failure, because the server cannot run securely without randomness. On Linux, the call fails only if
    // seccomp blocks it.
    getrandom::fill(bytes).expect("the operating system gives random numbers");
}

/// Returns a seed for a generator or a hash function.
pub fn seed() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes);
    u64::from_ne_bytes(bytes)
}

/// Returns the given number of random hex digits.
pub fn hex(digits: usize) -> String {
    let mut bytes = vec![0; digits.div_ceil(2)];
    fill(&mut bytes);
    base16ct::lower::encode_string(&bytes)[..digits].to_owned()
}
