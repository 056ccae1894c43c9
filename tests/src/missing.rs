//! Tests that are left out: because a tool is missing, or because they belong only to `tests/run --all`.
//!
//! A test ends where it first needs something that is not there. Its program must take the attribute `#[test]` from this
//! crate, with `#[macro_use] extern crate balas_tests;`.

use std::fs::OpenOptions;
use std::io::Write;
use std::panic::{UnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The payload of the unwinding that ends a test.
struct Skipped;

/// Runs the body of a test.
pub fn run(test: impl FnOnce() + UnwindSafe) {
    if let Err(payload) = catch_unwind(test)
        && !payload.is::<Skipped>()
    {
        resume_unwind(payload);
    }
}

/// Whether this is `tests/run` without `--all`. It uses no optional tool, so it runs the same tests on each machine.
fn is_quick() -> bool {
    std::env::var_os("BALAS_QUICK").is_some()
}

/// Returns the path of an optional program, which can be a name in `PATH`.
pub fn find(program: &Path) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").filter(|_| !is_quick())?;
    std::env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// Returns a command for a program that the build does not need. Ends the test if it is missing.
#[track_caller]
pub fn tool(name: &str) -> Command {
    if find(Path::new(name)).is_none() {
        skip(name);
    }
    Command::new(name)
}

/// Ends a test that takes long, if only the quick ones are wanted.
pub fn takes_long() {
    if is_quick() {
        skip("more time");
    }
}

/// Ends a test of a feature that the portable build lacks. `docs/internals/build.md` lists these features.
#[track_caller]
pub fn needs_linux_build(feature: &str) {
    if platform::IS_PORTABLE {
        skip(&format!("the Linux build, for {feature}"));
    }
}

/// Ends a test that itself uses a part of Linux, on other systems.
#[track_caller]
pub fn needs_linux(part: &str) {
    if !cfg!(target_os = "linux") {
        skip(&format!("Linux, for {part}"));
    }
}

/// Ends the running test, because it needs something that is missing. Requires: this is the thread of the test.
#[track_caller]
pub fn skip(needed: &str) -> ! {
    leave_out(needed);
    resume_unwind(Box::new(Skipped))
}

/// Records that a part of the running test is left out. With `CI=true`, the test fails instead, except in a quick run.
#[track_caller]
pub fn leave_out(needed: &str) {
    assert!(is_quick() || std::env::var_os("CI").is_none_or(|value| value != "true"), "{needed} is missing");
    leave_out_anywhere(needed);
}

/// Like [`leave_out`], also with `CI=true`. For what cannot be installed.
pub fn leave_out_anywhere(needed: &str) {
    let line = format!("{}: needs {needed}\n", std::thread::current().name().unwrap_or("a test"));
    let written = match std::env::var_os("BALAS_LEFT_OUT") {
        Some(list) => {
            OpenOptions::new().append(true).open(list).and_then(|mut list| list.write_all(line.as_bytes()))
        }
        // The test runner would hide the output of `eprint!`.
        None => std::io::stderr().write_all(format!("left out: {line}").as_bytes()),
    };
    written.expect("the list of tests that are left out is writable");
}
