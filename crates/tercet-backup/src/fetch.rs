//! Fetches files ahead of their reader, within a budget of bytes.
//!
//! The length of a file is not known before its request. So each request reserves a little more than the
//! last file had, and reads nothing if its file is longer. Such a file is fetched when its turn comes.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::error::{Error, at};
use crate::file::{BackupFile, FILE_BYTES_MAX, FileError};
use crate::store::{Fetched, Store, file_name, retry};

/// The most bytes that are reserved for files which the reader has not asked for yet.
pub(crate) const BUDGET: u64 = 32 << 20;
/// The smallest reservation for a file.
const RESERVATION_MIN: u64 = 1 << 20;

/// A verified file.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) file: BackupFile,
    pub(crate) crc: u32,
    pub(crate) bytes: u64,
}

/// The files with some numbers, in that order.
#[derive(Debug)]
pub(crate) struct Fetcher<I> {
    store: Arc<dyn Store>,
    numbers: I,
    ahead: VecDeque<Request>,
    /// The reservation of the next request.
    estimate: u64,
}

#[derive(Debug)]
struct Request {
    number: u64,
    reserved: u64,
    task: JoinHandle<Result<Option<Loaded>, Error>>,
}

impl Drop for Request {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<I: Iterator<Item = u64>> Fetcher<I> {
    pub(crate) const fn new(store: Arc<dyn Store>, numbers: I) -> Self {
        Self { store, numbers, ahead: VecDeque::new(), estimate: BUDGET }
    }

    /// Returns the next file. After an error, it goes on with the one after that.
    pub(crate) async fn next(&mut self) -> Option<Result<Loaded, Error>> {
        self.fill();
        let mut request = self.ahead.pop_front()?;
        let loaded = match (&mut request.task).await.expect("reading does not panic").transpose() {
            Some(loaded) => loaded,
            None => load(&self.store, request.number).await,
        };
        if let Ok(Loaded { bytes, .. }) = loaded {
            self.estimate = (bytes + bytes / 4).clamp(RESERVATION_MIN, BUDGET);
        }
        self.fill();
        Some(loaded)
    }

    fn fill(&mut self) {
        let reserved = self.estimate;
        while self.ahead.len() < self.store.concurrency()
            && self.ahead.iter().map(|request| request.reserved).sum::<u64>() + reserved <= BUDGET
            && let Some(number) = self.numbers.next()
        {
            let task = tokio::spawn(load_within(Arc::clone(&self.store), number, reserved));
            self.ahead.push_back(Request { number, reserved, task });
        }
    }
}

/// Reads and verifies one file.
pub(crate) async fn load(store: &Arc<dyn Store>, number: u64) -> Result<Loaded, Error> {
    let loaded = load_within(Arc::clone(store), number, FILE_BYTES_MAX).await?;
    loaded.ok_or_else(|| at(store.path(&file_name(number)))("this is no file of a backup"))
}

/// Returns `None` if the file is longer than `bytes_max`.
async fn load_within(
    store: Arc<dyn Store>,
    number: u64,
    bytes_max: u64,
) -> Result<Option<Loaded>, Error> {
    let path = store.path(&file_name(number));
    let corrupt = |why: &dyn std::fmt::Display| Error::Corrupt(format!("{path}: {why}"));
    let content = match retry(&*store, || store.get(file_name(number), bytes_max)).await? {
        Fetched::Missing => return Err(corrupt(&"the file is missing")),
        Fetched::TooLong => return Ok(None),
        Fetched::Whole(content) => content,
    };
    let bytes = content.len() as u64;
    match BackupFile::decode(content) {
        Ok((file, _)) if file.number != number => {
            Err(corrupt(&format!("the file has the content of {}", file_name(file.number))))
        }
        Ok((file, crc)) => Ok(Some(Loaded { file, crc, bytes })),
        Err(error @ FileError::Newer) => Err(at(&path)(error)),
        Err(error) => Err(corrupt(&error)),
    }
}
