//! Module values (RDB type 7): a type ID followed by items, each prefixed with an opcode.
//!
//! ```text
//!  ID │ UINT length │ DOUBLE 8 bytes │ STRING string │ … │ EOF
//! ```
//!
//! Codecs for these types use `MODULE_2` and declare no [features](super::DialectFeature), because the encoding is the same in
//! every supported Redis and Valkey version. Whether a server can load the value depends instead on which
//! [modules](keyspace::ValueType::MODULE) it has.

use std::io::Read;

use super::decode::RdbType;
use super::encode::{Encoder, put_len};
use super::error::RdbError;
use super::format::module;
use super::input::ChecksumReader;
use crate::streaming_buffer::StreamingBuffer;

impl RdbType {
    /// Returns the encoding version, if this is the module type with the nine-character `name`.
    pub(crate) fn module_version(self, name: &str) -> Option<u64> {
        let version = self.module_id? & module::VERSION_MAX;
        (self.module_id == Some(module::id(name, version))).then_some(version)
    }
}

/// Writes the items of a module value. Call [`ModuleWriter::end`] after the last item.
pub(super) struct ModuleWriter<'w, 'b, 't> {
    encoder: &'w Encoder,
    out: &'w mut StreamingBuffer<'b, 't>,
}

impl<'w, 'b, 't> ModuleWriter<'w, 'b, 't> {
    /// Starts a value by writing the ID for the nine-character type `name` and `version`.
    pub(super) fn begin(
        encoder: &'w Encoder,
        out: &'w mut StreamingBuffer<'b, 't>,
        name: &str,
        version: u64,
    ) -> Self {
        put_len(out, module::id(name, version));
        ModuleWriter { encoder, out }
    }

    pub(super) fn unsigned(&mut self, value: u64) {
        put_len(self.out, module::UINT);
        put_len(self.out, value);
    }

    pub(super) fn double(&mut self, value: f64) {
        put_len(self.out, module::DOUBLE);
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        put_len(self.out, module::STRING);
        self.encoder.long_string(self.out, bytes);
    }

    /// Appends a string of `len` bytes that is split across `parts`.
    pub(super) fn string_of_parts(
        &mut self,
        len: usize,
        parts: impl Iterator<Item = impl AsRef<[u8]>> + Clone,
    ) {
        put_len(self.out, module::STRING);
        self.encoder.string_of_parts(self.out, len, parts);
    }

    pub(super) fn end(self) {
        put_len(self.out, module::EOF);
    }
}

/// Reads the items of a module value, after its ID. An unexpected item type is an error.
impl<R: Read> ChecksumReader<R> {
    pub(crate) fn module_unsigned(&mut self) -> Result<u64, RdbError> {
        self.module_code(module::UINT)?;
        self.len()
    }

    pub(crate) fn module_double(&mut self) -> Result<f64, RdbError> {
        self.module_code(module::DOUBLE)?;
        self.double()
    }

    pub(crate) fn module_string(&mut self) -> Result<Vec<u8>, RdbError> {
        self.module_code(module::STRING)?;
        self.string()
    }

    pub(crate) fn module_string_in_pieces(&mut self, take: impl FnMut(&[u8])) -> Result<(), RdbError> {
        self.module_code(module::STRING)?;
        self.string_in_pieces(take)
    }

    /// Reads the EOF opcode that ends the value. Must be called after the last item.
    pub(crate) fn module_end(&mut self) -> Result<(), RdbError> {
        self.module_code(module::EOF)
    }

    fn module_code(&mut self, expected: u64) -> Result<(), RdbError> {
        if self.len()? == expected { Ok(()) } else { Err(self.corrupt("Invalid module value")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::format::kind;

    #[test]
    fn items_are_read_as_they_were_written() {
        let (encoder, mut bytes) = (Encoder::default(), Vec::new());
        let mut out = StreamingBuffer::whole(&mut bytes);
        let mut writer = ModuleWriter::begin(&encoder, &mut out, "ReJSON-RL", 3);
        writer.unsigned(u64::MAX);
        writer.double(0.5);
        writer.string(b"12");
        writer.end();
        assert_eq!(bytes[..9], *b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03");

        let mut input = ChecksumReader::new(bytes.as_slice());
        let form = RdbType { kind: kind::MODULE_2, module_id: Some(input.len().unwrap()) };
        assert_eq!(["ReJSON-RL", "MBbloom--"].map(|name| form.module_version(name)), [Some(3), None]);
        assert_eq!(input.module_unsigned().unwrap(), u64::MAX);
        assert_eq!(input.module_double().unwrap(), 0.5);
        assert_eq!(input.module_string().unwrap(), b"12");
        assert!(input.module_unsigned().is_err());
    }
}
