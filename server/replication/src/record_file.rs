//! Stores the [restart record](RestartRecord), which describes the dataset for the next startup, in
//! `replication-PORT.state`. The name contains the port, because servers can share a directory.

use config::{Settings, strerror};
use os::{clock, log};
use persistence::storage::replace_data_file;
use recovery::RestartRecord;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const MAX_BYTES: u64 = 8192;
/// The retry delay after a failed save.
const SAVE_AGAIN_MS: i64 = 10_000;

#[derive(Default)]
pub(crate) struct RecordFile {
    /// The path and content of the saved file.
    saved: Option<(PathBuf, RestartRecord)>,
    /// Old files to delete after the next save.
    obsolete: Vec<PathBuf>,
    /// When the last save failed. Cleared by a successful save.
    failed_ms: Option<i64>,
}

impl RecordFile {
    /// Reads the previous process's record, or returns an empty one.
    pub(crate) fn open(settings: &Settings) -> (RecordFile, RestartRecord) {
        let old = ["replication.state".to_owned(), format!("watched-by-sentinels-{}", settings.own_port())];
        let [state, rules] = old.map(|name| settings.dir.join(name));
        let own = path(settings);
        // Files from older releases (data format 3) take precedence. Saving a record removes them, so if they exist,
        // they were written after the record.
        match (read(&state), read(&rules), read(&own).map(|text| RestartRecord::parse(&text))) {
            (None, None, Some(Some(record))) => {
                (RecordFile { saved: Some((own, record.clone())), ..RecordFile::default() }, record)
            }
            (state_text, rules_text, found) => {
                if found == Some(None) {
                    log::warning(&format!("{} is damaged, and is ignored", own.display()));
                }
                let obsolete = [state, rules, own].into_iter().filter(|path| path.exists()).collect();
                let record = RestartRecord::of_format_3(
                    &state_text.unwrap_or_default(),
                    &rules_text.unwrap_or_default(),
                );
                (RecordFile { obsolete, ..RecordFile::default() }, record)
            }
        }
    }

    pub(crate) fn saved(&self) -> Option<&RestartRecord> {
        self.saved.as_ref().map(|(_, record)| record)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed_ms.is_some()
    }

    /// Saves `record`, or removes the file if it is `None`. After an error, calls are ignored until the retry delay has
    /// passed.
    pub(crate) fn store(&mut self, settings: &Settings, record: Option<RestartRecord>) {
        let wanted = record.map(|record| (path(settings), record));
        let now_ms = clock::steady_ms();
        if self.failed_ms.is_some_and(|at_ms| now_ms - at_ms < SAVE_AGAIN_MS) {
            return;
        }
        if let Some((path, record)) = wanted.as_ref().filter(|_| wanted != self.saved) {
            if let Err(error) = self.write(path, record) {
                if self.failed_ms.replace(now_ms).is_none() {
                    log::warning(&format!("Can't save {}: {}", path.display(), strerror(&error)));
                }
                return;
            }
            self.failed_ms = None;
        }
        self.obsolete.extend(std::mem::replace(&mut self.saved, wanted).map(|(path, _)| path));
        for path in
            self.obsolete.drain(..).filter(|path| self.saved.as_ref().is_none_or(|(own, _)| own != path))
        {
            // Ignore errors: if a stale file remains, the next startup detects that it does not match the data.
            let _ = fs::remove_file(path);
        }
    }

    /// Writes the file. If only the frequently changing fields differ, overwrites it in place without an fsync.
    fn write(&self, path: &Path, record: &RestartRecord) -> io::Result<()> {
        let text = record.to_string();
        let fits = |(own, old): &(PathBuf, RestartRecord)| {
            own == path && old.is_like(record) && old.to_string().len() == text.len()
        };
        if self.saved.as_ref().is_some_and(fits)
            && let Ok(mut file) = OpenOptions::new().write(true).open(path)
        {
            return file.write_all(text.as_bytes());
        }
        replace_data_file(path, text.as_bytes())
    }
}

/// Returns when the record was last saved.
pub(crate) fn written_at(settings: &Settings) -> Option<SystemTime> {
    fs::metadata(path(settings)).ok()?.modified().ok()
}

fn path(settings: &Settings) -> PathBuf {
    settings.dir.join(format!("replication-{}.state", settings.own_port()))
}

fn read(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
