//! Server configuration: redis.conf parsing, and CONFIG GET, SET and REWRITE. All are driven by one table, with one row
//! per parameter. Start with [`Config`], which holds the current configuration.
//!
//! The configuration has three layers, each an immutable value:
//! - [`params::PARAMS`], the table: each parameter's name, type, default, field and actions to run on a change;
//! - [`ParamValues`]: one value per row, as read from the file, the command line or CONFIG SET;
//! - [`Settings`]: the values that the server uses, converted from `ParamValues` to typed fields.
//!
//! The server loads the current `Settings` once per batch of commands. CONFIG SET collects new values in a
//! [`ConfigChange`], and then installs them with their `Settings`, or none if it fails.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod container;
mod switches;
mod bytes;
mod custom;
mod events;
mod field;
mod io_threads;
mod no_failover;
mod params;
mod apply_action;
pub mod text_file;
mod rewrite;
pub mod reader;
mod search_options;
mod slot_metrics;
mod subnet;
mod tls;
mod settings;
mod types;
mod value;
mod directive;
mod number_file;
mod change;
pub mod test_clock;
pub mod test_faults;

pub use apply_action::ApplyAction;
pub use bytes::{bytes_of, path_of, quoted, text_of};
pub use change::ConfigChange;
pub use custom::strerror;
pub use directive::{Directive, DirectiveSupport, directives};
pub use events::EventClasses;
pub use io_threads::IoThreadsSetting;
pub use no_failover::NoFailoverMode;
pub use params::{PARAMS, Settings};
pub use persistence::storage::{PRIVATE_MODE, private_file};
pub use rewrite::{REWRITE_MARKER, permissions_for, replace_file, rewrite, rewritten, rewritten_file};
pub use search_options::{SEARCH_OPTIONS, search_directive};
pub use settings::JournalState;
pub use slot_metrics::SlotMetrics;
pub use tls::TlsSettings;
pub use types::{
    Access, AppendFsync, BufferLimit, ChunkBytes, ClusterAuth, DisklessLoad, Endpoint, Identity, LogFormat,
    LogTimestamps, OnPropagationError, OomScore, ReplicationMode, Sanitize, SeriesEncoding, VersionCheck,
};
pub use value::{Param, ParamCompatibility, ParamKind, memory as memory_bytes};

use arc_swap::{ArcSwap, Guard};
use field::{KeywordEnum, SettingType};
use foldhash::HashMap;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use threads::ExclusiveProof;
use value::ParamValue;

/// One value per row of [`PARAMS`], in the table's order.
#[derive(Clone)]
pub struct ParamValues {
    rows: Vec<ParamValue>,
    /// Initial values that override the defaults for this process, by row.
    presets: HashMap<usize, ParamValue>,
    /// The `server-identity` selected by the program name or the command line. CONFIG REWRITE does not save it, because
    /// Redis and Valkey would reject the directive.
    given_identity: Identity,
    pub included: IncludedDirectives,
    pub arguments: CommandLineDirectives,
    /// Whether a `loadmodule` line refers to valkey-json.
    pub loads_valkey_json: bool,
    /// This server's entry in `group-members`.
    pub member_address: Option<(String, u16)>,
    /// Whether the configuration names `appendfilename`.
    names_aof: bool,
    /// The rows that CONFIG UNSET has named, and CONFIG REWRITE therefore removes from the file.
    unset: BTreeSet<usize>,
    implied: ImpliedValues,
}

/// The values that mean something else until their directive is set.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct ImpliedValues {
    /// `None` until the whole configuration is read, and in a Sentinel.
    persistence: Option<PersistenceChoice>,
    is_journal_suspended: bool,
    /// Whether `protected-mode no` is only the container image's preset, which does not admit public addresses.
    admits_only_private: bool,
}

impl ImpliedValues {
    fn note_set(&mut self, row: usize) {
        match PARAMS[row].name {
            "appendonly" => self.persistence = self.persistence.and(Some(PersistenceChoice::Named)),
            "protected-mode" => self.admits_only_private = false,
            _ => {}
        }
    }
}

/// Who has decided how the data is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PersistenceChoice {
    /// The configuration names neither `save` nor `appendonly`, which turns the journal on.
    Implied,
    Named,
}

/// The directives set on the command line or standard input. After a restart, they override what CONFIG REWRITE saved.
#[derive(Clone, Default)]
pub struct CommandLineDirectives {
    pub rows: BTreeSet<usize>,
    /// The words of each directive.
    pub lines: Vec<Vec<String>>,
    /// The names of the ACL users and roles that these directives define.
    pub acl_names: Vec<String>,
}

/// The directives set in included files. CONFIG REWRITE does not edit those files, so if one of their values has
/// changed, it must write an overriding line to the main file.
#[derive(Clone, Default)]
pub struct IncludedDirectives {
    /// The value of each row after the last included line that sets it.
    pub rows: HashMap<usize, ParamValue>,
    /// The words of the `user` and `role` lines.
    pub acl_lines: Vec<Vec<String>>,
}

impl Default for ParamValues {
    fn default() -> ParamValues {
        let rows = PARAMS.iter().map(Param::default_value).collect();
        ParamValues {
            rows,
            presets: HashMap::default(),
            given_identity: Identity::Redis,
            included: IncludedDirectives::default(),
            arguments: CommandLineDirectives::default(),
            loads_valkey_json: false,
            member_address: None,
            names_aof: false,
            unset: BTreeSet::new(),
            implied: ImpliedValues::default(),
        }
    }
}

impl ParamValues {
    pub fn get(&self, row: usize) -> &ParamValue {
        &self.rows[row]
    }

    /// Parses `words` and stores the value in `row`. On failure, the error message describes the allowed values.
    pub fn set(&mut self, row: usize, words: &[String]) -> Result<(), String> {
        self.rows[row] = PARAMS[row].parse(words, &self.rows[row])?;
        self.implied.note_set(row);
        Ok(())
    }

    /// Turns the journal on unless the configuration has chosen a kind of persistence.
    pub fn imply_journal(&mut self, is_set: impl Fn(usize) -> bool) {
        let is_named = |name| row_of(name).is_some_and(&is_set);
        self.names_aof = is_named("appendfilename");
        self.implied.persistence = Some(PersistenceChoice::Named);
        if !is_named("save") && !is_named("appendonly") {
            self.implied.persistence = Some(PersistenceChoice::Implied);
        }
    }

    pub fn suspend_journal(&mut self, is_suspended: bool) {
        self.implied.is_journal_suspended = is_suspended;
    }

    /// Turns the journal off, as CONFIG SET of `appendonly` does.
    pub fn end_journal(&mut self) {
        self.implied.persistence = Some(PersistenceChoice::Named);
    }

    /// Sets `replicaof`. Keeps the old value if the host name would be invalid in a configuration file.
    pub fn set_master(&mut self, master: Option<(&str, u16)>) {
        let text = master.map_or_else(String::new, |(host, port)| format!("{host} {port}"));
        let _ = self.set(row_of("replicaof").expect("in the table"), &[text]);
    }

    pub fn set_aof_name(&mut self, name: &str) {
        self.set(row_of("appendfilename").expect("in the table"), &[name.to_owned()]).expect("a valid value");
    }

    /// Overrides a parameter's default for this process. CONFIG REWRITE normally omits default values, but if this
    /// parameter is later set to the regular default, it writes that value so that the preset does not return on
    /// restart.
    pub fn preset(&mut self, name: &str, word: &str) {
        let row = row_of(name).expect("in the table");
        self.set(row, &[word.to_owned()]).expect("a valid value");
        self.presets.insert(row, self.rows[row].clone());
    }

    /// Admits clients from private networks without a password, until `protected-mode` is set.
    pub fn preset_private_networks(&mut self) {
        self.preset("protected-mode", "no");
        self.implied.admits_only_private = true;
    }

    pub fn identity(&self) -> Identity {
        SettingType::of(&self.rows[identity_row()])
    }

    /// Sets the identity selected by the program name or the command line.
    pub fn start_as(&mut self, identity: Identity) {
        self.given_identity = identity;
        self.rows[identity_row()] = ParamValue::Text(identity.name().into());
    }

    /// Applies the Redis or Valkey defaults, depending on `server-identity`, to all rows that were not set explicitly.
    pub fn adopt_defaults(&mut self, is_set: impl Fn(usize) -> bool) {
        for row in (0..PARAMS.len()).filter(|&row| !is_set(row)) {
            if self.rows[row] == PARAMS[row].default_value() {
                self.rows[row] = self.default_of(row);
            }
        }
    }

    /// Returns the value that a row would have after a restart if the file did not set it.
    fn default_of(&self, row: usize) -> ParamValue {
        if row == identity_row() {
            return ParamValue::Text(self.given_identity.name().into());
        }
        PARAMS[row].default_of(self.identity())
    }

    /// Returns the value that a row has at startup unless the configuration sets it, as CONFIG SET takes it.
    pub fn initial_text(&self, row: usize) -> String {
        self.presets.get(&row).cloned().unwrap_or_else(|| self.default_of(row)).to_saved_text(&PARAMS[row])
    }

    /// Returns the directives that have no effect and warrant a warning. A directive qualifies if it is not marked
    /// harmless, and its value differs both from the one in `old` and from the Redis and Valkey defaults.
    pub fn ignored(&self, old: &ParamValues) -> Vec<&'static str> {
        let changed = (0..PARAMS.len()).filter(|&row| self.rows[row] != old.rows[row]);
        changed.filter(|&row| is_ignored(row, &self.rows[row])).map(|row| PARAMS[row].name).collect()
    }

    /// Clamps integer values to their supported range, which can be narrower than the range that the parser accepts.
    pub fn normalise(&mut self) {
        PARAMS.iter().zip(&mut self.rows).for_each(|(param, value)| clamp(param, value));
    }

    /// Returns the value of a string parameter.
    pub fn text(&self, name: &str) -> &str {
        self.rows[row_of(name).unwrap_or_else(|| panic!("no parameter named {name}"))].text()
    }
}

fn clamp(param: &Param, value: &mut ParamValue) {
    if let (Some((min, max)), ParamValue::Int(n)) = (param.supported, value) {
        *n = (*n).clamp(min, max);
    }
}

/// Whether a value has no effect, although its directive is not harmless and no server has it as its default.
fn is_ignored(row: usize, value: &ParamValue) -> bool {
    let param = &PARAMS[row];
    let is_default = || Identity::VALUES.iter().any(|&identity| *value == param.default_of(identity));
    params::FIELDS[row].is_empty() && !param.flags.harmless && !is_default()
}

/// Returns a warning that the named directives have no effect, or `None` if `names` is empty.
pub fn no_effect_warning(names: &[&str]) -> Option<String> {
    (!names.is_empty())
        .then(|| format!("WARNING: These directives have no effect in Balas: {}.", names.join(", ")))
}

fn identity_row() -> usize {
    row_of("server-identity").expect("in the table")
}

/// Finds a parameter's row by name or alias, ignoring case.
pub fn row_of(name: &str) -> Option<usize> {
    static ROWS: LazyLock<HashMap<&str, usize>> = LazyLock::new(|| {
        let names = |(row, param): (usize, &Param)| {
            param.alias.into_iter().chain([param.name]).map(move |name| (name, row))
        };
        PARAMS.iter().enumerate().flat_map(names).collect()
    });
    ROWS.get(name).or_else(|| ROWS.get(&*name.to_ascii_lowercase())).copied()
}

/// The server's current configuration.
pub struct Config {
    settings: ArcSwap<Settings>,
    values: Mutex<ParamValues>,
    /// The value that each row will have after a restart, unless the file is edited.
    saved: Mutex<Vec<ParamValue>>,
    /// The file the server was started with, for CONFIG REWRITE.
    pub file: Option<PathBuf>,
    pub is_sentinel: bool,
    /// Whether this is a dry run of startup. A real server may be running, so no file may be written or locked.
    pub is_check: bool,
    /// Test switches set by DEBUG.
    pub switches: switches::DebugSwitches,
}

impl Config {
    pub fn new(values: ParamValues, file: Option<PathBuf>) -> Config {
        let settings = ArcSwap::from_pointee(Settings::from_values(&values));
        let saved = Mutex::new(values.rows.clone());
        let values = Mutex::new(values);
        Config {
            settings,
            values,
            saved,
            file,
            is_sentinel: false,
            is_check: false,
            switches: Default::default(),
        }
    }

    /// Records that these values have been written to the file.
    pub fn note_saved(&self, values: &ParamValues) {
        let mut saved = self.saved.lock();
        for row in (0..PARAMS.len()).filter(|row| !values.arguments.rows.contains(row)) {
            saved[row] = values.rows[row].clone();
        }
    }

    /// Returns the value that a text directive would have after a restart.
    pub fn saved_text(&self, name: &str) -> String {
        self.saved.lock()[row_of(name).expect("in the table")].text().to_owned()
    }

    /// Returns the value of a text directive on the command line, if it is there.
    pub fn argument(&self, name: &str) -> Option<String> {
        let is_argument = self.values.lock().arguments.rows.contains(&row_of(name).expect("in the table"));
        is_argument.then(|| self.saved_text(name))
    }

    /// Writes these text directives to `file` if they differ from their saved values, and changes no other line.
    pub fn save_directives(&self, file: &Path, directives: &[(&str, &str)]) -> std::io::Result<()> {
        let mut changed = directives.to_vec();
        changed.retain(|(name, text)| self.argument(name).is_none() && self.saved_text(name) != *text);
        rewrite::replace_directives(file, &changed)?;
        for (name, text) in changed {
            self.saved.lock()[row_of(name).expect("in the table")] = ParamValue::Text(text.to_owned().into());
        }
        Ok(())
    }

    /// Returns the directives with unsaved changes, which would be lost on restart.
    pub fn unsaved(&self) -> Vec<&'static str> {
        // Never report these. `dir` and `replicaof` can change without CONFIG SET, so a difference does not imply a
        // forgotten CONFIG REWRITE. An unsaved `requirepass` is reported separately, as a change to the `default` ACL
        // user.
        const IGNORED: [&str; 3] = ["dir", "replicaof", "requirepass"];
        let values = self.values.lock();
        let saved = self.saved.lock();
        let differs = |&row: &usize| {
            let param = &PARAMS[row];
            let present = &values.rows[row];
            let saved = &saved[row];
            present != saved && present.to_saved_text(param) != saved.to_saved_text(param)
        };
        let names = (0..PARAMS.len()).filter(differs).map(|row| PARAMS[row].name);
        names.filter(|name| !IGNORED.contains(name)).collect()
    }

    /// Returns `standalone`, `cluster` or `sentinel`.
    pub fn mode_name(&self) -> &'static str {
        match () {
            () if self.is_sentinel => "sentinel",
            () if self.settings().cluster_enabled => "cluster",
            () => "standalone",
        }
    }

    /// Returns the current settings.
    pub fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    /// Like [`Config::settings`], but returns an `Arc` that can be held for a long time.
    pub fn settings_shared(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    pub fn values(&self) -> ParamValues {
        self.values.lock().clone()
    }

    /// Chooses whether CONFIG REWRITE removes the lines of a row.
    pub fn set_unset(&self, row: usize, is_unset: bool) {
        let unset = &mut self.values.lock().unset;
        _ = if is_unset { unset.insert(row) } else { unset.remove(&row) };
    }

    /// Whether the configuration names `appendfilename`.
    pub fn names_aof(&self) -> bool {
        self.values.lock().names_aof
    }

    /// Changes values on the server's own initiative, so that they do not count as unsaved.
    pub fn adjust(&self, proof: ExclusiveProof<'_>, change: impl FnOnce(&mut ParamValues)) {
        let (old, mut values) = (self.values(), self.values());
        change(&mut values);
        for row in (0..PARAMS.len()).filter(|&row| old.rows[row] != values.rows[row]) {
            self.saved.lock()[row] = values.rows[row].clone();
        }
        self.replace(proof, values);
    }

    /// Returns the value of one row as CONFIG GET shows it.
    pub fn text_of(&self, row: usize) -> String {
        if PARAMS[row].name == "io-threads" {
            // Report the thread count even for `auto`, because tools expect a number.
            return self.settings().io_threads.max.to_string();
        }
        self.values.lock().get(row).to_text(&PARAMS[row])
    }

    /// Sets `replicaof` to the current master, for CONFIG GET and CONFIG REWRITE.
    pub fn note_master(&self, proof: ExclusiveProof<'_>, master: Option<(&str, u16)>) {
        let mut values = self.values();
        values.set_master(master);
        self.replace(proof, values);
    }

    /// Updates `dir` for CONFIG GET and CONFIG REWRITE, because the working directory may have been renamed.
    pub fn note_dir(&self) {
        let Ok(dir) = std::env::current_dir() else { return };
        let dir = bytes::text_of(dir.as_os_str().as_encoded_bytes());
        if self.values.lock().text("dir") == dir {
            return;
        }
        let mut values = self.values();
        if values.set(row_of("dir").expect("in the table"), &[dir]).is_ok() {
            self.store(values);
        }
    }

    /// Returns `maxmemory` as a percentage, if it was configured that way.
    pub fn maxmemory_percent(&self) -> Option<u8> {
        match *self.values.lock().get(row_of("maxmemory").expect("in the table")) {
            ParamValue::Share { percent, .. } => Some(percent),
            _ => None,
        }
    }

    /// Recomputes percentages such as `maxmemory 75%` after the available memory has changed.
    pub fn note_usable_memory(&self, proof: ExclusiveProof<'_>, whole_bytes: u64) {
        let mut values = self.values();
        for value in &mut values.rows {
            if let ParamValue::Share { percent, .. } = *value {
                *value = ParamValue::share_of(percent, whole_bytes);
            }
        }
        self.replace(proof, values);
    }

    /// Replaces the values and the settings.
    pub fn replace(&self, _: ExclusiveProof<'_>, values: ParamValues) {
        self.store(values);
    }

    fn store(&self, values: ParamValues) {
        let settings = Arc::new(Settings::from_values(&values));
        let mut current = self.values.lock();
        *current = values;
        self.settings.store(settings);
    }
}

#[cfg(test)]
mod tests;
