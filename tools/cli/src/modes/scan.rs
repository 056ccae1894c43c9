//! `--scan`, and the keyspace scan shared by `--bigkeys`, `--memkeys`, `--hotkeys` and `--keystats`.

use crate::error::{Error, Result};
use crate::interrupt::StopFlag;
use crate::options::CliOptions;
use crate::output::{Console, OutputFormat, escape};
use client::Connection;
use protocol::Value;
use std::time::Duration;

pub(crate) fn run(connection: &mut Connection, console: &mut Console, options: &CliOptions) -> Result {
    let mut scan = KeyScanner::new(options, 1)?;
    let is_watched = crate::output::is_terminal() || options.interval.is_some();
    let mut lines = Vec::new();
    while let Some(keys) = scan.next_page(connection)? {
        scan.request_ahead(connection);
        connection.flush()?;
        lines.clear();
        for key in keys {
            if options.style.format == OutputFormat::Standard {
                escape::quoted(&mut lines, &key);
            } else {
                lines.extend(key);
            }
            lines.push(b'\n');
        }
        console.print(&lines)?;
        if is_watched {
            console.flush()?;
        }
    }
    Ok(())
}

/// ```text
///  Due ──request──▶ Requested ──reply──▶ Due, or Complete at cursor 0
/// ```
#[derive(PartialEq)]
enum ScanState {
    Due,
    Requested,
    Complete,
}

pub(crate) struct KeyScanner {
    /// The next SCAN command, with the cursor at index 1.
    command: Vec<Vec<u8>>,
    step: ScanState,
    stop: StopFlag,
    pages: u64,
    interval: Option<Duration>,
    pages_per_pause: u64,
}

impl KeyScanner {
    /// Creates a scan, and installs a Ctrl-C handler that stops it.
    pub(crate) fn new(options: &CliOptions, pages_per_pause: u64) -> Result<KeyScanner> {
        let mut command: Vec<Vec<u8>> = vec!["SCAN".into(), options.scan.cursor.to_string().into()];
        if let Some(pattern) = &options.scan.pattern {
            command.extend(["MATCH".into(), pattern.clone()]);
        }
        command.extend(["COUNT".into(), options.scan.count.to_string().into()]);
        let stop = StopFlag::install()?;
        Ok(KeyScanner {
            command,
            step: ScanState::Due,
            stop,
            pages: 0,
            interval: options.interval,
            pages_per_pause,
        })
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_made()
    }

    /// Returns the cursor from which to resume, or `None` if the scan is complete.
    pub(crate) fn cursor(&self) -> Option<String> {
        (self.step != ScanState::Complete).then(|| String::from_utf8_lossy(&self.command[1]).into_owned())
    }

    /// Pipelines the next SCAN behind the commands already queued, to save a round trip.
    ///
    /// Requires: no further commands are queued until [`KeyScanner::next_page`] is called.
    pub(crate) fn request_ahead(&mut self, connection: &mut Connection) {
        if self.step == ScanState::Due && self.interval.is_none() {
            connection.queue(&self.command);
            self.step = ScanState::Requested;
        }
    }

    pub(crate) fn next_page(&mut self, connection: &mut Connection) -> Result<Option<Vec<Vec<u8>>>> {
        if self.step == ScanState::Complete || self.is_stopped() {
            return Ok(None);
        }
        if self.step == ScanState::Due {
            if let Some(interval) =
                self.interval.filter(|_| self.pages > 0 && self.pages.is_multiple_of(self.pages_per_pause))
            {
                std::thread::sleep(interval);
            }
            connection.queue(&self.command);
        }
        connection.flush()?;
        let reply = connection.reply()?;
        if let Some(reply) = reply.error() {
            return Err(Error::Refused { context: "SCAN error", reply });
        }
        let Ok([Value::Bulk(cursor), Value::Array(keys)]) = <[Value; 2]>::try_from(reply.into_items()) else {
            return Err(Error::Unexpected("SCAN"));
        };
        self.step = if cursor == b"0" { ScanState::Complete } else { ScanState::Due };
        self.command[1] = cursor;
        self.pages += 1;
        let name = |key| if let Value::Bulk(name) = key { Ok(name) } else { Err(Error::Unexpected("SCAN")) };
        keys.into_iter().map(name).collect::<Result<_>>().map(Some)
    }
}

/// A keyspace scan that prints its progress and a final summary.
pub(crate) struct ScanWithProgress {
    pub scan: KeyScanner,
    total_keys: u64,
    pub sampled_keys: u64,
    /// The progress at the start of the current page.
    percent: f64,
}

impl ScanWithProgress {
    /// Starts the scan and prints an introduction. `subject` describes the keys to find, such as "biggest" or "hot".
    pub(crate) fn start(
        connection: &mut Connection,
        console: &mut Console,
        options: &CliOptions,
        subject: &str,
    ) -> Result<ScanWithProgress> {
        let scan = KeyScanner::new(options, 100)?;
        let total_keys = prepare_reads(connection)?;
        console.println(format!(
            "\n# Scanning all keys for the {subject} ones. On a busy server,\n\
             # pass -i SECONDS to pause regularly.\n"
        ))?;
        Ok(ScanWithProgress { scan, total_keys, sampled_keys: 0, percent: 0.0 })
    }

    pub(crate) fn next_page(
        &mut self,
        connection: &mut Connection,
        console: &mut Console,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        console.flush()?;
        self.percent = 100.0 * ratio(self.sampled_keys, self.total_keys);
        self.scan.next_page(connection)
    }

    pub(crate) fn report(&self, console: &mut Console, text: &str) -> Result {
        console.println(format!("[{:05.2}%] {text}", self.percent))
    }

    pub(crate) fn count_key(&mut self, console: &mut Console) -> Result {
        self.sampled_keys += 1;
        if self.sampled_keys.is_multiple_of(1_000_000) {
            self.report(console, &format!("Sampled {} keys so far", self.sampled_keys))?;
        }
        Ok(())
    }

    /// Prints the first lines of the summary.
    pub(crate) fn finish(&self, console: &mut Console) -> Result {
        console.println("\n-------- summary -------\n")?;
        let text = format!("Sampled {} keys in the keyspace!", self.sampled_keys);
        if self.scan.is_stopped() { self.report(console, &text) } else { console.println(text) }
    }
}

/// Enables reads on a cluster replica, and returns the number of keys in the selected database.
pub(crate) fn prepare_reads(connection: &mut Connection) -> Result<u64> {
    let size = connection.call(&["DBSIZE"])?;
    if let Some(reply) = size.error() {
        return Err(Error::Refused { context: "Couldn't determine DBSIZE", reply });
    }
    // Cluster replicas redirect reads without READONLY. Ignore an error reply, because other servers may reject the
    // command.
    connection.call(&["READONLY"])?;
    Ok(size.integer().ok_or(Error::Unexpected("DBSIZE"))?.unsigned_abs())
}

/// Returns `part / whole`, or 0 if `whole` is 0.
pub(crate) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}
