//! Redis 8.10 hashes that share their field names in a *template*. They are loaded as plain hashes.

use crate::rdb::input::DynReader;
use crate::rdb::types::prelude::*;
use keyspace::types::hash::HashValue;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub(crate) const TEMPLATE_KINDS: RangeInclusive<u8> =
    kind::HASH_TEMPLATE_LISTPACK..=kind::HASH_TEMPLATE_ARRAY_REF;

const DAMAGED: &str = "Hash template integrity check failed.";

type FieldNames = Vec<Vec<u8>>;

/// The templates defined in an RDB file, keyed by ID.
#[derive(Default)]
pub(crate) struct HashTemplateTable(BTreeMap<u64, FieldNames>);

impl HashTemplateTable {
    /// Reads a template record and stores the template under its ID.
    pub(crate) fn read(&mut self, input: &mut DynReader<'_>) -> Result<(), RdbError> {
        match self.0.insert(input.len()?, counted_names(input)?) {
            Some(_) => Err(input.corrupt("Duplicate hash template ID")),
            None => Ok(()),
        }
    }
}

/// Collects field names, and fails if they are out of order. Redis sorts them by length, then by bytes.
fn sorted(
    names: impl Iterator<Item = Result<Vec<u8>, RdbError>>,
    offset: u64,
) -> Result<FieldNames, RdbError> {
    let mut all = FieldNames::new();
    let damaged = RdbError::Corrupt { offset, what: DAMAGED };
    for name in names {
        let name = name?;
        if all.last().is_some_and(|last| (last.len(), last) >= (name.len(), &name)) {
            return Err(damaged);
        }
        all.push(name);
    }
    if all.is_empty() { Err(damaged) } else { Ok(all) }
}

fn counted_names(input: &mut DynReader<'_>) -> Result<FieldNames, RdbError> {
    let offset = input.offset();
    sorted((0..input.len()?).map(|_| input.string()), offset)
}

/// Reads the inline field names of a value that does not refer to a shared template.
fn own_names(decoder: &mut Decoder<'_>) -> Result<FieldNames, RdbError> {
    match decoder.input.len()? {
        0 => sorted(decoder.listpack(DAMAGED)?.iter().map(|name| Ok(name.to_vec())), decoder.input.offset()),
        1 => counted_names(decoder.input),
        _ => decoder.corrupt(DAMAGED),
    }
}

pub(super) fn hash(decoder: &mut Decoder<'_>, kind: u8) -> Result<HashValue, RdbError> {
    let has_names = matches!(kind, kind::HASH_TEMPLATE_LISTPACK | kind::HASH_TEMPLATE_ARRAY);
    let is_packed = matches!(kind, kind::HASH_TEMPLATE_LISTPACK | kind::HASH_TEMPLATE_LISTPACK_REF);
    let own = has_names.then(|| own_names(decoder)).transpose()?;
    // The listpack holds the template ID, followed by the values.
    let pack = is_packed.then(|| decoder.listpack(DAMAGED)).transpose()?;
    let HashTemplateTable(templates) = decoder.templates;
    let names = match (&own, &pack) {
        (Some(names), _) => Some(names),
        (None, Some(pack)) => pack.get(0).and_then(|id| templates.get(&u64::try_from(id.as_i64()?).ok()?)),
        (None, None) => templates.get(&decoder.input.len()?),
    };
    let Some(names) = names else { return decoder.corrupt("Unknown hash template ID") };
    if pack.as_ref().is_some_and(|pack| pack.len() != 1 + names.len()) {
        return decoder.corrupt(DAMAGED);
    }
    let mut hash = HashValue::for_loading(names.len(), decoder.limits);
    let mut packed = pack.iter().flat_map(|pack| pack.iter().skip(1));
    for name in names {
        let value = match packed.next() {
            Some(value) => value.to_text(),
            None => decoder.input.string()?.into(),
        };
        hash.set(name, &value, decoder.limits);
    }
    Ok(hash)
}
