//! The distinct differences of a run, each with its first example.

use super::contents::Mismatch;
use super::peer::name;
use super::{Argv, line, words};
use crate::generate::Generator;
use crate::known::newer::PARTLY_FAILING;
use crate::server::Server;
use std::collections::{BTreeMap, BTreeSet};

/// How many earlier commands with the same keys an example shows.
const SHOWN: usize = 12;
/// Longer lines of an example are cut off.
const LINE_CHARS_MAX: usize = 4000;

pub(super) struct Findings {
    /// The parameters of the run.
    run: String,
    commands: Vec<Argv>,
    /// How often each difference has occurred, by its title.
    counts: BTreeMap<String, usize>,
    /// The command of each deliberate difference, by its reason.
    deliberate: BTreeMap<&'static str, Vec<String>>,
}

impl Findings {
    pub(super) fn new(run: String) -> Findings {
        Findings { run, commands: Vec::new(), counts: BTreeMap::new(), deliberate: BTreeMap::new() }
    }

    /// Remembers a command for later examples.
    pub(super) fn remember(&mut self, argv: &Argv) {
        self.commands.push(argv.clone());
    }

    /// Counts a difference. The first one with this title is printed, after the last commands that share a key with `argv`.
    pub(super) fn add(&mut self, title: String, argv: &Argv, details: &str) {
        if !self.counts.contains_key(&title) {
            let shares_key =
                |other: &&Argv| other.iter().any(|word| Generator::is_key(word) && argv.contains(word));
            let related = Vec::from_iter(self.commands.iter().rev().filter(shares_key).take(SHOWN).map(line));
            println!("{title}, after {} commands:", self.commands.len());
            print_lines("  | ", related.iter().rev().map(String::as_str));
            print_lines("    ", details.lines());
        }
        *self.counts.entry(title).or_default() += 1;
    }

    /// Adds the keys that differ in `place`, such as a replica. Those in `unreplicated` also differ between a stock
    /// master and its stock replica, which excuses them.
    pub(super) fn add_mismatches(&mut self, place: &str, mismatches: &[Mismatch], unreplicated: &[Mismatch]) {
        for Mismatch { key, topic, details } in mismatches {
            if unreplicated.iter().any(|other| other.key == *key) {
                self.add_deliberate("the stock server does not replicate the change", &words(&[topic]));
            } else {
                self.add(format!("{place}: {topic}"), &vec![key.clone()], details);
            }
        }
    }

    /// Adds a line from [`problem_in_log`].
    pub(super) fn add_problem(&mut self, place: &str, problem: &str) {
        let without_values =
            problem.split('\'').step_by(2).collect::<String>().replace(|c: char| c.is_ascii_digit(), "");
        self.add(
            format!("{place} fails: {without_values}"),
            &words(&Vec::from_iter(problem.split('\''))),
            problem,
        );
    }

    pub(super) fn add_deliberate(&mut self, reason: &'static str, argv: &Argv) {
        self.deliberate.entry(reason).or_default().push(name(argv));
    }

    /// Prints the totals, and panics if a difference was not deliberate.
    pub(super) fn assert_none(mut self) {
        println!("{}: {} commands", self.run, std::mem::take(&mut self.commands).len());
        for (reason, commands) in &self.deliberate {
            let names = Vec::from_iter(BTreeSet::from_iter(commands.iter().map(String::as_str))).join(", ");
            println!("{:6} deliberate: {reason} ({names})", commands.len());
        }
        self.counts.iter().for_each(|(title, count)| println!("{count:6} {title}"));
        assert!(self.counts.is_empty(), "{}: {} distinct differences", self.run, self.counts.len());
    }
}

/// Shows what came before a crash or a timeout.
impl Drop for Findings {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.commands.is_empty() {
            println!("{}: the last of {} commands were", self.run, self.commands.len());
            let last = Vec::from_iter(self.commands.iter().rev().take(SHOWN).map(line));
            print_lines("  | ", last.iter().rev().map(String::as_str));
        }
    }
}

/// Returns the first line in which a server reports that it has crashed, or failed to load data or to apply a command.
pub(super) fn problem_in_log(server: &Server) -> Option<String> {
    const SIGNS: [&str; 12] = [
        "CRITICAL",
        "panicked",
        "ASSERTION FAILED",
        "crashed by signal",
        "Guru Meditation",
        "Internal error",
        "Failed trying to load",
        "Error loading",
        "Fatal error",
        "Unknown command",
        "Bad file format",
        "Can't handle RDB",
    ];
    let log = server.log();
    let is_expected = |line: &str| {
        PARTLY_FAILING.iter().any(|command| line.to_lowercase().contains(&format!("the command '{command}'")))
    };
    let problem =
        log.lines().find(|line| SIGNS.iter().any(|sign| line.contains(sign)) && !is_expected(line))?;
    Some(problem.split_once(" # ").map_or(problem, |(_time, text)| text).to_owned())
}

fn print_lines<'t>(margin: &str, lines: impl Iterator<Item = &'t str>) {
    lines.for_each(|line| println!("{margin}{line:.LINE_CHARS_MAX$}"));
}
