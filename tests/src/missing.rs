//! Tests that cannot run because a tool is missing.

use std::fs::OpenOptions;
use std::io::Write;

/// Records that the running test, or a part of it, is left out because `tool` is missing. `tests/run` lists these tests.
///
/// With `CI=true`, the test fails instead.
#[track_caller]
pub fn leave_out(tool: &str) {
    assert!(std::env::var_os("CI").is_none_or(|value| value != "true"), "{tool} is missing");
    leave_out_anywhere(tool);
}

/// Like [`leave_out`], also with `CI=true`. For what cannot be installed.
pub fn leave_out_anywhere(tool: &str) {
    let line = format!("{}: {tool} is missing\n", std::thread::current().name().unwrap_or("a test"));
    eprint!("left out: {line}");
    if let Some(list) = std::env::var_os("BALAS_LEFT_OUT") {
        let mut list =
            OpenOptions::new().append(true).create(true).open(list).expect("BALAS_LEFT_OUT is a file");
        list.write_all(line.as_bytes()).expect("BALAS_LEFT_OUT is writable");
    }
}
