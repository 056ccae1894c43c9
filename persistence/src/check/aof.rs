//! `redis-check-aof`: validates the syntax of AOF files, and can truncate them at the first error or at a timestamp.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::rdb::check_open_rdb;
use super::{EXIT_FAILURE, EXIT_OK};
use crate::aof::Manifest;
use crate::rdb::has_magic;
use crate::storage::grows_beyond;

/// The maximum length of a `*<count>` or `$<length>` line, including its line feed.
const MAX_NUMBER_LINE: u64 = 127;
/// The maximum length of an annotation.
const MAX_ANNOTATION: u64 = 1023;
/// The minimum length of an RDB preamble.
const MIN_RDB_BYTES: usize = 8;

/// What `redis-check-aof` was asked to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AofCheckAction {
    Check,
    /// Truncate the last file after its last valid command. The user must confirm this.
    Fix,
    /// Truncate the last file at the first `#TS:` annotation later than this time (in seconds since the Unix epoch).
    TruncateToTimestamp(i64),
}

/// Runs `redis-check-aof` with `arguments`, which do not include the program's name. Returns the exit code.
pub fn check_aof_command(
    program: &str,
    arguments: &[String],
    now_ms: i64,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> io::Result<i32> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (mode, path) = match words[..] {
        [path] => (AofCheckAction::Check, path),
        ["--fix", path] => (AofCheckAction::Fix, path),
        ["--truncate-to-timestamp", at_s, path] => match at_s.parse() {
            Ok(at_s) => (AofCheckAction::TruncateToTimestamp(at_s), path),
            Err(_) => {
                writeln!(out, "Invalid timestamp, aborting...")?;
                return Ok(EXIT_FAILURE);
            }
        },
        _ => {
            writeln!(
                out,
                "Usage: {program} [--fix|--truncate-to-timestamp $timestamp] <file.manifest|file.aof>"
            )?;
            return Ok(EXIT_FAILURE);
        }
    };
    check_aof(path, mode, now_ms, input, out)
}

/// Checks the AOF at `path`, and returns the exit code. If `path` is a manifest, checks the base and INCR files that it
/// lists. Any other file is checked on its own, whichever version wrote it, and may have an RDB preamble.
///
/// Depending on `mode`, the last file may also be truncated. [`AofCheckAction::Fix`] first reads the user's confirmation from
/// `input`.
pub fn check_aof(
    path: &str,
    mode: AofCheckAction,
    now_ms: i64,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> io::Result<i32> {
    let mut check = AofChecker { mode, now_ms, input, out, line: 1 };
    match check.run(path) {
        Ok(()) => Ok(EXIT_OK),
        Err(CheckError::Failed) => Ok(EXIT_FAILURE),
        Err(CheckError::Io(error)) => Err(error),
    }
}

/// The reason why the check has ended early.
enum CheckError {
    /// The check has failed and printed the reason.
    Failed,
    Io(io::Error),
}

impl From<io::Error> for CheckError {
    fn from(error: io::Error) -> Self {
        CheckError::Io(error)
    }
}

/// The result for a file that passed the check or was truncated successfully.
enum FileCheckOutcome {
    Valid,
    Empty,
    Truncated,
    TruncatedToTimestamp,
}

/// The state of one `redis-check-aof` run.
struct AofChecker<'a> {
    mode: AofCheckAction,
    now_ms: i64,
    input: &'a mut dyn BufRead,
    out: &'a mut dyn Write,
    /// The current line number. It is not reset between files.
    line: u64,
}

// ---- Files -----------------------------------------------------------------------------------------------

impl AofChecker<'_> {
    fn run(&mut self, path: &str) -> Result<(), CheckError> {
        let file = Path::new(path);
        if self.check_start(file, is_manifest)? {
            return self.multi_part(file);
        }
        let has_preamble = self.check_start(file, is_rdb)?;
        writeln!(self.out, "Start checking Old-Style AOF")?;
        let outcome = self.file(path, file, true, has_preamble)?;
        self.conclude(outcome, path, "AOF")
    }

    /// Opens a file and runs `test` on its first bytes to detect the format.
    fn check_start(
        &mut self,
        path: &Path,
        test: fn(&mut dyn BufRead) -> io::Result<bool>,
    ) -> Result<bool, CheckError> {
        match File::open(path) {
            Ok(file) => Ok(test(&mut BufReader::new(file))?),
            Err(error) => {
                writeln!(self.out, "Cannot open file {}: {}", path.display(), error_text(&error))?;
                Err(CheckError::Failed)
            }
        }
    }

    fn multi_part(&mut self, path: &Path) -> Result<(), CheckError> {
        writeln!(self.out, "Start checking Multi Part AOF")?;
        let manifest = match Manifest::parse(&std::fs::read(path)?) {
            Ok(manifest) => manifest,
            Err(error) => {
                writeln!(self.out, "\n*** FATAL AOF MANIFEST FILE ERROR ***\n\n{error}")?;
                return Err(CheckError::Failed);
            }
        };
        let in_same_dir = |name: &str| -> PathBuf { path.parent().unwrap_or(Path::new(".")).join(name) };
        if let Some(base) = &manifest.base {
            let file = in_same_dir(&base.name);
            let is_rdb = self.check_start(&file, is_rdb)?;
            let format = if is_rdb { "RDB" } else { "RESP" };
            writeln!(self.out, "Start to check BASE AOF ({format} format).")?;
            let outcome = self.file(&base.name, &file, manifest.incrs.is_empty(), is_rdb)?;
            self.conclude(outcome, &base.name, "BASE AOF")?;
        }
        if !manifest.incrs.is_empty() {
            writeln!(self.out, "Start to check INCR files.")?;
        }
        for (index, incr) in manifest.incrs.iter().enumerate() {
            let is_last = index + 1 == manifest.incrs.len();
            let outcome = self.file(&incr.name, &in_same_dir(&incr.name), is_last, false)?;
            self.conclude(outcome, &incr.name, "INCR AOF")?;
        }
        writeln!(self.out, "All AOF files and manifest are valid")?;
        Ok(())
    }

    fn conclude(&mut self, outcome: FileCheckOutcome, name: &str, what: &str) -> Result<(), CheckError> {
        match outcome {
            FileCheckOutcome::Valid => writeln!(self.out, "{what} {name} is valid")?,
            FileCheckOutcome::Empty => writeln!(self.out, "{what} {name} is empty")?,
            FileCheckOutcome::Truncated => writeln!(self.out, "Successfully truncated AOF {name}")?,
            FileCheckOutcome::TruncatedToTimestamp => {
                let at_s = self.timestamp().unwrap_or(0);
                writeln!(self.out, "Successfully truncated AOF {name} to timestamp {at_s}")?;
            }
        }
        Ok(())
    }

    fn timestamp(&self) -> Option<i64> {
        match self.mode {
            AofCheckAction::TruncateToTimestamp(at_s) if at_s != 0 => Some(at_s),
            _ => None,
        }
    }

    fn file(
        &mut self,
        name: &str,
        path: &Path,
        is_last: bool,
        preamble: bool,
    ) -> Result<FileCheckOutcome, CheckError> {
        let mut file =
            match OpenOptions::new().read(true).write(self.mode != AofCheckAction::Check).open(path) {
                Ok(file) => file,
                Err(error) => {
                    let path = path.display();
                    let error = error_text(&error);
                    writeln!(self.out, "Cannot open file {path}: {error}, aborting...")?;
                    return Err(CheckError::Failed);
                }
            };
        let size = file.metadata()?.len();
        if size == 0 {
            return Ok(FileCheckOutcome::Empty);
        }
        let start = if preamble { self.preamble(path, &file)? } else { 0 };
        file.seek(SeekFrom::Start(start))?;
        // Read no further than the size measured above, because a running server may be appending to the file.
        let input = BufReader::new((&file).take(size.saturating_sub(start)));
        let mut scanner = CommandScanner { input, offset: start, last_at: start, line: self.line };
        let result = scanner.run(self.timestamp());
        self.line = scanner.line;
        match result? {
            ScanStopReason::Timestamp { offset, text } => {
                self.truncate_at_timestamp(&file, path, offset, &text, is_last)
            }
            ScanStopReason::BadTimestamp => {
                writeln!(self.out, "Invalid timestamp annotation")?;
                Err(CheckError::Failed)
            }
            ScanStopReason::End { valid_up_to, .. }
                if self.mode == AofCheckAction::Check
                    && valid_up_to < size
                    && scanner.offset == size
                    && grows_beyond(&file, size) =>
            {
                writeln!(self.out, "AOF {name} is being written, so its last command is not checked")?;
                self.finish_file(&file, name, valid_up_to, valid_up_to, is_last)
            }
            ScanStopReason::End { valid_up_to, error } => {
                match error {
                    Some(ScanError::Format) => writeln!(self.out, "AOF {name} format error")?,
                    Some(ScanError::Multi { at, which }) => {
                        let path = path.display();
                        writeln!(self.out, "0x{at:16x}: Unexpected {which} in AOF {path}")?;
                    }
                    Some(ScanError::At { at, text }) => writeln!(self.out, "0x{at:16x}: {text}")?,
                    None => {}
                }
                self.finish_file(&file, name, size, valid_up_to, is_last)
            }
        }
    }

    /// Checks the RDB preamble of a file. Returns the offset of its end.
    fn preamble(&mut self, path: &Path, file: &File) -> Result<u64, CheckError> {
        writeln!(self.out, "[offset 0] Checking RDB file {}", path.display())?;
        match check_open_rdb(file, self.now_ms, self.out)? {
            Some(end) => {
                writeln!(self.out, "RDB preamble is OK, proceeding with AOF tail...")?;
                Ok(end)
            }
            None => {
                writeln!(self.out, "RDB preamble of AOF file is not sane, aborting.")?;
                Err(CheckError::Failed)
            }
        }
    }

    fn truncate_at_timestamp(
        &mut self,
        file: &File,
        path: &Path,
        offset: u64,
        at_s: &str,
        is_last: bool,
    ) -> Result<FileCheckOutcome, CheckError> {
        let path = path.display();
        if offset == 0 {
            writeln!(self.out, "AOF {path} has nothing before timestamp {at_s}, aborting...")?;
            return Err(CheckError::Failed);
        }
        if !is_last {
            writeln!(
                self.out,
                "Failed to truncate AOF {path} to timestamp {at_s} to offset {offset} because it is not the \
                 last file.\nTo discard all later writes, copy the directory, remove the later files and \
                 their lines in the manifest, and run this command again."
            )?;
            return Err(CheckError::Failed);
        }
        if truncate(file, offset).is_err() {
            writeln!(self.out, "Failed to truncate AOF {path} to timestamp {at_s}")?;
            return Err(CheckError::Failed);
        }
        Ok(FileCheckOutcome::TruncatedToTimestamp)
    }

    /// Prints the result for one file, and truncates the file if the mode is [`AofCheckAction::Fix`].
    fn finish_file(
        &mut self,
        file: &File,
        name: &str,
        size: u64,
        valid_up_to: u64,
        is_last: bool,
    ) -> Result<FileCheckOutcome, CheckError> {
        let invalid = size.saturating_sub(valid_up_to);
        if let (0, Some(at_s)) = (invalid, self.timestamp()) {
            writeln!(self.out, "Truncate nothing in AOF {name} to timestamp {at_s}")?;
            return Ok(FileCheckOutcome::Valid);
        }
        writeln!(
            self.out,
            "AOF analyzed: filename={name}, size={size}, ok_up_to={valid_up_to}, ok_up_to_line={}, \
             diff={invalid}",
            self.line
        )?;
        if invalid == 0 {
            return Ok(FileCheckOutcome::Valid);
        }
        if self.mode != AofCheckAction::Fix {
            writeln!(self.out, "AOF {name} is not valid. --fix truncates it at the first error.")?;
            return Err(CheckError::Failed);
        }
        if !is_last {
            writeln!(self.out, "Failed to truncate AOF {name} because it is not the last file")?;
            return Err(CheckError::Failed);
        }
        self.confirm(&format!(
            "This will shrink the AOF {name} from {size} bytes, with {invalid} bytes, to {valid_up_to} bytes"
        ))?;
        if truncate(file, valid_up_to).is_err() {
            writeln!(self.out, "Failed to truncate AOF {name}")?;
            return Err(CheckError::Failed);
        }
        Ok(FileCheckOutcome::Truncated)
    }

    /// Asks the user for confirmation. Returns an error if the user declines.
    fn confirm(&mut self, what: &str) -> Result<(), CheckError> {
        write!(self.out, "{what}\nContinue? [y/N]: ")?;
        self.out.flush()?;
        let mut answer = String::new();
        self.input.read_line(&mut answer)?;
        if answer.starts_with(['y', 'Y']) {
            return Ok(());
        }
        writeln!(self.out, "Aborting...")?;
        Err(CheckError::Failed)
    }
}

fn truncate(file: &File, size: u64) -> io::Result<()> {
    file.set_len(size)?;
    file.sync_all()
}

/// Formats an error like C's `strerror`, without the `(os error N)` suffix that Rust adds.
fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Returns whether [`check_aof`] would treat the file as a manifest.
pub fn is_manifest_file(path: &Path) -> io::Result<bool> {
    is_manifest(&mut BufReader::new(File::open(path)?))
}

/// Whether the file is a manifest: its first line that is not a comment begins with `file`.
fn is_manifest(file: &mut dyn BufRead) -> io::Result<bool> {
    loop {
        let mut line = Vec::new();
        if file.take(1024).read_until(b'\n', &mut line)? == 0 {
            return Ok(false);
        }
        if line[0] != b'#' {
            return Ok(line.starts_with(b"file"));
        }
    }
}

fn is_rdb(file: &mut dyn BufRead) -> io::Result<bool> {
    let mut start = Vec::new();
    file.take(MIN_RDB_BYTES as u64).read_to_end(&mut start)?;
    Ok(start.len() == MIN_RDB_BYTES && has_magic(&start))
}

// ---- One file's commands ---------------------------------------------------------------------------------

/// Checks the commands of one file.
struct CommandScanner<R> {
    input: R,
    offset: u64,
    /// The file offset of the most recently read line or argument, for error messages.
    last_at: u64,
    line: u64,
}

enum ScanStopReason {
    End {
        valid_up_to: u64,
        error: Option<ScanError>,
    },
    /// The timestamp at `offset` is later than the requested one.
    Timestamp {
        offset: u64,
        text: String,
    },
    BadTimestamp,
}

enum ScanError {
    Format,
    Multi { at: u64, which: &'static str },
    At { at: u64, text: String },
}

/// Why a command could not be read. `None` means that the file ends exactly where a `$` length line should begin. A
/// file that ends anywhere else in a command produces a [`ScanError`].
type ReadFailure = Option<ScanError>;

impl<R: BufRead> CommandScanner<R> {
    fn run(&mut self, timestamp: Option<i64>) -> io::Result<ScanStopReason> {
        let mut valid_up_to = self.offset;
        let mut in_multi = false;
        loop {
            if !in_multi {
                valid_up_to = self.offset;
            }
            let error = match self.input.fill_buf()?.first() {
                None if in_multi => Some(self.open_transaction()),
                None => None,
                Some(b'#') => match self.annotation(timestamp)? {
                    Some(stop) => return Ok(stop),
                    None => continue,
                },
                Some(b'*') => match self.command(&mut in_multi)? {
                    Ok(()) => continue,
                    Err(None) if in_multi => Some(self.open_transaction()),
                    Err(error) => error,
                },
                Some(_) => Some(ScanError::Format),
            };
            return Ok(ScanStopReason::End { valid_up_to, error });
        }
    }

    fn open_transaction(&self) -> ScanError {
        ScanError::At { at: self.last_at, text: "Reached EOF before reading EXEC for MULTI".to_owned() }
    }

    fn annotation(&mut self, timestamp: Option<i64>) -> io::Result<Option<ScanStopReason>> {
        let offset = self.offset;
        let line = self.read_line(MAX_ANNOTATION)?;
        let (Some(limit_s), Some(text)) = (timestamp, line.strip_prefix(b"#TS:")) else { return Ok(None) };
        let digits = text.split(|&byte| byte == b'\r').next().unwrap_or_default();
        let at_s = match std::str::from_utf8(digits) {
            Ok("") => Some(0),
            Ok(digits) => digits.parse::<i64>().ok(),
            Err(_) => None,
        };
        Ok(match at_s.filter(|_| digits.len() < text.len()) {
            None => Some(ScanStopReason::BadTimestamp),
            Some(at_s) if at_s <= limit_s => None,
            Some(_) => Some(ScanStopReason::Timestamp { offset, text: limit_s.to_string() }),
        })
    }

    fn command(&mut self, in_multi: &mut bool) -> io::Result<Result<(), ReadFailure>> {
        let count = match self.number(b'*')? {
            Ok(count) => count,
            Err(failure) => return Ok(Err(failure)),
        };
        for index in 0..count {
            let (at, argument) = match self.argument()? {
                Ok(argument) => argument,
                Err(failure) => return Ok(Err(failure)),
            };
            if index > 0 {
                continue;
            }
            if argument.eq_ignore_ascii_case(b"multi") {
                if *in_multi {
                    return Ok(Err(Some(ScanError::Multi { at, which: "MULTI" })));
                }
                *in_multi = true;
            } else if argument.eq_ignore_ascii_case(b"exec") {
                if !*in_multi {
                    return Ok(Err(Some(ScanError::Multi { at, which: "EXEC" })));
                }
                *in_multi = false;
            }
        }
        Ok(Ok(()))
    }

    /// Reads an argument. Returns its offset and its first bytes, which are enough to recognize MULTI and EXEC.
    fn argument(&mut self) -> io::Result<Result<(u64, Vec<u8>), ReadFailure>> {
        const KEPT: u64 = 16;
        let length_at = self.offset;
        let len = match self.number(b'$')? {
            Ok(len) => len,
            Err(failure) => return Ok(Err(failure)),
        };
        let at = self.offset;
        self.last_at = at;
        let Some(with_end) = (0..=i64::MAX - 2).contains(&len).then(|| len as u64 + 2) else {
            let text = format!("The string length {len} is out of range");
            return Ok(Err(Some(ScanError::At { at: length_at, text })));
        };
        let mut start = Vec::new();
        let mut read = (&mut self.input).take(KEPT.min(len as u64)).read_to_end(&mut start)? as u64;
        read += io::copy(&mut (&mut self.input).take(len as u64 - read), &mut io::sink())?;
        let mut line_end = Vec::new();
        read += (&mut self.input).take(with_end - read.min(len as u64)).take(2).read_to_end(&mut line_end)?
            as u64;
        self.offset += read;
        if read < with_end {
            let text = format!("Expected to read {with_end} bytes, got {read} bytes");
            return Ok(Err(Some(ScanError::At { at, text })));
        }
        Ok(self.line_end(at, &line_end).map(|()| (at, start)))
    }

    fn number(&mut self, prefix: u8) -> io::Result<Result<i64, ReadFailure>> {
        let at = self.offset;
        let line = self.read_line(MAX_NUMBER_LINE)?;
        let Some((&first, rest)) = line.split_first() else { return Ok(Err(None)) };
        if first != prefix {
            let (expected, got) = (char::from(prefix), char::from(first));
            let text = format!("Expected prefix '{expected}', got: '{got}'");
            return Ok(Err(Some(ScanError::At { at, text })));
        }
        let sign = usize::from(matches!(rest.first(), Some(b'-' | b'+')));
        let digits = rest[sign..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (number, end) = rest.split_at(if digits == 0 { 0 } else { sign + digits });
        let number = std::str::from_utf8(number).unwrap_or_default();
        let value = if number.is_empty() { 0 } else { number.parse().unwrap_or(i64::MAX) };
        Ok(self.line_end(at, end).map(|()| value))
    }

    fn line_end(&mut self, at: u64, end: &[u8]) -> Result<(), ReadFailure> {
        if end.starts_with(b"\r\n") {
            self.line += 1;
            return Ok(());
        }
        let byte = |index: usize| end.get(index).copied().unwrap_or(0) as i8;
        let text = format!("Expected \\r\\n, got: {:02x}{:02x}", i32::from(byte(0)), i32::from(byte(1)));
        Err(Some(ScanError::At { at, text }))
    }

    fn read_line(&mut self, most_bytes: u64) -> io::Result<Vec<u8>> {
        self.last_at = self.offset;
        let mut line = Vec::new();
        let read = (&mut self.input).take(most_bytes).read_until(b'\n', &mut line)?;
        self.offset += read as u64;
        Ok(line)
    }
}
