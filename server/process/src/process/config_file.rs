//! Reads configuration directives from redis.conf and from the command line.

use super::redact;
use command_table::ProcessMode;
use config::reader::{DirectiveError, DirectiveOrigin, DirectiveVisitor, ErrorLocation};
use config::text_file::{SyntaxMistake, begins_comment};
use config::{PARAMS, ParamValues, Settings, bytes_of, path_of, row_of, text_of};
use os::{identity, is_executable};
use protocol::Module;
use protocol::quoting::split_quoted;
use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::ops::Range;
use std::path::Path;

const BAD: &str = "Bad directive or wrong number of arguments";
const COMMAND_LINE: &str = "(command line)";

/// Why the configuration is being read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ConfigPurpose {
    #[default]
    Start,
    /// A dry run, which must not create any files.
    Check,
}

/// The configuration merged from all sources: parameter values, and directives that are not in the parameter table.
#[derive(Default)]
pub struct ParsedConfig {
    mode: ProcessMode,
    pub values: ParamValues,
    /// `rename-command old new`; an empty new name removes the command.
    pub renamed: Vec<(String, String)>,
    /// The words of the `user` and `role` lines.
    pub users: Vec<Vec<String>>,
    /// The source location of each entry in `users`.
    user_places: Vec<(ErrorLocation, DirectiveOrigin)>,
    /// Warnings to log later, because the log is not open yet while the configuration is being read.
    pub warnings: Vec<String>,
    /// The directives that have no effect, whatever their value.
    ignored: BTreeSet<String>,
    /// The `sentinel` lines, and the position of each.
    sentinel_lines: Vec<(String, ErrorLocation)>,
    /// The parameters that have been set, as indices into the parameter table. This matters for `save`: the first line
    /// replaces the default save points, and later ones add to them.
    seen: HashSet<usize>,
    /// The location of the first module directive, which is an error unless there is a `loadmodule` line.
    module_directive: Option<ErrorLocation>,
    loads_module: bool,
}

/// An invalid configuration, and where the error is.
pub struct ConfigError {
    place: ErrorLocation,
    reason: String,
}

impl ConfigError {
    /// If the error is an unknown directive, returns its name and whether it came from the command line.
    pub fn unknown_directive(&self) -> Option<(String, bool)> {
        let ErrorLocation::Line { source, line, .. } = &self.place else { return None };
        let word = text_of(line).split_ascii_whitespace().next()?.to_owned();
        (self.reason == BAD && row_of(&word).is_none()).then(|| (word, source == COMMAND_LINE))
    }

    /// If the error is about a command-line option that has no value, returns the option's name. Such an option is
    /// either the last argument or directly followed by another option.
    fn option_without_value(&self) -> Option<String> {
        let ErrorLocation::Line { source, line, .. } = &self.place else { return None };
        let line = text_of(line);
        let name = line.split(" \"--").next()?;
        (source == COMMAND_LINE && row_of(name).is_some()).then(|| name.to_owned())
    }
}

impl From<DirectiveError> for ConfigError {
    fn from(DirectiveError { place, reason }: DirectiveError) -> ConfigError {
        ConfigError { place, reason }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let ErrorLocation::Source(source) = &self.place {
            return write!(f, "Fatal error, can't open config file '{source}': {}", self.reason);
        }
        let name = identity::choose("Redis", "Version");
        writeln!(f, "\n*** FATAL CONFIG FILE ERROR ({name} {}) ***", identity::version_of(identity::own()))?;
        if let ErrorLocation::Line { source, number, line } = &self.place {
            writeln!(f, "Reading the configuration file {source}, at line {number}")?;
            // Redact when displaying the error, not while parsing. Redaction builds the command table, which must not
            // happen before all `rename-command` lines are read.
            writeln!(f, ">>> '{}'", redact::line(line))?;
        }
        write!(f, "{}", String::from_utf8_lossy(&identity::error_text(self.reason.as_bytes())))?;
        if let Some(name) = self.option_without_value() {
            write!(
                f,
                "\n--{name} has no value. If you passed an environment variable, check that it is set."
            )?;
        }
        match &self.place {
            ErrorLocation::Line { line, .. } => {
                SyntaxMistake::of(line).map_or(Ok(()), |pitfall| write!(f, "\n{pitfall}"))
            }
            _ => Ok(()),
        }
    }
}

/// Delegates to [`fmt::Display`], so that panic messages contain no passwords.
impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl std::error::Error for ConfigError {}

/// The default port in Sentinel mode.
const SENTINEL_PORT: &str = "26379";

/// Setting this environment variable to `no` admits private addresses without a password by default. The container image
/// does so, because the official Redis image admits other containers.
const PROTECTED_MODE_VARIABLE: &str = "BALAS_PROTECTED_MODE";
/// Setting this environment variable to `auto` makes that the default for `io-threads`. The container image does so.
const IO_THREADS_VARIABLE: &str = "BALAS_IO_THREADS";

impl ParsedConfig {
    pub fn new(mode: ProcessMode) -> ParsedConfig {
        let mut loaded = ParsedConfig { mode, ..ParsedConfig::default() };
        if mode == ProcessMode::Sentinel {
            loaded.values.preset("port", SENTINEL_PORT);
        }
        let is_unprotected = std::env::var_os(PROTECTED_MODE_VARIABLE).is_some_and(|value| value == "no");
        if is_unprotected {
            loaded.values.preset_private_networks();
        } else if mode == ProcessMode::Sentinel {
            loaded.values.preset("protected-mode", "no");
        }
        if mode != ProcessMode::Sentinel
            && std::env::var_os(IO_THREADS_VARIABLE).is_some_and(|value| value == "auto")
        {
            loaded.values.preset("io-threads", "auto");
        }
        loaded
    }

    /// Parses the `sentinel` lines. Returns `None` if the process is not a Sentinel.
    pub fn sentinel_conf(&self) -> Result<Option<sentinel::SentinelConf>, ConfigError> {
        if self.mode != ProcessMode::Sentinel {
            return Ok(None);
        }
        let lines: Vec<&str> = self.sentinel_lines.iter().map(|(line, _)| line.as_str()).collect();
        let is_executable = |path: &str| is_executable(&self.in_dir(path));
        sentinel::SentinelConf::parse(&lines.join("\n"), is_executable).map(Some).map_err(|error| {
            let place = self.sentinel_lines[error.line - 1].1.clone();
            ConfigError { place, reason: error.problem.to_string() }
        })
    }

    /// Finds this server in `group-members`. Returns `None` if it has no group.
    #[inline(never)]
    pub fn membership(&self) -> Result<Option<sentinel::Membership>, ConfigError> {
        let settings = Settings::from_values(&self.values);
        let found = match self.mode {
            ProcessMode::Sentinel if !settings.group_members.is_empty() => {
                Err("A member of a group runs its own Sentinel, so start it as a server".to_owned())
            }
            _ => super::group::membership(&settings),
        };
        found.map_err(|reason| ConfigError { place: ErrorLocation::Whole, reason })
    }

    /// Reads a configuration file, expanding each `include` directive in place.
    pub fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        Ok(self.read_path(path, DirectiveOrigin::File)?)
    }

    /// Parses configuration text. `source` identifies it in error messages.
    pub fn read_text(&mut self, text: &str, source: &str) -> Result<(), ConfigError> {
        Ok(self.read_lines(&bytes_of(text), source, DirectiveOrigin::Arguments)?)
    }

    fn apply_at(
        &mut self,
        words: &[String],
        place: ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String> {
        match (words[0].to_ascii_lowercase().as_str(), &words[1..]) {
            (keyword @ ("user" | "role"), rest @ [_, ..]) => {
                self.add_acl_line(&[&[keyword.to_owned()], rest].concat(), &place, origin)?
            }
            (name, [_, ..]) if is_of_module(name) && row_of(name).is_none() => {
                self.module_directive.get_or_insert(place);
                self.ignored.insert(name.to_owned());
            }
            (name, _) => {
                self.apply(words)?;
                self.loads_module |= name == "loadmodule";
                if (name, origin) == ("server-identity", DirectiveOrigin::Arguments) {
                    self.values.start_as(self.values.identity());
                }
                if let (ErrorLocation::Line { line, .. }, "sentinel") = (&place, name) {
                    self.sentinel_lines.push((text_of(line), place.clone()));
                }
                self.values
                    .arguments
                    .rows
                    .extend(row_of(name).filter(|_| origin == DirectiveOrigin::Arguments));
                if let (Some(row), DirectiveOrigin::Included(_)) = (row_of(name), origin) {
                    let value = self.values.get(row).clone();
                    self.values.included.rows.insert(row, value);
                }
            }
        }
        Ok(())
    }

    /// Adds a `user` or `role` line. Duplicates are errors, except that a line written by CONFIG REWRITE overrides one
    /// from an included file, and is itself overridden by a command-line argument.
    fn add_acl_line(
        &mut self,
        line: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String> {
        if origin == DirectiveOrigin::Arguments {
            self.values.arguments.acl_names.push(line[1].clone());
        }
        let (keyword, name) = (&line[0], &line[1]);
        let included = &mut self.values.included.acl_lines;
        let duplicate = || {
            format!(
                "Error in {keyword} declaration '{name}': Duplicate {keyword} found. A {keyword} can only be \
                 defined once in config files"
            )
        };
        if let DirectiveOrigin::Included(_) = origin {
            if included.iter().any(|known| known[..2] == line[..2]) {
                return Err(duplicate());
            }
            included.push(line.to_vec());
        }
        let Some(at) = self.users.iter().position(|known| known[..2] == line[..2]) else {
            self.users.push(line.to_vec());
            self.user_places.push((place.clone(), origin));
            return Ok(());
        };
        let origins = (self.user_places[at].1, origin);
        if let (DirectiveOrigin::Included(_), DirectiveOrigin::Generated)
        | (DirectiveOrigin::Generated, DirectiveOrigin::Included(_)) = origins
        {
            self.warnings.push(format!(
                "WARNING: The line that CONFIG REWRITE wrote for the {keyword} '{name}' replaces the one in an included file."
            ));
        }
        if origin.replaces(origins.0) {
            (self.users[at], self.user_places[at]) = (line.to_vec(), (place.clone(), origin));
        } else if !origins.0.replaces(origin) {
            return Err(duplicate());
        }
        Ok(())
    }

    /// Applies one directive, except `include`, `user` and `role`.
    fn apply(&mut self, words: &[String]) -> Result<(), String> {
        let (name, args) = words.split_first().ok_or(BAD)?;
        match name.to_ascii_lowercase().as_str() {
            "rename-command" if args.len() == 2 => {
                let old = args[0].to_ascii_lowercase();
                if command_table::is_command(&old) || !acl::may_be_absent(old.as_bytes()) {
                    self.renamed.push((old, args[1].to_ascii_lowercase()));
                    command_table::check_renames(&self.renamed)?;
                }
            }
            // Accept and ignore these obsolete directives.
            "list-max-ziplist-entries" | "list-max-ziplist-value" | "lua-replicate-commands"
                if args.len() == 1 => {}
            // Reject a trailing comment, which would be mistaken for a host name.
            "bind" if args.iter().any(|word| begins_comment(word)) => {
                return Err("Invalid bind address".into());
            }
            "sentinel" if self.mode == ProcessMode::Server => {
                return Err("sentinel directive while not in sentinel mode".into());
            }
            "sentinel" => {}
            "loadmodule" => self.load_module(args)?,
            _ => {
                let row = row_of(name).ok_or(BAD)?;
                let args = match args {
                    [dir] if PARAMS[row].name == "dir" => &[self.in_dir(dir)],
                    _ => args,
                };
                self.values.apply_line(row, args, self.seen.insert(row))?;
                if PARAMS[row].flags.warns_of_default {
                    self.ignored.insert(PARAMS[row].name.to_owned());
                }
            }
        }
        Ok(())
    }

    /// Applies a `loadmodule` line. No library is loaded: a module is either built into Balas or unavailable.
    fn load_module(&mut self, args: &[String]) -> Result<(), String> {
        self.values.loads_valkey_json |= args.first().is_some_and(|path| path.contains("libjson."));
        let (path, options) = args.split_first().ok_or(BAD)?;
        let Some(module) = Module::of_library(path) else {
            self.warnings.push(format!(
                "WARNING: The module '{path}' is not loaded, because Balas loads no libraries. Its commands and data \
                 types are not available."
            ));
            return Ok(());
        };
        let mut ignored = Vec::new();
        let mut words = options.iter();
        while let Some(word) = words.next() {
            if let Some(directive) = directive_of_module_option(module, word)
                && let Some(value) = words.next()
            {
                match self.apply(&[directive.to_owned(), value.clone()]) {
                    Err(_) if module == Module::Search => ignored.extend([word.as_str(), value]),
                    result => result?,
                }
            } else {
                ignored.push(word);
                // Skip the value of an option such as OSS_GLOBAL_PASSWORD, so that it is not logged.
                if word.to_ascii_uppercase().ends_with("PASSWORD") {
                    words.next();
                }
            }
        }
        if !ignored.is_empty() {
            let ignored = ignored.join(" ");
            self.warnings.push(format!(
                "WARNING: These arguments of the module '{path}' have no effect in Balas: {ignored}."
            ));
        }
        Ok(())
    }

    /// Adds a warning that lists the directives that have no effect. Requires: all sources have been read.
    pub(super) fn warn_of_ignored(&mut self) {
        let mut names = self.values.ignored(&ParamValues::default());
        names.retain(|name| !self.ignored.contains(*name));
        names.extend(self.ignored.iter().map(String::as_str));
        self.warnings.extend(config::no_effect_warning(&names));
    }

    /// Reads `--name value… --name value…` from the command line.
    pub fn read_args(&mut self, args: &[String]) -> Result<(), ConfigError> {
        for (i, CliDirective { words, .. }) in directives(args).into_iter().enumerate() {
            let source = COMMAND_LINE.into();
            let line = bytes_of(&quote_line(&words)).into_owned();
            self.read_directive(
                &words,
                &ErrorLocation::Line { source, number: i + 1, line },
                DirectiveOrigin::Arguments,
            )?;
        }
        Ok(())
    }

    /// Applies the defaults for `server-identity` (Redis or Valkey) to all directives that were not set.
    pub fn adopt_defaults(&mut self) {
        self.values.adopt_defaults(|row| self.seen.contains(&row));
        if self.mode == ProcessMode::Server {
            self.values.imply_journal(|row| self.seen.contains(&row));
        }
    }

    /// Applies `rename-command`, and validates constraints that span several directives. Must be called only once.
    pub fn settle(&self, purpose: ConfigPurpose) -> Result<(), ConfigError> {
        let fault = |reason| Err(ConfigError { place: ErrorLocation::Whole, reason });
        if let Some(place) = self.module_directive.clone().filter(|_| !self.loads_module) {
            return Err(ConfigError { place, reason: BAD.into() });
        }
        if let Err(reason) = command_table::prepare(self.mode, &self.renamed) {
            return fault(reason);
        }
        // Validate ACL rules only after the renames are applied, because looking up a command named in a rule builds
        // the command table.
        for (line, (place, _)) in self.users.iter().zip(&self.user_places) {
            acl::check_declaration(line).map_err(|reason| ConfigError { place: place.clone(), reason })?;
        }
        let settings = Settings::from_values(&self.values);
        // Check the log files now, because errors cannot reach the terminal after daemonizing.
        if let Err(error) = open_log(&settings, purpose) {
            return fault(format!("Can't open the log file: {}", config::strerror(&error)));
        }
        if let Err(error) = open_audit_log(&settings, purpose) {
            return fault(format!("Can't open the audit log file: {}", config::strerror(&error)));
        }
        if settings.cluster_enabled && settings.replicaof.is_some() {
            return fault("replicaof directive not allowed in cluster mode".into());
        }
        settings.conflict().map_or(Ok(()), |(_, reason)| fault(reason.into()))
    }
}

impl DirectiveVisitor for ParsedConfig {
    fn dir(&self) -> &str {
        self.values.text("dir")
    }

    fn accept(
        &mut self,
        words: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String> {
        self.apply_at(words, place.clone(), origin)?;
        if origin == DirectiveOrigin::Arguments {
            self.values.arguments.lines.push(words.to_vec());
        }
        self.warnings.extend(place.warning().map(|text| format!("WARNING: {text}.")));
        Ok(())
    }
}

/// Returns the directive that corresponds to a module option on a `loadmodule` line.
fn directive_of_module_option(module: Module, option: &str) -> Option<&'static str> {
    match (module, option.to_ascii_uppercase().as_str()) {
        (Module::Bloom, "ERROR_RATE") => Some("bf-error-rate"),
        (Module::Bloom, "INITIAL_SIZE") => Some("bf-initial-size"),
        (Module::Bloom, "CF_MAX_EXPANSIONS") => Some("cf-max-expansions"),
        (Module::TimeSeries, "COMPACTION_POLICY") => Some("ts-compaction-policy"),
        (Module::TimeSeries, "RETENTION_POLICY") => Some("ts-retention-policy"),
        (Module::TimeSeries, "DUPLICATE_POLICY") => Some("ts-duplicate-policy"),
        (Module::TimeSeries, "ENCODING" | "CHUNK_TYPE") => Some("ts-encoding"),
        (Module::TimeSeries, "CHUNK_SIZE_BYTES") => Some("ts-chunk-size-bytes"),
        (Module::TimeSeries, "IGNORE_MAX_TIME_DIFF") => Some("ts-ignore-max-time-diff"),
        (Module::TimeSeries, "IGNORE_MAX_VAL_DIFF") => Some("ts-ignore-max-val-diff"),
        (Module::TimeSeries, "NUM_THREADS") => Some("ts-num-threads"),
        (Module::Search, _) => config::search_directive(option.as_bytes()),
        _ => None,
    }
}

/// Whether a directive has the form `module.name`, or belongs to one of the modules that come with Redis 8.
pub(super) fn is_of_module(name: &str) -> bool {
    name.contains('.') || ["search-", "ts-", "bf-", "cf-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Checks that the log file can be opened for writing, without changing its contents.
fn open_log(settings: &Settings, purpose: ConfigPurpose) -> std::io::Result<()> {
    let name = &settings.logfile;
    if name.is_empty() {
        return Ok(());
    }
    let path = settings.dir.join(path_of(name));
    match purpose {
        ConfigPurpose::Start => persistence::storage::private_file().append(true).open(path).map(|_| ()),
        ConfigPurpose::Check => os::check_writable(&path),
    }
}

/// Checks that the audit log file can be opened for writing.
fn open_audit_log(settings: &Settings, purpose: ConfigPurpose) -> std::io::Result<()> {
    match settings.audit_log_file.as_str() {
        "" => Ok(()),
        name if purpose == ConfigPurpose::Check => os::check_writable(&settings.dir.join(path_of(name))),
        name => session::check_audit_file(&settings.dir.join(path_of(name))),
    }
}

/// A directive on the command line, and the range of arguments that it spans.
struct CliDirective {
    words: Vec<String>,
    args: Range<usize>,
}

/// Returns the arguments of the command line that contain passwords.
pub fn secret_args(args: &[String]) -> Vec<String> {
    // Skip the configuration file path and `-`, which precede the directives.
    let first = args.iter().position(|arg| arg.starts_with("--")).unwrap_or(args.len());
    let args = &args[first..];
    let mut secrets = Vec::new();
    for CliDirective { words, args: own } in directives(args) {
        if redact::is_secret(&words[0]) || words[0].eq_ignore_ascii_case("user") {
            // The directive's name is not secret, unless it is in the same argument as the password.
            let first = &args[own.start];
            let has_name_only = first.strip_prefix("--") == Some(&*words[0]) && !first.contains('=');
            secrets.extend_from_slice(&args[own.start + usize::from(has_name_only)..own.end]);
        }
    }
    secrets
}

/// Splits the command line into directives. An argument that starts with `--` begins a new directive, and may also
/// include its values, as in `"--port 6380"`.
fn directives(args: &[String]) -> Vec<CliDirective> {
    let mut out: Vec<CliDirective> = Vec::new();
    for (i, arg) in args.iter().enumerate() {
        let mut words: Vec<String> = match split_quoted(&bytes_of(arg)) {
            Some(words) if arg.starts_with("--") => words.as_argv().iter().map(text_of).collect(),
            _ => vec![arg.clone()],
        };
        // Every directive except `sentinel` needs a value, so treat the argument after a bare name as its value, even
        // if it starts with `--`.
        let expects_value =
            out.last().is_some_and(|CliDirective { words, .. }| words.len() == 1 && words[0] != "sentinel");
        if arg.starts_with("--") && arg.len() > 2 && !expects_value {
            words[0] = words[0][2..].to_owned();
            // `--save` alone, or before another directive, removes all save points.
            if words.len() == 1
                && words[0] == "save"
                && args.get(i + 1).is_none_or(|next| next.starts_with("--"))
            {
                words.push(String::new());
            }
            out.push(CliDirective { words, args: i..i + 1 });
        } else {
            match out.last_mut() {
                Some(last) => {
                    last.words.append(&mut words);
                    last.args.end = i + 1;
                }
                None => out.push(CliDirective { words, args: i..i + 1 }),
            }
        }
    }
    out
}

fn quote_line(words: &[String]) -> String {
    let mut line = words[0].clone();
    for word in &words[1..] {
        line.push_str(&format!(" \"{word}\""));
    }
    line
}

#[cfg(test)]
mod tests;
