//! The result of a replay, as text and as JSON.

use common::print_line;
use common::progress::counted;
use common::table::{self, Align, Table};
use serde::Serialize;
use std::collections::BTreeMap;

/// The number of differences in the data that are listed. All are counted.
const LISTED_MAX: usize = 100;
/// The name of the row for Pub/Sub messages. Each call stands for the messages of one batch.
pub(crate) const MESSAGES: &str = "(messages)";

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Equal = 0,
    Different = 1,
    Incomplete = 2,
}

/// A figure or text for each of the two programs.
#[derive(Default, Serialize)]
pub(crate) struct Sides<T> {
    pub reference: T,
    pub balas: T,
}

impl<T> Sides<T> {
    pub(crate) fn map<U>(&self, convert: impl Fn(&T) -> U) -> Sides<U> {
        Sides { reference: convert(&self.reference), balas: convert(&self.balas) }
    }
}

#[derive(Serialize)]
pub(crate) struct Example {
    pub command: String,
    pub db: u64,
    #[serde(flatten)]
    pub replies: Sides<String>,
}

#[derive(Default, Serialize)]
pub(crate) struct CommandRow {
    pub calls: u64,
    pub equal: u64,
    pub different: u64,
    pub not_comparable: u64,
    pub not_replayed: u64,
    /// The calls that the reference answered with an error.
    pub errors: u64,
    /// The average execution time, from INFO commandstats.
    pub usec_per_call: Sides<Option<f64>>,
    /// The first call that differs.
    pub example: Option<Example>,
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
    pub commands: BTreeMap<String, CommandRow>,
    pub data: DataReport,
    pub cpu_seconds: Sides<f64>,
    pub used_memory: Sides<u64>,
    /// The calls of scripts whose code is not in the recording.
    pub unknown_script_calls: u64,
    pub notes: Vec<String>,
    /// The replayed calls of commands that can use keys, unlike PING or INFO.
    #[serde(skip)]
    pub calls_on_keys: u64,
    #[serde(skip)]
    pub compared_calls_on_keys: u64,
}

impl CommandRow {
    pub(crate) fn add_difference(&mut self, example: impl FnOnce() -> Example) {
        self.different += 1;
        self.example.get_or_insert_with(example);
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
    /// Counts a call, and returns its command's row.
    pub(crate) fn count(&mut self, name: &str) -> &mut CommandRow {
        if !self.commands.contains_key(name) {
            self.commands.insert(name.to_owned(), CommandRow::default());
        }
        let row = self.commands.get_mut(name).expect("the row was just added");
        row.calls += 1;
        row
    }

    /// Sums a column over the recorded commands.
    fn total(&self, column: fn(&CommandRow) -> u64) -> u64 {
        self.commands.iter().filter(|(name, _)| *name != MESSAGES).map(|(_, row)| column(row)).sum()
    }

    fn differences(&self) -> u64 {
        self.commands.values().map(|row| row.different).sum::<u64>() + self.data.difference_count
    }

    /// Returns why a replay without differences proves too little.
    fn gap(&self) -> Option<&'static str> {
        if self.calls_on_keys == 0 {
            Some("no command used a key")
        } else if 2 * self.compared_calls_on_keys < self.calls_on_keys {
            Some("most commands on keys depend on time or chance")
        } else if self.data.equal_keys == 0 && self.data.not_comparable_keys > 0 {
            Some("all keys depend on time or chance")
        } else {
            (!self.data.not_compared.is_empty()).then_some("some data could not be read")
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
        common::output::print_json(json);
    }

    pub(crate) fn print_text(&self) {
        let Sides { reference, balas } = &self.programs;
        print_line!("{}", self.table().to_string().trim_end());
        for Example { command, db, replies } in self.commands.values().filter_map(|row| row.example.as_ref())
        {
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
            "Keys: {equal_keys} equal, {difference_count} different, {not_comparable_keys} not comparable."
        );
        let (cpu, memory) = (&self.cpu_seconds, self.used_memory.map(|bytes| table::bytes(*bytes)));
        print_line!("CPU time: {:.2} s in {reference}, {:.2} s in {balas}.", cpu.reference, cpu.balas);
        print_line!("Memory: {} in {reference}, {} in {balas}.", memory.reference, memory.balas);
        let (calls, compared) = (self.total(|row| row.calls), self.total(|row| row.equal + row.different));
        let share = (compared * 1000 / calls.max(1)) as f64 / 10.0;
        print_line!("Compared {compared} of {} ({share:.1}%).", counted(calls, "command", "commands"));
        match self.outcome() {
            Outcome::Equal => print_line!("{balas} and {reference} agree."),
            Outcome::Different => {
                print_line!(
                    "{balas} and {reference} have {}.",
                    counted(self.differences(), "difference", "differences")
                )
            }
            Outcome::Incomplete => {
                print_line!("The comparison is incomplete: {}.", self.gap().unwrap_or_default())
            }
        }
    }

    fn table(&self) -> Table {
        let figures = [
            "calls",
            "equal",
            "different",
            "not comparable",
            "not replayed",
            "errors",
            "reference us",
            "Balas us",
        ];
        let columns = [("command", Align::Left)].into_iter().chain(figures.map(|name| (name, Align::Right)));
        let mut table = Table::new(&Vec::from_iter(columns));
        let mut rows = Vec::from_iter(&self.commands);
        rows.sort_by_key(|(_, row)| std::cmp::Reverse(row.calls));
        for (name, row) in rows {
            let counts =
                [row.calls, row.equal, row.different, row.not_comparable, row.not_replayed, row.errors];
            let times = [row.usec_per_call.reference, row.usec_per_call.balas];
            let times = times.map(|time| time.map_or("-".to_owned(), |time| format!("{time:.2}")));
            table.row([name.clone()].into_iter().chain(counts.map(|count| count.to_string())).chain(times));
        }
        table
    }
}

fn in_database(db: Option<u64>) -> String {
    db.filter(|&db| db != 0).map(|db| format!(" (database {db})")).unwrap_or_default()
}
