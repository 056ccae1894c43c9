//! `balas benchmark`: a load generator with the options and the output of `redis-benchmark`.
//!
//! ```text
//!  Options ─▶ Test ─▶ Workload ─▶ Workers ─▶ Worker ─▶ Connection ─▶ Stream
//!             suite    shared   main thread  a thread   a client     its socket
//!                                    │
//!                                    ╰─▶ Measurement ─▶ Report
//! ```
//!
//! Start at [`run`]. Each test gets new threads and connections. A client sends a batch of `-P` requests, and waits for
//! all replies before it sends the next batch.
//!
//! In a cluster, each client is assigned to one master, and each batch targets one of that master's slots. Requests
//! rejected because of a migration or a failover are retried, and are counted only when they succeed.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

mod clock;
mod error;
mod output;
mod latency;
mod options;
mod suite;
mod template;
mod pace;
mod load;
mod node;
mod topology;
mod report;
mod stream;
mod replies;
mod connection;
mod worker;
mod workers;
mod benchmark;

use error::Error;
use options::CliAction;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::ExitCode;

/// The `redis-benchmark` help text. The help, man page and completions of `balas benchmark` are generated from it.
pub const USAGE: &str = include_str!("help.txt");

/// The `--version` output. It includes a Redis version because scripts parse one from this line.
const VERSION: &str = concat!("redis-benchmark 8.2.3 (balas ", env!("CARGO_PKG_VERSION"), ")\n");

/// The exit code that a shell reports for a program killed by SIGPIPE.
const CLOSED_OUTPUT: u8 = 141;

/// Runs the benchmark. `args` excludes the program name. The process must exit after this call, because worker threads
/// are left running after an error.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let result = options::parse(args).and_then(|asked| match asked {
        CliAction::Help => output::print(USAGE),
        CliAction::Version => output::print(VERSION),
        CliAction::Run(options) => benchmark::run(*options),
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // Exit silently: a reader such as `head` closed the pipe on purpose.
        Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::from(CLOSED_OUTPUT),
        Err(error) => {
            output::complain(error);
            ExitCode::FAILURE
        }
    }
}
