//! The CRC64 at the end of RDB files and DUMP payloads: the Jones polynomial with reflected bits, initial value 0 and
//! no final XOR.

use crc_fast::{CrcAlgorithm, Digest};

/// Extends the running checksum `crc` with `bytes`. The initial value is 0.
pub fn crc64(crc: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, crc);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_of_the_standard_check_string() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(crc64(0, b""), 0);
    }

    #[test]
    fn a_crc_can_be_computed_in_parts() {
        let text: Vec<u8> = (0..1000u32).map(|n| (n * 7 + n / 3) as u8).collect();
        let whole = crc64(0, &text);
        for cut in 0..40 {
            let (front, back) = text.split_at(cut);
            assert_eq!(crc64(crc64(0, front), back), whole, "cut at {cut}");
        }
    }
}
