//! `balas check-aof` and `redis-check-aof`.

use super::headroom::MemoryHeadroom;
use super::{CheckFailure, EXIT_FAILURE, EXIT_OK, load_data, prepare, view_of_aof};
use crate::process::cli::{self, CliAction};
use crate::process::config_file::ConfigPurpose;
use command_table::ProcessMode;
use config::text_of;
use os::{clock, say};
use persistence::check::{check_aof_command, is_manifest_file};
use persistence::storage::{DiskStorage, OverlayStorage, Storage};
use std::io;
use std::path::Path;

/// The `databases` setting for the trial load. It is generous, because the server's real setting is unknown.
const DATABASES: &str = "4096";
/// The placeholder `appenddirname` for checking a single-file AOF. Loading moves such a file into this directory, but a
/// check only simulates the move in memory.
const UNUSED_DIR: &str = "checked-aof";

/// Checks an AOF and returns the exit code. When invoked as `balas check-aof` (`is_balas`), also loads a valid AOF
/// unless it is being repaired.
pub fn check_aof(args: &[String], is_balas: bool) -> io::Result<i32> {
    let now_ms = clock::now_ms();
    let code =
        check_aof_command("redis-check-aof", args, now_ms, &mut io::stdin().lock(), &mut io::stdout())?;
    let [path] = args else { return Ok(code) };
    if code != EXIT_OK || !is_balas {
        return Ok(code);
    }
    let Err(failure) = load(Path::new(path)) else {
        say!("[move] Balas: yes");
        return Ok(EXIT_OK);
    };
    let (verdict, code) =
        if fails_everywhere(&failure) { ("no", EXIT_FAILURE) } else { ("unknown", EXIT_OK) };
    say!("[move] Balas: {verdict}: {}", failure.text());
    say!(
        "This check has used default settings. To use those of the server, run 'balas check-config --load-data'."
    );
    Ok(code)
}

/// Whether the load would also fail with the server's own settings and memory.
fn fails_everywhere(failure: &CheckFailure) -> bool {
    match failure {
        CheckFailure::Start(_) | CheckFailure::TooLarge(_) => false,
        CheckFailure::Load(error) => !error.is_check_only() && !error.may_depend_on_settings(),
    }
}

fn give_up(shortage: MemoryHeadroom) -> ! {
    say!("[move] Balas: unknown: the load was stopped because {shortage}.");
    std::process::exit(EXIT_OK)
}

/// Loads the manifest or single-file AOF at `path`, using a server configured for that path.
fn load(path: &Path) -> Result<(), CheckFailure> {
    let text = |part: Option<&std::ffi::OsStr>| part.map(|part| text_of(part.as_encoded_bytes()));
    let name = text(path.file_name()).unwrap_or_default();
    let dir = persistence::storage::parent_dir(path).canonicalize()?;
    let is_manifest = is_manifest_file(path)?;
    let (dir, aof_dir, aof_name) = match is_manifest {
        true => (
            dir.parent().unwrap_or(&dir),
            text(dir.file_name()).unwrap_or(".".into()),
            name.strip_suffix(".manifest").unwrap_or(&name),
        ),
        false => (&*dir, UNUSED_DIR.into(), &*name),
    };
    let directives = [
        ("--dir", &*text_of(dir.as_os_str().as_encoded_bytes())),
        ("--appendonly", "yes"),
        ("--appenddirname", &aof_dir),
        ("--appendfilename", aof_name),
        ("--databases", DATABASES),
        ("--maxclients", "1"),
    ]
    .map(|(name, value)| [name.to_owned(), value.to_owned()]);
    let start = match cli::parse_for(ConfigPurpose::Check, directives.as_flattened(), ProcessMode::Server) {
        Ok(CliAction::Serve(start)) => start,
        Ok(_) => unreachable!("the arguments are directives"),
        Err(error) => return Err(CheckFailure::Start(error.to_string())),
    };
    let server = prepare(*start)?.into_server()?;
    let view = if is_manifest && aof_name == name {
        let view = OverlayStorage::of(DiskStorage::new("."));
        view.rename(&format!("{aof_dir}/{name}"), &format!("{aof_dir}/{name}.manifest"))?;
        view
    } else {
        view_of_aof(&disk::aof_names(&server.settings()))?
    };
    load_data(&server, view, &disk::StartPlan::of_aof(&server.settings()), true, give_up).map(drop)
}
