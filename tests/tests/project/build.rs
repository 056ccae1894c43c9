//! What keeps the build short. See `docs/internals/build.md`.

use super::workspace::{Package, packages, sources};
use std::collections::BTreeSet;
use std::process::Command;

/// Returns the output of `cargo tree` for the package `balas`.
fn tree(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package=balas", "--color=never"])
        .args(args)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the crates that the package `balas` needs through these kinds of dependencies, each with its features.
fn crates(edges: &str) -> BTreeSet<String> {
    let tree = tree(&["--prefix=none", "--format={p} {f}", "--edges", edges]);
    tree.lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn the_tests_add_no_feature_to_a_crate_of_the_program() {
    let changed = &crates("normal,build") - &crates("normal,build,dev");
    assert!(changed.is_empty(), "tests/run would build these again, and all that use them: {changed:#?}");
}

/// Whether a path in `code` begins with the crate of a dependency. `a-b` is the crate `a_b`, but `md-5` is `md5`.
fn uses(code: &str, dependency: &str) -> bool {
    let is_start = |(at, _): (usize, &str)| {
        !code[..at].trim_end_matches(':').ends_with(|c: char| c.is_alphanumeric() || c == '_')
    };
    ["_", ""].iter().any(|dash| code.match_indices(&(dependency.replace('-', dash) + "::")).any(is_start))
}

#[test]
fn each_dependency_is_used() {
    /// These provide C sources, a library that is loaded at run time, and a feature.
    const INDIRECT: [&str; 3] = ["libmimalloc-sys", "balas-simulated-node", "rand"];
    assert!(uses("use a_b::c;", "a-b") && !uses("use std::time::Instant; runtime::new()", "time"));
    let mut unused = Vec::new();
    for Package { name, roots, mut dependencies } in packages() {
        // A package depends on itself to give its tests a feature.
        dependencies.retain(|dependency| *dependency != name && !INDIRECT.contains(&dependency.as_str()));
        for file in roots.iter().flat_map(|root| sources(root)) {
            let code = std::fs::read_to_string(file).expect("text");
            dependencies.retain(|dependency| !uses(&code, dependency));
        }
        unused.extend(dependencies.iter().map(|dependency| format!("{name}: {dependency}")));
    }
    assert!(unused.is_empty(), "no code uses these dependencies: {unused:#?}");
}
