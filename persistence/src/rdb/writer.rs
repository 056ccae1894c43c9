//! Writes an RDB file. The entries are encoded by an [`Encoder`], possibly in other threads.

use std::io::{self, Write};

use super::dialect::Dialect;
use super::encode::{EncodeOptions, Encoder, put_len};
use super::format::opcode;
use crate::crc64::crc64;

/// The size of the buffer for small records.
const BUFFER_BYTES: usize = 16 << 10;

/// The position of the dataset in the replication stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicationInfo {
    /// The replication ID, which has 40 hexadecimal digits.
    pub id: String,
    pub offset: u64,
    /// The database that is selected in the replication stream, or -1 if there is none.
    pub stream_db: i64,
}

/// The AUX field that identifies an AOF base as written by a Balas release that marks its JSON writes. Redis and Valkey
/// interpret some JSON commands differently, and a write's [mark](protocol::json_rules) says whose semantics to replay
/// it with.
pub(crate) const JSON_FIELD: &str = "balas-json";

/// The state of the server when it saves a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SaveMetadata {
    /// The Redis or Valkey release that the server identifies as. It is recorded as the file's producer, even if the
    /// file uses another release's RDB format.
    pub dialect: Dialect,
    /// The current time in seconds since the Unix epoch.
    pub ctime_s: i64,
    pub used_memory_bytes: u64,
    pub replication: Option<ReplicationInfo>,
    /// Whether the file is an AOF base file.
    pub is_aof_base: bool,
}

/// Writes the header, the records and the checksum. The caller must flush or sync the file after [`Writer::finish`].
pub struct Writer<W> {
    inner: W,
    buffer: Vec<u8>,
    encoder: Encoder,
    /// The running checksum, or `None` if checksums are disabled.
    crc: Option<u64>,
    written_bytes: u64,
}

impl<W: Write> Writer<W> {
    /// Creates a writer and writes the header. If `checksum` (the `rdbchecksum` setting) is false, the file's checksum
    /// is written as 0.
    pub fn new(inner: W, dialect: Dialect, checksum: bool) -> io::Result<Self> {
        let encoder = Encoder::new(EncodeOptions { dialect, ..EncodeOptions::default() });
        let buffer = Vec::with_capacity(BUFFER_BYTES);
        let mut writer = Writer { inner, buffer, encoder, crc: checksum.then_some(0), written_bytes: 0 };
        writer.buffer.extend_from_slice(dialect.header());
        writer.flush_if_full()?;
        Ok(writer)
    }

    pub fn aux(&mut self, name: &[u8], value: &[u8]) -> io::Result<()> {
        self.buffer.push(opcode::AUX);
        self.encoder.string(&mut self.buffer, name);
        self.encoder.string(&mut self.buffer, value);
        self.flush_if_full()
    }

    /// Writes the AUX fields that Redis writes at the start of every file.
    pub fn saved_by(&mut self, info: &SaveMetadata) -> io::Result<()> {
        let (name, version) = info.dialect.producer();
        self.aux(name.as_bytes(), version.as_bytes())?;
        let mut number = |name: &str, value: i128| self.aux(name.as_bytes(), value.to_string().as_bytes());
        number("redis-bits", 64)?;
        number("ctime", i128::from(info.ctime_s))?;
        number("used-mem", i128::from(info.used_memory_bytes))?;
        if let Some(replication) = &info.replication {
            number("repl-stream-db", i128::from(replication.stream_db))?;
            self.aux(b"repl-id", replication.id.as_bytes())?;
            self.aux(b"repl-offset", replication.offset.to_string().as_bytes())?;
        }
        if info.is_aof_base {
            self.aux(JSON_FIELD.as_bytes(), b"1")?;
        }
        self.aux(b"aof-base", if info.is_aof_base { b"1" } else { b"0" })
    }

    /// Writes the code of a function library.
    pub fn function(&mut self, code: &[u8]) -> io::Result<()> {
        self.buffer.push(opcode::FUNCTION2);
        self.encoder.string(&mut self.buffer, code);
        self.flush_if_full()
    }

    /// Selects the database for the entries that follow.
    pub fn select_db(&mut self, db: u64) -> io::Result<()> {
        self.buffer.push(opcode::SELECTDB);
        put_len(&mut self.buffer, db);
        self.flush_if_full()
    }

    /// Writes a sizing hint for the database: roughly how many keys it has, and how many of them have an expire time.
    pub fn resize(&mut self, keys: u64, expires: u64) -> io::Result<()> {
        self.buffer.push(opcode::RESIZEDB);
        put_len(&mut self.buffer, keys);
        put_len(&mut self.buffer, expires);
        self.flush_if_full()
    }

    /// Writes entries of the selected database.
    ///
    /// Requires: the entries were encoded by an [`Encoder`] with the same `Dialect` as this writer.
    pub fn entries(&mut self, encoded: &[u8]) -> io::Result<()> {
        if self.buffer.len() + encoded.len() <= BUFFER_BYTES {
            self.buffer.extend_from_slice(encoded);
            return Ok(());
        }
        self.flush_buffer()?;
        self.write(encoded)
    }

    /// Returns the size of the file so far.
    pub fn len(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the file or socket that this writer writes to.
    pub fn get_mut(&mut self) -> &mut W {
        &mut self.inner
    }

    /// Writes the EOF opcode and the checksum. The file is then complete, but not synced.
    pub fn finish(mut self) -> io::Result<W> {
        self.buffer.push(opcode::EOF);
        self.flush_buffer()?;
        self.inner.write_all(&self.crc.unwrap_or(0).to_le_bytes())?;
        Ok(self.inner)
    }

    fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() >= BUFFER_BYTES { self.flush_buffer() } else { Ok(()) }
    }

    fn flush_buffer(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        let result = self.write(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
        result
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc = self.crc.map(|crc| crc64(crc, bytes));
        self.inner.write_all(bytes)?;
        self.written_bytes += bytes.len() as u64;
        Ok(())
    }
}
