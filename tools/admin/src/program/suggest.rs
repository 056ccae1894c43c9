//! Finds what a mistyped or guessed word can mean.

use super::{full_name, walk};
use clap::Command;

/// What other programs call our commands.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("up", &["start"]),
    ("down", &["stop", "destroy"]),
    ("status", &["info", "nodes", "ps"]),
    ("check", &["health", "doctor"]),
    ("remove-node", &["del-node", "delete-node", "forget"]),
    ("add-node", &["meet", "join"]),
    ("rebalance", &["reshard"]),
    ("failover", &["promote", "switchover"]),
    ("restart", &["upgrade"]),
    ("cli", &["shell", "connect", "client"]),
    ("change", &["config", "acl"]),
    ("restore", &["import"]),
    ("backup", &["export", "dump"]),
    ("list", &["ls"]),
];

/// Returns the number of typing errors, or `None` if `word` is too different. An abbreviation counts as one.
fn distance(word: &str, name: &str) -> Option<usize> {
    let errors = strsim::osa_distance(&word.to_lowercase(), name);
    let errors = if word.len() >= 3 && name.starts_with(word) { errors.min(1) } else { errors };
    (errors <= (name.len() / 3).clamp(1, 3)).then_some(errors)
}

/// Returns the values whose names are closest to `word`.
fn closest<'a>(word: &str, names: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    let near = Vec::from_iter(names.filter_map(|(name, value)| Some((distance(word, name)?, value))));
    let least = near.iter().map(|(errors, _)| *errors).min();
    let mut values =
        Vec::from_iter(near.iter().filter(|(errors, _)| Some(*errors) == least).map(|(_, value)| *value));
    values.dedup();
    values
}

/// Returns the full names of the commands below `parent` that `word` can mean.
pub(crate) fn commands<'a>(parent: &'a Command, word: &str) -> Vec<&'a str> {
    let names = walk(parent).into_iter().skip(1).flat_map(|command| {
        let synonyms =
            SYNONYMS.iter().filter(|(name, _)| *name == command.get_name()).flat_map(|(_, words)| *words);
        let names = synonyms.copied().filter(|synonym| *synonym == word).chain([command.get_name()]);
        names.map(|name| (name, full_name(command)))
    });
    closest(word, names)
}

/// Returns the long option that `name` can mean. Both are without dashes.
pub(crate) fn option<'a>(command: &'a Command, name: &str) -> Option<&'a str> {
    let names = command.get_arguments().filter_map(|arg| arg.get_long());
    closest(name, names.map(|name| (name, name))).first().copied()
}
