//! `balas top`: the live view of a node, a cluster or a Sentinel group in a terminal.
//!
//! ```text
//!  poller ── overviews ──┐
//!  keyboard ── keys ─────┼──▶ live ──▶ app ──▶ screen ──▶ views ──▶ table ──▶ format
//!  signals ──────────────┘              what is    the whole   one table    fits it to
//!                                       chosen     screen      for each     the width
//! ```
//!
//! Start at [`run`]. `App` holds the UI state, and all metrics come from [`survey`]. Each event source has its own
//! thread, so that a slow node cannot delay the response to a key press. `once` prints the same tables as plain text.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

mod format;
mod table;
mod views;
mod monitoring;
mod app;
mod screen;
mod terminal;
mod once;
mod live;

use admin::TopArgs;
use client::{Address, ClientError};
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;
use survey::group::{self, ExpectedSeed};
use survey::{DeploymentKind, DeploymentSurvey};

/// How long a poll waits for nodes.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Options(#[from] common::Error),
    #[error("{address}: {reason}")]
    FirstNode { address: Address, reason: String },
    #[error("cannot use the terminal: {0}")]
    Terminal(io::Error),
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

/// Runs `balas top`. Exits with status 1 if the node given on the command line cannot be queried. Problems in the
/// deployment do not affect the exit status.
pub fn run(args: &TopArgs) -> ExitCode {
    match show(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Error::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "balas: {}", client::secrets::hide(error));
            ExitCode::FAILURE
        }
    }
}

fn show(args: &TopArgs) -> Result<(), Error> {
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    let is_live = !args.once && !args.json && !is_dumb && io::stdout().is_terminal();
    let mut logins = args.login.load()?;
    let seed = group::enter(&args.node, &mut logins, ExpectedSeed::AnyNode);
    let mut survey = DeploymentSurvey::with_logins(seed, logins);
    let request = views::request(args.view, None);
    let first = loop {
        let overview = survey.poll(&request, TIMEOUT);
        match survey.seed_error() {
            _ if overview.kind != DeploymentKind::Unknown => break overview,
            None => {}
            // Keep going: the node exists, and its problem may be why the user is running `top`.
            Some(error) if is_live && is_temporary(error) => break overview,
            Some(error) => {
                return Err(Error::FirstNode { address: args.node.clone(), reason: error.to_string() });
            }
        }
        std::thread::sleep(TIMEOUT / 10);
    };
    if is_live {
        live::run(args, survey, first, TIMEOUT).map_err(Error::Terminal)
    } else {
        std::thread::sleep(args.interval);
        once::print(args, &survey.poll(&request, TIMEOUT)).map_err(Error::Output)
    }
}

fn is_temporary(error: &ClientError) -> bool {
    matches!(error, ClientError::NoAnswer { .. }) || error.code() == "BUSY" || error.is_too_many_clients()
}
