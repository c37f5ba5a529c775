//! The lab's secret. Everyone who knows it can cut nodes off and delete their logs.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use tercet_lab::backend::{Done, WorldError};

/// Returns the secret in `TERCET_LAB_TOKEN`, or else the user's own one. That one is created at its
/// first use, and is the same for all nodes and shells that the user starts on this machine.
///
/// # Errors
/// The file with the user's own secret cannot be read or created.
pub fn lab_token() -> Done<String> {
    if let Some(token) = tercet_text::variable("TERCET_LAB_TOKEN").map_err(WorldError)? {
        return Ok(token);
    }
    let state = std::env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let state = state.ok_or_else(|| {
        WorldError(
            "the lab's secret has no place, as HOME is not set: set TERCET_LAB_TOKEN".to_owned(),
        )
    })?;
    let path = state.join("tercet/lab-token");
    kept_at(&path).map_err(|error| {
        let path = path.display();
        WorldError(format!(
            "{path}: the lab's secret cannot be kept: {error}. Set TERCET_LAB_TOKEN"
        ))
    })
}

/// Returns the secret in a file, and creates the file if it does not exist.
fn kept_at(path: &Path) -> io::Result<String> {
    let dir = path.parent().unwrap_or(path);
    if !path.exists() {
        fs::create_dir_all(dir)?;
        let mut secret = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut secret)?;
        // Only the owner can read the file, and it appears with its whole content.
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        writeln!(file, "{:032x}", u128::from_ne_bytes(secret))?;
        // If another process created the file meanwhile, its secret counts.
        if let Err(failed) = file.persist_noclobber(path)
            && failed.error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(failed.error);
        }
    }
    Ok(tercet_text::read_file(path, 4096).map_err(io::Error::other)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn all_who_ask_know_the_same_secret() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tercet/lab-token");
        let secrets: Vec<String> = std::thread::scope(|scope| {
            let asking: Vec<_> = (0..8).map(|_| scope.spawn(|| kept_at(&path).unwrap())).collect();
            asking.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert!(secrets[0].len() == 32 && secrets.iter().all(|secret| *secret == secrets[0]));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path().join("tercet")).unwrap().count(), 1);
        let other = dir.path().join("other/lab-token");
        assert_ne!(kept_at(&other).unwrap(), secrets[0]);
    }
}
