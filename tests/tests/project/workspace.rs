//! The packages of the workspace, as Cargo sees them.

use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) struct Package {
    pub name: String,
    /// The root file of each target.
    pub roots: Vec<PathBuf>,
    /// The keys in its tables of dependencies.
    pub dependencies: Vec<String>,
}

pub(super) fn packages() -> Vec<Package> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--frozen", "--no-deps", "--format-version=1"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    each(&metadata["packages"], |package| Package {
        name: text(&package["name"]),
        roots: each(&package["targets"], |target| text(&target["src_path"]).into()),
        dependencies: each(&package["dependencies"], |used| {
            text(&used[if used["rename"].is_null() { "name" } else { "rename" }])
        }),
    })
}

fn each<T>(list: &Value, read: impl Fn(&Value) -> T) -> Vec<T> {
    list.as_array().expect("a list").iter().map(read).collect()
}

/// Returns the Rust files beside and below the root file of a target. A file beside Cargo.toml stands alone.
pub(super) fn sources(root: &Path) -> Vec<PathBuf> {
    let stands_alone = root.with_file_name("Cargo.toml").exists();
    if stands_alone { vec![root.to_owned()] } else { below(root.parent().expect("a folder")) }
}

fn below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a folder").map(|entry| entry.expect("an entry").path());
    let files = entries.flat_map(|path| if path.is_dir() { below(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|end| end == "rs")).collect()
}
