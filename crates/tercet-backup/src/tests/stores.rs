//! Copiers and readers on a store in memory that fails as a test tells it to.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::*;
use crate::fetch::{BUDGET, Fetcher};
use crate::reader::Reader;
use crate::store::{Fetched, Store, end_name, file_name};

/// What becomes of a request to create a file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Fate {
    Done,
    RequestLost,
    AnswerLost,
    Conflict,
}

#[derive(Debug, Default)]
struct Flaky {
    files: Mutex<BTreeMap<String, Bytes>>,
    fates: Mutex<VecDeque<Fate>>,
    /// The names that each of the next listings misses.
    unlisted: Mutex<VecDeque<Vec<String>>>,
    /// The limit of the first read of each file.
    reads: Mutex<BTreeMap<String, u64>>,
    retry_timeout: Duration,
}

impl Store for Flaky {
    fn path(&self, name: &str) -> String {
        name.to_owned()
    }

    fn prepare(&self) -> Result<(), Error> {
        Ok(())
    }

    fn concurrency(&self) -> usize {
        32
    }

    fn retry_timeout(&self) -> Duration {
        self.retry_timeout
    }

    fn list<'a>(
        &'a self,
        each: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), Error>> {
        let unlisted = self.unlisted.lock().unwrap().pop_front().unwrap_or_default();
        self.files
            .lock()
            .unwrap()
            .keys()
            .filter(|name| !unlisted.contains(name))
            .for_each(|name| each(name));
        Box::pin(async { Ok(()) })
    }

    fn get(&self, name: String, bytes_max: u64) -> BoxFuture<'_, Result<Fetched, Error>> {
        let found = match self.files.lock().unwrap().get(&name) {
            None => Fetched::Missing,
            Some(bytes) if bytes.len() as u64 > bytes_max => Fetched::TooLong,
            Some(bytes) => Fetched::Whole(bytes.clone()),
        };
        self.reads.lock().unwrap().entry(name).or_insert(bytes_max);
        Box::pin(async { Ok(found) })
    }

    fn create(&self, name: String, bytes: Bytes) -> BoxFuture<'_, Result<bool, Error>> {
        let fate = self.fates.lock().unwrap().pop_front().unwrap_or(Fate::Done);
        let mut files = self.files.lock().unwrap();
        let is_made = matches!(fate, Fate::Done | Fate::AnswerLost) && !files.contains_key(&name);
        files.extend(is_made.then_some((name, bytes)));
        let answer = matches!(fate, Fate::Done | Fate::Conflict).then_some(is_made);
        Box::pin(async move { answer.ok_or(Error::Unavailable("reset".to_owned())) })
    }

    fn remove(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        self.files.lock().unwrap().remove(&name);
        Box::pin(async { Ok(()) })
    }
}

/// Makes a backup with one file for each value.
pub(super) fn fill(store: Arc<dyn Store>, values: &[&'static str]) -> Result<(), Error> {
    runtime().block_on(async {
        let mut copier = Copier::with_store(store).await?;
        for (index, value) in (1..).zip(values) {
            copier.take(message(7, &[entry(index, value)]), &mut drop).await?;
        }
        Ok(())
    })
}

/// Returns the number of files of a backup that is whole.
pub(super) fn read(store: Arc<dyn Store>) -> u64 {
    let mut reader = Reader::with_store(store).unwrap();
    while reader.next().unwrap().is_some() {}
    reader.check_end().unwrap();
    reader.contents.files
}

#[test]
fn each_write_of_a_file_or_a_mark_may_fail() {
    for fate in [Fate::RequestLost, Fate::AnswerLost, Fate::Conflict] {
        for done in 0..4 {
            let store = Arc::new(Flaky { retry_timeout: Duration::MAX, ..Flaky::default() });
            store.fates.lock().unwrap().extend([Fate::Done].repeat(done).into_iter().chain([fate]));
            fill(store.clone(), &["x"; 2]).unwrap();
            assert_eq!(read(store), 2, "{fate:?} after {done}");
        }
    }
}

#[test]
fn a_copier_keeps_its_file_through_a_long_outage() {
    let store = Arc::new(Flaky::default());
    store.fates.lock().unwrap().extend([Fate::RequestLost; 2]);
    runtime().block_on(async {
        let mut copier = Copier::with_store(store.clone()).await.unwrap();
        let failed = copier.take(message(7, &[entry(1, "x")]), &mut drop).await;
        assert!(matches!(failed, Err(Error::Unavailable(_))));
        copier.await_store().await.unwrap();
        copier.take(message(7, &[entry(1, "x"), entry(2, "x")]), &mut drop).await.unwrap();
    });
    assert_eq!(read(store), 2);
}

#[test]
fn a_copier_reports_no_success_after_its_files_were_deleted() {
    let store = Arc::new(Flaky::default());
    runtime().block_on(async {
        let mut copier = Copier::with_store(store.clone()).await.unwrap();
        copier.take(message(7, &[entry(1, "x")]), &mut drop).await.unwrap();
        store.files.lock().unwrap().remove(&file_name(1));
        let failed = copier.take(message(7, &[entry(1, "x")]), &mut drop).await;
        assert!(matches!(failed, Err(Error::Corrupt(_))), "{failed:?}");
    });
}

#[test]
fn a_listing_may_miss_what_a_copier_writes_meanwhile() {
    let store = Arc::new(Flaky::default());
    fill(store.clone(), &["x"; 5]).unwrap();
    for missed in [&[][..], &[5], &[4], &[3, 4, 5]] {
        let names: Vec<_> = missed.iter().copied().map(file_name).chain([end_name(5)]).collect();
        *store.unlisted.lock().unwrap() = vec![names; 9].into();
        assert_eq!(read(store.clone()), 5, "{missed:?}");
    }
    // In a long round, the mark is far behind the last file.
    store.files.lock().unwrap().remove(&end_name(5));
    store.files.lock().unwrap().insert(end_name(2), Bytes::new());
    *store.unlisted.lock().unwrap() = [vec![end_name(2)]].into();
    assert_eq!(read(store), 5);
}

#[test]
fn files_are_fetched_ahead_within_their_reservations() {
    let (store, mut values) = (Arc::new(Flaky::default()), ["x"; 60]);
    values[3..9].fill("x".repeat(1 << 20).leak());
    fill(store.clone(), &values).unwrap();
    runtime().block_on(async {
        let mut files = Fetcher::new(store.clone(), 1..=60);
        for number in 1..=60 {
            assert_eq!(files.next().await.unwrap().unwrap().file.number, number);
            // The runtime has one thread, so this task runs after all earlier ones.
            tokio::spawn(async {}).await.unwrap();
            let reads = store.reads.lock().unwrap();
            let ahead = reads.range(file_name(number + 1)..).map(|(_, limit)| limit);
            assert!(number > 1 || ahead.clone().count() == 32);
            assert!(ahead.sum::<u64>() <= BUDGET);
        }
        assert!(files.next().await.is_none());
    });
}
