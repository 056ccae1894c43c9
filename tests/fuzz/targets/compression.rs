#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| balas_fuzz::compression::check(input));
