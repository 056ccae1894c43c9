//! The manifest of a backup: which files belong to it, with their slots and checksums.
//!
//! **Invariant:** every release reads all earlier formats. Adding a field that readers may ignore keeps the format
//! version; any other change increments it.

use crate::storage::StorageLocation;
use chrono::{DateTime, Utc};
use client::topology::SlotRange;
use common::Error;
use protocol::SLOT_COUNT;
use protocol::slot_set::SlotSet;
use serde::{Deserialize, Serialize};
use std::io;

pub(crate) const NAME: &str = "manifest.json";
pub(crate) const AOF_ADVICE: &str = "To restore everything, start a server with 'appendonly yes' in a copy of the data \
    directory, save it with 'balas backup', and restore that backup";
pub(crate) const FORMAT: u64 = 1;
/// The size limit for a manifest. It is enough even for one file per slot.
pub(crate) const BYTES_MAX: u64 = 16 << 20;
/// The message text for a backup whose files have [`ManifestFile::scanned`] set.
pub(crate) const SCANNED: &str = "was read with SCAN and DUMP, so it is not point-in-time";

#[derive(Serialize, Deserialize, Debug, Default)]
pub struct Manifest {
    pub format: u64,
    /// When the backup started, according to the tool's clock.
    pub created_unix_ms: i64,
    /// The source address, as specified by the user.
    pub source: String,
    /// The hostname of the tool's machine, if `source` is a loopback address. Absent in older manifests.
    pub machine: Option<String>,
    /// The value of `--master`.
    pub master: Option<String>,
    /// The value of `--series`.
    pub series: Option<String>,
    /// Whether the backup is point-in-time: if it has a write, it also has all writes acknowledged before that write
    /// began.
    pub one_moment: bool,
    /// Whether the source was a cluster. Absent in older manifests.
    pub cluster: Option<bool>,
    /// Whether the source may have function libraries (or, below, search indexes) that the backup omits.
    #[serde(default)]
    pub lacks_functions: bool,
    #[serde(default)]
    pub lacks_indexes: bool,
    /// The number of slots in all files.
    pub slot_count: usize,
    pub files: Vec<ManifestFile>,
}

#[derive(Serialize, Deserialize, Clone, Debug, Default)]
pub struct ManifestFile {
    pub name: String,
    pub bytes: u64,
    pub sha256: String,
    /// The file's slots, as inclusive `[first, last]` ranges. Any keys in other slots are left over from a migration,
    /// and are not part of the backup.
    pub slots: Vec<[u16; 2]>,
    /// The number of keys in these slots. `None` if the tool could not parse the file's RDB format.
    pub keys: Option<u64>,
    /// The number of keys in other slots. Absent in manifests from older releases, which did not verify which node sent
    /// the file.
    pub other_keys: Option<u64>,
    /// Whether a restore into the source was still unfinished, in which case the backup may be missing keys.
    #[serde(default)]
    pub during_restore: bool,
    /// Whether the keys were read individually with SCAN and DUMP, rather than from a snapshot.
    #[serde(default)]
    pub scanned: bool,
    /// The address of the node that sent the file.
    pub node: String,
    pub replication_id: String,
    pub replication_offset: u64,
}

impl ManifestFile {
    pub fn ranges(&self) -> impl Iterator<Item = SlotRange> {
        self.slots.iter().map(|&[first, last]| SlotRange { first, last })
    }
}

/// Computes [`Manifest::machine`] for a source address.
pub(crate) fn machine_of(client::Address { host, .. }: &client::Address) -> Option<String> {
    let is_local = host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let system = nix::sys::utsname::uname().ok().filter(|_| is_local)?;
    Some(system.nodename().to_str()?.trim().to_owned())
}

impl Manifest {
    pub fn slots(&self) -> SlotSet {
        SlotSet::of(self.files.iter().flat_map(ManifestFile::ranges))
    }

    pub fn is_during_restore(&self) -> bool {
        self.files.iter().any(|file| file.during_restore)
    }

    pub fn is_scanned(&self) -> bool {
        self.files.iter().any(|file| file.scanned)
    }

    /// Describes the limitations of a `--scan` backup, as text to append to its name.
    pub fn scan_remark(&self) -> Option<String> {
        let lacking = match (self.lacks_functions, self.lacks_indexes) {
            (true, true) => ". It does not include the source's functions and search indexes",
            (true, false) => ". It does not include the source's functions",
            (false, true) => ". It does not include the source's search indexes",
            (false, false) => "",
        };
        self.is_scanned().then(|| format!("{SCANNED}{lacking}"))
    }

    /// Whether this is a backup of a whole cluster with some slots missing.
    pub fn lacks_slots(&self) -> bool {
        self.files.len() > 1 && self.slot_count < SLOT_COUNT
    }

    /// If `file` duplicates another file's shard, returns that other file.
    ///
    /// When connected through a load balancer, older releases could reach the wrong node and save one shard twice. Both
    /// files then have the same replication ID. The duplicate is listed with another shard's slots, so it is the file
    /// with fewer keys in its listed slots.
    pub fn original_of(&self, file: &ManifestFile) -> Option<&ManifestFile> {
        let is_of_same_shard = |other: &ManifestFile| {
            !file.replication_id.is_empty() && other.replication_id == file.replication_id
        };
        self.files
            .iter()
            .find(|other| other.name != file.name && is_of_same_shard(other) && other.keys >= file.keys)
    }

    pub fn lacks_shard(&self) -> bool {
        self.files.iter().any(|file| self.original_of(file).is_some())
    }

    pub fn read(directory: &StorageLocation) -> Result<Manifest, Error> {
        let file = directory.join(NAME);
        let text = text_in(directory).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound if directory.list().is_ok_and(|listing| listing.has_aof()) => {
                Error::Usage(format!("{} has an AOF, and is not a backup. {AOF_ADVICE}", directory.path.display()))
            }
            io::ErrorKind::NotFound if directory.list().is_ok() => Error::Usage(format!(
                "{} has no {NAME}, so it is not a complete backup. If it holds several backups, specify one or \
                 pass --latest. To restore plain RDB files, list each of them",
                directory.path.display()
            )),
            _ => file.error("read", error),
        })?;
        Manifest::parse(&text).map_err(|error| file.error("use", error))
    }

    pub fn created(&self) -> String {
        utc(self.created_unix_ms).format("%F %T UTC").to_string()
    }

    pub fn keys(&self) -> Option<u64> {
        self.files.iter().try_fold(0, |sum, file| file.keys?.checked_add(sum))
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| file.bytes.saturating_add(sum))
    }

    pub fn is_of_cluster(&self) -> bool {
        self.cluster.unwrap_or(self.files.len() > 1 || self.slot_count < SLOT_COUNT)
    }

    /// Whether the listed slots are reliable. If the source was a Sentinel that monitored one master of a cluster,
    /// older releases saved only that shard but listed all slots. Such a manifest cannot be told apart from that of an
    /// ordinary Sentinel group, so neither counts as reliable.
    pub fn has_certain_slots(&self) -> bool {
        self.cluster.is_some()
            || self.is_of_cluster()
            || self.files.iter().all(|file| file.node == self.source)
    }

    pub fn parse(text: &[u8]) -> io::Result<Manifest> {
        #[derive(Deserialize)]
        struct Version {
            format: u64,
        }
        let Version { format } = serde_json::from_slice(text)?;
        if format != FORMAT {
            return Err(io::Error::other(format!(
                "it uses format {format}, which requires a newer release of Balas"
            )));
        }
        let manifest: Manifest = serde_json::from_slice(text)?;
        manifest.fault().map_or(Ok(manifest), |fault| Err(io::Error::other(fault)))
    }

    fn fault(&self) -> Option<&'static str> {
        if self.files.iter().any(|file| file.name.contains(['/', '\0'])) {
            return Some("it refers to a file in another directory");
        }
        let mut ranges: Vec<SlotRange> = self.files.iter().flat_map(ManifestFile::ranges).collect();
        ranges.sort();
        if ranges.iter().any(|range| range.first > range.last || usize::from(range.last) >= SLOT_COUNT)
            || ranges.windows(2).any(|pair| pair[0].last >= pair[1].first)
        {
            return Some("its slots are invalid or appear in two files");
        }
        let count: usize = ranges.iter().map(|range| range.len()).sum();
        (count != self.slot_count || self.files.is_empty())
            .then_some("its files do not cover all of its slots")
    }
}

pub(crate) fn text_in(directory: &StorageLocation) -> io::Result<Vec<u8>> {
    directory.join(NAME).read(BYTES_MAX)
}

/// Whether `name` looks like the name of a shard's RDB file in a backup.
pub(crate) fn is_of_shard(name: &str) -> bool {
    name.starts_with("shard-") && name.ends_with(".rdb")
}

pub(crate) fn utc(unix_ms: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(unix_ms).unwrap_or_default()
}

pub(crate) use base16ct::lower::encode_string as hex;

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups with this text exist, so it must never change.
    const FORMAT_1: &str = r#"{
      "format": 1, "created_unix_ms": 1798364400000, "source": "10.0.0.1:7000", "one_moment": true, "slot_count": 16384,
      "files": [
        { "name": "shard-1.rdb", "bytes": 180, "sha256": "ab", "slots": [[0, 99], [200, 16383]], "keys": 1,
          "node": "10.0.0.2:7000", "replication_id": "cd", "replication_offset": 14 },
        { "name": "shard-2.rdb", "bytes": 88, "sha256": "ef", "slots": [[100, 199]], "keys": null,
          "node": "10.0.0.3:7000", "replication_id": "01", "replication_offset": 0 }
      ]
    }"#;

    #[test]
    fn format_1_is_read_also_with_later_fields() {
        for text in [FORMAT_1.to_owned(), FORMAT_1.replace(r#""source""#, r#""later": [], "source""#)] {
            let Manifest { files, one_moment, .. } = Manifest::parse(text.as_bytes()).unwrap();
            assert_eq!((one_moment, files[0].keys, files[1].keys), (true, Some(1), None));
            assert_eq!(
                files[0].ranges().map(|range| range.to_string()).collect::<Vec<_>>(),
                ["0-99", "200-16383"]
            );
        }
    }

    #[test]
    fn a_damaged_or_newer_manifest_is_refused() {
        for (from, to, error) in [
            (r#""format": 1"#, r#""format": 2"#, "requires a newer release"),
            ("shard-2", "../shard-2", "another directory"),
            ("[100, 199]", "[99, 198]", "in two files"),
            ("[100, 199]", "[199, 100]", "invalid"),
            ("16383]", "16384]", "invalid"),
            ("[100, 199]", "[100, 198]", "all of its slots"),
            (r#""sha256": "ab","#, "", "missing field `sha256`"),
        ] {
            let text = Manifest::parse(FORMAT_1.replace(from, to).as_bytes()).unwrap_err().to_string();
            assert!(text.contains(error), "{to}: {text}");
        }
    }
}
