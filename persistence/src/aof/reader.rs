//! Reads commands from one AOF file.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read};

/// The maximum length of an annotation, `*<count>` or `$<length>` line.
const MAX_LINE_BYTES: u64 = 1024;
const BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of bytes preallocated for an argument, so that a corrupt length cannot cause a huge allocation.
const PREALLOCATED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub enum AofError {
    /// The file ends in the middle of a command or a transaction, or with zeros. Its first `valid_up_to` bytes are valid.
    Truncated {
        valid_up_to: u64,
    },
    /// There is no valid command at `offset`.
    Format {
        offset: u64,
    },
    Io {
        offset: u64,
        source: io::Error,
    },
}

impl fmt::Display for AofError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AofError::Truncated { valid_up_to } => {
                write!(f, "unexpected end of the append only file, valid up to offset {valid_up_to}")
            }
            AofError::Format { offset } => {
                write!(f, "bad file format of the append only file at offset {offset}")
            }
            AofError::Io { offset, source } => {
                write!(f, "cannot read the append only file at offset {offset}: {source}")
            }
        }
    }
}

impl std::error::Error for AofError {}

/// A command or an annotation.
#[derive(Debug)]
pub enum AofRecord<'a> {
    Command(AofCommand<'a>),
    /// A `#TS:` annotation, in seconds since the Unix epoch. The commands that follow were written at or after this
    /// time.
    Timestamp(i64),
    /// Any other line that begins with `#`.
    Annotation(&'a [u8]),
}

/// The name and the arguments of a command.
#[derive(Clone, Copy, Debug)]
pub struct AofCommand<'a> {
    bytes: &'a [u8],
    /// The end of each argument in `bytes`.
    ends: &'a [usize],
}

impl<'a> AofCommand<'a> {
    #[expect(clippy::len_without_is_empty, reason = "a command is never empty")]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        let end = *self.ends.get(index)?;
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        Some(&self.bytes[start..end])
    }

    pub fn name(&self) -> &'a [u8] {
        self.get(0).unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let command = *self;
        (0..command.len()).filter_map(move |index| command.get(index))
    }
}

/// Reads the commands of one file. If the file begins with an RDB preamble, reads the commands after it.
pub struct AofReader<R> {
    input: BufReader<R>,
    offset: u64,
    /// The file offset just past the last complete command. Stays at the start of a transaction until the transaction
    /// ends.
    valid_up_to: u64,
    in_multi: bool,
    line: Vec<u8>,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

/// The reason why a record could not be read. The caller adds the offset.
enum RecordError {
    /// The file ends inside the record.
    End,
    Format,
    /// The record is invalid and the last byte read was zero, so the file may have a zero-filled tail.
    Zero,
    Io(io::Error),
}

impl From<io::Error> for RecordError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { RecordError::End } else { RecordError::Io(error) }
    }
}

impl<R: Read> AofReader<R> {
    /// Creates a reader. `offset` is the position of `inner` in the file: the end of the RDB preamble, or 0 if there is
    /// none.
    pub fn new(inner: R, offset: u64) -> Self {
        AofReader {
            input: BufReader::with_capacity(BUFFER_BYTES, inner),
            offset,
            valid_up_to: offset,
            in_multi: false,
            line: Vec::new(),
            bytes: Vec::new(),
            ends: Vec::new(),
        }
    }

    /// Returns the position in the file.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the end of the last complete command or transaction.
    pub fn valid_up_to(&self) -> u64 {
        self.valid_up_to
    }

    /// Returns the input that is buffered but not yet parsed.
    pub fn ahead(&self) -> &[u8] {
        self.input.buffer()
    }

    /// Whether the reader is inside a MULTI/EXEC block.
    pub fn in_multi(&self) -> bool {
        self.in_multi
    }

    /// Returns the next record, or `None` at the end of the file. MULTI and EXEC are returned like other commands. The
    /// caller must run the commands between them only after EXEC.
    #[expect(clippy::should_implement_trait, reason = "records borrow from the reader")]
    pub fn next(&mut self) -> Result<Option<AofRecord<'_>>, AofError> {
        let start = self.offset;
        match self.read_record() {
            Ok(true) => {}
            Ok(false) if self.in_multi => {
                return Err(AofError::Truncated { valid_up_to: self.valid_up_to });
            }
            Ok(false) => return Ok(None),
            Err(RecordError::End) => return Err(AofError::Truncated { valid_up_to: self.valid_up_to }),
            Err(RecordError::Zero) if self.has_only_zeros_left() => {
                return Err(AofError::Truncated { valid_up_to: self.valid_up_to });
            }
            Err(RecordError::Format | RecordError::Zero) => return Err(AofError::Format { offset: start }),
            Err(RecordError::Io(source)) => return Err(AofError::Io { offset: self.offset, source }),
        }
        if self.line[0] == b'#' {
            self.mark_valid();
            return Ok(Some(annotation(&self.line)));
        }
        let command = AofCommand { bytes: &self.bytes, ends: &self.ends };
        let name = command.name();
        if name.eq_ignore_ascii_case(b"multi") {
            self.in_multi = true;
        } else if name.eq_ignore_ascii_case(b"exec") || name.eq_ignore_ascii_case(b"discard") {
            self.in_multi = false;
        }
        self.mark_valid();
        Ok(Some(AofRecord::Command(AofCommand { bytes: &self.bytes, ends: &self.ends })))
    }

    /// Whether the rest of the file is all zeros. A power failure can leave such a tail if the file system persisted
    /// the file's new length but not its data.
    fn has_only_zeros_left(&mut self) -> bool {
        (&mut self.input).bytes().all(|byte| matches!(byte, Ok(0)))
    }

    fn mark_valid(&mut self) {
        if !self.in_multi {
            self.valid_up_to = self.offset;
        }
    }

    /// Reads a record into the buffers. Returns false at the end of the file.
    fn read_record(&mut self) -> Result<bool, RecordError> {
        self.line.clear();
        if self.input.fill_buf()?.is_empty() {
            return Ok(false);
        }
        self.read_line()?;
        if self.line[0] == b'#' {
            return Ok(true);
        }
        let count = number(&self.line, b'*').filter(|&count| count > 0).ok_or(RecordError::Format)?;
        self.bytes.clear();
        self.ends.clear();
        for _ in 0..count {
            self.read_line()?;
            let len = number(&self.line, b'$').ok_or(RecordError::Format)?;
            self.read_argument(len)?;
        }
        Ok(true)
    }

    fn read_line(&mut self) -> Result<(), RecordError> {
        self.line.clear();
        let read = (&mut self.input).take(MAX_LINE_BYTES).read_until(b'\n', &mut self.line)?;
        self.offset += read as u64;
        match self.line.last() {
            Some(b'\n') => Ok(()),
            Some(0) => Err(RecordError::Zero),
            _ if read as u64 == MAX_LINE_BYTES => Err(RecordError::Format),
            _ => Err(RecordError::End),
        }
    }

    fn read_argument(&mut self, len: usize) -> Result<(), RecordError> {
        let start = self.bytes.len();
        self.bytes.try_reserve(len.min(PREALLOCATED_BYTES_MAX)).map_err(|_| RecordError::Format)?;
        let read = (&mut self.input).take(len as u64).read_to_end(&mut self.bytes)?;
        self.offset += read as u64;
        if self.bytes.len() - start < len {
            return Err(RecordError::End);
        }
        self.ends.push(self.bytes.len());
        let mut line_end = [0; 2];
        self.input.read_exact(&mut line_end)?;
        self.offset += 2;
        match line_end {
            [b'\r', b'\n'] => Ok(()),
            [b'\r' | 0, 0] => Err(RecordError::Zero),
            _ => Err(RecordError::Format),
        }
    }
}

/// Parses a line such as `*3\r\n` or `$12\r\n`.
fn number(line: &[u8], mark: u8) -> Option<usize> {
    let digits = line.strip_prefix(&[mark])?.strip_suffix(b"\r\n")?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn annotation(line: &[u8]) -> AofRecord<'_> {
    let timestamp = line.strip_prefix(b"#TS:").and_then(|rest| rest.strip_suffix(b"\r\n"));
    let seconds = timestamp.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    seconds.map_or(AofRecord::Annotation(line), AofRecord::Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";
    const EXEC: &str = "*1\r\n$4\r\nexec\r\n";

    /// Names of the commands, and how it ended.
    fn read(text: &str) -> (Vec<String>, Option<AofError>) {
        let mut reader = AofReader::new(text.as_bytes(), 0);
        let mut names = Vec::new();
        loop {
            match reader.next() {
                Ok(Some(AofRecord::Command(command))) => {
                    names.push(String::from_utf8_lossy(command.name()).into_owned());
                }
                Ok(Some(AofRecord::Timestamp(at_s))) => names.push(at_s.to_string()),
                Ok(Some(AofRecord::Annotation(_))) => names.push("#".to_owned()),
                Ok(None) => return (names, None),
                Err(error) => return (names, Some(error)),
            }
        }
    }

    #[test]
    fn commands_and_annotations() {
        let text = format!("#TS:1700000000\r\n{SET}# hello\r\n{MULTI}{SET}{EXEC}");
        let (names, error) = read(&text);
        assert!(error.is_none(), "{error:?}");
        assert_eq!(names, ["1700000000", "SET", "#", "MULTI", "SET", "exec"]);
        let mut reader = AofReader::new(SET.as_bytes(), 0);
        let Ok(Some(AofRecord::Command(command))) = reader.next() else { panic!("no command") };
        assert_eq!(command.iter().collect::<Vec<_>>(), [&b"SET"[..], b"k", b"v"]);
    }

    #[test]
    fn an_incomplete_command_at_the_end_is_not_valid() {
        let text = format!("{SET}{SET}");
        for cut in SET.len() + 1..text.len() {
            let (names, error) = read(&text[..cut]);
            assert_eq!(names.len(), 1);
            let valid = SET.len() as u64;
            assert!(
                matches!(error, Some(AofError::Truncated { valid_up_to }) if valid_up_to == valid),
                "{cut}"
            );
        }
    }

    #[test]
    fn no_command_of_an_incomplete_transaction_is_valid() {
        let text = format!("{SET}{MULTI}{SET}{SET}{EXEC}");
        for cut in SET.len() + 1..text.len() {
            let (_, error) = read(&text[..cut]);
            let valid = SET.len() as u64;
            assert!(
                matches!(error, Some(AofError::Truncated { valid_up_to }) if valid_up_to == valid),
                "{cut}"
            );
        }
    }

    #[test]
    fn zeros_count_as_the_end_only_if_nothing_follows_them() {
        let (text, valid) = (format!("{SET}{MULTI}{SET}{EXEC}"), SET.len() as u64);
        for (cut, zeros) in (SET.len()..text.len()).flat_map(|cut| [(cut, 1), (cut, 5), (cut, 4096)]) {
            let damaged = format!("{}{}", &text[..cut], "\0".repeat(zeros));
            let error = read(&damaged).1;
            assert!(
                matches!(error, Some(AofError::Truncated { valid_up_to }) if valid_up_to == valid),
                "{cut}"
            );
        }
        let hole = format!("{SET}{}{SET}", "\0".repeat(4096));
        assert!(matches!(read(&hole).1, Some(AofError::Format { offset }) if offset == valid));
    }

    #[test]
    fn invalid_data_is_a_format_error() {
        let at = SET.len() as u64;
        for bad in ["garbage\r\n", "*0\r\n", "*-1\r\n", "*x\r\n", "*1\r\n:5\r\n", "*1\r\n$1\r\nkk\r\n"] {
            let (names, error) = read(&format!("{SET}{bad}{SET}"));
            assert_eq!(names, ["SET"]);
            assert!(matches!(error, Some(AofError::Format { offset }) if offset == at), "{bad:?}: {error:?}");
        }
    }

    #[test]
    fn huge_lengths_allocate_no_memory() {
        for text in ["*1\r\n$9999999999999\r\nabc", "*9999999999999\r\n$1\r\na\r\n"] {
            assert!(matches!(read(text).1, Some(AofError::Truncated { valid_up_to: 0 })));
        }
        assert!(matches!(read(&"*1".repeat(2000)).1, Some(AofError::Format { offset: 0 })));
    }
}
