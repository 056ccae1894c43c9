//! Collects a summary of every key on each side of a diff, and matches the two sides' keys by name.

use crate::coverage::ScanShortfall;
use crate::digest::{self, OpenSectionFn};
use crate::live::{KeyNames, KeyReader};
use crate::read::KeyRecord;
use crate::recheck::KeyObservation;
use crate::rules::read_rules;
use crate::spill::{self, SpillBuffer, put_number, take_number};
use crate::summary::{KeySummary, ValueKind};
use common::Error;
use keyspace::Type;
use protocol::slot_set::SlotSet;
use protocol::{Slot, glob};

/// The keys that are compared on one side.
#[derive(Clone)]
pub struct ComparisonScope {
    /// The database index, or `None` for all databases.
    pub db: Option<u64>,
    pub slots: SlotSet,
    pub pattern: Option<Vec<u8>>,
}

impl ComparisonScope {
    fn matches_name(&self, name: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern == b"*" || glob::matches(pattern, name))
    }
}

/// The summaries that one thread has collected.
#[derive(Default)]
pub struct KeySummaries {
    spill: SpillBuffer,
    name: Vec<u8>,
    data: Vec<u8>,
}

impl KeySummaries {
    fn add(
        &mut self,
        db: u64,
        key: &[u8],
        summary: Option<KeySummary>,
        scope: &ComparisonScope,
    ) -> Result<(), Error> {
        let Some(summary) = summary else { return Ok(()) };
        self.name.clear();
        self.data.clear();
        // Use index 0 when comparing a single database, because its real index can differ between the two sides.
        put_number(&mut self.name, if scope.db.is_some() { 0 } else { db });
        self.name.extend_from_slice(key);
        summary.encode(&mut self.data);
        self.spill.push(&self.name, &self.data)
    }

    /// Adds a key from an RDB file, if it is in `scope`.
    pub fn add_saved(
        &mut self,
        key: &KeyRecord<'_>,
        scope: &ComparisonScope,
        sections: OpenSectionFn<'_>,
    ) -> Result<(), Error> {
        if scope.db.is_some_and(|db| db != key.db)
            || !scope.slots.contains(key.slot)
            || !scope.matches_name(&key.raw.key)
        {
            return Ok(());
        }
        self.add(key.db, &key.raw.key, digest::of_saved(&key.raw, sections), scope)
    }

    /// Adds the keys of the currently selected database, `db`. `progress` receives the number of newly read keys.
    pub fn add_live(
        &mut self,
        reader: &mut KeyReader,
        db: u64,
        scope: &ComparisonScope,
        progress: &dyn Fn(u64) -> Result<(), Error>,
    ) -> Result<Option<ScanShortfall>, Error> {
        let has_all_slots = scope.slots.is_all();
        let is_wanted =
            |name: &[u8]| scope.matches_name(name) && (has_all_slots || scope.slots.contains(Slot::of(name)));
        reader.scan(&is_wanted, &mut |reader, names| {
            let mut summaries = vec![None; names.len()];
            reader.read(names, &mut |at, dump| {
                summaries[at] = digest::of_dump(dump);
                Ok(())
            })?;
            add_omitted_rules(reader, names, &mut summaries)?;
            add_blessings(reader, names, &mut summaries)?;
            for (at, summary) in summaries.into_iter().enumerate() {
                self.add(db, names.get(at), summary, scope)?;
            }
            progress(names.len() as u64)
        })?;
        match (reader.finish_scan()?, &scope.pattern) {
            (Some(shortfall), Some(pattern))
                if shortfall.has_hidden_keys && reader.may_read_matches(pattern)? =>
            {
                Ok(None)
            }
            (shortfall, _) => Ok(shortfall),
        }
    }
}

/// A key whose summaries are not identical.
pub struct MismatchedKey<'m> {
    /// The database index. Always 0 when a single database is compared.
    pub db: u64,
    pub key: &'m [u8],
    pub sides: [Option<KeySummary>; 2],
}

/// Calls `visit` for each key that differs between the sides. Returns the number of identical keys.
pub fn pair_keys(
    sides: [&[KeySummaries]; 2],
    visit: &mut dyn FnMut(MismatchedKey<'_>) -> Result<(), Error>,
) -> Result<u64, Error> {
    let spills = [0, 1].map(|side| sides[side].iter().map(move |inventory| (side, &inventory.spill)));
    let mut identical = 0;
    spill::for_each_name(&Vec::from_iter(spills.into_iter().flatten()), &mut |mut key, records| {
        let (first_side, first) = records[0];
        let is_on_both = records.iter().any(|(side, _)| *side != first_side);
        if is_on_both && KeySummary::is_readable(first) && records.iter().all(|(_, data)| *data == first) {
            identical += 1;
            return Ok(());
        }
        let sides = [0, 1].map(|wanted| {
            let mut own = records.iter().filter(|(side, _)| *side == wanted).map(|(_, data)| *data);
            let first = own.next()?;
            Some(match own.all(|data| data == first) {
                true => KeySummary::decode(first),
                false => {
                    KeySummary::unreadable("the key exists more than once, with different values".into())
                }
            })
        });
        let db = take_number(&mut key);
        visit(MismatchedKey { db, key, sides })
    })?;
    Ok(identical)
}

/// Reads and summarizes `keys` in the selected database, recording the replication position of each read.
pub fn read_summaries(reader: &mut KeyReader, keys: &[&[u8]]) -> Result<Vec<KeyObservation>, Error> {
    let mut names = KeyNames::default();
    keys.iter().for_each(|key| names.push(key));
    let (mut are_large, mut summaries) = (Vec::new(), Vec::new());
    let positions = reader.read_with_positions(&names, &mut |_, dump| {
        are_large.push(dump.is_large());
        summaries.push(digest::of_dump(dump));
        Ok(())
    })?;
    add_omitted_rules(reader, &names, &mut summaries)?;
    add_blessings(reader, &names, &mut summaries)?;
    let readings = are_large.into_iter().zip(summaries).zip(positions);
    Ok(readings
        .map(|((is_large, summary), position)| KeyObservation { summary, position, is_large })
        .collect())
}

fn add_blessings(
    reader: &mut KeyReader,
    names: &KeyNames,
    summaries: &mut [Option<KeySummary>],
) -> Result<(), Error> {
    for at in reader.blessed(names)? {
        if let Some(summary) = &mut summaries[at] {
            summary.details.is_blessed = true;
        }
    }
    Ok(())
}

/// Completes the summaries of time series from Redis, whose DUMP omits compaction rules.
fn add_omitted_rules(
    reader: &mut KeyReader,
    names: &KeyNames,
    summaries: &mut [Option<KeySummary>],
) -> Result<(), Error> {
    if reader.is_balas() {
        return Ok(());
    }
    let present = summaries.iter_mut().enumerate().filter_map(|(at, it)| Some((names.get(at), it.as_mut()?)));
    let (keys, series): (Vec<_>, Vec<_>) =
        present.filter(|(_, summary)| summary.kind == ValueKind::Known(Type::TimeSeries)).unzip();
    let replies = read_rules(&mut reader.client, &keys).map_err(|error| error.at(reader.client.address()))?;
    for (summary, reply) in series.into_iter().zip(replies) {
        match reply {
            Ok(rules) => summary.details.groups = digest::of_rules(rules),
            Err(reason) => *summary = KeySummary::unreadable(reason),
        }
    }
    Ok(())
}
