//! The submissions of a class: where they are, and what runs each.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use tercet_class::skeleton::{SKELETONS, Skeleton};

use crate::commands::lab::usage;

/// How many directories around a submission's files are entered, as an archive may have them.
const WRAPPERS_MAX: usize = 5;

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
        let mut dir = self.path.clone();
        for _ in 0..=WRAPPERS_MAX {
            let found: Vec<_> =
                SKELETONS.iter().filter(|it| dir.join(main_file(it)).is_file()).collect();
            match found[..] {
                [skeleton] => return Ok((skeleton, dir)),
                [one, other, ..] => {
                    return Err(format!(
                        "it has both {} and {}: remove one",
                        main_file(one),
                        main_file(other)
                    ));
                }
                [] => {}
            }
            let mut inner = entries(&dir).map_err(|error| format!("it cannot be read: {error}"))?;
            inner.retain(|path| path.is_dir());
            match &inner[..] {
                [only] => dir.clone_from(only),
                _ => break,
            }
        }
        let names: Vec<_> = SKELETONS.iter().map(main_file).collect();
        Err(format!(
            "it has none of {}: rename its file, or name the command after `--`",
            names.join(", ")
        ))
    }
}

const fn main_file(skeleton: &Skeleton) -> &'static str {
    skeleton.files[0].0
}
