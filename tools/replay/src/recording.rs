//! The files of a recording.
//!
//! ```text
//!  DIR/recording.json    the `Manifest`. Written before the first command, and again after the last
//!     /data/             a backup
//!     /commands-1.lz4    the MONITOR lines of one node, as an LZ4 frame with a checksum in each block
//! ```

use common::Error;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use protocol::ArgVec;
use protocol::quoting::split_quoted;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use twox_hash::XxHash3_64;

pub(crate) const FORMAT: u64 = 1;
pub(crate) const DATA: &str = "data";
const MANIFEST: &str = "recording.json";

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub format: u64,
    pub source: String,
    /// When the backup began, by the source's clock.
    pub started_unix_ms: u64,
    /// The source's number of databases, if it told.
    pub databases: Option<u64>,
    pub nodes: Vec<RecordedNode>,
    /// Why the recording ended early, if it did.
    pub problem: Option<String>,
    /// The source's program and version.
    pub program: Option<String>,
    /// The memory that the keys took on the masters.
    pub dataset_bytes: Option<u64>,
    /// How often each command failed on the source during the recording.
    #[serde(default)]
    pub failures: BTreeMap<String, u64>,
    /// The code of the scripts that were called by SHA1, if the source showed it.
    #[serde(default)]
    pub scripts: Vec<String>,
    /// Describes each node or script list that could not be recorded.
    #[serde(default)]
    pub notes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RecordedNode {
    pub address: String,
    /// The addresses of the clients that used RESP3 when the recording began.
    pub resp3_clients: Vec<String>,
    /// The length of the node's file. `None` if the recorder could not finish it, so it may end anywhere.
    pub bytes: Option<u64>,
}

impl Manifest {
    pub(crate) fn write(&self, directory: &Path) -> Result<(), Error> {
        let path = directory.join(MANIFEST);
        let write = || -> io::Result<()> {
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|error| Error::file("write", &path, error))
    }

    pub(crate) fn read(directory: &Path) -> Result<Manifest, Error> {
        let path = directory.join(MANIFEST);
        let text = fs::read(&path).map_err(|error| Error::file("read the recording", &path, error))?;
        let json: serde_json::Value = serde_json::from_slice(&text).map_err(|error| damaged(&path, error))?;
        if json["format"].as_u64() > Some(FORMAT) {
            return Err(Error::Usage(format!("{} requires a newer release of Balas", path.display())));
        }
        serde_json::from_value(json).map_err(|error| damaged(&path, error))
    }
}

fn damaged(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::Usage(format!("the recording is damaged: {}: {reason}", path.display()))
}

pub(crate) fn commands_path(directory: &Path, node: usize) -> PathBuf {
    directory.join(format!("commands-{}.lz4", node + 1))
}

pub(crate) fn create_commands(path: &Path) -> io::Result<FrameEncoder<File>> {
    let frame = FrameInfo::new().block_size(BlockSize::Max64KB).block_checksums(true);
    Ok(FrameEncoder::with_frame_info(frame, config::private_file().mode(0o600).open(path)?))
}

/// The parts of `1700000000.000001 [0 10.0.0.1:50000] "get" "key"`.
pub(crate) struct LineText<'a> {
    time: &'a [u8],
    db: &'a [u8],
    pub client: &'a [u8],
    pub args: &'a [u8],
}

impl LineText<'_> {
    pub(crate) fn split(line: &[u8]) -> Option<LineText<'_>> {
        let end = memchr::memchr_iter(b']', line).find(|&at| line[at..].starts_with(b"] \""))?;
        let mut words = line[..end].splitn(3, |&byte| byte == b' ');
        Some(LineText {
            time: words.next()?,
            db: words.next()?.strip_prefix(b"[")?,
            client: words.next()?,
            args: &line[end + 2..],
        })
    }
}

/// A hash of a client's address.
pub(crate) type ClientId = u64;

/// MONITOR shows all clients of a Unix socket under one address.
pub(crate) const UNIX_CLIENTS: ClientId = 1;

pub(crate) fn client_id(address: &[u8]) -> ClientId {
    if address.starts_with(b"unix:") { UNIX_CLIENTS } else { XxHash3_64::oneshot(address) }
}

/// A recorded command.
#[derive(Clone)]
pub(crate) struct Line {
    pub unix_us: u64,
    pub db: u64,
    /// `None` if a script ran the command.
    pub client: Option<ClientId>,
    pub args: ArgVec,
}

impl Line {
    fn parse(line: &[u8]) -> Option<Line> {
        let text = LineText::split(line)?;
        let (seconds, micros) = str::from_utf8(text.time).ok()?.split_once('.')?;
        Some(Line {
            unix_us: seconds
                .parse::<u64>()
                .ok()?
                .checked_mul(1_000_000)?
                .checked_add(micros.parse().ok()?)?,
            db: str::from_utf8(text.db).ok()?.parse().ok()?,
            // A client's address has a colon, and the name of a scripting engine has none.
            client: text.client.contains(&b':').then(|| client_id(text.client)),
            args: split_quoted(text.args).filter(|args| !args.is_empty())?,
        })
    }
}

/// Reads the commands of one node.
pub(crate) struct LineReader {
    path: PathBuf,
    input: FrameDecoder<File>,
    is_finished: bool,
    text: Vec<u8>,
    pub bytes: u64,
    /// The line that [`LineReader::advance`] returns next.
    pub next: Option<Line>,
}

impl LineReader {
    pub(crate) fn open(directory: &Path, number: usize, node: &RecordedNode) -> Result<LineReader, Error> {
        let path = commands_path(directory, number);
        let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (bytes, file) = opened.map_err(|error| damaged(&path, error))?;
        if let Some(expected) = node.bytes.filter(|&expected| expected != bytes) {
            return Err(damaged(&path, format_args!("it has {bytes} bytes instead of {expected}")));
        }
        let (input, is_finished) = (FrameDecoder::new(file), node.bytes.is_some());
        let mut reader = LineReader { path, input, is_finished, text: Vec::new(), bytes, next: None };
        reader.advance()?;
        reader.script_lines().map(|_| reader)
    }

    /// Reads up to the next command of a client.
    pub(crate) fn script_lines(&mut self) -> Result<Vec<Line>, Error> {
        let mut lines = Vec::new();
        while self.next.as_ref().is_some_and(|next| next.client.is_none()) {
            lines.extend(self.advance()?);
        }
        Ok(lines)
    }

    pub(crate) fn advance(&mut self) -> Result<Option<Line>, Error> {
        self.text.clear();
        match self.input.read_until(b'\n', &mut self.text) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !self.is_finished => {
                self.text.clear()
            }
            read => drop(read.map_err(|error| damaged(&self.path, error))?),
        }
        let parse = |text| Line::parse(text).ok_or_else(|| damaged(&self.path, "a line is not from MONITOR"));
        let following = (!self.text.is_empty()).then(|| parse(&self.text)).transpose()?;
        Ok(std::mem::replace(&mut self.next, following))
    }

    /// Returns the number of bytes read from the file.
    pub(crate) fn position(&self) -> u64 {
        io::Seek::stream_position(&mut self.input.get_ref()).unwrap_or(0)
    }
}
