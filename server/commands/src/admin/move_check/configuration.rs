//! Finds the lines of the configuration that a target would not start with.
//!
//! A line counts if it is in a file or on the command line. It also counts if CONFIG REWRITE or ACL SAVE would write it,
//! because a Sentinel or a tool can send those at any time.

use super::target::Target;
use super::{Finding, Severity, users};
use command_table::table;
use config::reader::{DirectiveOrigin, DirectiveVisitor, ErrorLocation};
use config::{PARAMS, bytes_of, path_of, row_of, text_file, text_of};
use node::Server;
use persistence::Dialect;
use protocol::Module;
use protocol::number::parse_bytes;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Where a line is.
#[derive(Clone, PartialEq, Eq)]
enum Source {
    /// The lines that saving the running configuration would write.
    Running,
    /// A file that the server rewrites.
    OwnFile,
    /// A place that only the operator can change.
    Fixed(String),
}

/// Collects the lines of a configuration.
struct Lines {
    dir: String,
    all: Vec<(Vec<String>, Source)>,
    files: BTreeSet<PathBuf>,
}

impl DirectiveVisitor for Lines {
    fn dir(&self) -> &str {
        &self.dir
    }

    fn accept(
        &mut self,
        words: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String> {
        let source = match (origin, place) {
            (DirectiveOrigin::Arguments, _) => Source::Running,
            (DirectiveOrigin::Included(_), ErrorLocation::Line { source, .. }) => {
                self.files.insert(path_of(source));
                Source::Fixed(source.clone())
            }
            _ => Source::OwnFile,
        };
        self.all.push((words.to_vec(), source));
        Ok(())
    }
}

impl Lines {
    /// Reads the directives of all sources. Also returns a finding for each file that cannot be read.
    fn of(server: &Server) -> (Lines, Vec<Finding>) {
        let values = server.config.values();
        let mut lines = Lines { dir: ".".into(), all: Vec::new(), files: BTreeSet::new() };
        let running = bytes_of(&config::rewritten("", &values, &[])).into_owned();
        let mut errors = Vec::from_iter(lines.read_lines(&running, "", DirectiveOrigin::Arguments).err());
        if let Some(file) = &server.config.file {
            errors.extend(lines.read_path(file, DirectiveOrigin::File).err());
            lines.files.insert(file.clone());
        }
        let command_line = Source::Fixed("the command line".into());
        lines.all.extend(values.arguments.lines.iter().map(|line| (line.clone(), command_line.clone())));
        let unread = errors.into_iter().map(|error| {
            let file = match error.place {
                ErrorLocation::Source(source) | ErrorLocation::Line { source, .. } => source,
                ErrorLocation::Whole => String::new(),
            };
            Finding(Severity::Unknown, format!("the file {file}: {}", error.reason))
        });
        (lines, unread.collect())
    }
}

/// Names an included file or the command line, if it sets a directive.
pub(in crate::admin) fn fixed_place_of(server: &Server, row: usize) -> Option<String> {
    Lines::of(server).0.all.into_iter().find_map(|(line, source)| match source {
        Source::Fixed(place) if row_of(&line[0]) == Some(row) => Some(place),
        _ => None,
    })
}

pub(super) fn findings(server: &Server, target: &Target) -> Vec<Finding> {
    let ((mut lines, mut found), settings) = (Lines::of(server), server.settings());
    lines.all.extend(server.acl.saved_declarations().into_iter().map(|line| (line, Source::Running)));
    if !settings.aclfile.is_empty() {
        found.extend(add_acl_file(&path_of(&settings.aclfile), target, &mut lines));
    }
    found.extend(lines.files.iter().filter_map(|file| check_encoding(file, target)));

    // A saved line is fixed in the running server, which reports the same obstacle, or else by saving again.
    let obstacles =
        Vec::from_iter(lines.all.iter().filter_map(|(line, source)| Some((obstacle(line, target)?, source))));
    let is_running = |subject: &str| {
        obstacles.iter().any(|(it, source)| it.subject == subject && **source == Source::Running)
    };
    let is_fixed = |subject: &str| {
        obstacles.iter().any(|(it, source)| it.subject == subject && matches!(source, Source::Fixed(_)))
    };
    for (Obstacle { subject, problem, remedy }, source) in &obstacles {
        found.push(Finding::blocker(match source {
            Source::Fixed(place) => format!("{problem}: remove it from {place}"),
            _ if is_fixed(subject) => continue,
            Source::OwnFile if subject.starts_with("user ") && is_running(subject) => continue,
            Source::OwnFile if subject.starts_with("user ") => format!("{problem}: run 'balas change save'"),
            // `balas change` needs CONFIG, which Sentinels lack and other servers can rename.
            _ if server.commands.find(b"config").is_none() && remedy.starts_with("run") => {
                format!("{problem}: stop this node, remove the line from its file, and start it")
            }
            Source::Running | Source::OwnFile => format!("{problem}: {remedy}"),
        }));
    }
    found.extend(check_data_files(server, &lines, target));
    let unsaved = server.acl.unsaved().into_iter().map(|name| name.escape_ascii().to_string());
    let unsaved =
        Vec::from_iter(unsaved.chain(server.config.unsaved().into_iter().map(str::to_owned))).join(", ");
    if !unsaved.is_empty() {
        found.push(Finding(
            Severity::Note,
            format!("a restart loses the changes to {unsaved}: run 'balas change save'"),
        ));
    }
    if target.dialect() == Dialect::Redis812 && settings.cluster_enabled && !settings.tls.cluster {
        let text = format!("without tls-cluster, start {target} with '--cluster-bus-port-protected-mode no'");
        found.push(Finding(Severity::Note, text));
    }
    found
}

/// Finds the directives with which the target would load other data files than this server writes.
fn check_data_files(server: &Server, lines: &Lines, target: &Target) -> Vec<Finding> {
    let stored = |name: &str| {
        let mut saved = lines.all.iter().filter(|(_, source)| *source != Source::Running);
        let (line, _) = saved.rfind(|(line, _)| line[0].eq_ignore_ascii_case(name))?;
        line.get(1).cloned()
    };
    let uses_aof = stored("appendonly").is_some_and(|value| value.eq_ignore_ascii_case("yes"));
    if uses_aof && !server.settings().aof_enabled {
        return vec![Finding::blocker(format!(
            "the configuration has 'appendonly yes', but this server writes no AOF, so {target} would lose data: run \
             'balas change set appendonly yes'"
        ))];
    }
    let names: &[&str] = if uses_aof { &["appendfilename", "appenddirname"] } else { &["dbfilename"] };
    let names = names.iter().chain((!server.settings().cluster_enabled).then_some(&"databases"));
    let differs = |name: &&&str| {
        let row = row_of(name).expect("in the table");
        let default = || PARAMS[row].default_value().to_text(&PARAMS[row]);
        stored(name).unwrap_or_else(default) != server.config.text_of(row)
    };
    let describe =
        |name| format!("the configuration has another {name} than this server: run 'balas change save'");
    names.filter(differs).map(|name| Finding::blocker(describe(name))).collect()
}

/// Adds the lines of the ACL file, and returns an obstacle in its syntax.
fn add_acl_file(path: &Path, target: &Target, lines: &mut Lines) -> Option<Finding> {
    let text = match text_file::read(path) {
        Ok(text) => text_of(&text),
        Err(error) => {
            return Some(Finding(Severity::Unknown, format!("the file {}: {error}", path.display())));
        }
    };
    lines.files.insert(path.to_owned());
    let (comments, rules): (Vec<_>, Vec<_>) =
        text.lines().map(str::trim).partition(|line| line.starts_with('#'));
    let words = |line: &&str| line.split_ascii_whitespace().map(str::to_owned).collect();
    lines.all.extend(rules.iter().filter(|line| !line.is_empty()).map(|line| (words(line), Source::OwnFile)));
    let is_rejected = !comments.is_empty() && !target.has("syntax", "acl-comment")
        || rules.iter().any(|line| line.contains('\t'));
    is_rejected.then(|| {
        Finding::blocker(format!(
            "{} has comments or tabs, which {target} rejects: run 'balas change save'",
            path.display()
        ))
    })
}

fn check_encoding(path: &Path, target: &Target) -> Option<Finding> {
    let file = std::fs::read(path).ok()?;
    (text_file::content(&file).ok()? != file).then(|| {
        Finding::blocker(format!(
            "{} has a byte order mark, which {target} rejects: save it as plain UTF-8",
            path.display()
        ))
    })
}

struct Obstacle {
    /// The directive, or `user` and the name of a user or role.
    subject: String,
    problem: String,
    remedy: String,
}

fn obstacle(line: &[String], target: &Target) -> Option<Obstacle> {
    let (name, args) = (line.first()?.to_ascii_lowercase(), &line[1..]);
    let first = args.first().map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    let unknown = |what: &str| format!("{target} does not accept {what}");
    let (problem, remedy) = match name.as_str() {
        "user" | "role" => {
            let (problem, remedy) = users::obstacle(line, target)?;
            return Some(Obstacle { subject: format!("user {}", args[0]), problem, remedy });
        }
        "sentinel" if !target.has("sentinel", &first) => {
            let remedy = match first.as_str() {
                "crash-detection" => "send it 'SENTINEL SET NAME crash-detection yes'",
                _ => "stop this node, remove the line from its file, and start it",
            };
            (unknown(&format!("'sentinel {first}'")), remedy.to_owned())
        }
        "rename-command" if !table().original(first.as_bytes()).is_some_and(|it| target.has_command(it)) => {
            (unknown(&format!("'rename-command {first}'")), "remove it from the file".to_owned())
        }
        "loadmodule" => {
            let module = Module::of_library(&first).filter(|&module| !target.has_module(module))?;
            (format!("{target} would load {}", args[0]), target.remedy(Some(module), "remove the line"))
        }
        "sentinel" | "rename-command" => return None,
        _ => {
            let module = module_of(&name);
            let known_as =
                |name: &str| module.map_or(target.has("directive", name), |it| target.has_module(it));
            let Some(param) = row_of(&name).map(|row| &PARAMS[row]) else {
                let remedy = target.remedy(module, "remove it from the file");
                return (!known_as(&name)).then(|| Obstacle {
                    problem: unknown(&name),
                    remedy,
                    subject: name,
                });
            };
            let unset = format!("run 'balas change unset {}'", param.name);
            if let Some(value) = rejected_value(param.name, args, target).filter(|_| known_as(param.name)) {
                (unknown(&format!("'{value}' for {name}")), format!("{unset}, or set another value"))
            } else if known_as(&name) {
                return None;
            } else if known_as(param.name) {
                (unknown(&name), format!("run 'balas change save', which writes it as {}", param.name))
            } else if name.starts_with("group-") {
                (unknown("groups"), "follow \"Go back\" in docs/tasks/group.md".to_owned())
            } else if name == "cluster-secret" {
                (
                    unknown(&name),
                    format!("run 'balas change set cluster-auth optional', and only then {unset}"),
                )
            } else {
                (unknown(&name), target.remedy(module, &unset))
            }
        }
    };
    Some(Obstacle { subject: name, problem, remedy })
}

/// Returns the module that a directive configures.
fn module_of(directive: &str) -> Option<Module> {
    match directive.split_once(['-', '.'])?.0 {
        "json" if directive != "json-log-rules" => Some(Module::Json),
        "search" if directive != "search-max-memory" => Some(Module::Search),
        "bf" | "cf" => Some(Module::Bloom),
        "ts" => Some(Module::TimeSeries),
        _ => None,
    }
}

/// Returns a keyword, flag or number in a directive's value that the target rejects.
fn rejected_value(directive: &str, args: &[String], target: &Target) -> Option<String> {
    let mut words = args.iter().flat_map(|arg| match directive {
        "notify-keyspace-events" => Vec::from_iter(arg.chars().map(String::from)),
        _ => Vec::from_iter(arg.split(' ').map(str::to_ascii_lowercase)),
    });
    words.find(|word| {
        let number = word.parse().ok().or_else(|| parse_bytes(word).map(i128::from));
        !target.has(&format!("value {directive}"), if word.ends_with('%') { "1%" } else { word })
            || number.is_some_and(|number| !target.has_number(directive, number))
    })
}
