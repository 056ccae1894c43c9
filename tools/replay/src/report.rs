//! The result of a replay, as text and as JSON.

use common::print_line;
use common::progress::counted;
use common::table::{self, Align, Table};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of differences in the data that are listed. All are counted.
const LISTED_MAX: usize = 100;
/// The share of the commands on keys that must be covered for the two programs to agree.
const COVERED_PERCENT_MIN: u64 = 90;

#[derive(Clone)]
pub(crate) enum Verdict {
    Equal,
    Different(Box<Example>),
    NotCovered(Cause),
}

/// Why a command is not covered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    Skipped,
    Varies,
    Diverged,
    Failed,
    NoCode,
}

impl Cause {
    /// Returns the cause and its remedy.
    fn texts(self) -> [&'static str; 2] {
        match self {
            Cause::Skipped => {
                ["for connections or administration, so not replayed", "Test these with your client"]
            }
            Cause::Varies => ["dependent on time, chance or internals", "Test these with your application"],
            Cause::Diverged => [
                "on a key that expired or diverged in the replay",
                "Replay on an idle machine, after fixing any difference",
            ],
            Cause::Failed => [
                "failed in the replay, but not on the source",
                "Use the source's version, and pass its --config",
            ],
            Cause::NoCode => {
                ["without the script's code", "Record with --flush-scripts, which runs SCRIPT FLUSH"]
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Equal = 0,
    Different = 1,
    Incomplete = 2,
}

/// A figure or text for each of the two programs.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Sides<T> {
    pub reference: T,
    pub balas: T,
}

impl<T> Sides<T> {
    pub(crate) fn map<U>(&self, convert: impl Fn(&T) -> U) -> Sides<U> {
        Sides { reference: convert(&self.reference), balas: convert(&self.balas) }
    }
}

#[derive(Clone, Serialize)]
pub(crate) struct Example {
    pub command: String,
    pub db: u64,
    #[serde(flatten)]
    pub replies: Sides<String>,
}

/// **Invariant:** `calls` is the sum of `equal`, `different` and `not_covered`.
#[derive(Default, Serialize)]
pub(crate) struct CommandRow {
    calls: u64,
    equal: u64,
    pub different: u64,
    not_covered: u64,
    /// The parts of `not_covered`, by whether they were sent, and by cause.
    not_comparable: u64,
    not_replayed: u64,
    causes: BTreeMap<Cause, u64>,
    /// The calls that the reference answered with an error.
    pub errors: u64,
    /// The first call that differs.
    pub example: Option<Box<Example>>,
}

#[derive(Serialize)]
pub(crate) struct DataDifference {
    /// `key`, `function` or `index`.
    pub what: String,
    pub db: Option<u64>,
    pub name: String,
    /// The kind of difference, as in `balas diff --json`.
    pub kind: String,
    pub text: String,
}

#[derive(Default, Serialize)]
pub(crate) struct DataReport {
    pub equal_keys: u64,
    pub not_comparable_keys: u64,
    pub difference_count: u64,
    differences: Vec<DataDifference>,
    /// What could not be read.
    pub not_compared: Vec<String>,
}

#[derive(Default, Serialize)]
pub(crate) struct Report {
    pub programs: Sides<String>,
    /// The program and version that was recorded.
    pub source: Option<String>,
    pub commands: BTreeMap<String, CommandRow>,
    /// The Pub/Sub messages. Each call stands for the messages of one batch.
    pub messages: CommandRow,
    pub data: DataReport,
    pub cpu_seconds: Sides<f64>,
    pub used_memory: Sides<u64>,
    pub notes: Vec<String>,
    /// The calls of commands that can use keys, unlike PING or INFO.
    #[serde(skip)]
    calls_on_keys: u64,
    #[serde(skip)]
    covered_calls_on_keys: u64,
}

impl CommandRow {
    pub(crate) fn add(&mut self, verdict: Verdict) {
        self.calls += 1;
        match verdict {
            Verdict::Equal => self.equal += 1,
            Verdict::Different(example) => {
                self.different += 1;
                self.example.get_or_insert(example);
            }
            Verdict::NotCovered(cause) => {
                self.not_covered += 1;
                *self.causes.entry(cause).or_default() += 1;
                match cause {
                    Cause::Skipped | Cause::NoCode => self.not_replayed += 1,
                    _ => self.not_comparable += 1,
                }
            }
        }
    }
}

impl DataReport {
    pub(crate) fn add(&mut self, difference: DataDifference) {
        self.difference_count += 1;
        if self.differences.len() < LISTED_MAX {
            self.differences.push(difference);
        }
    }
}

impl Report {
    /// Counts a recorded command, and returns its row.
    pub(crate) fn count(&mut self, name: &str, uses_keys: bool, verdict: Verdict) -> &mut CommandRow {
        self.calls_on_keys += u64::from(uses_keys);
        self.covered_calls_on_keys += u64::from(uses_keys && !matches!(verdict, Verdict::NotCovered(_)));
        if !self.commands.contains_key(name) {
            self.commands.insert(name.to_owned(), CommandRow::default());
        }
        let row = self.commands.get_mut(name).expect("the row was just added");
        row.add(verdict);
        row
    }

    /// Returns the source's program and version, if the reference has another.
    pub(crate) fn other_source(&self) -> Option<String> {
        self.source.as_ref().filter(|source| **source != self.programs.reference).map(client::printable)
    }

    /// Sums a column over the recorded commands.
    fn total(&self, column: impl Fn(&CommandRow) -> u64) -> u64 {
        self.commands.values().map(column).sum()
    }

    fn differences(&self) -> u64 {
        self.total(|row| row.different) + self.messages.different + self.data.difference_count
    }

    /// Describes each cause of commands that are not covered, the largest first.
    fn causes(&self) -> Vec<String> {
        let mut causes = BTreeMap::<Cause, Vec<_>>::new();
        for (name, row) in &self.commands {
            row.causes
                .iter()
                .for_each(|(cause, calls)| causes.entry(*cause).or_default().push((*calls, name)));
        }
        let mut texts = Vec::from_iter(causes.into_iter().map(|(cause, rows)| {
            let (calls, [what, remedy]) = (rows.iter().map(|(calls, _)| calls).sum::<u64>(), cause.texts());
            let name =
                rows.iter().max().map(|(_, name)| name.to_uppercase().replace('|', " ")).unwrap_or_default();
            let others = if rows.len() > 1 { " and others" } else { "" };
            (Reverse((calls, cause)), format!("{calls} {what} ({name}{others}). {remedy}."))
        }));
        texts.sort();
        texts.into_iter().map(|(_, text)| format!("Not covered: {text}")).collect()
    }

    /// Returns why a replay without differences proves too little.
    fn gap(&self) -> Option<String> {
        if self.calls_on_keys == 0 {
            Some("no command used a key".into())
        } else if 100 * self.covered_calls_on_keys < COVERED_PERCENT_MIN * self.calls_on_keys {
            Some(format!("less than {COVERED_PERCENT_MIN}% of the commands on keys are covered"))
        } else if self.data.equal_keys < self.data.not_comparable_keys {
            Some("most keys are not covered".into())
        } else {
            (!self.data.not_compared.is_empty()).then(|| "some data could not be read".into())
        }
    }

    pub(crate) fn outcome(&self) -> Outcome {
        if self.differences() > 0 {
            Outcome::Different
        } else if self.gap().is_some() {
            Outcome::Incomplete
        } else {
            Outcome::Equal
        }
    }

    pub(crate) fn print_json(&self) {
        let mut json = serde_json::json!(self);
        json["result"] = serde_json::json!(self.outcome());
        json["difference_count"] = self.differences().into();
        json["calls"] = self.total(|row| row.calls).into();
        json["compared_calls"] = self.total(|row| row.equal + row.different).into();
        json["unknown_script_calls"] =
            self.total(|row| row.causes.get(&Cause::NoCode).copied().unwrap_or(0)).into();
        json["notes"] = [self.causes(), self.notes.clone()].concat().into();
        common::output::print_json(json);
    }

    pub(crate) fn print_text(&self) {
        let Sides { reference, balas } = &self.programs;
        let (calls, covered) = (self.total(|row| row.calls), self.total(|row| row.equal + row.different));
        let (share, mut causes) = ((covered * 1000 / calls.max(1)) as f64 / 10.0, self.causes().into_iter());
        let largest = causes.next().map(|cause| format!(" {cause}")).unwrap_or_default();
        print_line!("Covered {covered} of {} ({share:.1}%).{largest}", counted(calls, "command", "commands"));
        causes.for_each(|cause| print_line!("{cause}"));
        self.print_table();
        let rows = self.commands.values().chain([&self.messages]);
        for Example { command, db, replies } in rows.filter_map(|row| row.example.as_deref()) {
            print_line!("  DIFFERS: {command}{}", in_database(Some(*db)));
            print_line!("    reference: {}\n    Balas:     {}", replies.reference, replies.balas);
        }
        for DataDifference { what, db, name, text, .. } in &self.data.differences {
            print_line!("  DIFFERS: {what} '{name}'{}: {text}", in_database(*db));
        }
        self.data.not_compared.iter().for_each(|gap| print_line!("  NOT COMPARED: {gap}"));
        self.notes.iter().for_each(|note| print_line!("  note: {note}"));
        let DataReport { equal_keys, not_comparable_keys, difference_count, .. } = self.data;
        print_line!(
            "Keys: {equal_keys} equal, {difference_count} different, {not_comparable_keys} not covered."
        );
        let (cpu, memory) = (&self.cpu_seconds, self.used_memory.map(|bytes| table::bytes(*bytes)));
        print_line!("CPU time: {:.2} s in {reference}, {:.2} s in {balas}.", cpu.reference, cpu.balas);
        print_line!("Memory: {} in {reference}, {} in {balas}.", memory.reference, memory.balas);
        let source =
            self.other_source().map(|source| format!(", but the source runs {source}")).unwrap_or_default();
        match self.outcome() {
            Outcome::Equal => print_line!("{balas} and {reference} agree on what was covered{source}."),
            Outcome::Different => {
                print_line!(
                    "{balas} and {reference} have {}{source}.",
                    counted(self.differences(), "difference", "differences")
                )
            }
            Outcome::Incomplete => {
                print_line!("The comparison is incomplete: {}.", self.gap().unwrap_or_default())
            }
        }
    }

    /// Prints the commands that are not entirely equal.
    fn print_table(&self) {
        let figures = ["calls", "equal", "different", "not covered"].map(|name| (name, Align::Right));
        let mut table = Table::new(&[&[("command", Align::Left)][..], &figures].concat());
        let mut rows = Vec::from_iter(self.commands.iter().filter(|(_, row)| row.equal < row.calls));
        rows.sort_by_key(|(_, row)| Reverse((row.different, row.not_covered)));
        for &(name, row) in &rows {
            let counts = [row.calls, row.equal, row.different, row.not_covered];
            table.row([name.clone()].into_iter().chain(counts.map(|count| count.to_string())));
        }
        if !rows.is_empty() {
            print_line!("{}", table.to_string().trim_end());
        }
    }
}

fn in_database(db: Option<u64>) -> String {
    db.filter(|&db| db != 0).map(|db| format!(" (database {db})")).unwrap_or_default()
}
