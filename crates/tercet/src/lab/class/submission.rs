//! The submissions of a class: where they are, and what runs each.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use tercet_class::skeleton::{SKELETONS, Skeleton};

use crate::lab::usage;

/// How many directories around a submission's files are entered, as an archive may have them.
const WRAPPERS_MAX: usize = 5;
/// The directories of installed libraries, many of which have a `node.py` or `node.js`.
const LIBRARIES: [&str; 2] = ["node_modules", "site-packages"];

/// An entry of the class's folder.
pub(super) struct Submission {
    pub(super) name: OsString,
    pub(super) path: PathBuf,
}

/// Returns the entries of a folder in the order of their names, except these outputs.
pub(super) fn submissions(folder: &Path, outputs: &[&Path]) -> anyhow::Result<Vec<Submission>> {
    let shown = folder.display();
    let mut paths = entries(folder).map_err(|error| {
        usage(format!("{shown} cannot be read: {error}; name the folder of the submissions"))
    })?;
    let outputs: Vec<_> = outputs.iter().filter_map(|path| path.canonicalize().ok()).collect();
    paths.retain(|path| !path.canonicalize().is_ok_and(|path| outputs.contains(&path)));
    if !paths.iter().any(|path| path.is_dir()) {
        return Err(usage(format!(
            "{shown} has no directories: give each submission one, such as {}",
            folder.join("ada/node.py").display()
        )));
    }
    let submission = |path: PathBuf| Some(Submission { name: path.file_name()?.to_owned(), path });
    Ok(paths.into_iter().filter_map(submission).collect())
}

/// Returns the entries of a directory, without those that tools and archives add.
fn entries(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if !name.as_encoded_bytes().starts_with(b".") && name != "__MACOSX" {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

impl Submission {
    /// Returns the name as text. Bytes that are not UTF-8 are escaped, so that names stay distinct.
    pub(super) fn label(&self) -> String {
        let chunks = self.name.as_encoded_bytes().utf8_chunks();
        chunks.map(|it| it.valid().to_owned() + &it.invalid().escape_ascii().to_string()).collect()
    }

    /// Returns the skeleton whose main file the submission has, with the directory of that file.
    pub(super) fn skeleton(&self) -> Result<(&'static Skeleton, PathBuf), String> {
        let mut found = Vec::new();
        find_programs(&self.path, WRAPPERS_MAX, &mut found)?;
        let shown = |(skeleton, dir): &(&Skeleton, PathBuf)| {
            dir.strip_prefix(&self.path)
                .unwrap_or(dir)
                .join(main_file(skeleton))
                .display()
                .to_string()
        };
        match &found[..] {
            [only] => Ok(only.clone()),
            [one, other, ..] => {
                Err(format!("it has both {} and {}: remove one", shown(one), shown(other)))
            }
            [] => Err(format!(
                "it has none of {}, down to {WRAPPERS_MAX} directories deep: rename or move its file, or \
                 name the command after `--`",
                Vec::from_iter(SKELETONS.iter().map(main_file)).join(", ")
            )),
        }
    }
}

/// Collects the main files in a directory, or else those up to `depth` levels below it.
fn find_programs(
    dir: &Path,
    depth: usize,
    found: &mut Vec<(&'static Skeleton, PathBuf)>,
) -> Result<(), String> {
    let before = found.len();
    let here = SKELETONS.iter().filter(|it| dir.join(main_file(it)).is_file());
    found.extend(here.map(|skeleton| (skeleton, dir.to_owned())));
    if found.len() > before || depth == 0 {
        return Ok(());
    }
    let mut inner =
        entries(dir).map_err(|error| format!("{} cannot be read: {error}", dir.display()))?;
    inner.retain(|path| path.is_dir() && !LIBRARIES.iter().any(|name| path.ends_with(name)));
    if inner.len() > 1 {
        // Links could show a file twice, or multiply the search.
        inner.retain(|path| !path.is_symlink());
    }
    inner.iter().try_for_each(|dir| find_programs(dir, depth - 1, found))
}

const fn main_file(skeleton: &Skeleton) -> &'static str {
    skeleton.files[0].0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_program_is_found_among_other_directories() {
        for (files, expected) in [
            (["lab/node.py", "report/a.pdf"], Ok("lab")),
            (["a/src/node.py", "a/venv/Lib/site-packages/node.py"], Ok("a/src")),
            (["src/node.js", "node_modules/debug/node.js"], Ok("src")),
            (["lab/node.py", "lab/old/node.py"], Ok("lab")),
            (["lab/src/node.py", "old/node.py"], Err("both lab/src/node.py and old/node.py")),
            (["node.py", "node.js"], Err("both node.py and node.js")),
            (["lab/raft.py", "report/a.pdf"], Err("none of node.py")),
        ] {
            let root = tempfile::tempdir().unwrap();
            for path in files.map(|file| root.path().join(file)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "").unwrap();
            }
            std::os::unix::fs::symlink(".", root.path().join("loop")).unwrap();
            let submission = Submission { name: "ada".into(), path: root.path().to_owned() };
            match (submission.skeleton().map(|(_, dir)| dir), expected) {
                (Ok(dir), Ok(expected)) => assert_eq!(dir, root.path().join(expected)),
                (Err(why), Err(expected)) => assert!(why.contains(expected), "{why}"),
                (found, _) => panic!("{files:?}: {found:?}"),
            }
        }
    }
}
