//! The pages in `docs/` and in the top directory must name only files and headings that exist. `tests/recipes` runs
//! their commands.

use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages in a directory and its subfolders.
pub(super) fn pages_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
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
    let others = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "configs/README.md"];
    pages.extend(others.map(|page| root().join(page)));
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

/// The directories in the root of the repository.
#[rustfmt::skip]
pub(super) const DIRS: [&str; 14] = [
    "bench", "cluster-bus", "configs", "data", "deploy", "docs", "failover", "packages", "persistence", "protocol",
    "server", "support", "tests", "tools",
];

/// Whether a text is a path in this repository, and not one in the data directory of a server.
fn is_path(word: &str) -> bool {
    let named_here = word.split_once('/').is_some_and(|(dir, _)| DIRS.contains(&dir));
    !word.contains([' ', '*']) && (named_here || word.contains('/') && word.ends_with(".rs"))
}

/// Whether a path exists. Pages about a crate may leave out its directory.
fn exists(word: &str) -> bool {
    ["", "data/keyspace", "data/keyspace/src", "persistence", "persistence/src", "cluster-bus"]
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
pub(super) fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

fn has_heading(page: &Path, wanted: &str) -> bool {
    prose(&read(page)).any(|line| line.starts_with('#') && anchor(line.trim_start_matches('#')) == wanted)
}

/// The targets of the links that stay in the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let ends = prose(text).flat_map(|line| line.split("](").skip(1));
    ends.filter_map(|rest| rest.split_once(')')).map(|(link, _)| link).filter(|link| !link.contains("://"))
}

#[test]
fn the_links_in_the_pages_have_a_target() {
    let mut broken = Vec::new();
    for page in pages() {
        for link in links(&read(&page)) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            // The site cannot show a directory.
            let works = target.is_file() && (heading.is_empty() || has_heading(&target, heading));
            if !works {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links have no target: {broken:#?}");
}

/// The site has only the pages of SUMMARY.md. Its front page is `docs/README.md`, not the top-level README.
#[test]
fn the_summary_lists_every_page() {
    let summary = root().join("docs/SUMMARY.md");
    let resolve =
        |path: &Path| path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let listed: Vec<_> = links(&read(&summary)).map(|link| resolve(&summary.with_file_name(link))).collect();
    let mut missing = pages();
    let unlisted = [summary, root().join("README.md")];
    missing.retain(|page| !unlisted.contains(page) && !listed.contains(&resolve(page)));
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:#?}");
}
