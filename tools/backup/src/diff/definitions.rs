//! Collects and compares the function libraries and search indexes of the two sides (A and B) of a diff.

use super::report::{DiffReport, NAMES};
use crate::contents::library_name;
use crate::index_info;
use crate::scanning::ScannedNode;
use client::printable;
use common::Error;
use persistence::index_catalog::{self, RecordKind};
use records::{KeyDifference, RdbRecord};
use search::IndexDefinition;
use std::collections::{BTreeMap, BTreeSet};

/// The libraries or the indexes of one node or file.
#[derive(Clone, PartialEq, Default)]
struct DefinitionMap {
    /// Each library's code or index's fingerprint, keyed by name. The value is `None` for an unreadable definition.
    contents: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The reason that `contents` may be incomplete, if any.
    gap: Option<String>,
}

/// The function libraries and search indexes of one node or file.
#[derive(Clone, PartialEq, Default)]
pub(super) struct LibrariesAndIndexes {
    libraries: DefinitionMap,
    indexes: DefinitionMap,
    /// The names of the modules that saved auxiliary data, which belongs to no key.
    modules: BTreeSet<String>,
}

impl LibrariesAndIndexes {
    pub(super) fn of_node(node: &mut ScannedNode) -> Result<LibrariesAndIndexes, Error> {
        let mut all = LibrariesAndIndexes::default();
        match node.libraries()? {
            Ok(libraries) => {
                all.libraries.contents.extend(libraries.into_iter().map(|(name, code)| (name, Some(code))))
            }
            Err(refusal) => all.libraries.gap = Some(refusal.to_string()),
        }
        for name in node
            .index_names()?
            .map_err(|refusal| all.indexes.gap = Some(refusal.to_string()))
            .unwrap_or_default()
        {
            let definition =
                node.index_info(&name)?.ok().and_then(|info| index_info::definition(&name, &info).ok());
            all.indexes.contents.insert(name, definition.as_ref().map(index_info::fingerprint));
        }
        Ok(all)
    }

    /// Returns empty definitions for a backup that omitted libraries or indexes.
    pub(super) fn lacking(libraries: bool, indexes: bool) -> LibrariesAndIndexes {
        let named = |lacks: bool| DefinitionMap {
            gap: lacks.then(|| "the backup was made without them".into()),
            ..DefinitionMap::default()
        };
        LibrariesAndIndexes {
            libraries: named(libraries),
            indexes: named(indexes),
            ..LibrariesAndIndexes::default()
        }
    }

    pub(super) fn add(&mut self, record: RdbRecord<'_>) {
        match record {
            RdbRecord::Library(code) => drop(self.libraries.contents.insert(library_name(&code), Some(code))),
            RdbRecord::Indexes(catalog) => {
                for (name, record) in catalog.iter(RecordKind::Index) {
                    let words =
                        Vec::from_iter([name].into_iter().chain(record.words.iter().map(Vec::as_slice)));
                    let definition = IndexDefinition::parse(&words).ok();
                    self.indexes
                        .contents
                        .insert(name.to_vec(), definition.as_ref().map(index_info::fingerprint));
                }
            }
            RdbRecord::ModuleData(name) if index_catalog::is_of_stock(&name) => {
                self.indexes.gap = Some("Balas cannot read them from a Redis or Valkey file".into());
            }
            RdbRecord::ModuleData(name) => drop(self.modules.insert(name)),
            RdbRecord::Key(_)
            | RdbRecord::Dictionary(_)
            | RdbRecord::UnfinishedRestore
            | RdbRecord::AofBase => {}
        }
    }
}

/// Compares the definitions of all nodes or files on the two sides.
pub(super) fn compare(sides: [&[LibrariesAndIndexes]; 2], report: &mut DiffReport) {
    let of = |part: fn(&LibrariesAndIndexes) -> &DefinitionMap| {
        sides.map(|all| Vec::from_iter(all.iter().map(part)))
    };
    report.libraries = Some(compare_named("function", "functions", of(|all| &all.libraries), report));
    let indexes = compare_named("index", "search indexes", of(|all| &all.indexes), report);
    report.indexes = Some(indexes);
    if indexes > 0 {
        report.note("The aliases, synonyms and dictionaries of search indexes are not compared.".into());
    }
    for name in sides.into_iter().flatten().flat_map(|all| &all.modules) {
        report.note(format!(
            "Auxiliary data of the module '{}' that belongs to no key is not compared.",
            printable(name)
        ));
    }
}

/// Compares the libraries or indexes by name, and returns how many are equal.
///
/// Each master needs its own copy, so a definition that is on all shards of A but only some shards of B is a
/// difference.
///
/// A definition that is missing from some shards of A only produces a note, so that a correct copy of A compares as
/// equal. If B is a backup of A, the same shards lack the definition. If B was restored from that backup, all of its
/// shards have it.
fn compare_named(
    kind: &'static str,
    plural: &str,
    sides: [Vec<&DefinitionMap>; 2],
    report: &mut DiffReport,
) -> u64 {
    let all = || sides.iter().flatten();
    let gaps = [0, 1].map(|side| sides[side].iter().find_map(|named| named.gap.as_ref()));
    if let Some((side, reason)) = NAMES.into_iter().zip(gaps).find_map(|(side, gap)| Some((side, gap?))) {
        report.gap(format!("the {plural} of {side}: {reason}. Pass --keys-only to skip them"));
        return 0;
    }
    let mut equal = 0;
    for name in BTreeSet::from_iter(all().flat_map(|named| named.contents.keys())) {
        let copies = sides.each_ref().map(|side| side.iter().map(|named| named.contents.get(name)));
        let is_everywhere = copies.clone().map(|mut side| side.all(|copy| copy.is_some()));
        let versions = copies.map(|side| BTreeSet::from_iter(side.flatten()));
        if let Some(side) = versions.iter().position(BTreeSet::is_empty) {
            report.add_definition(kind, name, KeyDifference::OnlyIn(1 - side));
        } else if versions.iter().any(|side| side.contains(&None)) {
            report.gap(format!("the {kind} '{}': its definition cannot be read", printable(name)));
        } else if versions[0] != versions[1] || is_everywhere == [true, false] {
            report.add_definition(kind, name, KeyDifference::Value);
        } else {
            equal += 1;
            if !is_everywhere[0] || versions[0].len() > 1 {
                report.note(format!(
                    "The {kind} '{}' is missing or different on some shards of A.",
                    printable(name)
                ));
            }
        }
    }
    equal
}
