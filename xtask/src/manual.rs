//! Checks of the manual's structure. The nightly makes the book; these find most of its faults at once.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

const ROOT: &str = "..";

fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(ROOT).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the Markdown files in a folder and below it, as paths from the root.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(Path::new(ROOT).join(folder)).unwrap() {
        let entry = entry.unwrap();
        let path = folder.join(entry.file_name());
        if entry.path().is_dir() {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

/// Returns the anchors that GitHub makes of the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let prose = page.split("\n```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|char: char| !char.is_alphanumeric() && !"-_".contains(char), "")
    };
    headings.map(anchor).collect()
}

#[test]
fn each_page_is_in_a_folder_in_the_index_and_in_the_book() {
    let index = read("docs/README.md");
    let book = read("docs/book/zensical.toml");
    for page in pages(Path::new("docs")) {
        let name = page.strip_prefix("docs").unwrap().to_str().unwrap();
        if name == "README.md" {
            continue;
        }
        assert!(name.contains('/'), "{name} belongs into a folder of docs/");
        assert!(index.contains(&format!("]({name})")), "docs/README.md lacks {name}");
        assert!(book.contains(&format!("\"docs/{name}\"")), "zensical.toml lacks {name}");
    }
}

#[test]
fn links_lead_to_files_and_headings() {
    let links = Regex::new(r"\]\(([^()#:\s]*)(?:#([^()\s]+))?\)").unwrap();
    let others = [
        "README",
        "ARCHITECTURE",
        "CHANGELOG",
        "CONTRIBUTING",
        "SECURITY",
        "crates/README",
        "web/README",
    ];
    let others = others.map(|name| Path::new(name).with_extension("md"));
    let mut dead = Vec::new();
    for page in pages(Path::new("docs")).into_iter().chain(others) {
        for link in links.captures_iter(&read(&page)) {
            let file =
                if link[1].is_empty() { page.clone() } else { page.with_file_name(&link[1]) };
            let is_alive = Path::new(ROOT).join(&file).exists()
                && link.get(2).is_none_or(|anchor| anchors(&read(&file)).contains(anchor.as_str()));
            if !is_alive {
                dead.push(format!("{}: {}", page.display(), &link[0]));
            }
        }
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

#[test]
fn the_readme_is_short() {
    let words = read("README.md").split_whitespace().count();
    assert!(words < 900, "it has {words} words: move some into docs/");
}
