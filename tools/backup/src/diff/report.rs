//! The result of a comparison, as text and as JSON.

use crate::manifest::hex;
use client::printable;
use common::print_line;
use common::progress::counted;
use common::table::plural;
use records::{ComparisonVerdict, KeyDifference, KeySummary};
use serde::Serialize;
use std::collections::BTreeMap;

pub(super) const NAMES: [&str; 2] = ["A", "B"];

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DiffOutcome {
    Equal,
    Different,
    /// No differences were found, but some data could not be compared.
    Incomplete,
}

#[derive(Serialize)]
struct ListedDifference {
    /// `key`, `function` or `index`.
    what: &'static str,
    kind: &'static str,
    db: Option<u64>,
    name: String,
    /// The exact bytes of the name in hex. `name` is only a printable rendering.
    name_hex: String,
    text: String,
}

#[derive(Serialize)]
struct CoverageGap {
    text: String,
    /// The number of keys that were not compared, if known.
    keys: Option<u64>,
    first_key: Option<String>,
}

#[derive(Default)]
pub(super) struct DiffReport {
    /// A description of each side.
    pub sides: [String; 2],
    /// The maximum length of `listed`.
    pub limit: usize,
    pub equal_keys: u64,
    /// The numbers of equal libraries and indexes, or `None` if they were skipped.
    pub libraries: Option<u64>,
    pub indexes: Option<u64>,
    expired_keys: u64,
    near_ttls: u64,
    unreplicated_counters: u64,
    counts: BTreeMap<&'static str, u64>,
    listed: Vec<ListedDifference>,
    gaps: Vec<CoverageGap>,
    notes: Vec<String>,
}

fn kind_of(difference: KeyDifference) -> &'static str {
    match difference {
        KeyDifference::OnlyIn(0) => "only_in_a",
        KeyDifference::OnlyIn(_) => "only_in_b",
        KeyDifference::Type => "type",
        KeyDifference::Value => "value",
        KeyDifference::StreamGroups => "stream_groups",
        KeyDifference::CompactionRules => "compaction_rules",
        KeyDifference::Ttl => "ttl",
        KeyDifference::FieldTtl => "field_ttl",
        KeyDifference::Blessed => "blessed",
        KeyDifference::StreamCounters => "stream_counters",
        KeyDifference::Estimates => "estimates",
    }
}

fn describe(difference: KeyDifference, sides: [Option<&KeySummary>; 2]) -> String {
    let types = sides.map(|summary| printable(summary.and_then(KeySummary::type_name).unwrap_or_default()));
    match difference {
        KeyDifference::OnlyIn(side) => format!("only in {}", NAMES[side]),
        KeyDifference::Type => format!("the type is {} in A, and {} in B", types[0], types[1]),
        KeyDifference::Value => format!("the value of the {} differs", types[0]),
        KeyDifference::StreamGroups => "the consumer groups or their pending entries differ".into(),
        KeyDifference::CompactionRules => "the compaction rules differ".into(),
        KeyDifference::Ttl => match sides.map(|summary| summary.and_then(KeySummary::expire_at_ms)) {
            [Some(a), Some(b)] => {
                format!("the TTL is {} ms {} in B", a.abs_diff(b), if a < b { "longer" } else { "shorter" })
            }
            [a, _] => format!("it has a TTL only in {}", NAMES[usize::from(a.is_none())]),
        },
        KeyDifference::FieldTtl => "the TTLs of its fields differ".into(),
        KeyDifference::Blessed => {
            format!(
                "it is blessed only in {}",
                NAMES[usize::from(sides[1].is_some_and(KeySummary::is_blessed))]
            )
        }
        KeyDifference::Estimates => {
            "the estimates differ, as they also do between a Redis master and its replicas".into()
        }
        KeyDifference::StreamCounters => {
            "the stream's count of added entries or its greatest deleted ID differs".into()
        }
    }
}

impl DiffReport {
    pub(super) fn note(&mut self, text: String) {
        if !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    /// Records something that was not compared.
    pub(super) fn gap(&mut self, text: String) {
        if self.gaps.iter().all(|gap| gap.text != text) {
            self.gaps.push(CoverageGap { text, keys: None, first_key: None });
        }
    }

    pub(super) fn add_key(
        &mut self,
        db: u64,
        key: &[u8],
        verdict: ComparisonVerdict,
        sides: [Option<&KeySummary>; 2],
    ) {
        match verdict {
            ComparisonVerdict::Gone => self.expired_keys += 1,
            ComparisonVerdict::Equal
            | ComparisonVerdict::NearTtl
            | ComparisonVerdict::UnreplicatedCounters => {
                self.equal_keys += 1;
                self.near_ttls += u64::from(verdict == ComparisonVerdict::NearTtl);
                self.unreplicated_counters += u64::from(verdict == ComparisonVerdict::UnreplicatedCounters);
            }
            ComparisonVerdict::Different(difference) => {
                self.add("key", Some(db), key, kind_of(difference), || describe(difference, sides));
            }
            ComparisonVerdict::Unknown(text) => match self.gaps.iter_mut().find(|gap| gap.text == text) {
                Some(gap) => *gap.keys.get_or_insert(0) += 1,
                None => self.gaps.push(CoverageGap { text, keys: Some(1), first_key: Some(printable(key)) }),
            },
        }
    }

    pub(super) fn add_definition(&mut self, what: &'static str, name: &[u8], difference: KeyDifference) {
        self.add(what, None, name, what, || match difference {
            KeyDifference::OnlyIn(side) => format!("only in {}", NAMES[side]),
            _ => "it is not the same on all nodes and in all files".into(),
        });
    }

    fn add(
        &mut self,
        what: &'static str,
        db: Option<u64>,
        name: &[u8],
        kind: &'static str,
        text: impl FnOnce() -> String,
    ) {
        *self.counts.entry(kind).or_default() += 1;
        if self.listed.len() < self.limit {
            self.listed.push(ListedDifference {
                what,
                kind,
                db,
                name: printable(name),
                name_hex: hex(name),
                text: text(),
            });
        }
    }

    pub(super) fn differences(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(super) fn outcome(&self) -> DiffOutcome {
        match (self.differences(), &self.gaps[..]) {
            (0, []) => DiffOutcome::Equal,
            (0, _) => DiffOutcome::Incomplete,
            _ => DiffOutcome::Different,
        }
    }

    pub(super) fn print(mut self, is_json: bool) {
        let counts = [
            (self.expired_keys, "expired or were deleted on both sides during the comparison"),
            (self.near_ttls, "expiry times that differ within --ttl-tolerance, or by clock skew"),
            (
                self.unreplicated_counters,
                "stream counters or idle consumers that differ, which replication and the AOF do not keep equal, or differing \
                 estimates in a Top-K list or t-digest",
            ),
        ];
        for (count, text) in counts.into_iter().filter(|(count, _)| *count > 0) {
            self.note(format!("{} {text}.", counted(count, "key has", "keys have")));
        }
        self.listed.sort_by(|a, b| (a.what, a.db, &a.name).cmp(&(b.what, b.db, &b.name)));
        if is_json { self.print_json() } else { self.print_text() }
    }

    fn print_json(&self) {
        common::output::print_json(serde_json::json!({
            "result": self.outcome(),
            "equal": self.outcome() == DiffOutcome::Equal,
            "a": self.sides[0],
            "b": self.sides[1],
            "equal_keys": self.equal_keys,
            "expired_keys": self.expired_keys,
            "equal_libraries": self.libraries,
            "equal_indexes": self.indexes,
            "difference_count": self.differences(),
            "counts": self.counts,
            "differences": self.listed,
            "not_compared": self.gaps,
            "notes": self.notes,
        }));
    }

    fn print_text(&self) {
        NAMES.iter().zip(&self.sides).for_each(|(name, side)| print_line!("{name}: {side}"));
        for ListedDifference { what, db, name, text, .. } in &self.listed {
            let db = db.filter(|db| *db != 0).map(|db| format!(" in database {db}")).unwrap_or_default();
            print_line!("  DIFFERS: {what} '{name}'{db}: {text}");
        }
        if let more @ 1.. = self.differences() - self.listed.len() as u64 {
            let counts = Vec::from_iter(self.counts.iter().map(|(kind, count)| format!("{kind} {count}")));
            print_line!("  {more} more not listed (--limit). Total: {}", counts.join(", "));
        }
        for CoverageGap { text, keys, first_key } in &self.gaps {
            match keys.zip(first_key.as_ref()) {
                Some((1, key)) => print_line!("  NOT COMPARED: key '{key}': {text}"),
                Some((keys, key)) => {
                    print_line!("  NOT COMPARED: {}, such as '{key}': {text}", plural(keys, "key"))
                }
                None => print_line!("  NOT COMPARED: {text}"),
            }
        }
        self.notes.iter().for_each(|note| print_line!("  note: {note}"));
        let mut equal = vec![counted(self.equal_keys, "key", "keys")];
        let others =
            [(self.libraries, "function library", "function libraries"), (self.indexes, "index", "indexes")];
        equal.extend(
            others
                .iter()
                .filter_map(|&(count, one, many)| Some(counted(count.filter(|n| *n > 0)?, one, many))),
        );
        let equal = equal.join(", ");
        match self.outcome() {
            DiffOutcome::Equal => print_line!("A and B are equal: {equal}."),
            DiffOutcome::Different => {
                print_line!(
                    "A and B have {}. Identical on both sides: {equal}.",
                    counted(self.differences(), "difference", "differences")
                );
            }
            DiffOutcome::Incomplete => {
                print_line!("The comparison is incomplete. Identical on both sides: {equal}.")
            }
        }
    }
}
