//! The one place that starts and ends the servers of tests and benchmarks.

use crate::dir::TempDir;
use crate::wait::{SOON, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};

/// A child process. It is killed when this value is dropped.
pub struct Process(Child);

impl Process {
    pub fn start(command: &mut Command) -> io::Result<Process> {
        command.spawn().map(Process)
    }

    /// Starts a process without input, and appends its output to a file.
    pub fn with_log(command: &mut Command, log: &Path) -> io::Result<Process> {
        let log = File::options().create(true).append(true).open(log)?;
        Process::start(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    /// Runs a program that must end by itself, such as a server with a wrong configuration.
    #[track_caller]
    pub fn run(command: &mut Command, input: &str) -> Output {
        let dir = TempDir::new();
        let [stdin, stdout, stderr] = ["stdin", "stdout", "stderr"].map(|name| dir.join(name));
        let mut run = || {
            fs::write(&stdin, input)?;
            command.stdin(File::open(&stdin)?).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
            let status = Process::start(command)?.wait();
            io::Result::Ok(Output { status, stdout: fs::read(&stdout)?, stderr: fs::read(&stderr)? })
        };
        run().expect("the program runs")
    }

    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Returns `None` while the process runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("a child of this process")
    }

    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        wait_until("the process ends", SOON, || self.status().is_some());
        self.status().expect("it has ended")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal to a process by its name, such as `TERM`.
#[track_caller]
pub fn signal(pid: u32, name: &str) {
    let signal: Signal = format!("SIG{name}").parse().expect("the name of a signal");
    kill(Pid::from_raw(pid as i32), signal).expect("the process exists");
}
