//! Reports which servers can load an RDB file.

use std::collections::BTreeMap;
use std::io::{self, Write};

use protocol::DataType;

use crate::index_catalog::{IndexCatalog, RecordKind};
use crate::rdb::{
    BLESSED, BacklenEncoding, DecodedValue, Dialect, DialectFeature, LoadedEntry, ServerFamily,
    UnsupportedData, library,
};

/// Maximum number of keys listed per unsupported type.
const LISTED_KEYS: usize = 10;

/// The contents of a dump that some servers cannot load.
#[derive(Default)]
pub(super) struct Incompatibilities {
    /// The key count and the first few keys of each type that Balas does not support.
    unsupported: BTreeMap<String, (u64, Vec<Vec<u8>>)>,
    has_unsupported_module: bool,
    pub(super) has_enterprise_opcode: bool,
    /// The names of modules that stored auxiliary data (data not tied to a key) in the dump.
    modules: Vec<String>,
    /// The first key of each module type that Balas supports.
    module_keys: Vec<(DataType, Vec<u8>)>,
    /// For each feature that only some server versions support, the first key that uses it.
    features: Vec<(&'static DialectFeature, Vec<u8>)>,
    /// The name of the first function library that uses Valkey's `server` global, which Redis lacks.
    valkey_library: Option<Vec<u8>>,
    /// The key of the first stream with an ambiguous listpack element. Each element ends with its own length (the
    /// backlen). For a few element sizes, server versions encode that length differently, so no encoding works for all
    /// of them.
    ambiguous_stream: Option<Vec<u8>>,
    /// The search index definitions in the dump, which only Balas loads.
    indexes: IndexCatalog,
}

impl Incompatibilities {
    pub(super) fn note_entry(&mut self, entry: &LoadedEntry) {
        if entry.usage.is_blessed {
            self.note_feature(&BLESSED, &entry.key);
        }
        let DecodedValue::Object(object) = &entry.value else { return };
        if let Some(of) = object.type_of().optional()
            && !self.module_keys.iter().any(|(known, _)| *known == of)
        {
            self.module_keys.push((of, entry.key.clone()));
        }
        if matches!(object, keyspace::Object::Stream(stream) if stream.has_ambiguous_element()) {
            self.ambiguous_stream.get_or_insert_with(|| entry.key.clone());
        }
        if let Some(feature) = DialectFeature::of_object(object) {
            self.note_feature(feature, &entry.key);
        }
    }

    fn note_feature(&mut self, feature: &'static DialectFeature, key: &[u8]) {
        if !self.features.iter().any(|(known, _)| (known.of, known.what) == (feature.of, feature.what)) {
            self.features.push((feature, key.to_vec()));
        }
    }

    pub(super) fn note_unsupported(&mut self, key: Vec<u8>, what: &UnsupportedData) {
        let (count, keys) =
            self.unsupported.entry(what.type_name().unwrap_or_default().to_owned()).or_default();
        *count += 1;
        self.has_unsupported_module |= matches!(what, UnsupportedData::Module(_));
        if keys.len() < LISTED_KEYS {
            keys.push(key);
        }
    }

    pub(super) fn note_library(&mut self, code: &[u8]) {
        if self.valkey_library.is_none() && library::needs_server_global(code) {
            self.valkey_library = Some(library::name(code).to_vec());
        }
    }

    pub(super) fn note_indexes(&mut self, catalog: &[u8]) {
        self.indexes = IndexCatalog::decode(catalog).unwrap_or_default();
    }

    pub(super) fn note_module(&mut self, name: String) {
        if !self.modules.contains(&name) {
            self.modules.push(name);
        }
    }

    pub(super) fn balas_can_load(&self) -> bool {
        self.unsupported.is_empty()
    }

    /// Prints whether Balas and each Redis or Valkey version can load the dump. `written_in` is the format version in
    /// the dump's header, and `producer` is the server that wrote it.
    pub(super) fn print(
        &self,
        written_in: Dialect,
        producer: Dialect,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let backlens = if producer.reads(written_in) { producer } else { written_in }.backlens();
        writeln!(out, "[move] Balas: {}", if self.balas_can_load() { "yes" } else { "no" })?;
        for (name, (count, keys)) in &self.unsupported {
            for key in keys {
                writeln!(out, "[move]   key '{}' has the type '{name}'", key.escape_ascii())?;
            }
            if *count > keys.len() as u64 {
                writeln!(out, "[move]   and so do {} more keys", count - keys.len() as u64)?;
            }
        }
        for name in &self.modules {
            writeln!(out, "[move]   the module '{name}' has data outside keys, which is left out")?;
        }
        for dialect in Dialect::ALL {
            writeln!(out, "[move] {}: {}", dialect.server(), self.verdict(dialect, written_in, backlens))?;
        }
        for (of, key) in &self.module_keys {
            let (needed, key) = (of.requirement(), key.escape_ascii());
            writeln!(out, "[move] Any server without {needed}: no, keys such as '{key}' need it")?;
        }
        for (name, _) in self.indexes.iter(RecordKind::Index) {
            writeln!(
                out,
                "[move] Only Balas loads the search index '{}'. Others skip it",
                name.escape_ascii()
            )?;
        }
        Ok(())
    }

    fn verdict(&self, server: Dialect, written_in: Dialect, backlens: BacklenEncoding) -> String {
        if let Some(name) =
            self.valkey_library.as_ref().filter(|_| server.fork() != Some(ServerFamily::Valkey))
        {
            return format!("no, the function library '{}' uses the global 'server'", name.escape_ascii());
        }
        let foreign = self.module_keys.iter().find(|(of, _)| !of.info().is_in_valkey);
        if let Some((of, key)) = foreign.filter(|_| server.fork() == Some(ServerFamily::Valkey)) {
            return format!(
                "no, {} such as '{}' have a format of Redis",
                of.info().title,
                key.escape_ascii()
            );
        }
        let converts =
            matches!((server, written_in), (Dialect::Valkey92, _) | (Dialect::Redis812, Dialect::Redis88));
        let fatal_stream =
            self.ambiguous_stream.as_ref().filter(|_| server.backlens() != backlens && !converts);
        let unfit = self.features.iter().find(|(feature, _)| !feature.fits(server));
        let has_module_keys = self.module_keys.iter().any(|(of, _)| of.info().module.is_some());
        if server.reads(written_in)
            && unfit.is_none()
            && fatal_stream.is_none()
            && !self.has_enterprise_opcode
        {
            let needs_modules = !self.modules.is_empty() || has_module_keys || self.has_unsupported_module;
            return if needs_modules { "yes, if it has the modules" } else { "yes" }.to_owned();
        }
        if !self.balas_can_load() {
            return "no".to_owned();
        }
        if let Some((feature, key)) = unfit {
            return format!("no, the {}", feature.describe(key.escape_ascii()));
        }
        let mut way = format!("after Balas has saved it with rdb-dialect {}", server.name());
        if let Some(key) = fatal_stream {
            way += &format!("; it cannot read the stream '{}' as it is", key.escape_ascii());
        }
        for (feature @ DialectFeature { what, .. }, key) in
            self.features.iter().filter(|(feature, _)| !feature.is_in(server))
        {
            way += &format!("; {}s such as '{}' lose their {what}", feature.owner(), key.escape_ascii());
        }
        if has_module_keys {
            way += "; it needs the modules";
        }
        way
    }
}
