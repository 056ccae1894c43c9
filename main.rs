//! The `balas` executable, which acts as the server, a Sentinel or one of the tools. The first argument or the program
//! name (such as `redis-cli`) selects the role.
//!
//! Start with `dispatch`, which either runs a tool (most are in the `admin` crate) or parses a server's configuration.
//! For a server, `main` then calls `process::prepare` and `process::run`.
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

use client::secrets;
use command_table::ProcessMode;
use config::{bytes_of, text_of};
use os::{complain, say};
use server::process::{self, cli as server_args, config_file::ConfigError};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::process::ExitCode;
use std::thread;

/// Built-in data for `balas cli`, such as the command docs that it shows when no server is reachable.
const BUILTIN: cli::EmbedderConfig = cli::EmbedderConfig {
    redis_version: os::REDIS_VERSION,
    command_docs: commands::all_docs,
    read_script: |path| std::fs::read(path),
    wants_internal_addresses: false,
    scope: cli::ClusterScope::OneNode,
};

/// The server's capabilities, for `balas check-move`.
const ABILITIES: admin::CompatibilityCallbacks = admin::CompatibilityCallbacks {
    has_command: |name| command_table::table().find_full(name.as_bytes()).is_some(),
    needs_one_slot: process::review::needs_one_slot,
    may_replicate: process::review::may_replicate,
    review: process::review::review,
};

/// Runs `task` on a new thread, because the main thread's stack size depends on `ulimit -s` and may be too small for
/// saving the dataset.
fn on_new_thread<T: Send>(task: impl FnOnce() -> T + Send) -> T {
    let mut task = Some(task);
    let mut run = || task.take().expect("the task runs once")();
    let joined = thread::scope(|scope| {
        thread::Builder::new().name("main".into()).spawn_scoped(scope, &mut run).map(|thread| thread.join())
    });
    match joined {
        Ok(Ok(result)) => result,
        Ok(Err(_panic)) => std::process::exit(1),
        Err(_no_thread) => run(),
    }
}

fn main() -> ExitCode {
    let start = match on_new_thread(dispatch) {
        DispatchOutcome::Serve(start) => start,
        DispatchOutcome::Exit(code) => return code,
    };
    // `prepare` may fork to daemonize. That is safe here: the dispatch thread has exited, so the process is
    // single-threaded.
    match process::prepare(*start).and_then(|prepared| on_new_thread(|| process::run(prepared))) {
        Ok(code) => ExitCode::from(code as u8),
        Err(error) => {
            os::log::warning(&error.to_string());
            complain!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// What remains to be done after [`dispatch`].
enum DispatchOutcome {
    Serve(Box<server_args::StartupOptions>),
    Exit(ExitCode),
}

/// Runs the tool that the command line names, or reads the configuration of a server.
fn dispatch() -> DispatchOutcome {
    commands::register();
    secrets::note(std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()));
    let mut args: Vec<String> = std::env::args_os().map(|arg| text_of(arg.as_encoded_bytes())).collect();
    let called = if args.is_empty() { String::new() } else { args.remove(0) };
    let called = Path::new(&called).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if called.starts_with("valkey-") {
        os::identity::set(config::Identity::Valkey, false);
    }
    let role = role_by_name(called);
    let has_stock_name = role.is_some() || called.ends_with("-server");
    if let Some(role) = role {
        args.insert(0, role.into());
    }
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let rest = args.get(1..).unwrap_or_default();
    let administer = || admin::run(&tool_args(&args), top::run, ABILITIES);
    let code = match words[..] {
        [file, ..] if has_stock_name && role.is_none() && Path::new(file).is_file() => {
            return configure(&args, ProcessMode::Server);
        }
        ["sentinel", file, ..] if has_stock_name && Path::new(file).is_file() => {
            return configure(rest, ProcessMode::Sentinel);
        }
        ["-h" | "--help", ..] | ["server" | "sentinel", "-h" | "--help", ..] | ["sentinel"]
            if !has_stock_name =>
        {
            administer()
        }
        ["check-rdb" | "check-aof" | "check-config", "-h" | "--help"] | ["server", "help", ..] => {
            administer()
        }
        ["-V", ..] | ["server" | "sentinel", "-V", ..] => {
            say!("Balas {} (compatible with Redis {})", os::BALAS_VERSION, os::REDIS_VERSION);
            ExitCode::SUCCESS
        }
        ["version"] => return configure(&["--version".into()], ProcessMode::Server),
        ["cli", ..] if has_stock_name => cli::run(tool_args(rest), BUILTIN),
        ["cli", ..] => admin::run_cli(tool_args(rest), BUILTIN),
        ["benchmark", ..] if has_stock_name => benchmark::run(tool_args(rest)),
        ["benchmark", ..] => admin::run_benchmark(tool_args(rest)),
        ["check-rdb", ..] => checked(process::check_rdb(rest, role.is_none())),
        ["check-aof", ..] => checked(process::check_aof(rest, role.is_none())),
        ["check-config", ..] => {
            let args = without_sentinel_flag(rest);
            let mode = mode_of(rest, ProcessMode::Server);
            checked(Ok(process::check_config(&args, mode, describe)))
        }
        ["server", ..] => return configure(rest, ProcessMode::Server),
        ["sentinel", _, ..] if is_meant_as_command(&words[..2], has_stock_name) => administer(),
        ["sentinel", ..] => return configure(rest, ProcessMode::Sentinel),
        [_, ..] if is_meant_as_command(&words[..1], has_stock_name) => administer(),
        _ => return configure(&args, ProcessMode::Server),
    };
    DispatchOutcome::Exit(code)
}

/// Whether the last word is a subcommand, possibly mistyped, rather than a configuration file. A file named like a
/// subcommand must be passed as a path, such as `./backup`.
fn is_meant_as_command(words: &[&str], has_stock_name: bool) -> bool {
    let is_plain = |word: &&&str| word.starts_with(char::is_alphabetic) && !word.contains(['/', '.']);
    words.last().filter(is_plain).is_some_and(|word| {
        let is_file =
            std::fs::metadata(OsString::from_vec(bytes_of(word).to_vec())).is_ok_and(|file| !file.is_dir());
        !has_stock_name && !is_file || admin::is_command(words)
    })
}

/// Converts a tool's arguments back to their original bytes, and hides passwords from `ps`.
fn tool_args(args: &[String]) -> Vec<OsString> {
    // Ignore errors: the password just stays visible, as it does with redis-cli.
    let _ = os::title::hide_args(&passwords(args));
    args.iter().map(|arg| OsString::from_vec(bytes_of(arg).to_vec())).collect()
}

/// Returns the tool arguments that contain a password: the values of options such as `-a x` and `--pass=x`, and URIs
/// with credentials.
fn passwords(args: &[String]) -> Vec<String> {
    const OPTIONS: [&str; 8] = [
        "-a",
        "--pass",
        "--sentinel-pass",
        "--cluster-from-pass",
        "--a-pass",
        "--b-pass",
        "--a-sentinel-pass",
        "--b-sentinel-pass",
    ];
    let is_secret = |at: usize, arg: &str| {
        let before = at.checked_sub(1).map_or("", |before| &args[before]);
        let has_name_and_value = arg.split_once('=').is_some_and(|(name, _)| OPTIONS.contains(&name))
            || arg.starts_with("-a") && arg != "-a";
        OPTIONS.contains(&before) || has_name_and_value || arg.contains("://") && arg.contains('@')
    };
    args.iter().enumerate().filter(|(at, arg)| is_secret(*at, arg)).map(|(_, arg)| arg.clone()).collect()
}

fn checked(code: std::io::Result<i32>) -> ExitCode {
    match code {
        Ok(code) => ExitCode::from(code as u8),
        Err(error) => {
            complain!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the role implied by the program name, such as `cli` for `redis-cli`.
fn role_by_name(called: &str) -> Option<&'static str> {
    const ROLES: [&str; 5] = ["sentinel", "check-rdb", "check-aof", "cli", "benchmark"];
    ROLES.into_iter().find(|role| called.ends_with(&format!("-{role}")))
}

/// Removes the `--sentinel` flag. If a name and a value follow, as in `--sentinel monitor …`, it is a directive and is
/// kept.
fn without_sentinel_flag(args: &[String]) -> Vec<String> {
    let is_directive = |at: usize| args[at + 1..].iter().take_while(|arg| !arg.starts_with('-')).count() >= 2;
    let kept = args.iter().enumerate().filter(|(at, arg)| *arg != "--sentinel" || is_directive(*at));
    kept.map(|(_, arg)| arg.clone()).collect()
}

fn mode_of(args: &[String], default: ProcessMode) -> ProcessMode {
    if args.iter().any(|arg| arg == "--sentinel") { ProcessMode::Sentinel } else { default }
}

/// Formats an error with passwords redacted, and appends a suggestion if a directive is mistyped.
fn describe(error: &ConfigError) -> String {
    let advice = error
        .unknown_directive()
        .and_then(|(word, is_argument)| admin::advice_for_directive(&word, is_argument));
    secrets::hide(error) + &advice.map(|advice| format!("\n{advice}")).unwrap_or_default()
}

fn configure(args: &[String], mode: ProcessMode) -> DispatchOutcome {
    let code = match server_args::parse(&without_sentinel_flag(args), mode_of(args, mode)) {
        Ok(server_args::CliAction::Version) => {
            say!("{}", server_args::version());
            ExitCode::SUCCESS
        }
        Ok(server_args::CliAction::Help) => {
            // As in Redis, `--help` writes to stderr and exits with a nonzero status.
            complain!("{}", server_args::HELP);
            ExitCode::FAILURE
        }
        Ok(server_args::CliAction::TestMemory { megabytes }) => process::memory_test::run(megabytes),
        Ok(server_args::CliAction::CheckSystem) => process::system_check::run(),
        Ok(server_args::CliAction::Serve(start)) => return DispatchOutcome::Serve(start),
        Err(error) => {
            complain!("{}", describe(&error));
            ExitCode::FAILURE
        }
    };
    DispatchOutcome::Exit(code)
}
