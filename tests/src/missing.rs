//! Skipping tests that need a missing tool or feature.
//!
//! The [runner](crate::runner) reports a test as ignored if any part of it was skipped. The parts that do run can still
//! fail it.

use std::fs::File;
use std::io::Write;
use std::panic::{UnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable that names the file in which a test lists what it is missing.
pub(crate) const LIST_VARIABLE: &str = "BALAS_TEST_MISSING";

/// The panic payload that ends a skipped test.
struct Skipped;

/// Runs a test, or one of its threads, that may call [`skip`].
pub fn run(test: impl FnOnce() + UnwindSafe) {
    if let Err(payload) = catch_unwind(test)
        && !payload.is::<Skipped>()
    {
        resume_unwind(payload);
    }
}

/// Whether only the tests in `tests/quick.txt` are running.
pub(crate) fn is_quick() -> bool {
    std::env::var_os("BALAS_QUICK").is_some()
}

/// Returns the path of an optional program, which can be a name in `PATH`.
pub fn find(program: &Path) -> Option<PathBuf> {
    assert!(!is_quick(), "a test in tests/quick.txt must not need {}", program.display());
    let dirs = std::env::var_os("PATH")?;
    std::env::split_paths(&dirs).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Returns a command for a program that the build does not need. Ends the test if it is missing.
#[track_caller]
pub fn tool(name: &str) -> Command {
    if find(Path::new(name)).is_none() {
        skip(name);
    }
    Command::new(name)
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

/// Ends the running test, because it needs something that is missing. Requires: the caller is inside [`run`].
#[track_caller]
pub fn skip(needed: &str) -> ! {
    leave_out(needed);
    resume_unwind(Box::new(Skipped))
}

/// Like [`skip`], for something that cannot be installed and is therefore never required.
#[track_caller]
pub fn skip_anywhere(needed: &str) -> ! {
    leave_out_anywhere(needed);
    resume_unwind(Box::new(Skipped))
}

/// Records that a part of the running test is skipped. Fails the test instead if `tests/all` requires all tools.
#[track_caller]
pub fn leave_out(needed: &str) {
    assert!(std::env::var_os("BALAS_REQUIRE_TOOLS").is_none(), "{needed} is missing");
    leave_out_anywhere(needed);
}

/// Like [`leave_out`], for something that cannot be installed and is therefore never required.
#[track_caller]
pub fn leave_out_anywhere(needed: &str) {
    // Any other runner would report the test as passed.
    let list = std::env::var_os(LIST_VARIABLE).unwrap_or_else(|| panic!("{needed} is missing"));
    let mut list = File::options().create(true).append(true).open(list).expect("the runner's list");
    list.write_all(format!("{needed}\n").as_bytes()).expect("the runner's list is writable");
}
