//! The command line: a configuration file, `-` for standard input, and directives.

use crate::process::config_file::{ConfigError, ConfigPurpose, ParsedConfig, secret_args};
use command_table::ProcessMode;
use config::text_of;
use os::identity;
use std::io::Read;
use std::path::PathBuf;

/// What the command line requests.
pub enum CliAction {
    Version,
    Help,
    /// `--test-memory`. `None` if the size is missing or invalid.
    TestMemory {
        megabytes: Option<usize>,
    },
    CheckSystem,
    Serve(Box<StartupOptions>),
}

/// How to start the server.
#[derive(Default)]
pub struct StartupOptions {
    pub purpose: ConfigPurpose,
    pub loaded: ParsedConfig,
    /// The `sentinel` lines. `None` unless the process runs as a Sentinel.
    pub sentinel: Option<sentinel::SentinelConf>,
    /// `None` unless the server is a member of a group.
    pub membership: Option<sentinel::Membership>,
    pub file: Option<PathBuf>,
    /// Whether any command-line arguments were passed.
    pub configured: bool,
    /// The arguments that contain passwords.
    pub secret_args: Vec<String>,
}

/// Parses the arguments after the program's name. Later sources override earlier ones. The order is: the
/// file, standard input, directives.
pub fn parse(args: &[String], mode: ProcessMode) -> Result<CliAction, ConfigError> {
    parse_for(ConfigPurpose::Start, args, mode)
}

pub(super) fn parse_for(
    purpose: ConfigPurpose,
    args: &[String],
    mode: ProcessMode,
) -> Result<CliAction, ConfigError> {
    match args.first().map(String::as_str) {
        Some("-v" | "--version") => return Ok(CliAction::Version),
        Some("-h" | "--help") => return Ok(CliAction::Help),
        Some("--test-memory") => {
            let megabytes = args.get(1).filter(|_| args.len() == 2).and_then(|count| count.parse().ok());
            return Ok(CliAction::TestMemory { megabytes });
        }
        Some("--check-system") => return Ok(CliAction::CheckSystem),
        _ => {}
    }
    let mut start = StartupOptions {
        purpose,
        loaded: ParsedConfig::new(mode),
        configured: !args.is_empty(),
        secret_args: secret_args(args),
        ..StartupOptions::default()
    };
    start.loaded.values.start_as(identity::own());
    let mut rest = args;
    if let Some(first) = args.first().filter(|arg| !arg.starts_with('-')) {
        // Store an absolute path, so that CONFIG REWRITE still finds the file after the working directory changes.
        start.file = Some(std::path::absolute(first).unwrap_or_else(|_| PathBuf::from(first)));
        rest = &args[1..];
    }
    let mut stdin = None;
    if rest.first().is_some_and(|arg| arg == "-") {
        stdin = Some(standard_input());
        rest = &rest[1..];
    } else if rest.last().is_some_and(|arg| arg == "-") {
        stdin = Some(standard_input());
        rest = &rest[..rest.len() - 1];
    }
    if let Some(file) = &start.file {
        start.loaded.read_file(file)?;
    }
    if let Some(text) = &stdin {
        start.loaded.read_text(text, "(standard input)")?;
    }
    start.loaded.read_args(rest)?;
    start.loaded.adopt_defaults();
    start.loaded.warn_of_ignored();
    start.loaded.settle(purpose)?;
    start.sentinel = start.loaded.sentinel_conf()?;
    start.membership = start.loaded.membership()?;
    Ok(CliAction::Serve(Box::new(start)))
}

fn standard_input() -> String {
    let mut bytes = Vec::new();
    // Treat a read error as the end of the input. The parser rejects an incomplete directive.
    let _ = std::io::stdin().read_to_end(&mut bytes);
    text_of(&bytes)
}

pub fn version() -> String {
    format!(
        "{} server v={} sha=00000000:0 malloc=mimalloc bits=64 build=balas-{}",
        identity::own().title(),
        identity::version_of(identity::own()),
        os::BALAS_VERSION
    )
}

pub const HELP: &str = "\
Usage: balas [/path/to/redis.conf] [options] [-]
       balas - (the configuration is read from standard input)
       balas -v or --version
       balas -h or --help
       balas --test-memory <megabytes>
       balas --check-system
       balas sentinel /path/to/sentinel.conf [options]
       balas <command> ...

Every redis.conf directive is also an option:
       balas /etc/redis/6379.conf --port 7777 --loglevel verbose";
