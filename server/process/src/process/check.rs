//! A dry run of server startup, used by `balas check-config` and by `balas check-aof` to replay commands.
//!
//! ```text
//!  parse ─▶ startup ─┬─ the start: bind ─▶ threads ─▶ load through Disk ─▶ serve
//!                    ╰─ the check: resources ───────▶ load read-only ─▶ report
//! ```
//!
//! **Invariant:** a check writes no files, takes no file locks and neither listens nor connects, so it is safe to run
//! in a live server's directory. It starts none of the server's threads, and components skip their writes when
//! [`config::Config::is_check`] is set.

mod aof;
mod headroom;
mod resources;
mod key_discarder;

use super::cli::{self, CliAction, StartupOptions};
use super::config_file::{ConfigError, ConfigPurpose};
use super::{load, prepare};
use command_table::ProcessMode;
use commands::DataDirLoader;
use disk::{DataFile, LoadError, StartPlan};
use key_discarder::KeyDiscarder;
use node::Server;
use os::{complain, memory, say};
use persistence::aof::AofFileNames;
use persistence::aof::{PlanError, plan};
use persistence::check::{EXIT_FAILURE, EXIT_OK};
use persistence::storage::{DiskStorage, OverlayStorage};
use recovery::StartupFiles;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub use aof::check_aof;

/// The exit code when the check could not finish, so it is unknown whether the server would start.
const EXIT_INCOMPLETE: i32 = 2;

const LOAD_OPTION: &str = "--load-data";

/// Why a check has not passed.
enum CheckFailure {
    /// The server would not start.
    Start(String),
    Load(LoadError),
    /// The data is valid, but needs this many bytes, which exceeds the process's memory limit.
    TooLarge(u64),
}

impl From<io::Error> for CheckFailure {
    fn from(error: io::Error) -> CheckFailure {
        CheckFailure::Start(error.to_string())
    }
}

impl From<LoadError> for CheckFailure {
    fn from(error: LoadError) -> CheckFailure {
        CheckFailure::Load(error)
    }
}

impl CheckFailure {
    /// Returns the error message, followed by any advice on a second line.
    fn text(&self) -> String {
        match self {
            CheckFailure::Start(text) => text.clone(),
            CheckFailure::TooLarge(bytes) => format!(
                "The data is valid, but needs at least {}, and the memory here is limited to {}.",
                mebibytes(*bytes),
                mebibytes(headroom::usable_bytes())
            ),
            CheckFailure::Load(error) => {
                error.advice().map_or(error.to_string(), |advice| format!("{error}\n{advice}"))
            }
        }
    }

    fn exit_code(&self) -> i32 {
        match self {
            CheckFailure::Load(error) if error.is_check_only() => EXIT_INCOMPLETE,
            CheckFailure::TooLarge(_) => EXIT_INCOMPLETE,
            _ => EXIT_FAILURE,
        }
    }
}

/// Runs `balas check-config` and returns the exit code. `args` are server arguments, plus an optional `--load-data`.
/// `describe` formats an error without passwords.
pub fn check_config(args: &[String], mode: ProcessMode, describe: fn(&ConfigError) -> String) -> i32 {
    let loads = args.iter().any(|arg| arg == LOAD_OPTION);
    let args = Vec::from_iter(args.iter().filter(|arg| *arg != LOAD_OPTION).cloned());
    let result = match cli::parse_for(ConfigPurpose::Check, &args, mode) {
        Ok(CliAction::Serve(start)) if start.configured => dry_run(*start, loads),
        Ok(_) => {
            complain!("Usage: balas check-config [{LOAD_OPTION}] FILE [--DIRECTIVE VALUE]...");
            return EXIT_INCOMPLETE;
        }
        Err(error) => Err(CheckFailure::Start(describe(&error).trim_start().to_owned())),
    };
    let Err(failure) = result else { return EXIT_OK };
    let code = failure.exit_code();
    let verdict = if code == EXIT_FAILURE { "Balas would not start." } else { "The check is incomplete." };
    complain!("{}\n{verdict} No file was changed.", failure.text());
    code
}

fn dry_run(start: StartupOptions, loads: bool) -> Result<(), CheckFailure> {
    let server = prepare(start)?.into_server()?;
    let settings = server.settings();
    resources::check(&settings, server.sentinel.is_some())?;
    let marked = disk::marked_old_files(&settings).map_err(LoadError::OldFiles)?;
    let has_marker = server.sentinel.is_none() && Path::new(disk::BACKUP_MARK).exists();
    if has_marker && marked.is_none() {
        disk::require_data_files(&settings)?;
    }
    let plan_start = || load::plan_start(&server, server.disk.lock_files(|| ()), has_marker);
    let plan = server.sentinel.is_none().then(plan_start).transpose()?;
    say!("The configuration is valid.");
    let Some(plan) = plan else { return Ok(()) };
    for warning in &plan.warnings {
        say!("WARNING: {warning}");
    }
    let settings = server.settings();
    if !loads {
        say!("The data was not checked. To load it too, pass {LOAD_OPTION}.");
        return Ok(());
    }
    if let Some(set) = &marked {
        say!("A start brings back the files in {}.", settings.dir.join(set).display());
        std::env::set_current_dir(set)?;
    }
    let view = match plan.source.as_ref().map(view_of_aof) {
        Some(view) if view.is_ok() || !plan.may_fall_back => view?,
        _ => OverlayStorage::of(DiskStorage::new(".")),
    };
    let is_restore = has_marker || marked.is_some();
    let LoadSummary { files, freed_keys, freed_bytes } =
        load_data(&server, view, &plan, is_restore, give_up)?;
    if is_restore && freed_keys == 0 {
        load::require_restored_data(&server)?;
    }
    let source = match files {
        StartupFiles::Missing => {
            say!("There is no data to load in {}. Balas would start empty.", settings.dir.display());
            return Ok(());
        }
        StartupFiles::Dump { .. } => &settings.dbfilename,
        StartupFiles::Aof { .. } if plan.loads == DataFile::Journal => "the journal",
        StartupFiles::Aof { .. } => "the AOF",
    };
    let keys = server.data.keyspace().len() as u64 + freed_keys;
    let size = mebibytes(memory::used_bytes() + freed_bytes);
    say!("The data loads: {keys} keys from {source}, in {size} of memory. No file was changed.");
    if freed_keys > 0 {
        say!(
            "These are estimates: memory is scarce here, so {freed_keys} keys were freed after they were checked."
        );
    }
    if store::exceeds(server.data.counted_bytes() + freed_bytes, settings.maxmemory_bytes) {
        say!("WARNING: This exceeds maxmemory, so Balas would evict keys or refuse writes.");
    }
    Ok(())
}

/// Returns a read-only view with the AOF manifest and all its files open. Retries if the running server's AOF rewrite
/// removes a file in the meantime.
fn view_of_aof(names: &AofFileNames) -> Result<OverlayStorage, LoadError> {
    const ATTEMPTS: usize = 10;
    let mut left = ATTEMPTS;
    loop {
        let view = OverlayStorage::of(DiskStorage::new("."));
        left -= 1;
        match plan(&view, names) {
            Err(PlanError::Missing { .. }) if left > 0 => {}
            planned => return Ok(planned.map(|_| view)?),
        }
    }
}

/// The result of a trial load, including the keys that [`KeyDiscarder`] dropped to save memory.
struct LoadSummary {
    files: StartupFiles,
    freed_keys: u64,
    freed_bytes: u64,
}

/// Loads the dataset. Calls `give_up` if the machine or the container runs short of memory.
fn load_data(
    server: &Arc<Server>,
    view: OverlayStorage,
    plan: &StartPlan,
    is_marked: bool,
    give_up: fn(headroom::MemoryHeadroom) -> !,
) -> Result<LoadSummary, CheckFailure> {
    let settings = server.settings();
    let aof = plan.source.clone().map(|names| (view.clone(), names));
    let key_discarder = Arc::new(KeyDiscarder::new(aof, server.disk.read_options()));
    let (for_loader, for_watch) = (key_discarder.clone(), key_discarder.clone());
    server.disk.key_filter.get_or_init(|| Box::new(move |entry| for_loader.filter(entry)));
    let _watch = headroom::MemoryWatchdog::start(move || for_watch.switch_on(), give_up)?;
    load::take_role(server, &settings);
    let sole = server.data.loading().begin_alone(server.gate.enter_exclusive().proof());
    let files = load::load_files(
        server,
        &DataDirLoader::new(server, &sole, view, "", plan.source.as_ref()),
        plan,
        is_marked,
        &|| Ok(()),
    )?;
    let (freed_keys, freed_bytes) = key_discarder.freed();
    let needed_bytes = memory::used_bytes() + freed_bytes;
    if needed_bytes > headroom::usable_bytes() {
        return Err(CheckFailure::TooLarge(needed_bytes));
    }
    Ok(LoadSummary { files, freed_keys, freed_bytes })
}

fn give_up(shortage: headroom::MemoryHeadroom) -> ! {
    complain!(
        "The check is incomplete. It has stopped after using {}, because {shortage}. No file was changed.\n\
             After a BGREWRITEAOF, it needs less. Or run it on a copy of the files, on another machine.",
        mebibytes(memory::used_bytes())
    );
    std::process::exit(EXIT_INCOMPLETE)
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
