//! Assigns a column to each property, and decides whether to read it from the index or from the key.

use crate::aggregate::column_usage::ColumnFirstUse;
use crate::aggregate::inputs::{ColumnSources, IndexColumnSource, KeyColumn, KeyColumnSource};
use crate::aggregate::syntax::bare;
use crate::aggregate::table::ReplyColumn;
use crate::aggregate::top::SortKey;
use crate::arguments::{ArgCursor, Args};
use crate::definition::{FieldKind, FieldPath, IndexDefinition, KeyType};
use crate::error::Error;
use crate::limits;
use std::collections::BTreeMap;

pub(super) struct ColumnResolver<'a> {
    definition: &'a IndexDefinition,
    /// Whether the reply shows all matches of a JSON path, as in DIALECT 3 and later. The pipeline still uses only the
    /// first match.
    shows_arrays: bool,
    /// Maps property names to columns, for properties whose values are read from the index in lowercased form.
    normalized: BTreeMap<Vec<u8>, usize>,
    pub inputs: ColumnSources,
    pub list: Vec<ReplyColumn>,
    by_name: BTreeMap<Vec<u8>, usize>,
    /// Properties that are not schema fields, such as `__key`.
    pub special: BTreeMap<&'a [u8], IndexColumnSource>,
    loads_all: bool,
    /// Whether the rows represent groups rather than documents.
    is_grouped: bool,
    /// The total number of fields across all COLLECT reducers.
    pub collected: usize,
}

impl<'a> ColumnResolver<'a> {
    pub(super) fn new(definition: &'a IndexDefinition, returns_arrays: bool) -> ColumnResolver<'a> {
        ColumnResolver {
            definition,
            shows_arrays: returns_arrays && definition.key_type() == KeyType::Json,
            normalized: BTreeMap::new(),
            inputs: ColumnSources::default(),
            list: Vec::new(),
            by_name: BTreeMap::new(),
            special: BTreeMap::from([(&b"__key"[..], IndexColumnSource::Key)]),
            loads_all: false,
            is_grouped: false,
            collected: 0,
        }
    }

    fn add(&mut self, column: ReplyColumn) -> Result<usize, Error> {
        if self.list.len() == limits::PROPERTIES {
            return Err(Error::Limit { what: "properties", limit: limits::PROPERTIES });
        }
        self.by_name.extend(column.name().map(|name| (name.clone(), self.list.len())));
        self.list.push(column);
        Ok(self.list.len() - 1)
    }

    pub(super) fn add_from_index(
        &mut self,
        column: ReplyColumn,
        input: IndexColumnSource,
    ) -> Result<usize, Error> {
        self.add(column).inspect(|&column| self.inputs.from_index.push((column, input)))
    }

    pub(super) fn add_from_key(
        &mut self,
        column: ReplyColumn,
        from: KeyColumnSource,
    ) -> Result<usize, Error> {
        if self.is_grouped {
            return Err(Error::LoadAfterGroups);
        }
        self.add(column).inspect(|&column| {
            self.inputs.from_key.push(KeyColumn { column, from, need: ColumnFirstUse::default() })
        })
    }

    /// Returns the column in which APPLY stores a property.
    pub(super) fn assign(&mut self, name: &[u8]) -> Result<usize, Error> {
        self.normalized.remove(name);
        let shown = self.list.iter().position(|column| column.name().is_some_and(|own| own == name));
        let column = shown.map_or_else(|| self.add(ReplyColumn::Named(name.to_vec())), Ok)?;
        self.by_name.insert(name.to_vec(), column);
        Ok(column)
    }

    /// Returns the column of a property, adding it if needed. Schema fields are loaded implicitly, without a LOAD
    /// clause.
    pub(super) fn find(&mut self, name: &[u8]) -> Result<usize, Error> {
        if let Some(&column) = self.by_name.get(name) {
            return Ok(column);
        }
        let is_known = self.special.contains_key(name)
            || self.definition.field(name).is_some()
            || self.loads_all && self.definition.key_type() == KeyType::Hash;
        if self.is_grouped || !is_known {
            return Err(Error::UnknownProperty(name.into()));
        }
        self.add_input(name, name, self.loads_all)
    }

    pub(super) fn load(&mut self, identifier: &[u8], name: &[u8]) -> Result<(), Error> {
        if self.is_grouped {
            return Err(Error::LoadAfterGroups);
        }
        if let Some(column) = self.normalized.remove(name) {
            self.list[column] = ReplyColumn::Hidden;
            self.by_name.remove(name);
        }
        if self.by_name.contains_key(name) {
            Ok(())
        } else {
            self.add_input(identifier, name, true).map(drop)
        }
    }

    pub(super) fn load_all(&mut self) -> Result<(), Error> {
        self.loads_all = true;
        for name in self.normalized.clone().into_keys() {
            self.load(&name, &name)?;
        }
        self.add_from_key(ReplyColumn::Pairs, KeyColumnSource::All).map(drop)
    }

    /// Adds a column that is read from the document. A SORTABLE field can be read from the index, but the index
    /// lowercases its copy unless the field is UNF. If `wants_original` is set, such a lowercased field is read from
    /// the key instead.
    fn add_input(&mut self, identifier: &[u8], name: &[u8], wants_original: bool) -> Result<usize, Error> {
        let column = ReplyColumn::Named(name.to_vec());
        let key_type = self.definition.key_type();
        if let Some(&input) = self.special.get(identifier) {
            return self.add_from_index(column, input);
        }
        let (location, is_numeric) = match self.definition.field(identifier) {
            Some((place, field)) => {
                let is_in_index = match (field.kind, key_type) {
                    (FieldKind::Geo | FieldKind::Vector { .. }, _) => false,
                    (FieldKind::Numeric, KeyType::Hash) => true,
                    (_, KeyType::Hash) => field.is_sortable && (field.is_unnormalized || !wants_original),
                    (_, KeyType::Json) => field.is_sortable && field.is_unnormalized && !wants_original,
                };
                if is_in_index {
                    if field.kind != FieldKind::Numeric && !field.is_unnormalized {
                        self.normalized.insert(name.to_vec(), self.list.len());
                    }
                    return self.add_from_index(column, IndexColumnSource::Field(place));
                }
                (field.location.clone(), field.kind == FieldKind::Numeric)
            }
            None => match FieldPath::parse(identifier, key_type) {
                Ok(location) if key_type == KeyType::Hash || identifier.starts_with(b"$") => {
                    (location, false)
                }
                // An invalid path yields no value, like a missing field.
                _ => (FieldPath { identifier: Vec::new(), path: None }, false),
            },
        };
        if !self.shows_arrays {
            return self.add_from_key(column, KeyColumnSource::Field { location, is_numeric });
        }
        self.add_from_key(column, KeyColumnSource::Matches(location.clone()))?;
        let first =
            self.add_from_key(ReplyColumn::Hidden, KeyColumnSource::Field { location, is_numeric })?;
        self.by_name.insert(name.to_vec(), first);
        Ok(first)
    }

    /// Replaces all columns with the output columns of a GROUPBY.
    pub(super) fn group(&mut self, names: impl Iterator<Item = Vec<u8>>) -> Result<(), Error> {
        (self.list, self.by_name, self.is_grouped) = (Vec::new(), BTreeMap::new(), true);
        for name in names {
            if self.by_name.contains_key(&name) {
                return Err(Error::DuplicateProperty((&name).into()));
            }
            self.add(ReplyColumn::Named(name))?;
        }
        Ok(())
    }

    /// Parses a list of properties, each optionally followed by ASC or DESC.
    pub(super) fn sort_keys(&mut self, args: Args<'_>) -> Result<Vec<SortKey>, Error> {
        let mut cursor = ArgCursor(args);
        let mut keys = Vec::new();
        while let Some(name) = cursor.next() {
            if keys.len() == limits::SORT_KEYS {
                return Err(Error::Limit { what: "properties in SORTBY", limit: limits::SORT_KEYS });
            }
            keys.push(SortKey {
                column: self.find(bare(name))?,
                is_descending: !cursor.flag("ASC") && cursor.flag("DESC"),
            });
        }
        Ok(keys)
    }
}
