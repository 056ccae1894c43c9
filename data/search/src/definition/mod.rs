//! The definition of an index: which keys it covers, and its fields.

mod vector;
mod field;
mod rules;

pub(crate) use field::{FieldKind, FieldPath, SchemaField, TextFieldMask};
pub(crate) use rules::DocumentProperties;

use crate::arguments::{ArgCursor, Args, keyword};
use crate::error::Error;
use crate::limits;
use crate::synonyms::SharedSynonymLookup;
use crate::words::{Language, StopWords, lower_case};
use rules::DocumentRules;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyType {
    Hash,
    Json,
}

#[derive(Clone, Debug)]
pub struct IndexDefinition {
    /// The FT.CREATE arguments, followed by the field arguments of each FT.ALTER. Parsing them reproduces the index's
    /// options and schema.
    arguments: Vec<Vec<u8>>,
    key_type: KeyType,
    prefixes: Vec<Vec<u8>>,
    skips_initial_scan: bool,
    /// Flags such as NOOFFSETS, as listed by FT.INFO. They do not change what the index stores.
    pub(crate) options: Vec<&'static str>,
    pub(crate) indexes_all: bool,
    pub(crate) rules: DocumentRules,
    /// The default language and score for documents that do not specify their own.
    pub(crate) language: Language,
    pub(crate) score: f64,
    pub(crate) stop_words: StopWords,
    pub(crate) fields: Vec<SchemaField>,
    pub synonyms: SharedSynonymLookup,
    /// TEMPORARY: the idle time after which the index and its keys are deleted.
    pub idle_max_ms: Option<i64>,
}

impl PartialEq for IndexDefinition {
    fn eq(&self, other: &IndexDefinition) -> bool {
        self.arguments == other.arguments
    }
}

impl IndexDefinition {
    /// Parses the arguments after FT.CREATE, beginning with the name.
    pub fn parse(args: Args<'_>) -> Result<IndexDefinition, Error> {
        let mut cursor = ArgCursor(args);
        cursor.value("the name of the index")?;
        let mut definition = IndexDefinition {
            arguments: Vec::new(),
            key_type: KeyType::Hash,
            prefixes: Vec::new(),
            skips_initial_scan: false,
            options: Vec::new(),
            indexes_all: false,
            rules: DocumentRules::default(),
            language: Language::default(),
            score: 1.0,
            stop_words: StopWords::English,
            fields: Vec::new(),
            synonyms: SharedSynonymLookup::default(),
            idle_max_ms: None,
        };
        while !cursor.flag("SCHEMA") {
            definition.parse_option(&mut cursor)?;
        }
        definition.parse_fields(cursor)?;
        definition.arguments = args.iter().map(|arg| arg.to_vec()).collect();
        Ok(definition)
    }

    fn parse_option(&mut self, cursor: &mut ArgCursor<'_>) -> Result<(), Error> {
        let option = cursor.next().ok_or(Error::NoSchema)?;
        match keyword(option).as_str() {
            "ON" => {
                self.key_type = match keyword(cursor.value("ON")?).as_str() {
                    "HASH" => KeyType::Hash,
                    "JSON" => KeyType::Json,
                    _ => return Err(Error::WrongArgument("ON")),
                }
            }
            "PREFIX" => self.prefixes = cursor.list("PREFIX")?.iter().map(|prefix| prefix.to_vec()).collect(),
            "SCORE" => self.score = cursor.number_in("SCORE", 0.0..=1.0)?,
            "LANGUAGE" => self.language = Language::named(cursor.value("LANGUAGE")?)?,
            "STOPWORDS" => {
                let words = cursor.list("STOPWORDS")?.iter().map(|word| lower_case(word.to_vec()));
                self.stop_words = StopWords::Custom(words.collect());
            }
            "TEMPORARY" => {
                self.idle_max_ms = Some(1000 * cursor.count_in("TEMPORARY", 1..=u32::MAX as usize)? as i64)
            }
            "SKIPINITIALSCAN" => self.skips_initial_scan = true,
            "MAXTEXTFIELDS" => self.options.push("MAXTEXTFIELDS"),
            "NOHL" => self.options.push("NOHL"),
            "NOOFFSETS" => self.options.push("NOOFFSETS"),
            "NOFIELDS" => self.options.push("NOFIELDS"),
            "NOFREQS" => self.options.push("NOFREQS"),
            "INDEXALL" if cursor.flag("ENABLE") => self.indexes_all = true,
            "INDEXALL" if cursor.flag("DISABLE") => self.indexes_all = false,
            "INDEXALL" => return Err(Error::WrongArgument("INDEXALL")),
            "FILTER" => self.rules.filter = Some(cursor.value("FILTER")?.to_vec()),
            "LANGUAGE_FIELD" => {
                self.rules.language = Some(self.rules.input(cursor.value("LANGUAGE_FIELD")?)?)
            }
            "SCORE_FIELD" => self.rules.score = Some(self.rules.input(cursor.value("SCORE_FIELD")?)?),
            "PAYLOAD_FIELD" => self.rules.payload = Some(self.rules.input(cursor.value("PAYLOAD_FIELD")?)?),
            _ => return Err(Error::UnknownArgument(option.into())),
        }
        Ok(())
    }

    fn parse_fields(&mut self, mut cursor: ArgCursor<'_>) -> Result<(), Error> {
        if cursor.0.is_empty() {
            return Err(Error::NoFields);
        }
        while let Some(identifier) = cursor.next() {
            let texts =
                self.fields.iter().filter(|field| matches!(field.kind, FieldKind::Text { .. })).count();
            let field = SchemaField::parse(identifier, &mut cursor, self.key_type, texts)?;
            if self.field(&field.name).is_some() {
                return Err(Error::DuplicateField((&field.name).into()));
            }
            if self.fields.len() == limits::FIELDS {
                return Err(Error::Limit { what: "fields", limit: limits::FIELDS });
            }
            self.fields.push(field);
        }
        self.rules.resolve(&self.fields, self.key_type)
    }

    /// Returns a copy with added fields. `args` are the FT.ALTER arguments, starting at SCHEMA.
    pub fn altered(&self, args: Args<'_>) -> Result<IndexDefinition, Error> {
        let mut cursor = ArgCursor(args);
        if !cursor.flag("SCHEMA") {
            return Err(Error::AlterWithoutSchema);
        }
        if !cursor.flag("ADD") {
            return Err(Error::AlterAction);
        }
        let mut altered = self.clone();
        altered.parse_fields(ArgCursor(cursor.0))?;
        altered.arguments.extend(cursor.0.iter().map(|arg| arg.to_vec()));
        let arguments: Vec<&[u8]> = altered.arguments.iter().map(Vec::as_slice).collect();
        if !IndexDefinition::parse(&arguments).is_ok_and(|parsed| parsed.fields == altered.fields) {
            return Err(Error::AmbiguousField(cursor.0[0].into()));
        }
        // A new field can change what a name in FILTER refers to, so the filter may start to accept existing keys that
        // it used to reject. A TEMPORARY index deletes its keys when it expires, but must spare those. Add
        // SKIPINITIALSCAN, which limits the deletion to newly written keys (see `deletes_only_written_keys`).
        let may_widen = self.rules.filter.is_some() && self.rules.inputs != altered.rules.inputs;
        if may_widen && self.idle_max_ms.is_some() && !self.skips_initial_scan {
            altered.arguments.insert(1, b"SKIPINITIALSCAN".into());
            altered.skips_initial_scan = true;
        }
        Ok(altered)
    }

    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    /// Returns the names of the hash fields that the index keeps a reference to: its vectors.
    pub fn shared_hash_fields(&self) -> impl Iterator<Item = &[u8]> {
        let is_shared = |field: &&SchemaField| {
            self.key_type == KeyType::Hash && matches!(field.kind, FieldKind::Vector { .. })
        };
        self.fields.iter().filter(is_shared).map(|field| &field.location.identifier[..])
    }

    /// Whether this definition is `earlier` plus additional fields.
    pub fn extends(&self, earlier: &IndexDefinition) -> bool {
        self.fields.len() > earlier.fields.len()
            && self.fields.starts_with(&earlier.fields)
            && self.arguments.starts_with(&earlier.arguments)
    }

    /// Returns the arguments that recreate this definition when passed to [`IndexDefinition::parse`].
    pub fn arguments(&self) -> Vec<Vec<u8>> {
        self.arguments.clone()
    }

    pub fn name(&self) -> &[u8] {
        &self.arguments[0]
    }

    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// Returns the key prefixes that the index covers. An empty list means all keys.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    pub fn skips_initial_scan(&self) -> bool {
        self.skips_initial_scan
    }

    /// Returns whether this is a TEMPORARY index that, when it expires, must delete only the keys written since it was
    /// created.
    ///
    /// SKIPINITIALSCAN leaves preexisting keys out of the index, so they must survive its expiry. Rebuilding the index,
    /// for example after a restart, adds those keys too, so deleting every indexed key would be wrong.
    pub fn deletes_only_written_keys(&self) -> bool {
        self.idle_max_ms.is_some() && self.skips_initial_scan
    }

    pub(crate) fn has_option(&self, option: &str) -> bool {
        self.options.contains(&option)
    }

    pub(crate) fn text_fields(&self, test: impl Fn(&SchemaField) -> bool) -> TextFieldMask {
        self.fields.iter().filter(|field| test(field)).fold(0, |set, field| set | field.text_bit())
    }

    pub(crate) fn stemmed_fields(&self) -> TextFieldMask {
        self.text_fields(|field| matches!(field.kind, FieldKind::Text { is_stemmed: true, .. }))
    }

    /// Returns the set of TEXT fields with these names, or `None` if `names` is empty.
    pub(crate) fn text_fields_named(&self, names: Args<'_>) -> Option<TextFieldMask> {
        (!names.is_empty()).then(|| self.text_fields(|field| names.contains(&&field.name[..])))
    }

    /// Looks up a field by the name that queries use. Returns its position in the schema and the field.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(usize, &SchemaField)> {
        self.fields.iter().enumerate().find(|(_, field)| field.name == name)
    }
}
