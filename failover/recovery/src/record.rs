//! The *restart record*: metadata about the dataset that a node saves to disk. At the next startup, the node uses it to
//! tell whether the loaded files are complete and current.
//!
//! Its main part is the *lineage*: the sequence of *terms* (replication IDs with end offsets) that the dataset has gone
//! through. Only cluster nodes, servers monitored by Sentinel and masters with replicas keep a record. `docs/internals/formats.md` describes
//! the format.

use crate::address::Address;
use crate::files::{DumpAtStop, KnownDump};
use crate::lineage::{Lineage, LineageTerm};
use crate::peers::Peers;
use crate::rules::RestartRules;
use std::fmt;

const FIRST_LINE: &str = "balas-record 1";
const LAST_LINE: &str = "end";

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
    pub dump: KnownDump,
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

impl RestartRecord {
    /// Returns the part of the record that applies to a cluster node with a new node ID, which has no history.
    pub fn for_new_node(self) -> RestartRecord {
        RestartRecord {
            dump: KnownDump { at_stop: DumpAtStop::Unrecorded, ..self.dump },
            ..RestartRecord::default()
        }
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
            dump: KnownDump {
                at_stop: match (field("dump-digest"), field("handed-over")) {
                    (Some(digest), _) => DumpAtStop::Digest(digest.to_owned()),
                    (None, Some(_)) => DumpAtStop::Missing,
                    (None, None) => DumpAtStop::Unrecorded,
                },
                sync_stamp: field("sync-file").map(str::to_owned),
            },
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
        let digest = match &self.dump.at_stop {
            DumpAtStop::Digest(digest) => Some(digest.clone()),
            DumpAtStop::Unrecorded | DumpAtStop::Missing => None,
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
            ("dump-digest", digest),
            ("sync-file", self.dump.sync_stamp.clone()),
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

    #[test]
    fn only_a_whole_record_counts() {
        let text = record("lineage own 1 a:5,b:0; source ::1:6379; files-at a:3; served 17").to_string();
        assert!((0..text.len() - 1).all(|len| RestartRecord::parse(&text[..len]).is_none()));
    }

    /// After a rollback, 0.7.0 needs these lines to recognize the RDB file.
    #[test]
    fn the_lines_about_the_dump_are_those_of_0_7_0() {
        let digest = || DumpAtStop::Digest("90:7".to_owned());
        for (lines, at_stop, sync_stamp) in [
            ("", DumpAtStop::Unrecorded, None),
            ("; handed-over 1", DumpAtStop::Missing, None),
            ("; dump-digest 90:7", digest(), None),
            ("; handed-over 1; dump-digest 90:7; sync-file 90:1.5", digest(), Some("90:1.5".to_owned())),
        ] {
            let record = record(&format!("lineage own 1 a:0{lines}"));
            assert_eq!(record.dump, KnownDump { at_stop, sync_stamp: sync_stamp.clone() }, "{lines}");
            assert_eq!(record.for_new_node().dump, KnownDump { at_stop: DumpAtStop::Unrecorded, sync_stamp });
        }
    }
}
