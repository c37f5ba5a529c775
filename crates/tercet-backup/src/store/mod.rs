//! The place of a backup, and the names of its files.
//!
//! `N.backup` holds entries. The empty file `N.end` says that the files up to N had the whole log at some
//! moment. Without it, nobody could notice that the last file is missing.

mod directory;
mod listing;
#[cfg(feature = "s3")]
pub(crate) mod s3;

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;

pub(crate) use self::listing::Listing;
use crate::error::Error;

const S3: &str = "s3://";
/// The first and the longest pause between two attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));

/// The answer to a request for a file.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Fetched {
    Missing,
    /// It exceeds the limit, and was not read.
    TooLong,
    Whole(Bytes),
}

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
    /// Returns how many files are worth fetching at once. With two, one is read while one is verified.
    fn concurrency(&self) -> usize {
        2
    }
    /// Returns for how long a request is repeated after its first [`Error::Unavailable`].
    fn retry_timeout(&self) -> Duration {
        Duration::ZERO
    }
    /// Reads a file into a buffer of its own size.
    fn get(&self, name: String, bytes_max: u64) -> BoxFuture<'_, Result<Fetched, Error>>;
    /// Makes a file durably. Returns `false` if one with this name exists, or is being made.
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
            "{text}: this program was built without S3: use a package for Linux, or build it with \
             `cargo build --release --features s3`"
        )));
    }
    if text.contains("://") || text.starts_with("s3:") {
        return Err(Error::Usage(format!("{text}: a backup is a directory, or {S3}BUCKET/PREFIX")));
    }
    Ok(Arc::new(directory::Directory(location.to_owned())))
}

/// Repeats an idempotent request while the store is unavailable.
pub(crate) async fn retry<T, F>(store: &dyn Store, request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let (mut pause, mut failing_since) = (BACKOFF.0, None);
    loop {
        let result = request().await;
        let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
        if !matches!(result, Err(Error::Unavailable(_))) || failing >= store.retry_timeout() {
            return result;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(BACKOFF.1);
    }
}

/// Makes a file. It is no error if an attempt whose answer was lost has made it.
pub(crate) async fn write(store: Arc<dyn Store>, name: String, bytes: Bytes) -> Result<(), Error> {
    let path = store.path(&name);
    let attempt = || async {
        if store.create(name.clone(), bytes.clone()).await? {
            return Ok(());
        }
        match store.get(name.clone(), bytes.len() as u64).await? {
            Fetched::Whole(found) if found == bytes => Ok(()),
            // S3 answers 409 while an earlier attempt is in progress.
            Fetched::Missing => Err(Error::Unavailable(format!(
                "{path}: the name is taken, but there is no such file: try again"
            ))),
            Fetched::Whole(_) | Fetched::TooLong => Err(Error::Storage(format!(
                "{path}: another `tercet backup` has just written this file: run only one"
            ))),
        }
    };
    retry(&*store, attempt).await
}

/// Returns the usual pause between two copies. Each makes a file, which costs a bucket a request whenever
/// the backup is read.
pub fn default_interval(location: &Path) -> Duration {
    Duration::from_secs(if location.to_string_lossy().starts_with(S3) { 10 } else { 1 })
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
