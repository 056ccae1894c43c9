//! `run`: runs a command against a temporary cluster, passing the addresses in environment variables.

use super::temporary::TempDeployment;
use crate::args::RunArgs;
use client::Address;
use common::clock::pause;
use common::{Error, InterruptCounter, print_error};
use local::dir::{DeploymentDir, NodeDir};
use local::options::StartCommand;
use local::template::DeploymentTemplate;
use local::up::LocalDeployment;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgrp, tcgetpgrp};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};

/// How often to check whether the command has exited.
const POLL_MS: u64 = 10;

/// Runs the command and returns its exit code, following shell conventions: 128 plus the signal number if it was
/// killed, 127 if it was not found, and 126 if it could not be started.
pub(super) fn run(args: &RunArgs, interrupt: &InterruptCounter) -> Result<ExitCode, Error> {
    let (program, program_args) = args.command.split_first().expect("the command is required");
    let options = args.nodes.options(StartCommand::Run);
    let blueprint = DeploymentTemplate::new(&options)?;
    let mut cluster = TempDeployment::start(&blueprint, interrupt)?;
    interrupt.check()?;
    let mut child = match Command::new(program).args(program_args).envs(variables(&cluster.local.dir)).spawn()
    {
        Ok(child) => child,
        Err(error) => {
            let code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
            print_error!("balas: {}", Error::file("start", program, error));
            return Ok(ExitCode::from(code));
        }
    };
    let status = wait(&mut child, &mut cluster.local, interrupt)
        .map_err(|error| Error::file("wait for", program, error))?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}

fn variables(dir: &DeploymentDir) -> Vec<(String, OsString)> {
    let list = |addresses: Vec<Address>| Vec::from_iter(addresses.iter().map(Address::to_string)).join(",");
    let first = dir.nodes[0].address();
    let sentinels = list(dir.sentinels().collect());
    let variables = [
        ("BALAS_NODES", list(dir.with_role(dir.nodes[0].role).map(NodeDir::address).collect())),
        ("BALAS_HOST", first.host.clone()),
        ("BALAS_PORT", first.port.to_string()),
        ("BALAS_URL", dir.url(&first)),
        ("BALAS_DIR", dir.path.display().to_string()),
        // Connection defaults for Balas tools that the command runs.
        ("BALASCLI_HOST", first.host.clone()),
        ("BALASCLI_PORT", first.port.to_string()),
        ("BALASCLI_TLS", if dir.has_tls() { "yes" } else { "no" }.to_owned()),
    ];
    let mut variables = Vec::from(variables.map(|(name, value)| (name.to_owned(), value)));
    if !sentinels.is_empty() {
        variables.push(("BALAS_SENTINELS".to_owned(), sentinels));
    }
    if let Some(password) = dir.password() {
        variables.extend(["REDISCLI_AUTH", "VALKEYCLI_AUTH"].map(|name| (name.to_owned(), password.clone())));
    }
    if dir.has_tls() {
        let files = dir.nodes[0].files_for_clients().into_iter();
        variables.extend(files.map(|(option, path)| (format!("BALASCLI_{}", option.to_uppercase()), path)));
    }
    // A password may contain bytes that are not valid UTF-8, which are escaped in these strings. `path_of` restores the
    // raw bytes.
    variables.into_iter().map(|(name, value)| (name, config::path_of(&value).into())).collect()
}

/// Waits for the command to exit, forwarding signals for it to handle.
fn wait(
    child: &mut Child,
    cluster: &mut LocalDeployment<'_>,
    interrupt: &InterruptCounter,
) -> io::Result<ExitStatus> {
    let mut passed_on = 0;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if interrupt.count() > passed_on {
            passed_on = interrupt.count();
            // Do not forward SIGINT when in the foreground: the terminal has already sent Ctrl-C to the command.
            let signal =
                interrupt.last_signal().filter(|&signal| signal != Signal::SIGINT || !is_in_foreground());
            kill(Pid::from_raw(child.id() as i32), signal)?;
        }
        cluster.remove_zombies();
        // This cannot fail, because the default `InterruptCounter` never fires.
        let _ = pause(POLL_MS, &InterruptCounter::default());
    }
}

fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}
