//! The extent of a backup, by the names of its files.
//!
//! A listing is no snapshot. While a copier replaces the mark of the end, it can miss both marks.

use super::{Fetched, Store, end_name, file_name, retry};
use crate::error::Error;

/// The number of listings after which a mark counts as missing.
const ATTEMPTS: usize = 3;

/// A summary of the names, of which a followed backup has millions.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// How many files with entries there are, and the highest number of one.
    found: usize,
    last: u64,
    /// The number of the highest mark of an end.
    pub(crate) end: Option<u64>,
}

impl Listing {
    pub(crate) async fn of(store: &dyn Store) -> Result<Self, Error> {
        let mut listing = Self::default();
        for _ in 0..ATTEMPTS {
            listing = retry(store, || Self::read(store)).await?;
            if listing.end.is_some() || listing.last == 0 {
                break;
            }
        }
        Ok(listing)
    }

    async fn read(store: &dyn Store) -> Result<Self, Error> {
        let mut listing = Self::default();
        store.list(&mut |name| _ = listing.add(name)).await?;
        // The mark only rises, and is made before the old one goes. So a search from below finds it.
        let mut number = listing.last.saturating_sub(1).max(1);
        while listing.last > 0
            && listing.end.is_none()
            && store.get(file_name(number), 0).await? != Fetched::Missing
        {
            listing.end =
                (store.get(end_name(number), 0).await? != Fetched::Missing).then_some(number);
            let Some(next) = number.checked_add(1) else { break };
            number = next;
        }
        Ok(listing)
    }

    /// Returns whether the name is one of a backup.
    pub(super) fn add(&mut self, name: &str) -> bool {
        let (file, end) = (number_in(name, file_name), number_in(name, end_name));
        self.found += usize::from(file.is_some());
        self.last = self.last.max(file.unwrap_or(0));
        self.end = self.end.max(end);
        file.or(end).is_some()
    }

    /// Returns the number of files that the backup must have.
    pub(crate) fn count(&self) -> u64 {
        self.last.max(self.end.unwrap_or(0))
    }

    /// Returns the first missing file. If there is one, that takes another listing.
    pub(crate) async fn first_missing(&self, store: &dyn Store) -> Result<Option<u64>, Error> {
        if self.found as u64 == self.count() {
            return Ok(None);
        }
        let mut is_there = vec![false; self.found + 1];
        let mut note = |name: &str| {
            let at = number_in(name, file_name).and_then(|number| usize::try_from(number - 1).ok());
            if let Some(flag) = at.and_then(|at| is_there.get_mut(at)) {
                *flag = true;
            }
        };
        store.list(&mut note).await?;
        Ok((1..=self.count())
            .zip(is_there)
            .find(|(_, is_there)| !is_there)
            .map(|(number, _)| number))
    }
}

fn number_in(name: &str, form: fn(u64) -> String) -> Option<u64> {
    name.split('.').next()?.parse().ok().filter(|number| *number > 0 && name == form(*number))
}
