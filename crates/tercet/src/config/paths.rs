//! The one rule for paths in the configuration, and the exception that keeps a node on its log.

use std::path::{Path, PathBuf, absolute};

/// Returns the place that a path means. `~` is the user's home. A relative path begins at the directory
/// of the configuration `file` in which it stands; without one, at the working directory.
pub(super) fn resolve(path: &Path, file: Option<&Path>) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => file.and_then(Path::parent).unwrap_or(Path::new("")).join(path),
    }
}

/// Returns the data directory for a path that a user has given, and perhaps a warning.
///
/// 0.1.1 took every path as it was written, from the working directory. If that place holds a log, the
/// node must go on with it: an empty directory would give the same numbers again.
///
/// # Errors
/// Returns a sentence if the path cannot be meant as it is written.
pub(super) fn data_dir(
    path: &Path,
    file: Option<&Path>,
) -> Result<(PathBuf, Option<String>), String> {
    if path.as_os_str().is_empty() {
        return Err("the path of the data is empty: name a directory, or leave it out".to_owned());
    }
    let whole = |path: &Path| absolute(path).unwrap_or_else(|_| path.to_owned());
    let (meant, written) = (whole(&resolve(path, file)), whole(path));
    if ["identity", "wal"].iter().any(|name| written.join(name).exists()) {
        if written.canonicalize().ok() == meant.canonicalize().ok() {
            return Ok((meant, None));
        }
        let warning = format!(
            "the data stays in {0}, because that holds a log. From another working directory, \"{1}\" \
             means {2}: give the path as \"{0}\"",
            written.display(),
            path.display(),
            meant.display()
        );
        return Ok((written, Some(warning)));
    }
    let text = path.to_string_lossy();
    let is_unexpanded = text.starts_with('$')
        || (text.starts_with('~') && (!path.starts_with("~") || std::env::home_dir().is_none()));
    if is_unexpanded || text.contains(char::is_control) {
        return Err(format!(
            "the path {text:?} has a variable, a home that is not known, or a control character: \
             write it in full"
        ));
    }
    Ok((meant, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_begins_at_its_file_or_at_home() {
        let of = |path: &str| data_dir(Path::new(path), Some(Path::new("/etc/log/demo.toml")));
        assert_eq!(of("store"), Ok(("/etc/log/store".into(), None)));
        assert_eq!(of("/srv/store"), Ok(("/srv/store".into(), None)));
        assert_eq!(of("~/store"), Ok((std::env::home_dir().unwrap().join("store"), None)));
        for unclear in ["", "~somebody/store", "$HOME/store", "store\r"] {
            assert!(of(unclear).is_err(), "{unclear}");
        }
        let of_flag = std::env::current_dir().unwrap().join("store");
        assert_eq!(data_dir(Path::new("store"), None), Ok((of_flag, None)));
    }
}
