//! What keeps the build short. See `docs/internals/build.md`.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns the crates that the package `balas` needs through these kinds of dependencies, each with its features.
fn crates(edges: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package=balas", "--color=never", "--prefix=none", "--format={p} {f}"])
        .args(["--edges", edges])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn the_tests_add_no_feature_to_a_crate_of_the_program() {
    let changed = &crates("normal,build") - &crates("normal,build,dev");
    assert!(changed.is_empty(), "tests/run would build these again, and all that use them: {changed:#?}");
}

/// Returns the crates to which a profile gives this level of optimisation.
fn at_level(profile: &str, level: u8) -> BTreeSet<&'static str> {
    let (heading, end) = (format!("[profile.{profile}.package]"), format!(".opt-level = {level}"));
    let lines = include_str!("../../../Cargo.toml").lines().skip_while(|line| *line != heading).skip(1);
    lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.strip_suffix(&end)).collect()
}

#[test]
fn dist_optimises_all_that_release_does_not() {
    let cold = at_level("release", 0);
    assert!(cold.contains("balas-admin"), "{cold:?}");
    assert_eq!(cold, at_level("dist", 3));
}
