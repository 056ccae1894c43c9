//! The pages in `docs/`, README.md and SECURITY.md must name only files and headings that exist. `tests/recipes` runs
//! their commands.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages in a folder and its subfolders.
fn pages_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut pages = Vec::new();
    for path in entries.map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            pages.extend(pages_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    pages
}

fn pages() -> Vec<PathBuf> {
    let mut pages = pages_in(&root().join("docs"));
    pages.extend(["README.md", "SECURITY.md", "configs/README.md"].map(|page| root().join(page)));
    pages
}

/// The lines of a page that are not in code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_block = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        !in_block && !is_fence && !line.starts_with("    ")
    })
}

/// The texts between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    prose(text).flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Whether a text is a path in this repository, and not one in the data folder of a server.
fn is_path(word: &str) -> bool {
    const FOLDERS: &[&str] = &[
        "src",
        "protocol",
        "json",
        "keyspace",
        "persistence",
        "cluster-bus",
        "server",
        "tools",
        "bench",
        "search",
        "tests",
        "configs",
        "deploy",
        "docs",
    ];
    let named_here = word.split_once('/').is_some_and(|(folder, _)| FOLDERS.contains(&folder));
    !word.contains([' ', '*']) && (named_here || word.contains('/') && word.ends_with(".rs"))
}

/// Whether a path exists. Pages about a crate may leave out its folder.
fn exists(word: &str) -> bool {
    ["", "keyspace", "keyspace/src", "persistence", "persistence/src", "cluster-bus"]
        .iter()
        .any(|base| root().join(base).join(word).exists())
}

#[test]
fn the_pages_name_only_paths_that_exist() {
    let mut checked = 0;
    for page in pages() {
        let text = read(&page);
        for word in quoted(&text).filter(|word| is_path(word)) {
            assert!(exists(word), "{} names {word}", page.display());
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} paths were found");
}

/// The anchor of a heading in links.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

#[test]
fn the_links_in_the_pages_have_a_target() {
    for page in pages() {
        let text = read(&page);
        let ends = prose(&text).flat_map(|line| line.split("](").skip(1));
        let links = ends.filter_map(|rest| rest.split_once(')')).map(|(link, _)| link);
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            assert!(target.exists(), "{} links to {link}", page.display());
            if !heading.is_empty() {
                let target = read(&target);
                let mut headings = prose(&target).filter(|line| line.starts_with('#'));
                let found = headings.any(|line| anchor(line.trim_start_matches('#')) == heading);
                assert!(found, "{} links to {link}, which has no such heading", page.display());
            }
        }
    }
}

#[test]
fn the_index_links_to_every_page_for_users() {
    let docs = root().join("docs");
    let index = read(&docs.join("README.md"));
    let is_for_users = |page: &PathBuf| page.parent() == Some(&docs) && !page.ends_with("README.md");
    for page in pages_in(&docs).into_iter().filter(is_for_users) {
        let name = page.file_name().expect("a file").to_string_lossy();
        assert!(index.contains(&format!("]({name})")), "docs/README.md does not link to {name}");
    }
}
