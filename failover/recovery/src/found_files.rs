//! Compares the loaded files with the previous process's record, before startup decides anything.

use crate::event::{Facts, Startup};
use crate::files::{Provenance, StartupFiles};
use crate::lineage::{FileOrigin, Lineage, LineageTerm};
use crate::record::{MissingWrites, RestartRecord, ShutdownKind};

/// The loaded files, as the record alone shows them. A restore marker and the node's role do not count here.
pub(crate) struct FoundFiles {
    /// Their replication position, or a lower bound on it.
    pub point: Option<LineageTerm>,
    /// They belong to a recorded term.
    pub is_known: bool,
    /// They have every write that the previous process acknowledged under synchronous replication.
    pub is_intact: bool,
    pub restart: RestartAssessment,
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

impl FoundFiles {
    pub(crate) fn assess(last: &RestartRecord, startup: &Startup, facts: &Facts) -> FoundFiles {
        let files = &startup.files;
        let restart = match startup.is_other_shard {
            true => last.restart_with_foreign_keys(files),
            false => last.restart(files, facts.has_data),
        };
        let origin = restart.lineage.origin;
        let is_unrelated_dump =
            origin == FileOrigin::Replaced && matches!(files, StartupFiles::Dump { point: None, .. });
        let point = last.point_of(files).filter(|_| !is_unrelated_dump);
        let is_own = origin == FileOrigin::Own && !last.was_aof_changed(files);
        FoundFiles {
            is_known: point.as_ref().is_some_and(|point| last.lineage.find(&point.replid).is_some()),
            is_intact: is_own && last.is_intact && restart.missing != MissingWrites::Any,
            point,
            restart,
        }
    }
}

impl RestartRecord {
    /// Assesses the loaded files against this record.
    fn restart(&self, files: &StartupFiles, has_keys: bool) -> RestartAssessment {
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
            () if self.was_replaced(files, point.as_ref()) => FileOrigin::Replaced,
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

    /// Assesses files that have only keys of other shards. Those keys will be deleted, so the files count as empty, or
    /// as missing if this node did not write them. Treating them as a restore would empty the replicas.
    fn restart_with_foreign_keys(&self, files: &StartupFiles) -> RestartAssessment {
        let is_own = self.point_of(files).is_some_and(|point| {
            self.lineage.find(&point.replid).is_some() && !self.was_replaced(files, Some(&point))
        });
        self.restart(if is_own { files } else { &StartupFiles::Missing }, false)
    }

    /// For a node without persistence: whether the loaded RDB file holds the previous process's final dataset, because
    /// a SAVE or BGSAVE ran just before the exit.
    pub(crate) fn is_last_dataset(&self, files: &StartupFiles) -> bool {
        if matches!(files, StartupFiles::Dump { provenance: Provenance::LeftByFullSync, .. }) {
            return false;
        }
        let is_newer_than_record =
            self.shutdown == ShutdownKind::Open && self.point_of(files) != self.files_at;
        self.shutdown == ShutdownKind::Saved
            || self.source.is_some() && (self.is_unchanged || is_newer_than_record)
    }

    /// Whether the AOF was truncated or edited after a crash. After a clean shutdown, such a change is detected from
    /// the files' replication position instead.
    fn was_aof_changed(&self, files: &StartupFiles) -> bool {
        self.shutdown == ShutdownKind::Open && matches!(files, StartupFiles::Aof { is_damaged: true, .. })
    }

    /// Returns the files' replication position. An RDB file contains none if offsets were not being tracked.
    fn point_of(&self, files: &StartupFiles) -> Option<LineageTerm> {
        match files {
            StartupFiles::Missing => None,
            StartupFiles::Dump { point, provenance: Provenance::Foreign { .. } }
            | StartupFiles::Aof { point, .. } => point.clone(),
            StartupFiles::Dump { point, .. } => {
                point.clone().or(self.files_at.clone().filter(|point| point.end == 0))
            }
        }
    }

    /// Whether nonempty files at `point` differ from the ones that the previous process wrote.
    fn was_replaced(&self, files: &StartupFiles, point: Option<&LineageTerm>) -> bool {
        match files {
            StartupFiles::Dump { provenance: Provenance::Own, .. } => return false,
            StartupFiles::Dump { provenance: Provenance::Foreign { .. }, .. } => return true,
            _ => {}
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
        !matches!(files, StartupFiles::Aof { .. }) && !point.is_some_and(is_own)
    }

    /// Whether `point` precedes `later`. A position outside the lineage precedes all positions in it.
    fn is_before(&self, point: &LineageTerm, later: &LineageTerm) -> bool {
        let place = |point: &LineageTerm| Some((self.lineage.find(&point.replid)?, point.end));
        place(point) < place(later)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::record;

    fn dump(point: &str) -> StartupFiles {
        StartupFiles::Dump { point: LineageTerm::parse(point), provenance: Provenance::Unknown }
    }

    fn aof(point: &str, is_sealed: bool) -> StartupFiles {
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
        let stopped = record("lineage own 1 a:0,b:0; files-at a:0; stopped saved; dump-digest 90:7");
        assert_eq!(reported(&stopped, &dump(""), true), "own 1 a:0,n:0?");
        let other = StartupFiles::Dump { point: None, provenance: Provenance::Foreign { is_copy: true } };
        assert_eq!(reported(&stopped, &other, true), "replaced 1 n:0");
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
