//! Restores search indexes, with the commands that stock servers have too. In a cluster, one master tells the others.

use super::target::Target;
use super::{Job, Mode, index_info};
use crate::approval::{Approval, Data, Effect, Loss, Plan};
use crate::backup::patience::is_passing;
use crate::error::Error;
use client::{Value, printable};
use persistence::index_catalog::Kind;
use persistence::rdb::Recipient;
use search::Definition;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Indexes {
    /// The indexes of the target by name, with their [outlines](index_info::outline).
    present: BTreeMap<Vec<u8>, Option<Definition>>,
    /// The indexes that the target has after the restore.
    pub resulting: Vec<Definition>,
    /// FLUSHALL could drop indexes of the target that the files have, too, but in a form that cannot be restored.
    pub forbid_flush: bool,
    /// The target has search, and gets the definitions of the files.
    are_restored: bool,
    notes: Vec<String>,
    losses: Vec<Loss>,
}

impl Indexes {
    pub fn compare(target: &mut Target, job: &Job) -> Result<Indexes, Error> {
        let (mut indexes, saved) = (Indexes::default(), &job.contents.indexes);
        let are_wanted = job.scope.pattern.is_none() && job.scope.has_db(0);
        let wanted = saved.iter(Kind::Index).filter(|_| are_wanted);
        let names = match call(target, &[b"FT._LIST"])? {
            Ok(names) => names.items().iter().filter_map(Value::bytes).map(Vec::from).collect(),
            Err(Error::Node(error)) if error.cause.code() == "NOPERM" => saved_names_in_use(target, job)?,
            Err(refusal) => {
                indexes.notes = wanted.map(|(name, _)| not_created("search index", name, &refusal)).collect();
                return Ok(indexes);
            }
        };
        indexes.are_restored = are_wanted;
        indexes.forbid_flush = job.contents.has_stock_indexes && !names.is_empty();
        let mut missing: BTreeMap<&[u8], Option<Definition>> = wanted
            .map(|(name, record)| (name, Definition::parse(&with_words(&[name], &record.words)).ok()))
            .collect();
        for name in names.iter().map(Vec::as_slice) {
            let info = call(target, &[b"FT.INFO", name])?.ok();
            let outline = info.as_ref().and_then(|info| index_info::outline(name, info));
            let differs = target.masters[0].recipient == Recipient::Balas
                && matches!((missing.get(name), &info), (Some(Some(saved)), Some(info)) if !index_info::describes(info, saved));
            if let Some(effect) = indexes.effect_on(name, differs, target, job) {
                let node = target.masters[0].address().clone();
                indexes.losses.push(Loss { node, effect, data: data(name), keys: None });
            } else {
                missing.remove(name);
                indexes.resulting.extend(outline.clone());
                indexes.notes.extend(differs.then(|| {
                    format!(
                        "Keeps the target's index '{}', which the files define differently.",
                        printable(name)
                    )
                }));
            }
            indexes.present.insert(name.to_vec(), outline);
        }
        indexes.resulting.extend(missing.into_values().flatten());
        Ok(indexes)
    }

    /// Returns what happens to an index of the target. `differs`: the files have another definition with its name.
    fn effect_on(&self, name: &[u8], differs: bool, target: &Target, job: &Job) -> Option<Effect> {
        let is_saved =
            [Kind::Index, Kind::Alias].iter().any(|kind| job.contents.indexes.get(*kind, name).is_some());
        let survives_flush = target.is_cluster() && target.masters[0].recipient == Recipient::Balas;
        match job.mode {
            _ if !job.has_all_documents() => None,
            Mode::Refuse if differs => Some(Effect::Overwrite),
            Mode::Replace if is_saved => Some(Effect::Overwrite),
            Mode::Replace if job.replaces_all() && !self.forbid_flush && !survives_flush => {
                Some(Effect::Delete)
            }
            _ => None,
        }
    }

    pub fn present(&self) -> impl Iterator<Item = Data> {
        self.present.keys().map(|name| data(name))
    }

    /// Returns the number of the target's indexes that have the prefix of this key.
    pub fn present_for(&self, key: &[u8]) -> u64 {
        self.present.values().flatten().filter(|index| index.covers(key)).count() as u64
    }

    pub fn declare(&self, plan: &mut Plan) {
        plan.steps.extend(self.notes.iter().cloned());
        plan.losses.extend(self.losses.iter().cloned());
    }

    /// Only reports a definition that the target refuses, because the keys matter more. See [`Indexes::check_created`].
    pub fn create(&self, target: &mut Target, job: &Job, approval: &Approval) -> Result<(), Error> {
        if !self.are_restored {
            return Ok(());
        }
        approval.require(&self.losses)?;
        let (saved, replaces) = (&job.contents.indexes, job.mode == Mode::Replace && job.has_all_documents());
        // An alias can have the name of a saved index. FLUSHALL or an earlier attempt may have removed each name.
        for (name, _) in saved.iter(Kind::Index).filter(|_| replaces) {
            let _ = call(target, &[b"FT.ALIASDEL", name])?;
        }
        for loss in &self.losses {
            if let (Effect::Overwrite, Data::Index { name, .. }) = (loss.effect, &loss.data) {
                let _ = call(target, &[b"FT.DROPINDEX", name])?;
            }
        }
        let alias = if replaces { "FT.ALIASUPDATE" } else { "FT.ALIASADD" };
        for (kind, what, command) in
            [(Kind::Index, "search index", "FT.CREATE"), (Kind::Alias, "alias", alias)]
        {
            for (name, record) in
                saved.iter(kind).filter(|(name, _)| replaces || !self.present.contains_key(*name))
            {
                if let Err(refusal) = call(target, &with_words(&[command.as_bytes(), name], &record.words))? {
                    print_line!("{}", not_created(what, name, &refusal));
                }
            }
        }
        Ok(())
    }

    /// Fails if a target with search lacks a saved index, or has kept another one that it should have replaced.
    pub fn check_created(&self, target: &mut Target, job: &Job) -> Result<(), Error> {
        let replaces = job.mode == Mode::Replace && job.has_all_documents();
        for (name, record) in job.contents.indexes.iter(Kind::Index).filter(|_| self.are_restored) {
            let saved = Definition::parse(&with_words(&[name], &record.words)).ok();
            let saved = saved.filter(|_| replaces && target.masters[0].recipient == Recipient::Balas);
            let is_there = match call(target, &[b"FT.INFO", name])? {
                Ok(info) => saved.is_none_or(|saved| index_info::describes(&info, &saved)),
                // FT.INFO also fails if the master cannot ask the other ones.
                Err(_) => call(target, &[b"FT._LIST"])??.items().iter().any(|own| own.bytes() == Some(name)),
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

/// Stands in for FT._LIST, which a user without `@admin` may not run.
fn saved_names_in_use(target: &mut Target, job: &Job) -> Result<Vec<Vec<u8>>, Error> {
    let mut names = Vec::new();
    for (name, _) in job.contents.indexes.iter(Kind::Index) {
        names.extend(call(target, &[b"FT.INFO", name])?.is_ok().then(|| name.to_vec()));
    }
    Ok(names)
}

fn data(name: &[u8]) -> Data {
    Data::Index { db: 0, name: name.to_vec() }
}

fn with_words<'w>(first: &[&'w [u8]], words: &'w [Vec<u8>]) -> Vec<&'w [u8]> {
    first.iter().copied().chain(words.iter().map(Vec::as_slice)).collect()
}

fn not_created(what: &str, name: &[u8], refusal: &Error) -> String {
    format!("The {what} '{}' is not created: {refusal}", printable(name))
}

/// Runs a command in database 0, which has all indexes. The inner error is a reply that another attempt would get, too.
fn call(target: &mut Target, command: &[&[u8]]) -> Result<Result<Value, Error>, Error> {
    let master = &mut target.masters[0];
    master.select(0)?;
    match master.client.request(command).map_err(Error::from) {
        Err(error) if !error.is_reply() || is_passing(&error) => Err(error),
        reply => Ok(reply),
    }
}
