//! Runs the scripts in `testdata/start`.
//!
//! A file's first paragraph describes the previous process of a cluster node. Each further paragraph starts a new process
//! after that one, and has the expected output below `----`. Lines that begin with `#` are comments.
//!
//! `a:3` is offset 3 in the term with the replication ID `a`. The new process has the ID `new`.

use crate::record::ShutdownKind;
use crate::{
    Decision, Event, Facts, FileOrigin, History, LineageTerm, MissingWrites, Provenance, Recovery,
    RestartRecord, Startup, StartupFiles,
};

#[derive(Default)]
struct Script {
    last: RestartRecord,
    startup: Startup,
    is_replica: bool,
    is_cache: bool,
}

fn point(text: &str) -> Option<LineageTerm> {
    Some(LineageTerm::parse(text).expect("a position"))
}

fn provenance(words: &[&str]) -> Provenance {
    match words {
        [] => Provenance::Unknown,
        ["known", "to", "the", "journal"] => Provenance::Own,
        ["left", "by", "a", "full", "sync"] => Provenance::LeftByFullSync,
        ["saved", "by", "another", "server"] => Provenance::Foreign { is_copy: false },
        ["copied", "here"] => Provenance::Foreign { is_copy: true },
        _ => panic!("unknown provenance: {words:?}"),
    }
}

impl Script {
    fn read(&mut self, line: &str) {
        let Script { last, startup, .. } = self;
        match Vec::from_iter(line.split([' ', ',']).filter(|word| !word.is_empty()))[..] {
            ["#", ..] => {}
            ["had", "terms", ref terms @ ..] => {
                let term = |text: &&str| LineageTerm::parse(text).unwrap_or(LineageTerm::new(*text, 0));
                last.lineage.terms = terms.iter().map(term).collect();
                last.lineage.has_keys = true;
            }
            ["was", "master"] => last.was_master = true,
            ["was", "replica", "of", master] => last.source = Some(master.to_owned()),
            ["was", "promoted", "at", "offset", offset] => {
                (last.was_master, last.promoted_at) = (true, offset.parse().expect("an offset"));
            }
            ["was", "restored"] => last.lineage.origin = FileOrigin::Restored,
            ["saved", "at", at] => last.files_at = point(at),
            ["kept", "intact", "files"] => last.is_intact = true,
            ["handed", "over"] => last.has_handed_over = true,
            ["stopped", "cleanly"] => last.shutdown = ShutdownKind::Saved,
            ["crashed"] => last.shutdown = ShutdownKind::Open,

            ["find", "no", "files"] => startup.files = StartupFiles::Missing,
            ["find", "dump", "at", at, ref rest @ ..] => {
                startup.files = StartupFiles::Dump { point: point(at), provenance: provenance(rest) };
            }
            ["find", "AOF", end @ ("ending" | "continuing"), "at" | "after", at] => {
                let quiet = (end == "ending").then_some(0..0);
                startup.files = StartupFiles::Aof { point: point(at), quiet, is_damaged: false };
            }
            ["find", "restore", "marker"] => startup.marker_ms = Some(0),
            ["find", "only", "keys", "of", "other", "shards"] => startup.is_other_shard = true,
            ["disable", "persistence"] => self.is_cache = true,
            ["start", "as", role @ ("master" | "replica")] => self.is_replica = role == "replica",
            _ => panic!("unknown line: {line}"),
        }
    }

    /// Sends the events in the same order as the server, and describes the result.
    fn run(self) -> Vec<String> {
        let Script { last, startup, is_replica, is_cache } = self;
        let mut recovery = Recovery::new(History::new("new".to_owned()), true, last, None);
        let mut new_id = || "placeholder".to_owned();
        let mut facts = Facts { has_save_points: !is_cache, is_logging: true, ..Facts::default() };
        recovery.step(&facts, Event::Loading { is_replica }, &mut new_id);
        if let (StartupFiles::Dump { provenance, .. }, None) = (&startup.files, startup.marker_ms) {
            if recovery.is_dump_after_handover(*provenance) {
                return vec!["refuses to start".to_owned()];
            }
            if recovery.is_leftover_dump(&facts, *provenance) {
                return vec!["skips the dump".to_owned()];
            }
        }
        facts.has_data = startup.files != StartupFiles::Missing;
        if let Some(point) = startup.files.exact_point() {
            facts.offset = point.end;
            recovery.step(&facts, Event::Resumed(point), &mut new_id);
        }
        let decisions = recovery.step(&facts, Event::Loaded(&startup), &mut new_id);
        describe(recovery, &facts, &decisions)
    }
}

fn describe(mut recovery: Recovery, facts: &Facts, decisions: &[Decision]) -> Vec<String> {
    let (lineage, loaded) = (recovery.lineage(facts), recovery.loaded);
    let terms = Vec::from_iter(lineage.terms.iter().map(|LineageTerm { replid, end, is_provisional }| {
        format!("{replid}:{end}{}", if *is_provisional { " (provisional)" } else { "" })
    }));
    let mut lines =
        vec![format!("origin: {:?}", lineage.origin).to_lowercase(), format!("terms: {}", terms.join(", "))];
    lines.extend(recovery.source().as_ref().map(|master| format!("data came from: {master}")));
    let findings = [
        (!lineage.has_keys, "counts as empty"),
        (lineage.is_blank, "knows of no data in its shard"),
        (recovery.may_lack_data(), "may lack any write"),
        (recovery.missing_writes() == MissingWrites::Latest, "may lack its latest writes"),
        (loaded.is_intact, "has every acknowledged write"),
        (loaded.claim.as_master, "has the files of a master"),
        (loaded.claim.are_foreign, "has files of an unknown history"),
        (decisions.contains(&Decision::ReplicaFilesReplaced), "warns that its master overrides the files"),
    ];
    lines.extend(findings.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()));
    lines
}

fn check(text: &str) {
    let (previous, starts) = text.split_once("\n\n").expect("at least one start");
    for start in starts.split("\n\n") {
        let (input, expected) = start.split_once("\n----\n").expect("an expected output");
        let mut script = Script::default();
        previous.lines().chain(input.lines()).for_each(|line| script.read(line));
        assert_eq!(script.run(), Vec::from_iter(expected.lines()), "after:\n{input}");
    }
}

macro_rules! scenarios {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            check(include_str!(concat!("../../testdata/start/", stringify!($name), ".txt")));
        }
    )*};
}

scenarios!(
    new_node,
    crashed_master,
    stopped_master,
    promoted_master,
    restored_master,
    former_master,
    replica
);
