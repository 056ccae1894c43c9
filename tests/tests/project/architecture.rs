//! The architecture page must show the tree as it is.

use super::docs::{DIRS, read, root};
use super::workspace::packages;
use std::collections::BTreeSet;

/// Returns the path of each crate in the diagram, such as `server/store` or `protocol`.
fn crates_in(diagram: &str) -> BTreeSet<String> {
    let mut crates = BTreeSet::new();
    // The open boxes, with their first and last column.
    let mut boxes: Vec<(usize, usize, String)> = Vec::new();
    for line in diagram.lines() {
        let line = Vec::from_iter(line.chars());
        for (column, &first) in line.iter().enumerate() {
            let is_word = |c: &char| c.is_ascii_graphic();
            if first == '┌' {
                let width = line[column..].iter().position(|&c| c == '┐').expect("a corner");
                let name = line[column..].iter().filter(|c| is_word(c)).take_while(|&&c| c != '/');
                boxes.push((column, column + width, name.chain(&['/']).collect()));
            } else if first == '└' {
                boxes.retain(|(start, ..)| *start != column);
            } else if is_word(&first) && line[column - 1] == ' ' {
                let word = String::from_iter(line[column..].iter().take_while(|c| is_word(c)));
                let dir = boxes.iter().find(|(start, end, _)| (*start..*end).contains(&column));
                let dir = dir.map_or("", |(.., dir)| dir);
                crates.extend((word != dir).then(|| format!("{dir}{word}")));
            }
        }
    }
    crates
}

#[test]
fn the_diagram_shows_each_crate_in_its_folder() {
    let page = read(&root().join("docs/internals/architecture.md"));
    let roots = packages().into_iter().flat_map(|package| package.roots);
    let paths = roots.map(|file| file.strip_prefix(root()).expect("inside").display().to_string());
    let mut crates: BTreeSet<String> =
        paths.filter_map(|path| Some(path.strip_suffix("/src/lib.rs")?.to_owned())).collect();
    crates.retain(|path| !path.starts_with("tests") && path != "bench");
    crates.insert("main.rs".to_owned());
    assert_eq!(crates_in(page.split("```").nth(1).expect("a diagram")), crates);
    for dir in DIRS {
        let is_shown = crates.iter().any(|path| path.starts_with(dir)) || page.contains(&format!("`{dir}/`"));
        assert!(root().join(dir).is_dir() && is_shown, "{dir}");
    }
}
