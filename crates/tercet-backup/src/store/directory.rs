//! A backup in a directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{Fetched, Store};
use crate::error::{Error, at};

/// The beginning of the name of a file that is being written.
const PARTIAL: &str = ".tercet-partial-";

#[derive(Debug)]
pub(super) struct Directory(pub(super) PathBuf);

impl Directory {
    /// Works on a file in a thread that may wait for the disk.
    fn with<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Error>> {
        let (path, shown) = (self.0.join(name), self.path(name));
        Box::pin(async move {
            let done = tokio::task::spawn_blocking(move || work(&path)).await;
            done.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(at(shown))
        })
    }

    fn names(&self, each: &mut dyn FnMut(&str)) -> io::Result<()> {
        match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            files => files?
                .try_for_each(|file| file.map(|file| each(&file.file_name().to_string_lossy()))),
        }
    }
}

/// Drops a file from the page cache, where it would only push out the log of a node.
fn forget(file: &File, content: &[u8]) {
    tercet_wal::DiskFile::forget_cache(file, 0..content.len() as u64);
}

impl Store for Directory {
    fn path(&self, name: &str) -> String {
        if name.is_empty() { self.0.clone() } else { self.0.join(name) }.display().to_string()
    }

    fn prepare(&self) -> Result<(), Error> {
        if self.0.join("wal").exists() {
            let path = self.path("");
            return Err(Error::Usage(format!(
                "{path} is the directory of a node: name the one into which the backup goes"
            )));
        }
        if self.0.exists() && !self.0.is_dir() {
            return Err(Error::Usage(format!(
                "{} is a file, and a backup is a directory",
                self.path("")
            )));
        }
        let prepare = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            // A parent that this user cannot read was set up by another one, long enough ago.
            if let Ok(parent) = File::open(self.0.join("..")) {
                parent.sync_all()?;
            }
            self.names(&mut |name| {
                if name.starts_with(PARTIAL) {
                    // Such a file only takes space.
                    let _ = fs::remove_file(self.0.join(name));
                }
            })
        };
        prepare().map_err(at(self.path("")))
    }

    fn list<'a>(
        &'a self,
        each: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.names(each).map_err(at(self.path(""))) })
    }

    fn get(&self, name: String, bytes_max: u64) -> BoxFuture<'_, Result<Fetched, Error>> {
        let read = move |path: &Path| {
            let found = fs::metadata(path)?;
            if !found.is_file() {
                return Err(io::Error::other("this is no file of a backup"));
            }
            let Some(length) =
                usize::try_from(found.len()).ok().filter(|_| found.len() <= bytes_max)
            else {
                return Ok(Fetched::TooLong);
            };
            let (file, mut bytes) = (File::open(path)?, Vec::with_capacity(length));
            (&file).take(found.len()).read_to_end(&mut bytes)?;
            forget(&file, &bytes);
            Ok(Fetched::Whole(bytes.into()))
        };
        self.with(&name, move |path| match read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Fetched::Missing),
            result => result,
        })
    }

    fn create(&self, name: String, bytes: Bytes) -> BoxFuture<'_, Result<bool, Error>> {
        self.with(&name, move |path| {
            let dir = path.parent().expect("a file is in the directory");
            let mut file = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(dir)?;
            file.as_file_mut().write_all(&bytes)?;
            file.as_file().sync_all()?;
            forget(file.as_file(), &bytes);
            match file.persist_noclobber(path) {
                Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => Ok(false),
                persisted => persisted
                    .map_err(|refused| refused.error)
                    .and_then(|_| File::open(dir)?.sync_all().map(|()| true)),
            }
        })
    }

    fn remove(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        self.with(&name, |path| fs::remove_file(path))
    }
}
