//! The *restart record*: metadata about the dataset that a node saves to disk. At the next startup, the node uses it to
//! tell whether the loaded files are complete and current.
//!
//! Its main part is the *lineage*: the sequence of *terms* (replication IDs with end offsets) that the dataset has gone
//! through. Only cluster nodes, servers monitored by Sentinel and masters with replicas keep a record. `docs/internals/formats.md` describes
//! the format.

use crate::address::Address;
use crate::lineage::{FileOrigin, Lineage, LineageTerm};
use crate::peers::Peers;
use crate::rules::RestartRules;
use std::fmt;
use std::ops::Range;

const FIRST_LINE: &str = "balas-record 1";
const LAST_LINE: &str = "end";

/// The data files loaded at startup. `point` is a lower bound on their replication position.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum StartupFiles {
    #[default]
    Missing,
    Dump {
        point: Option<LineageTerm>,
    },
    /// If the AOF ends exactly at `point`, `quiet` is the range of offsets after its last write command.
    Aof {
        point: Option<LineageTerm>,
        quiet: Option<Range<u64>>,
        /// The AOF was edited, or is shorter than the length that the previous process synced.
        is_damaged: bool,
    },
}

impl StartupFiles {
    /// Returns the position at which the files end, if it is known exactly.
    pub fn exact_point(&self) -> Option<&LineageTerm> {
        match self {
            StartupFiles::Dump { point } | StartupFiles::Aof { point, quiet: Some(_), .. } => point.as_ref(),
            _ => None,
        }
    }
}

/// Which writes of the previous process the loaded files may lack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum MissingWrites {
    /// The process has stopped cleanly.
    #[default]
    None,
    /// The files are the AOF of a process that has not, so a power failure may have removed what was not synced.
    Latest,
    /// The files are older than that, or are missing.
    Any,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct RestartRecord {
    /// The dataset's lineage. The newest term's end is stored as 0, because only the data files have the real offset.
    pub lineage: Lineage,
    /// The oldest term whose last writes a replica may not have received yet.
    pub resumed: Option<String>,
    /// On a replica, the master that the dataset came from. On a master, its
    /// [predecessor](super::Recovery::predecessor): the master that it replaced.
    pub source: Option<String>,
    /// The offset at which this node was promoted. Meaningful only if there is a predecessor.
    pub promoted_at: u64,
    /// What this master may still lack after its own restart. Saving the dataset does not clear it, because the new files
    /// would lack the same writes.
    pub missing: MissingWrites,
    /// The files contain every write that this node acknowledged in its synchronous shard, even after a power failure.
    pub is_intact: bool,
    /// The replication ID and offset of the data files. `None` for an AOF that is still being written.
    pub files_at: Option<LineageTerm>,
    /// A master without voters is writing an AOF or a journal.
    pub has_aof: bool,
    /// The size and checksum of the RDB file at a clean shutdown. Used to recognize a file that contains no replication
    /// offset, or that was copied here after a handover.
    pub dump_digest: Option<String>,
    /// The RDB file found at startup does not match `dump_digest`, or is known to be a copy. This field is not saved.
    pub has_other_dump: bool,
    /// The RDB file is known to be the previous process's, however old it is. This is not saved.
    pub has_own_dump: bool,
    pub(crate) shutdown: ShutdownKind,
    pub rules: Option<RestartRules>,
    /// The last replication position at which a master's dataset was seen to be empty.
    pub empty_at: Option<LineageTerm>,
    /// The Unix time at which this node last served as a master. Cleared when it syncs from another master.
    pub served_ms: Option<i64>,
    /// This node is a master, or is a former master that has not accepted another master's data.
    pub was_master: bool,
    /// This node was a master when its shutdown began, and a replica when it exited.
    pub has_handed_over: bool,
    /// `peers` lists exactly the replicas that were connected at shutdown. So no unlisted server can have been
    /// promoted by a fast failover, which the Sentinels start as soon as they see the master exit.
    pub has_final_replicas: bool,
    /// Persistence is disabled on this node, its master and all its replicas.
    pub is_cache: bool,
    /// The size and modification time of the RDB file that a full sync left on a node without persistence.
    pub sync_file: Option<String>,
    /// This node has no persistence, and its dataset has not changed since the RDB file was saved.
    pub is_unchanged: bool,
    /// After a restart, the replicas are named in log messages while the server waits for them.
    pub peers: Peers,
    /// This node's `requirepass` is also valid on its master, so it can stand in for an unset `masterauth`.
    pub shares_password: bool,
}

/// How a process exited.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum ShutdownKind {
    /// The process is running, or has crashed.
    #[default]
    Open,
    /// The process shut down cleanly, and its files contain all writes.
    Saved,
    Unsaved,
}

/// What a process knows about the dataset that it has loaded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RestartAssessment {
    /// The lineage of the files.
    pub lineage: Lineage,
    /// The node may have lost writes by accident, so its new term is *provisional*: a replica that is ahead of the
    /// files may refuse to sync and take over.
    pub is_provisional: bool,
    pub missing: MissingWrites,
}

impl RestartRecord {
    /// Assesses the loaded files against this record.
    pub(crate) fn restart(&self, files: &StartupFiles, has_keys: bool) -> RestartAssessment {
        let point = self.point_of(files);
        let mut lineage = Lineage { has_keys, ..self.lineage.clone() };
        match (files, &point) {
            // The AOF's position comes from its last offset annotation, and more commands may follow that annotation.
            // Those commands could belong to later terms, so keep the later terms in the lineage.
            (StartupFiles::Aof { quiet: None, .. }, Some(point)) if lineage.find(&point.replid).is_some() => {
                let newest = lineage.terms.last_mut().filter(|term| term.replid == point.replid);
                if let Some(term) = newest {
                    term.end = point.end;
                }
            }
            (_, Some(point)) => lineage.cut_at(point),
            (StartupFiles::Aof { .. }, None) if has_keys => {}
            (_, None) => lineage.terms.clear(),
        }
        let is_aof = matches!(files, StartupFiles::Aof { .. });
        if let Some(empty_at) = self.empty_at.as_ref().filter(|_| !has_keys && !is_aof)
            && point.as_ref().is_none_or(|point| self.is_before(point, empty_at))
        {
            lineage.terms.clone_from(&self.lineage.terms);
            lineage.cut_at(empty_at);
        }
        let is_recorded = !self.lineage.terms.is_empty();
        lineage.origin = match () {
            () if !has_keys => FileOrigin::Own,
            () if !is_recorded => FileOrigin::Unknown,
            () if self.was_replaced(is_aof, point.as_ref()) => FileOrigin::Replaced,
            // After a shutdown without saving, the origin is unknown: a copy of the last save restored by an operator
            // would look exactly like this node's own file.
            () if self.shutdown == ShutdownKind::Unsaved && lineage.origin == FileOrigin::Own => {
                FileOrigin::Unknown
            }
            () => lineage.origin,
        };
        let is_damaged = matches!(files, StartupFiles::Aof { is_damaged: true, .. });
        let is_provisional = match lineage.origin {
            FileOrigin::Replaced | FileOrigin::Restored => false,
            // An operator has edited the AOF, so the new term is provisional only if the previous term was. An undamaged
            // AOF without an offset may have lost all its seals in a power failure.
            FileOrigin::Own if is_damaged && has_keys && point.is_none() => self.lineage.is_provisional(),
            FileOrigin::Own | FileOrigin::Unknown => true,
        };
        let is_saved = self.shutdown == ShutdownKind::Saved && point == self.files_at;
        // A power failure just after a promotion can lose writes that the previous master still has.
        let ends_before_promotion = self.source.is_some()
            && self.shutdown == ShutdownKind::Open
            && !self.is_intact
            && point.as_ref().is_some_and(|point| point.end < self.promoted_at);
        let missing = match () {
            () if ends_before_promotion => MissingWrites::Any,
            () if is_saved || has_keys && !is_recorded => MissingWrites::None,
            () if is_aof && (has_keys || point.is_some()) => MissingWrites::Latest,
            () => MissingWrites::Any,
        };
        RestartAssessment { lineage, is_provisional, missing: missing.max(self.missing) }
    }

    /// Whether these files, which have keys, have replaced those of a shard that has had data.
    pub fn is_replaced_by(&self, files: &StartupFiles) -> bool {
        !self.lineage.is_blank && self.restart(files, true).lineage.origin == FileOrigin::Replaced
    }

    /// Assesses files that have only keys of other shards. Those keys will be deleted, so the files count as empty, or
    /// as missing if this node did not write them. Treating them as a restore would empty the replicas.
    pub(crate) fn restart_with_foreign_keys(&self, files: &StartupFiles) -> RestartAssessment {
        let is_aof = matches!(files, StartupFiles::Aof { .. });
        let is_own = self.point_of(files).is_some_and(|point| {
            self.lineage.find(&point.replid).is_some() && !self.was_replaced(is_aof, Some(&point))
        });
        self.restart(if is_own { files } else { &StartupFiles::Missing }, false)
    }

    /// For a node without persistence: whether the loaded RDB file holds the previous process's final dataset, because
    /// a SAVE or BGSAVE ran just before the exit.
    pub(crate) fn is_last_dataset(&self, files: &StartupFiles) -> bool {
        let is_newer_than_record =
            self.shutdown == ShutdownKind::Open && self.point_of(files) != self.files_at;
        self.shutdown == ShutdownKind::Saved
            || self.source.is_some() && (self.is_unchanged || is_newer_than_record)
    }

    /// Whether the RDB file with this size and modification time is the one that a full sync left.
    pub(crate) fn is_sync_file(&self, dump_id: Option<&str>) -> bool {
        dump_id.is_some() && self.sync_file.as_deref() == dump_id
    }

    /// Returns the part of the record that applies to a cluster node with a new node ID, which has no history.
    pub fn for_new_node(self) -> RestartRecord {
        RestartRecord { sync_file: self.sync_file, ..RestartRecord::default() }
    }

    /// Whether the AOF was truncated or edited after a crash. After a clean shutdown, such a change is detected from
    /// the files' replication position instead.
    pub(crate) fn was_aof_changed(&self, files: &StartupFiles) -> bool {
        self.shutdown == ShutdownKind::Open && matches!(files, StartupFiles::Aof { is_damaged: true, .. })
    }

    /// Returns the files' replication position. An RDB file contains none if offsets were not being tracked.
    pub(crate) fn point_of(&self, files: &StartupFiles) -> Option<LineageTerm> {
        match files {
            StartupFiles::Missing => None,
            StartupFiles::Dump { point } => {
                point.clone().or(self.files_at.clone().filter(|point| point.end == 0 && !self.has_other_dump))
            }
            StartupFiles::Aof { point, .. } => point.clone(),
        }
    }

    /// Whether nonempty files at `point` differ from the ones that the previous process wrote.
    fn was_replaced(&self, is_aof: bool, point: Option<&LineageTerm>) -> bool {
        if (self.has_other_dump || self.has_own_dump) && !is_aof {
            return !self.has_own_dump;
        }
        if self.shutdown != ShutdownKind::Open {
            return point != self.files_at.as_ref();
        }
        // Also accept a file that is newer than the recorded position: the process may have crashed after a save, but
        // before updating this record.
        let is_own = |point: &LineageTerm| match &self.files_at {
            Some(known) if known == point => true,
            Some(known) if self.is_before(point, known) => false,
            _ => self.lineage.find(&point.replid).is_some(),
        };
        !is_aof && !point.is_some_and(is_own)
    }

    /// Whether `point` precedes `later`. A position outside the lineage precedes all positions in it.
    fn is_before(&self, point: &LineageTerm, later: &LineageTerm) -> bool {
        let place = |point: &LineageTerm| Some((self.lineage.find(&point.replid)?, point.end));
        place(point) < place(later)
    }

    /// Whether the records differ only in fields that need not survive a power failure.
    pub fn is_like(&self, other: &RestartRecord) -> bool {
        *self == RestartRecord { empty_at: self.empty_at.clone(), served_ms: self.served_ms, ..other.clone() }
    }

    /// Parses a record, or returns `None` if it is invalid or truncated. Unknown lines are ignored, so that later
    /// versions can add fields.
    pub fn parse(text: &str) -> Option<RestartRecord> {
        let body = text.strip_prefix(FIRST_LINE)?.trim_end().strip_suffix(LAST_LINE)?;
        let field = |name: &str| body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let addresses =
            |name| field(name).unwrap_or_default().split(',').filter_map(Address::parse).collect();
        Some(RestartRecord {
            lineage: Lineage::parse(field("lineage")?)?,
            resumed: field("resumed").map(str::to_owned),
            source: field("source").map(str::to_owned),
            promoted_at: field("promoted-at").and_then(|offset| offset.parse().ok()).unwrap_or(0),
            missing: match field("may-lack-data") {
                None => MissingWrites::None,
                Some("latest") => MissingWrites::Latest,
                Some(_) => MissingWrites::Any,
            },
            is_intact: field("intact").is_some(),
            files_at: field("files-at").and_then(LineageTerm::parse),
            has_aof: field("aof").is_some(),
            shutdown: match field("stopped") {
                None => ShutdownKind::Open,
                Some("saved") => ShutdownKind::Saved,
                Some(_) => ShutdownKind::Unsaved,
            },
            rules: field("sentinels").and_then(RestartRules::parse),
            empty_at: field("empty-at").and_then(LineageTerm::parse),
            served_ms: field("served").and_then(|ms| ms.parse::<u64>().ok()?.try_into().ok()),
            was_master: field("was-master").is_some(),
            has_handed_over: field("handed-over").is_some(),
            has_final_replicas: field("final-replicas").is_some(),
            is_cache: field("cache").is_some(),
            is_unchanged: field("unchanged").is_some(),
            dump_digest: field("dump-digest").map(str::to_owned),
            has_other_dump: false,
            has_own_dump: false,
            sync_file: field("sync-file").map(str::to_owned),
            peers: Peers {
                former: addresses("masters"),
                overruled: addresses("overruled"),
                replicas: addresses("replicas"),
            },
            shares_password: field("shared-password").is_some(),
        })
    }

    /// Builds a record from the two files that older releases wrote (data format 3): `replication.state` and
    /// `watched-by-sentinels-PORT`. Either text can be empty.
    pub fn of_format_3(state: &str, rules: &str) -> RestartRecord {
        let record = RestartRecord { rules: RestartRules::parse(rules), ..RestartRecord::default() };
        let words: Vec<&str> = state.strip_suffix('\n').unwrap_or_default().splitn(6, ' ').collect();
        let [role, _created, replid, replid2, second_offset, rest @ ..] = &words[..] else { return record };
        let previous = second_offset.parse::<u64>().ok().and_then(|offset| offset.checked_sub(1));
        let terms = previous
            .map(|end| LineageTerm::new(*replid2, end))
            .into_iter()
            .chain([LineageTerm::new(*replid, 0)]);
        RestartRecord {
            lineage: Lineage { terms: terms.collect(), ..Lineage::default() },
            source: rest.first().filter(|_| *role == "replica").map(|name| (*name).to_owned()),
            // Treat an RDB file without an offset as older than any replica's data.
            files_at: Some(LineageTerm::provisional("-", 0)),
            ..record
        }
    }
}

impl fmt::Display for RestartRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stopped = match self.shutdown {
            ShutdownKind::Open => None,
            ShutdownKind::Saved => Some("saved".to_owned()),
            ShutdownKind::Unsaved => Some("unsaved".to_owned()),
        };
        let missing = match self.missing {
            MissingWrites::None => None,
            MissingWrites::Latest => Some("latest".to_owned()),
            MissingWrites::Any => Some("1".to_owned()),
        };
        let flag = |is_set: bool| is_set.then(|| "1".to_owned());
        let fields = [
            ("lineage", Some(self.lineage.to_string())),
            ("resumed", self.resumed.clone()),
            ("source", self.source.as_ref().map(|name| name.escape_debug().to_string())),
            ("promoted-at", (self.promoted_at > 0).then(|| self.promoted_at.to_string())),
            ("may-lack-data", missing),
            ("intact", flag(self.is_intact)),
            ("files-at", self.files_at.as_ref().map(LineageTerm::to_string)),
            ("aof", flag(self.has_aof)),
            ("stopped", stopped),
            ("sentinels", self.rules.map(|rules| rules.to_string().trim_end().to_owned())),
            ("was-master", flag(self.was_master)),
            ("handed-over", flag(self.has_handed_over)),
            ("final-replicas", flag(self.has_final_replicas)),
            ("cache", flag(self.is_cache)),
            ("dump-digest", self.dump_digest.clone()),
            ("sync-file", self.sync_file.clone()),
            ("unchanged", flag(self.is_unchanged)),
            ("masters", Address::list(&self.peers.former)),
            ("overruled", Address::list(&self.peers.overruled)),
            ("replicas", Address::list(&self.peers.replicas)),
            ("shared-password", flag(self.shares_password)),
            ("empty-at", self.empty_at.as_ref().map(LineageTerm::to_string)),
            ("served", self.served_ms.map(|ms| ms.to_string())),
        ];
        writeln!(f, "{FIRST_LINE}")?;
        for (name, value) in fields {
            value.map_or(Ok(()), |value| writeln!(f, "{name} {value}"))?;
        }
        writeln!(f, "{LAST_LINE}")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn record(lines: &str) -> RestartRecord {
        let text = format!("{FIRST_LINE}\n{}\n{LAST_LINE}\n", lines.replace("; ", "\n"));
        let record = RestartRecord::parse(&text).expect("a record");
        assert_eq!(record.to_string(), text);
        record
    }

    pub(crate) fn dump(point: &str) -> StartupFiles {
        StartupFiles::Dump { point: LineageTerm::parse(point) }
    }

    pub(crate) fn aof(point: &str, is_sealed: bool) -> StartupFiles {
        StartupFiles::Aof {
            point: LineageTerm::parse(point),
            quiet: is_sealed.then_some(0..0),
            is_damaged: false,
        }
    }

    /// Returns the lineage that a master reports after this restart, with `n` as its new term.
    fn reported(record: &RestartRecord, files: &StartupFiles, has_keys: bool) -> String {
        let RestartAssessment { mut lineage, is_provisional, .. } = record.restart(files, has_keys);
        lineage.push(LineageTerm { is_provisional, ..LineageTerm::new("n", 0) });
        lineage.to_string()
    }

    #[test]
    fn only_a_whole_record_counts() {
        let text = record("lineage own 1 a:5,b:0; source ::1:6379; files-at a:3; served 17").to_string();
        assert!((0..text.len() - 1).all(|len| RestartRecord::parse(&text[..len]).is_none()));
    }

    #[test]
    fn a_restart_goes_back_to_the_point_of_the_files() {
        let crashed = "lineage own 1 a:5,b:0; files-at a:3";
        let stopped = "lineage own 1 a:5,b:0; files-at b:9; stopped saved";
        let flushed = "lineage own 0 a:5,b:0; files-at a:0; empty-at b:8";
        let edited = StartupFiles::Aof { point: None, quiet: None, is_damaged: true };
        for (lines, files, has_keys, expected) in [
            (crashed, dump("a:3"), true, "own 1 a:3,n:0?"),
            (crashed, dump("b:7"), true, "own 1 a:5,b:7,n:0?"),
            (crashed, StartupFiles::Missing, false, "own 0 n:0?"),
            (crashed, aof("b:7", true), true, "own 1 a:5,b:7,n:0?"),
            (crashed, aof("a:5", false), true, "own 1 a:5,b:0,n:0?"),
            (crashed, aof("", false), true, "own 1 a:5,b:0,n:0?"),
            (crashed, edited.clone(), true, "own 1 a:5,b:0,n:0"),
            (crashed, dump("a:2"), true, "replaced 1 a:2,n:0"),
            (crashed, dump("x:2"), true, "replaced 1 x:2,n:0"),
            (crashed, dump(""), true, "replaced 1 n:0"),
            (stopped, dump("b:9"), true, "own 1 a:5,b:9,n:0?"),
            (stopped, dump("b:8"), true, "replaced 1 a:5,b:8,n:0"),
            (stopped, aof("b:8", true), true, "replaced 1 a:5,b:8,n:0"),
            (stopped, StartupFiles::Missing, false, "own 0 n:0?"),
            ("lineage own 1 a:0; files-at a:3; stopped unsaved", dump("a:3"), true, "unknown 1 a:3,n:0?"),
            (flushed, dump("a:0"), false, "own 0 a:5,b:8,n:0?"),
            (flushed, StartupFiles::Missing, false, "own 0 a:5,b:8,n:0?"),
            (flushed, dump("b:9"), false, "own 0 a:5,b:9,n:0?"),
            ("lineage own 1 a:0,b:0; files-at a:0", dump(""), true, "own 1 a:0,n:0?"),
            ("lineage own 0 a:0?", edited, true, "own 1 a:0?,n:0?"),
            ("lineage restored 1 a:5,b:0; files-at a:5", dump("a:5"), true, "restored 1 a:5,n:0"),
            ("lineage own 0 -", dump("a:5"), true, "unknown 1 a:5,n:0?"),
            ("lineage own 0 -", aof("", false), true, "unknown 1 n:0?"),
        ] {
            assert_eq!(reported(&record(lines), &files, has_keys), expected, "{lines} with {files:?}");
        }
    }

    #[test]
    fn two_files_without_a_point_differ_by_their_digest() {
        let mut stopped = record("lineage own 1 a:0,b:0; files-at a:0; stopped saved; dump-digest 90:7");
        assert_eq!(reported(&stopped, &dump(""), true), "own 1 a:0,n:0?");
        stopped.has_other_dump = true;
        assert_eq!(reported(&stopped, &dump(""), true), "replaced 1 n:0");
    }

    #[test]
    fn saving_old_files_again_does_not_make_them_complete() {
        let is_complete = |lines| record(lines).restart(&dump("a:3"), true).missing == MissingWrites::None;
        assert!(is_complete("lineage own 1 a:0; files-at a:3; stopped saved"));
        assert!(!is_complete("lineage own 1 a:3,b:0?; may-lack-data 1; files-at a:3; stopped saved"));
    }

    #[test]
    fn an_old_backup_of_a_cache_is_not_its_last_dataset() {
        for (lines, point, expected) in [
            ("", "a:3", false),
            ("; stopped unsaved", "a:3", false),
            ("; stopped unsaved; unchanged 1", "a:3", true),
            ("; stopped saved", "a:3", true),
            ("", "a:9", true),
        ] {
            let record = record(&format!("lineage own 1 a:0; source m; files-at a:3{lines}"));
            assert_eq!(record.is_last_dataset(&dump(point)), expected, "{lines} at {point}");
        }
    }

    #[test]
    fn only_a_clean_stop_leaves_a_complete_aof() {
        for (lines, expected) in [
            ("", MissingWrites::Latest),
            ("; files-at a:3; stopped saved", MissingWrites::None),
            ("; may-lack-data latest; files-at a:3; stopped saved", MissingWrites::Latest),
            ("; may-lack-data 1", MissingWrites::Any),
        ] {
            let record = record(&format!("lineage own 1 a:0{lines}"));
            assert_eq!(record.restart(&aof("a:3", true), true).missing, expected, "{lines}");
        }
    }

    #[test]
    fn an_aof_that_ends_before_the_promotion_may_lack_any_write() {
        let promoted = record("lineage own 1 a:5,b:0; source m; promoted-at 5");
        assert_eq!(
            ["a:3", "b:7"].map(|point| promoted.restart(&aof(point, true), true).missing),
            [MissingWrites::Any, MissingWrites::Latest]
        );
    }

    #[test]
    fn the_files_of_format_3_are_converted() {
        let replica =
            RestartRecord::of_format_3("replica 17 b a 6 10.0.0.1:6379\n", "confirmations=2,guard=1\n");
        assert_eq!(replica.source.as_deref(), Some("10.0.0.1:6379"));
        assert!(replica.rules.is_some_and(|rules| rules.confirmations == 2 && rules.keeps_data));
        for state in ["master 17 b 0 -1\n", "unsaved 17 b 0 -1 12.34.56\n"] {
            let master = RestartRecord::of_format_3(state, "");
            assert_eq!(reported(&master, &dump("b:7"), true), "own 1 b:7,n:0?");
            assert_eq!(reported(&master, &dump(""), true), "own 1 -:0?,n:0?");
        }
        assert_eq!(RestartRecord::of_format_3("master 17 b", ""), RestartRecord::default());
    }
}
