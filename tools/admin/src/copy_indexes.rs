//! `balas copy-indexes`: copies search index definitions from a running Redis or Valkey server to Balas. It never
//! deletes anything, so it is safe to rerun.

use crate::args::CopyIndexesArgs;
use backup::index_info;
use client::{Client, Value, field, printable};
use common::approval::{AllowedDataLoss, ChangePlan};
use common::{Error, print_line};
use std::collections::{BTreeMap, BTreeSet};

type CommandArgv = Vec<Vec<u8>>;

struct IndexCopier {
    source: Client,
    target: Client,
    /// The description and commands of each step in the plan.
    steps: Vec<(String, Vec<CommandArgv>)>,
    notes: BTreeSet<String>,
    failures: Vec<String>,
}

pub(crate) fn run(args: CopyIndexesArgs) -> Result<(), Error> {
    let [source, target] = [args.source, args.target].map(|access| {
        Ok::<_, Error>(Client::discover_master(&access.address(), &args.login.auth_for(access, false)?)?)
    });
    let mut copy = IndexCopier {
        source: source?,
        target: target?,
        steps: Vec::new(),
        notes: BTreeSet::new(),
        failures: Vec::new(),
    };
    copy.plan(&args.alias, &args.dictionary)?;
    if !copy.steps.is_empty() && !copy.target.info()?.is_master() {
        let reason =
            "is not a master. Copy the indexes before it replicates the source, or after its promotion"
                .into();
        return Err(Error::Refused { address: copy.target.address().clone(), reason });
    }
    let plan = ChangePlan::of_steps(
        copy.steps.iter().map(|(text, _)| text.clone()).chain(std::mem::take(&mut copy.notes)),
    );
    if plan.approve(&AllowedDataLoss::default(), args.consent)?.is_some() {
        for command in copy.steps.iter().flat_map(|(_, commands)| commands) {
            if let Err(refusal) = copy.target.ask(command)? {
                copy.failures.push(format!("{}: {refusal}", printable(command[..2].join(&b' '))));
            }
        }
        if copy.failures.is_empty() {
            copy.confirm(&args.alias, &args.dictionary)?;
        }
    }
    copy.failures.iter().for_each(|failure| print_line!("NOT COPIED: {failure}"));
    if copy.failures.is_empty() {
        Ok(())
    } else {
        Err(Error::Unhealthy("some definitions were not copied".into()))
    }
}

fn texts(list: &Value) -> Vec<Vec<u8>> {
    list.items().iter().filter_map(Value::bytes).map(Vec::from).collect()
}

/// Returns the name of the index that `alias` refers to, if any.
fn resolve(client: &mut Client, alias: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let info = client.ask(&[&b"FT.INFO"[..], alias])?.ok();
    Ok(info.and_then(|info| field(&info, "index_name")?.bytes().map(Vec::from)))
}

impl IndexCopier {
    fn plan(&mut self, aliases: &[String], dictionaries: &[String]) -> Result<(), Error> {
        let mut named = Vec::new();
        for alias in aliases {
            match resolve(&mut self.source, alias.as_bytes())? {
                Some(index) => named.push((alias.as_bytes(), index)),
                None => self.failures.push(format!("the source has no alias '{alias}'")),
            }
        }
        let names = BTreeSet::from_iter(texts(&self.source.request(&["FT._LIST"])?));
        self.notes.extend(names.is_empty().then(|| "The source has no indexes.".into()));
        for name in &names {
            if let Err(reason) = self.index(name)? {
                self.failures.push(format!("the index '{}': {}", printable(name), printable(reason)));
                continue;
            }
            self.synonyms(name)?;
            let listed = self.read(
                "FT.ALIASLIST",
                name,
                "The source does not list aliases. Specify them with --alias.",
            )?;
            let named = named.iter().filter(|(_, index)| index == name).map(|(alias, _)| alias.to_vec());
            BTreeSet::from_iter(named.chain(texts(&listed)))
                .iter()
                .try_for_each(|alias| self.alias(alias, name))?;
        }
        dictionaries.iter().try_for_each(|name| self.dictionary(name))
    }

    /// Verifies the copy by planning again. Any step that is still needed is recorded as a failure.
    fn confirm(&mut self, aliases: &[String], dictionaries: &[String]) -> Result<(), Error> {
        self.steps.clear();
        self.plan(aliases, dictionaries)?;
        for (text, commands) in std::mem::take(&mut self.steps) {
            if !commands
                .iter()
                .try_fold(true, |all, command| Ok::<_, Error>(all && self.has_effect_of(command)?))?
            {
                self.failures.push(format!("this step did not take effect on the target: {text}"));
            }
        }
        Ok(())
    }

    /// Whether the target already has the terms that `command` adds, ignoring case. Replanning alone cannot verify
    /// synonym and dictionary commands, because they are idempotent and so appear in every plan.
    fn has_effect_of(&mut self, command: &CommandArgv) -> Result<bool, Error> {
        let (question, terms) = match &command[0][..] {
            b"FT.SYNUPDATE" => ("FT.SYNDUMP", &command[3..]),
            b"FT.DICTADD" => ("FT.DICTDUMP", &command[2..]),
            _ => return Ok(false),
        };
        let lower = |term: &Vec<u8>| String::from_utf8_lossy(term).to_lowercase();
        let present = BTreeSet::from_iter(
            texts(&self.target.request(&[question.as_bytes(), &command[1]])?).iter().map(lower),
        );
        Ok(terms.iter().all(|term| present.contains(&lower(term))))
    }

    /// Runs a command that the source may not support. If it is rejected, records `note` and returns null.
    fn read(&mut self, command: &str, name: &[u8], note: &str) -> Result<Value, Error> {
        Ok(self.source.ask(&[command.as_bytes(), name])?.unwrap_or_else(|_| {
            self.notes.insert(note.into());
            Value::Null
        }))
    }

    /// Plans the copy of one index. The inner error explains why it cannot be copied.
    fn index(&mut self, name: &[u8]) -> Result<Result<(), String>, Error> {
        let info = self.source.ask(&[&b"FT.INFO"[..], name])?.map_err(|error| error.to_string());
        let definition = match info
            .and_then(|info| index_info::definition(name, &info).map_err(|error| error.to_string()))
        {
            Ok(definition) => definition,
            Err(reason) => return Ok(Err(reason)),
        };
        match self.target.ask(&[&b"FT.INFO"[..], name])? {
            Ok(info) if !index_info::describes(&info, &definition) => {
                return Ok(Err("the target has a different one with this name".into()));
            }
            Ok(_) => {
                _ = self.notes.insert(format!("The target already has the index '{}'.", printable(name)))
            }
            Err(_) => {
                let command = [vec!["FT.CREATE".into()], definition.arguments()].concat();
                self.steps.push((printable(command.join(&b' ')), vec![command]));
            }
        }
        Ok(Ok(()))
    }

    fn synonyms(&mut self, name: &[u8]) -> Result<(), Error> {
        let mut groups = BTreeMap::<_, CommandArgv>::new();
        let terms = self.read("FT.SYNDUMP", name, "The source does not list synonyms.")?;
        for (term, names) in client::pairs(&terms) {
            for group in texts(names) {
                let command =
                    groups.entry(group.clone()).or_insert(vec!["FT.SYNUPDATE".into(), name.into(), group]);
                command.extend(term.bytes().map(Vec::from));
            }
        }
        if !groups.is_empty() {
            self.steps.push((
                format!("Add the synonyms of '{}'.", printable(name)),
                groups.into_values().collect(),
            ));
        }
        Ok(())
    }

    fn alias(&mut self, alias: &[u8], name: &[u8]) -> Result<(), Error> {
        let command = Vec::from([b"FT.ALIASADD", alias, name].map(Vec::from));
        match resolve(&mut self.target, alias)? {
            None => self.steps.push((printable(command.join(&b' ')), vec![command])),
            Some(index) if index == name => {}
            Some(_) => self
                .failures
                .push(format!("the alias '{}': the target uses it for a different index", printable(alias))),
        }
        Ok(())
    }

    fn dictionary(&mut self, name: &str) -> Result<(), Error> {
        let terms = texts(&self.source.request(&["FT.DICTDUMP", name])?);
        if terms.is_empty() {
            self.failures.push(format!("the source has no dictionary '{name}'"));
        } else {
            let command = [vec!["FT.DICTADD".into(), name.into()], terms].concat();
            self.steps.push((format!("Add the terms of the dictionary '{name}'."), vec![command]));
        }
        Ok(())
    }
}
