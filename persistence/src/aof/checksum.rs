//! The AOF checksum, which detects whether the files have changed since the server wrote them.
//!
//! The checksum combines the CRC32C of each file. The RDB format's CRC64 is unsuitable: an RDB file ends with its own
//! CRC64, so the CRC64 of the whole file is always 0.

use crc_fast::{CrcAlgorithm, Digest};
use std::io::{self, Write};

/// Extends a running CRC32C with `bytes`. The initial value is 0.
fn crc32c(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// A running checksum over all AOF files in order, up to a position in the last file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AofChecksum {
    earlier_files: u32,
    last_file: u32,
}

impl AofChecksum {
    pub fn value(self) -> u32 {
        self.earlier_files ^ self.last_file
    }

    /// Returns the checksum after `bytes` are appended to the last file.
    pub fn after(self, bytes: &[u8]) -> AofChecksum {
        AofChecksum { last_file: crc32c(self.last_file, bytes), ..self }
    }

    /// Returns the checksum after an empty file is added.
    pub fn with_next_file(self) -> AofChecksum {
        AofChecksum { earlier_files: crc32c(self.earlier_files, &self.last_file.to_le_bytes()), last_file: 0 }
    }

    /// Returns the checksum after a rewrite replaces all files but the last with a new base file, whose checksum is
    /// `base`.
    pub fn with_base(self, base: AofChecksum) -> AofChecksum {
        AofChecksum { last_file: self.last_file, ..base.with_next_file() }
    }

    /// Whether appending `line` to an AOF whose checksum value was `before` yields this checksum.
    pub fn ends_with(self, line: &[u8], before: u32) -> bool {
        crc32c(before ^ self.earlier_files, line) == self.last_file
    }
}

/// A writer that checksums the bytes passing through it.
pub struct ChecksumWriter<W> {
    pub inner: W,
    pub checksum: AofChecksum,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.checksum = self.checksum.after(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_of_the_standard_check_string_in_parts() {
        assert_eq!(crc32c(crc32c(0, b"1234"), b"56789"), 0xe306_9283);
    }

    #[test]
    fn a_change_in_any_file_is_noticed() {
        let of =
            |base: &[u8], writes: &[u8]| AofChecksum::default().after(base).with_next_file().after(writes);
        let before = of(b"base", b"writes").value();
        assert!(of(b"base", b"writes#line").ends_with(b"#line", before));
        assert!(!of(b"bass", b"writes#line").ends_with(b"#line", before));
        assert!(!of(b"base", b"writer#line").ends_with(b"#line", before));
        assert!(!of(b"base", b"writes#line+").ends_with(b"#line", before));
        assert_eq!(
            of(b"old", b"writes").with_base(AofChecksum::default().after(b"base")),
            of(b"base", b"writes")
        );
    }
}
