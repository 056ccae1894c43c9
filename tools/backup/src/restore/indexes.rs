//! Restores search indexes, using commands that Redis and Valkey also support. In a cluster, the commands go to one
//! master, which propagates the changes to the other masters. A *saved* index is one that is defined in the backup
//! files.

use super::target::RestoreTarget;
use super::{ExistingKeysPolicy, RestoreJob};
use crate::index_info;
use client::{Refusal, Value, field, printable};
use common::approval::{AffectedData, ChangePlan, DataLoss, LossKind, PlanApproval};
use common::{Error, print_line};
use persistence::index_catalog::{IndexCatalog, RecordKind};
use persistence::rdb::TargetServer;
use search::IndexDefinition;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct IndexRestorePlan {
    /// The target's existing indexes, keyed by name. The definitions include only the options that FT.INFO reports.
    present: BTreeMap<Vec<u8>, Option<IndexDefinition>>,
    /// The indexes that the target has after the restore.
    pub resulting: Vec<IndexDefinition>,
    /// Whether `--replace` must delete keys individually, because FLUSHALL could also drop indexes or aliases whose
    /// loss the user has not approved.
    pub forbid_flush: bool,
    /// Whether the saved indexes are restored: the target supports search, and the options select them.
    are_restored: bool,
    /// The saved TEMPORARY indexes that are not created.
    left_out: BTreeSet<Vec<u8>>,
    notes: Vec<String>,
    losses: Vec<DataLoss>,
}

impl IndexRestorePlan {
    pub(super) fn compare(target: &mut RestoreTarget, job: &RestoreJob) -> Result<IndexRestorePlan, Error> {
        let mut indexes = IndexRestorePlan::default();
        let saved = &job.contents.indexes;
        let are_wanted = job.scope.pattern.is_none() && job.scope.has_db(0);
        let wanted = saved.iter(RecordKind::Index).filter(|_| are_wanted);
        let mut is_listed = true;
        let names = match call(target, &[b"FT._LIST"])? {
            Ok(names) => names.items().iter().filter_map(Value::bytes).map(Vec::from).collect(),
            Err(error) if is_forbidden(&error) => {
                is_listed = false;
                saved_names_in_use(target, job)?
            }
            Err(refusal) => {
                indexes.notes = wanted.map(|(name, _)| not_created("search index", name, &refusal)).collect();
                return Ok(indexes);
            }
        };
        indexes.are_restored = are_wanted;
        let is_balas = target.masters[0].recipient == TargetServer::Balas;
        let flush_drops = job.replaces_all() && !(target.is_cluster() && is_balas);
        // When FLUSHALL would drop the target's indexes, plan to lose those that are not in the files. The exception is
        // Redis or Valkey files with index data, which Balas cannot read: they may define the same indexes, and we
        // could not recreate them.
        let drops_others = flush_drops && !job.contents.has_stock_indexes;
        if flush_drops && !is_listed {
            indexes.forbid_flush = true;
            indexes.notes.push(
                "Keeps any index that is not in the files, because the user may not run FT._LIST.".into(),
            );
        }
        let mut missing: BTreeMap<&[u8], Option<IndexDefinition>> =
            wanted.map(|(name, _)| (name, definition_in(saved, name))).collect();
        for name in names.iter().map(Vec::as_slice) {
            let info = call(target, &[b"FT.INFO", name])?.ok();
            let outline = info.as_ref().and_then(|info| index_info::definition(name, info).ok());
            // FT.INFO omits TEMPORARY, EF_RUNTIME and PHONETIC, so it cannot prove that this index equals the saved
            // one. On Balas, use the internal FT._SHARD command to get the TEMPORARY timeout and, for `--replace`, the
            // full FT.CREATE arguments.
            let timeout = is_balas.then(|| call(target, &[b"FT._SHARD", b"TEMPORARY", name])).transpose()?;
            let idle_max_ms = timeout.and_then(|reply| reply.ok()?.integer());
            let is_equal = match (missing.get(name), &info) {
                (Some(Some(saved)), _) if is_balas && job.replaces_documents() => {
                    let words = call(target, &[b"FT._SHARD", b"DEFINITION", name])?;
                    Some(words.is_ok_and(|words| {
                        words.items().iter().filter_map(Value::bytes).eq(saved.arguments())
                    }))
                }
                (Some(Some(saved)), Some(info)) if is_balas => Some(
                    index_info::describes(info, saved)
                        && idle_max_ms.is_none_or(|ms| ms == saved.idle_max_ms.unwrap_or(0)),
                ),
                _ => None,
            };
            if let Some(effect) = IndexRestorePlan::effect_on(name, is_equal, drops_others, job) {
                let node = target.masters[0].address().clone();
                indexes.losses.push(DataLoss { node, effect, data: data(name), keys: None });
            } else {
                indexes.forbid_flush |= flush_drops;
                let saved = missing.remove(name).flatten().filter(|_| is_equal == Some(true));
                indexes.resulting.extend(saved.or_else(|| outline.clone()));
                indexes.notes.extend((is_equal == Some(false)).then(|| {
                    format!(
                        "Keeps the target's index '{}', which the files define differently.",
                        printable(name)
                    )
                }));
                indexes.notes.extend((is_balas && idle_max_ms != Some(0) && job.scope.has_db(0)).then(
                    || {
                        let verb = if idle_max_ms.is_some() { "is" } else { "may be" };
                        format!(
                            "The target's index '{}' {verb} TEMPORARY and can delete restored keys.",
                            printable(name)
                        )
                    },
                ));
            }
            indexes.present.insert(name.to_vec(), outline);
        }
        let keeps_documents = job.may_keep_documents(target);
        for new in missing.into_values().flatten() {
            // A TEMPORARY index deletes its documents when it expires. With SKIPINITIALSCAN, it deletes only those
            // written after its creation. A target without RESTORE-STATE treats all restored keys as newly written, so
            // the index could then delete keys that it would have spared on the source.
            let may_widen = new.deletes_only_written_keys() && target.needs_key();
            if keeps_documents && new.idle_max_ms.is_some() || may_widen {
                let name = printable(new.name());
                indexes
                    .notes
                    .push(format!("Skips the TEMPORARY index '{name}', which could delete other keys."));
                indexes.left_out.insert(new.name().to_vec());
            } else {
                indexes.resulting.push(new);
            }
        }
        if job.replaces_documents() {
            indexes.losses.extend(replaced_aliases(target, job)?);
        }
        Ok(indexes)
    }

    /// Returns the restore's effect on one of the target's existing indexes. `is_equal` says whether it matches the
    /// saved index, and is `None` if the two cannot be compared.
    fn effect_on(
        name: &[u8],
        is_equal: Option<bool>,
        drops_others: bool,
        job: &RestoreJob,
    ) -> Option<LossKind> {
        let is_saved = [RecordKind::Index, RecordKind::Alias]
            .iter()
            .any(|kind| job.contents.indexes.get(*kind, name).is_some());
        match job.mode {
            _ if !job.has_all_documents() || is_equal == Some(true) => None,
            ExistingKeysPolicy::Refuse if is_equal == Some(false) => Some(LossKind::Overwrite),
            ExistingKeysPolicy::Replace if is_saved => Some(LossKind::Overwrite),
            ExistingKeysPolicy::Replace if drops_others => Some(LossKind::Delete),
            _ => None,
        }
    }

    pub(super) fn is_new(&self, name: &[u8]) -> bool {
        !self.present.contains_key(name)
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = AffectedData> {
        self.losses.iter().map(|loss| loss.data.clone())
    }

    /// Returns how many of the target's indexes have a prefix that matches this key.
    pub(super) fn present_for(&self, key: &[u8]) -> u64 {
        self.present.values().flatten().filter(|index| index.covers(key)).count() as u64
    }

    pub(super) fn declare(&self, plan: &mut ChangePlan) {
        plan.steps.extend(self.notes.iter().cloned());
        plan.losses.extend(self.losses.iter().cloned());
    }

    /// Creates the indexes. If the target rejects a definition, prints a message and continues, because restoring the
    /// keys matters more. [`IndexRestorePlan::check_created`] returns the error later.
    pub(super) fn create(
        &self,
        target: &mut RestoreTarget,
        job: &RestoreJob,
        approval: &PlanApproval,
    ) -> Result<(), Error> {
        if !self.are_restored {
            return Ok(());
        }
        approval.require(&self.losses)?;
        let saved = &job.contents.indexes;
        let replaces = job.replaces_documents();
        // Remove any alias that has a saved index's name. Ignore error replies here and below, because FLUSHALL or an
        // earlier attempt may already have removed the name.
        for (name, _) in saved.iter(RecordKind::Index).filter(|_| replaces) {
            let _ = call(target, &[b"FT.ALIASDEL", name])?;
        }
        let mut kept = BTreeSet::from_iter(self.present.keys().map(Vec::as_slice));
        for loss in &self.losses {
            if let AffectedData::Index { name, .. } = &loss.data {
                kept.remove(name.as_slice());
                // Pass `_FORCEKEEPDOCS`, because dropping a TEMPORARY index would otherwise delete its keys. Retry
                // without it for Valkey, which has neither the option nor TEMPORARY indexes.
                if call(target, &[b"FT.DROPINDEX", name, b"_FORCEKEEPDOCS"])?.is_err() {
                    let _ = call(target, &[b"FT.DROPINDEX", name])?;
                }
            }
        }
        let alias = if replaces { "FT.ALIASUPDATE" } else { "FT.ALIASADD" };
        for (kind, what, command) in
            [(RecordKind::Index, "search index", "FT.CREATE"), (RecordKind::Alias, "alias", alias)]
        {
            // Also try to create the indexes that were kept, because a master restart may have lost them.
            for (name, record) in saved.iter(kind).filter(|(name, _)| !self.left_out.contains(*name)) {
                if let Err(refusal) = call(target, &with_words(&[command.as_bytes(), name], &record.words))?
                    && !kept.contains(name)
                    && (kind == RecordKind::Index || resolve(target, name)?.as_ref() != record.words.first())
                {
                    print_line!("{}", not_created(what, name, &refusal));
                }
            }
        }
        self.add_word_lists(target, saved)
    }

    /// Restores the search dictionaries, and the synonyms of each index whose definition matches the backup.
    fn add_word_lists(&self, target: &mut RestoreTarget, saved: &IndexCatalog) -> Result<(), Error> {
        let mut add = |what, command: Vec<&[u8]>| {
            let reply = call(target, &command)?;
            reply.err().inspect(|refusal| print_line!("{}", not_created(what, command[1], refusal)));
            Ok::<_, Error>(())
        };
        for name in saved.dictionary_names() {
            let list = saved.list(RecordKind::Dictionary, name);
            add("dictionary", [b"FT.DICTADD", name].into_iter().chain(list.terms()).collect())?;
        }
        let is_saved = |index: &&IndexDefinition| {
            saved
                .get(RecordKind::Index, index.name())
                .is_some_and(|record| record.words == index.arguments()[1..])
        };
        for name in self.resulting.iter().filter(is_saved).map(IndexDefinition::name) {
            for (group, terms) in saved.list(RecordKind::Synonyms, name).terms_by_group() {
                add("synonym group of", [&[b"FT.SYNUPDATE", name, group], &terms[..]].concat())?;
            }
        }
        Ok(())
    }

    /// Fails if the target supports search but lacks a saved index, or still has an old definition that should have
    /// been replaced.
    pub(super) fn check_created(&self, target: &mut RestoreTarget, job: &RestoreJob) -> Result<(), Error> {
        let replaces = job.replaces_documents();
        let names = job.contents.indexes.iter(RecordKind::Index).map(|(name, _)| name);
        for name in names.filter(|name| self.are_restored && !self.left_out.contains(*name)) {
            let saved = definition_in(&job.contents.indexes, name);
            let saved = saved.filter(|_| replaces && target.masters[0].recipient == TargetServer::Balas);
            let is_there = match call(target, &[b"FT.INFO", name])? {
                Ok(info) => saved.is_none_or(|saved| index_info::describes(&info, &saved)),
                // Skip the check if the user is not permitted to run search commands.
                Err(error) if is_forbidden(&error) => continue,
                // Double-check with FT._LIST, because FT.INFO also fails if this master cannot reach the other masters.
                Err(_) => call(target, &[b"FT._LIST"])?
                    .is_ok_and(|names| names.items().iter().any(|own| own.bytes() == Some(name))),
            };
            if !is_there {
                let name = printable(name);
                return Err(Error::Unhealthy(format!(
                    "the target has the keys, but not the saved search index '{name}'"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the index and alias names from the backup that are in use as index names on the target. This is a fallback
/// for FT._LIST, which requires `@admin`.
fn saved_names_in_use(target: &mut RestoreTarget, job: &RestoreJob) -> Result<Vec<Vec<u8>>, Error> {
    let mut names = Vec::new();
    for (name, _) in
        [RecordKind::Index, RecordKind::Alias].into_iter().flat_map(|kind| job.contents.indexes.iter(kind))
    {
        names.extend(resolve(target, name)?.filter(|index| index == name));
    }
    Ok(names)
}

/// Returns the target's aliases that will be overwritten, because the backup uses the same name for an index or for an
/// alias to a different index.
fn replaced_aliases(target: &mut RestoreTarget, job: &RestoreJob) -> Result<Vec<DataLoss>, Error> {
    let mut losses = Vec::new();
    for kind in [RecordKind::Index, RecordKind::Alias] {
        for (name, record) in job.contents.indexes.iter(kind) {
            let saved = record.words.first().filter(|_| kind == RecordKind::Alias);
            if resolve(target, name)?.is_some_and(|index| index != name && Some(&index) != saved) {
                let node = target.masters[0].address().clone();
                let data = AffectedData::Alias(name.to_vec());
                losses.push(DataLoss { node, effect: LossKind::Overwrite, data, keys: None });
            }
        }
    }
    Ok(losses)
}

/// Returns the name of the index that has this name or alias.
fn resolve(target: &mut RestoreTarget, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let info = call(target, &[b"FT.INFO", name])?.ok();
    Ok(info.and_then(|info| field(&info, "index_name")?.bytes().map(Vec::from)))
}

fn definition_in(catalog: &IndexCatalog, name: &[u8]) -> Option<IndexDefinition> {
    IndexDefinition::parse(&with_words(&[name], &catalog.get(RecordKind::Index, name)?.words)).ok()
}

fn is_forbidden(refusal: &Refusal) -> bool {
    refusal.code() == "NOPERM"
}

fn data(name: &[u8]) -> AffectedData {
    AffectedData::Index { db: 0, name: name.to_vec() }
}

fn with_words<'w>(first: &[&'w [u8]], words: &'w [Vec<u8>]) -> Vec<&'w [u8]> {
    first.iter().copied().chain(words.iter().map(Vec::as_slice)).collect()
}

fn not_created(what: &str, name: &[u8], refusal: &Refusal) -> String {
    format!("The {what} '{}' was not created: {refusal}", printable(name))
}

/// Runs a command in database 0, which holds all indexes.
fn call(target: &mut RestoreTarget, command: &[&[u8]]) -> Result<Result<Value, Refusal>, Error> {
    let master = &mut target.masters[0];
    master.select(0)?;
    Ok(master.client.ask(command)?)
}
