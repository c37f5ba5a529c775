//! The place of a backup, and the names of its files.
//!
//! `N.backup` holds entries. The empty file `N.end` says that the files up to N had the whole log at some
//! moment. Without it, nobody could notice that the last file is missing.

mod directory;
#[cfg(feature = "s3")]
mod s3;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::error::Error;

const S3: &str = "s3://";

/// Files that are made whole or not at all, and never changed.
pub(crate) trait Store: Debug + Send + Sync {
    /// Returns the name of a file for people, or that of the place if `name` is empty.
    fn path(&self, name: &str) -> String;
    /// Makes the place ready for new files.
    fn prepare(&self) -> Result<(), Error>;
    /// Calls `each` with the name of each file. A place that does not exist has none.
    fn list<'a>(
        &'a self,
        each: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), Error>>;
    /// Returns the bytes of a file, or `None` if it does not exist.
    fn get(&self, name: String) -> BoxFuture<'_, Result<Option<Bytes>, Error>>;
    /// Makes a file durably. Returns `false` if one with this name exists.
    fn create(&self, name: String, bytes: Bytes) -> BoxFuture<'_, Result<bool, Error>>;
    fn remove(&self, name: String) -> BoxFuture<'_, Result<(), Error>>;
}

/// Returns the store at a path, or at `s3://BUCKET/PREFIX`.
pub(crate) fn open(location: &Path) -> Result<Arc<dyn Store>, Error> {
    let text = location.to_string_lossy();
    if text.starts_with(S3) {
        #[cfg(feature = "s3")]
        return Ok(Arc::new(s3::Bucket::open(&text)?));
        #[cfg(not(feature = "s3"))]
        return Err(Error::Usage(format!(
            "{text}: this program was built without S3: use a packaged one, or build it with \
             `cargo build --release --features s3`"
        )));
    }
    if text.contains("://") || text.starts_with("s3:") {
        return Err(Error::Usage(format!("{text}: a backup is a directory, or {S3}BUCKET/PREFIX")));
    }
    Ok(Arc::new(directory::Directory(location.to_owned())))
}

/// Returns whether a location names a backup, and not the directory of a node.
pub fn is_backup(location: &Path) -> bool {
    let has_files = |dir: std::fs::ReadDir| {
        let mut listing = Listing::default();
        dir.flatten().any(|file| listing.add(&file.file_name().to_string_lossy()))
    };
    location.to_string_lossy().contains("://") || std::fs::read_dir(location).is_ok_and(has_files)
}

pub(crate) fn file_name(number: u64) -> String {
    format!("{number:010}.backup")
}

pub(crate) fn end_name(number: u64) -> String {
    format!("{number:010}.end")
}

/// The files of a backup, by their names.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: BTreeSet<u64>,
    /// The number of the highest mark of an end.
    pub(crate) end: Option<u64>,
}

impl Listing {
    pub(crate) async fn of(store: &dyn Store) -> Result<Self, Error> {
        let mut listing = Self::default();
        store.list(&mut |name| _ = listing.add(name)).await?;
        Ok(listing)
    }

    /// Returns whether the name is one of a backup.
    fn add(&mut self, name: &str) -> bool {
        let number = name.split('.').next().and_then(|number| number.parse().ok());
        match number.filter(|number| *number > 0) {
            Some(number) if name == file_name(number) => _ = self.files.insert(number),
            Some(number) if name == end_name(number) => self.end = self.end.max(Some(number)),
            _ => return false,
        }
        true
    }

    /// Returns the number of files that the backup must have.
    pub(crate) fn count(&self) -> u64 {
        self.files.last().copied().max(self.end).unwrap_or(0)
    }

    pub(crate) fn first_missing(&self) -> Option<u64> {
        (1..=self.count()).find(|number| !self.files.contains(number))
    }
}
