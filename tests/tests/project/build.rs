//! What keeps the build short. See `docs/internals/build.md`.

use super::workspace::{Package, packages, sources};
use std::collections::BTreeSet;
use std::process::Command;

/// The dependencies of hot crates that need no optimization.
#[rustfmt::skip]
const COLD: &[&str] = &[
    // These have only macros, constants, or generic and inline functions, which are compiled with their callers.
    "bitflags", "hdrhistogram", "libc", "lz4rip", "multiversion", "rpds", "scoped-tls-hkt", "serde", "strum", "thiserror",
    "tokio-rustls",
    // These wrap system calls, or code that is optimized.
    "flate2", "getrandom", "libmimalloc-sys", "memmap2", "nix", "signal-hook", "socket2", "tempfile",
    // These read configurations, keys and addresses, or a person's input.
    "aes", "base64ct", "cbc", "clap", "des", "glob", "humantime", "md-5", "percent-encoding", "pkcs8", "rustls-native-certs",
    "rustyline",
    // These write the log.
    "syslog-tracing", "time", "tracing", "tracing-subscriber",
];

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

/// `release` does not optimize a dependency unless it is listed, so a forgotten one would be slow without any sign.
#[test]
fn each_dependency_of_a_hot_crate_is_known_to_be_hot_or_cold() {
    let tree = tree(&["--prefix=depth", "--edges=normal,no-proc-macro", "--target=x86_64-unknown-linux-gnu"]);
    let (cold_crates, hot) = (at_level("release", 0), at_level("release", 3));
    let is_ours = |name: &str| name.starts_with("balas");
    let (mut path, mut unoptimized) = (Vec::<&str>::new(), BTreeSet::new());
    for line in tree.lines() {
        let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit()).expect("a name"));
        let name = rest.split(' ').next().expect("a name");
        path.truncate(depth.parse().expect("a depth"));
        let has_hot_user = path.last().is_some_and(|user| is_ours(user) && !cold_crates.contains(user));
        unoptimized.extend((has_hot_user && !is_ours(name) && !hot.contains(name)).then_some(name));
        path.push(name);
    }
    let cold = BTreeSet::from_iter(COLD.iter().copied());
    assert_eq!(&unoptimized - &cold, [].into(), "list these as hot in Cargo.toml, or as COLD");
    assert_eq!(&cold - &unoptimized, [].into(), "remove these from COLD");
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
    /// These provide C sources, and a library that is loaded at run time.
    const FOR_FILES: [&str; 2] = ["libmimalloc-sys", "balas-simulated-node"];
    assert!(uses("use a_b::c;", "a-b") && !uses("use std::time::Instant; runtime::new()", "time"));
    let mut unused = Vec::new();
    for Package { name, roots, mut dependencies } in packages() {
        // A package depends on itself to give its tests a feature.
        dependencies.retain(|dependency| *dependency != name && !FOR_FILES.contains(&dependency.as_str()));
        for file in roots.iter().flat_map(|root| sources(root)) {
            let code = std::fs::read_to_string(file).expect("text");
            dependencies.retain(|dependency| !uses(&code, dependency));
        }
        unused.extend(dependencies.iter().map(|dependency| format!("{name}: {dependency}")));
    }
    assert!(unused.is_empty(), "no code uses these dependencies: {unused:#?}");
}
