//! The order of the `mod` lines in a crate's root file shows its layers: a module uses only the modules above it.

use super::workspace::{packages, sources};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// In these crates, types refer to each other across modules: a user and its roles, for example.
const WITH_CIRCLES: &[&str] =
    &["balas-acl", "balas-command-table", "balas-config", "balas-scripting", "balas-tests"];

/// The modules that a file uses with a path that begins with `crate::`. Ignores comments and unit tests.
fn used_modules(text: &str) -> BTreeSet<String> {
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code: Vec<&str> = lines.filter_map(|line| line.split("//").next()).collect();
    let code = code.join("\n");
    let mut names = BTreeSet::new();
    for rest in code.split("crate::").skip(1) {
        let Some(group) = rest.strip_prefix('{') else {
            names.insert(first_name(rest));
            continue;
        };
        // In `crate::{a::{x, y}, b}`, these are the first names in the outermost braces.
        let mut depth = 0;
        let mut starts = true;
        for (at, byte) in group.bytes().enumerate() {
            match byte {
                b'{' => depth += 1,
                b'}' if depth == 0 => break,
                b'}' => depth -= 1,
                b',' if depth == 0 => starts = true,
                _ if starts && !byte.is_ascii_whitespace() => {
                    names.insert(first_name(&group[at..]));
                    starts = false;
                }
                _ => {}
            }
        }
    }
    names
}

/// The module from which a root file re-exports `name`.
fn exporter<'t>(root: &'t str, name: &str) -> Option<&'t str> {
    root.split("pub use ").skip(1).find_map(|rest| {
        let (module, names) = rest.split_once(';')?.0.split_once("::")?;
        names.split(['{', ',', ':']).any(|item| first_name(item.trim()) == name).then_some(module)
    })
}

fn first_name(path: &str) -> String {
    path.chars().take_while(|&c| c.is_ascii_alphanumeric() || c == '_').collect()
}

#[test]
fn a_module_uses_only_the_modules_above_it() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut wrong = BTreeSet::new();
    let layered = packages().into_iter().filter(|package| !WITH_CIRCLES.contains(&&*package.name));
    for root in layered.flat_map(|package| package.roots).filter(|root| root.ends_with("lib.rs")) {
        let files = sources(&root);
        // A root with one other file has no layers.
        if files.len() <= 2 {
            continue;
        }
        let text = fs::read_to_string(&root).expect("a root file");
        let lines = text.lines().map(|line| line.trim_start_matches("pub "));
        let order: Vec<&str> =
            lines.filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).collect();
        assert!(order.len() > 1, "{}: only {} modules were found", root.display(), order.len());
        let place = |name: &str| {
            let name = if order.contains(&name) { name } else { exporter(&text, name)? };
            order.iter().position(|module| *module == name)
        };
        let dir = root.parent().expect("a folder");
        for path in &files {
            let inside = path.strip_prefix(dir).expect("it was found there").with_extension("");
            let Some(own) = inside.iter().next().and_then(|first| place(first.to_str()?)) else { continue };
            let file = path.strip_prefix(top).expect("it was found there").display().to_string();
            let used = used_modules(&fs::read_to_string(path).expect("text")).into_iter();
            wrong.extend(used.filter(|name| place(name) > Some(own)).map(|name| (file.clone(), name)));
        }
    }
    assert!(wrong.is_empty(), "these files use a module below their own: {wrong:#?}");
}

#[test]
fn modules_are_found_in_paths_and_groups() {
    let text = "use crate::a::{X, Y};\nuse crate::{b::{self, Z}, c};\n// crate::d\nfn f() { crate::e::g() }";
    let expected: BTreeSet<String> = ["a", "b", "c", "e"].map(str::to_owned).into();
    assert_eq!(used_modules(text), expected);
}

#[test]
fn a_re_export_counts_for_its_module() {
    let root = "pub use a::X;\npub use b::{\n    XY, Z,\n};\npub struct Own;";
    assert_eq!(
        ["X", "XY", "Z", "Own"].map(|name| exporter(root, name)),
        [Some("a"), Some("b"), Some("b"), None]
    );
}
