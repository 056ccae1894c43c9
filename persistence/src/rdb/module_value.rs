//! Module values (RDB type 7): a type ID followed by items, each prefixed with an opcode.
//!
//! ```text
//!  ID │ UINT length │ DOUBLE 8 bytes │ STRING string │ … │ EOF
//! ```
//!
//! Codecs for these types use `MODULE_2` in every dialect. Whether a server can load the value depends on which
//! [types](keyspace::Type::optional) it has, and on the encoding version in the ID.

use std::io::Read;

use keyspace::types::cells::{CellArray, CellArrayBuilder};
use protocol::{ReplyWriter, RespVersion};

use super::decode::RdbType;
use super::dialect::Dialect;
use super::encode::{EncodeOptions, Encoder, put_len};
use super::error::RdbError;
use super::format::{kind, module};
use super::input::ChecksumReader;
use super::staged::STAGED_PART_BYTES;
use super::supplement::SUPPLEMENT;
use super::types::ValueCodec;
use crate::aof::commands::command;
use crate::crc64::crc64;
use crate::streaming_buffer::StreamingBuffer;

/// The maximum chunk size in the commands that rebuild a filter.
const CHUNK_BYTES: usize = 256 << 10;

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
        self.out.flush_if_full();
    }

    pub(super) fn numbers<const N: usize>(&mut self, values: [u64; N]) {
        values.into_iter().for_each(|value| self.unsigned(value));
    }

    pub(super) fn doubles<const N: usize>(&mut self, values: [f64; N]) {
        values.into_iter().for_each(|value| self.double(value));
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        put_len(self.out, module::STRING);
        self.encoder.long_string(self.out, bytes);
    }

    /// Appends a string without trying to compress it.
    pub(super) fn incompressible(&mut self, bytes: &[u8]) {
        put_len(self.out, module::STRING);
        put_len(self.out, bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        self.out.flush_if_full();
    }

    /// Appends cells as one string.
    pub(super) fn cells(&mut self, cells: &CellArray) {
        put_len(self.out, module::STRING);
        self.encoder.string_of_parts(self.out, cells.len(), cells.parts_from(0));
    }

    pub(super) fn end(self) {
        put_len(self.out, module::EOF);
    }
}

/// Reads the items of a module value, after its ID. An unexpected item type is an error.
impl<R: Read + ?Sized> ChecksumReader<R> {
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

    pub(crate) fn module_cells(&mut self) -> Result<CellArray, RdbError> {
        self.module_code(module::STRING)?;
        let mut cells = CellArrayBuilder::default();
        self.string_in_pieces(|piece| cells.append(piece))?;
        Ok(cells.finish())
    }

    pub(crate) fn module_numbers<const N: usize>(&mut self) -> Result<[u64; N], RdbError> {
        let mut numbers = [0; N];
        numbers.iter_mut().try_for_each(|number| self.module_unsigned().map(|read| *number = read))?;
        Ok(numbers)
    }

    /// Reads the EOF opcode that ends the value. Must be called after the last item.
    pub(crate) fn module_end(&mut self) -> Result<(), RdbError> {
        self.module_code(module::EOF)
    }

    fn module_code(&mut self, expected: u64) -> Result<(), RdbError> {
        if self.len()? == expected { Ok(()) } else { Err(self.corrupt("Invalid module value")) }
    }
}

/// Appends the commands that load a filter: its header with the cursor 1, and each chunk that is not all zeros. `chunk_after`
/// gets a cursor and a maximum length, and returns the next cursor and a chunk.
pub(super) fn rebuild_in_chunks(
    out: &mut StreamingBuffer<'_, '_>,
    name: &[u8],
    key: &[u8],
    header: &[u8],
    chunk_after: impl Fn(u64, usize) -> Option<(u64, Vec<u8>)>,
) {
    let mut cursor = 1;
    command(out, &[name, key, b"1", header]);
    while let Some((next, chunk)) = chunk_after(cursor, CHUNK_BYTES) {
        cursor = next;
        if chunk.iter().any(|&byte| byte != 0) {
            command(out, &[name, key, cursor.to_string().as_bytes(), &chunk]);
            out.flush_if_full();
        }
        out.pause();
    }
}

/// Passes a module value's DUMP payload to `take` in pieces, without the final checksum.
fn for_each_piece(value: &impl ValueCodec, take: &mut dyn FnMut(&[u8])) {
    let dialect = Dialect::Redis70;
    let encoder = Encoder::new(EncodeOptions { dialect, compress: true, ..EncodeOptions::default() });
    let mut rest = vec![kind::MODULE_2];
    let mut flush = |piece: &mut Vec<u8>| {
        take(piece);
        piece.clear();
    };
    value.encode(&encoder, &mut StreamingBuffer::new(&mut rest, &mut flush));
    take(&rest);
    if let Some(supplement) = value.supplement(&encoder) {
        take(SUPPLEMENT);
        take(&supplement);
    }
    take(&dialect.version().to_le_bytes());
}

/// Appends a RESTORE of a module value, for a type whose own commands cannot rebuild it. The payload's length comes first,
/// so the value is encoded twice. That keeps a large payload out of memory.
pub(super) fn rebuild_by_restore(out: &mut StreamingBuffer<'_, '_>, key: &[u8], value: &impl ValueCodec) {
    let (mut len, mut checksum) = (size_of::<u64>(), 0);
    for_each_piece(value, &mut |piece| {
        (len, checksum) = (len + piece.len(), crc64(checksum, piece));
        out.pause();
    });
    let mut head = ReplyWriter::new(out, RespVersion::V2);
    head.array(4);
    [b"RESTORE", key, b"0"].into_iter().for_each(|word| head.bulk(word));
    head.bulk_head(len);
    for_each_piece(value, &mut |piece| {
        out.extend_in_pieces(piece);
        out.pause();
    });
    out.extend(checksum.to_le_bytes().iter().chain(b"\r\n"));
}

/// Appends the commands that send a module value [in parts](super::staged), or a RESTORE if it has only one.
pub(crate) fn rebuild_in_parts(out: &mut StreamingBuffer<'_, '_>, key: &[u8], value: &impl ValueCodec) {
    let (mut part, mut checksum, mut is_staged) = (Vec::new(), 0, false);
    for_each_piece(value, &mut |piece| {
        checksum = crc64(checksum, piece);
        for piece in piece.chunks(STAGED_PART_BYTES) {
            if part.len() + piece.len() > STAGED_PART_BYTES {
                command(out, &[b"RPUSH", key, &part]);
                out.flush_if_full();
                part.clear();
                is_staged = true;
            }
            part.extend_from_slice(piece);
        }
        out.pause();
    });
    part.extend(checksum.to_le_bytes());
    if is_staged {
        command(out, &[b"RPUSH", key, &part]);
        command(out, &[b"RESTORE-PARTS", key]);
    } else {
        command(out, &[b"RESTORE", key, b"0", &part]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
