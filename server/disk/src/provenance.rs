//! Determines the origin of the RDB file at startup. The evidence is the journal's file record, and the [`KnownDump`] that the
//! previous process has left in its restart record.

use crate::current::choice::FoundAof;
use crate::dump_file::saved_at;
use crate::{Disk, FileId, digest_of, has_data};
use recovery::{DumpAtStop, KnownDump, Provenance};
use std::time::SystemTime;

impl Disk {
    /// Takes over what the previous process knew about the RDB file.
    pub fn inherit_dump(&self, known: KnownDump) {
        *self.known_dump.lock() = known;
    }

    /// Records that a full sync has just installed the RDB file.
    pub fn note_received_dump(&self) {
        let id = self.dump_id().filter(|_| !self.config.settings_shared().persists());
        self.known_dump.lock().sync_stamp = id.map(|id| id.stamp());
    }

    /// Returns what the next process needs after a crash.
    pub fn known_dump(&self) -> KnownDump {
        KnownDump { at_stop: DumpAtStop::Unrecorded, sync_stamp: self.known_dump.lock().sync_stamp.clone() }
    }

    /// Identifies the RDB file that a shutdown leaves.
    pub fn dump_at_stop(&self) -> DumpAtStop {
        digest_of(&self.config.settings_shared().dbfilename).map_or(DumpAtStop::Missing, DumpAtStop::Digest)
    }
}

/// Identifies the RDB file at `path`. `known` was saved at `recorded_at`, and `journal` is this server's.
pub(crate) fn identify(
    path: &str,
    known: &KnownDump,
    recorded_at: Option<SystemTime>,
    journal: Option<FoundAof>,
) -> Provenance {
    let Some(id) = FileId::of(path) else { return Provenance::Unknown };
    let has_changed_since_stop = match &known.at_stop {
        DumpAtStop::Unrecorded => false,
        DumpAtStop::Missing => true,
        DumpAtStop::Digest(digest) => digest != id.digest(),
    };
    // Redis or Valkey may have run in this directory since.
    let is_saved_here = || saved_at(path) > recorded_at;
    if has_changed_since_stop && !is_saved_here() && has_data(path) {
        Provenance::Foreign { is_copy: true }
    } else if journal.is_some_and(|journal| journal.current.is_some()) {
        Provenance::Own
    } else if has_changed_since_stop || journal.is_some() && has_data(path) {
        Provenance::Foreign { is_copy: false }
    } else if known.sync_stamp == Some(id.stamp()) {
        Provenance::LeftByFullSync
    } else {
        Provenance::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::current::record::Current;
    use std::fs;
    use std::time::{Duration, UNIX_EPOCH};

    const FOREIGN: Provenance = Provenance::Foreign { is_copy: false };
    const COPY: Provenance = Provenance::Foreign { is_copy: true };

    /// An RDB file that is removed when this is dropped.
    struct Dump(String);

    impl Dump {
        fn new(name: &str, saved_at: SystemTime, has_key: bool) -> Dump {
            let path = std::env::temp_dir().join(format!("balas-provenance-{name}-{}", std::process::id()));
            let ctime = saved_at.duration_since(UNIX_EPOCH).expect("a time").as_secs();
            let key: &[u8] = if has_key { b"\xfe\0\0\x01k\x01v" } else { b"" };
            let parts = [
                b"REDIS0011\xfa\x05ctime\x0a",
                &format!("{ctime:010}").into_bytes()[..],
                key,
                b"\xff",
                &[0; 8],
            ];
            fs::write(&path, parts.concat()).expect("a file");
            Dump(path.display().to_string())
        }

        fn id(&self) -> FileId {
            FileId::of(&self.0).expect("a file")
        }
    }

    impl Drop for Dump {
        fn drop(&mut self) {
            let _ = fs::remove_file(&self.0);
        }
    }

    fn after_stop(at_stop: DumpAtStop) -> KnownDump {
        KnownDump { at_stop, sync_stamp: None }
    }

    #[test]
    fn a_file_that_differs_from_the_one_at_the_shutdown_is_a_copy_if_it_has_data() {
        let [full, empty] =
            [("full", true), ("empty", false)].map(|(name, has_key)| Dump::new(name, UNIX_EPOCH, has_key));
        let digest = |dump: &Dump| DumpAtStop::Digest(dump.id().digest().to_owned());
        for (path, at_stop, expected) in [
            (&full.0, DumpAtStop::Unrecorded, Provenance::Unknown),
            (&full.0, digest(&full), Provenance::Unknown),
            (&full.0, digest(&empty), COPY),
            (&full.0, DumpAtStop::Missing, COPY),
            (&empty.0, digest(&full), FOREIGN),
            (&format!("{}-missing", full.0), digest(&full), Provenance::Unknown),
        ] {
            let known = after_stop(at_stop);
            assert_eq!(identify(path, &known, Some(UNIX_EPOCH), None), expected, "{path} after {known:?}");
        }
    }

    #[test]
    fn a_file_that_a_server_has_saved_since_the_shutdown_is_no_copy() {
        let first = Dump::new("saved", UNIX_EPOCH, true);
        // Some file systems do not record when a file was created.
        let created = fs::metadata(&first.0).expect("a file").created();
        let is_copy = created.is_err();
        let soon = created.unwrap_or(UNIX_EPOCH) + Duration::from_secs(1);
        let (dump, known) = (Dump::new("saved", soon, true), after_stop(DumpAtStop::Missing));
        assert_eq!(identify(&dump.0, &known, Some(UNIX_EPOCH), None), Provenance::Foreign { is_copy });
        assert_eq!(identify(&dump.0, &known, Some(soon + Duration::from_secs(60)), None), COPY);
    }

    #[test]
    fn a_journal_knows_its_own_dump() {
        let dump = Dump::new("journal", UNIX_EPOCH, true);
        let beside = |current| {
            identify(&dump.0, &KnownDump::default(), None, Some(FoundAof { current, ..FoundAof::default() }))
        };
        assert_eq!([Some(Current::OpenAof), None].map(beside), [Provenance::Own, FOREIGN]);
    }

    #[test]
    fn the_file_of_a_full_sync_is_recognized_until_it_is_touched() {
        let dump = Dump::new("sync", UNIX_EPOCH, true);
        let known = KnownDump { sync_stamp: Some(dump.id().stamp()), ..KnownDump::default() };
        assert_eq!(identify(&dump.0, &known, None, None), Provenance::LeftByFullSync);
        fs::File::open(&dump.0).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("a time");
        assert_eq!(identify(&dump.0, &known, None, None), Provenance::Unknown);
    }
}
