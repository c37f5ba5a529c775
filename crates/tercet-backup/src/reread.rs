//! Reads a share of a backup's older files again. A restore needs every file, so a run that only added new ones
//! would report success for a backup that is lost.
//!
//! A backup keeps no state but its files. So the share begins at a random file, and many runs cover them all.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::Error;
use crate::fetch::{Fetcher, Loaded};
use crate::store::{Store, file_name};

/// A share ends with this many files, or with the file that brings it to this many bytes.
const FILES_MAX: usize = 100;
const BYTES_MAX: u64 = 64 << 20;

/// Verifies a share of the files up to `last`, or all if they are few.
pub(crate) async fn reread_share(store: &Arc<dyn Store>, last: u64) -> Result<(), Error> {
    let numbers = share(last, tercet_client::random_u64());
    let mut files = Fetcher::new(Arc::clone(store), numbers);
    let mut checksums = BTreeMap::new();
    let mut stated = Vec::new();
    let mut read_bytes = 0;
    while read_bytes < BYTES_MAX
        && let Some(loaded) = files.next().await
    {
        let Loaded { file, crc, bytes } = loaded?;
        checksums.insert(file.number, crc);
        stated.push((file.number, file.previous));
        read_bytes += bytes;
    }
    // Each file states the checksum of the one before it.
    for (number, previous) in stated {
        if checksums.get(&(number - 1)).is_some_and(|crc| *crc != previous) {
            let path = store.path(&file_name(number));
            let other = file_name(number - 1);
            return Err(Error::Corrupt(format!(
                "{path}: this file and {other} are of different backups"
            )));
        }
    }
    Ok(())
}

/// Returns the numbers of the files to read. The first is always among them: without it, nothing can be restored.
fn share(last: u64, random: u64) -> impl Iterator<Item = u64> {
    let others = last.saturating_sub(1);
    let begin = 2 + random % others.max(1);
    let from_begin = (begin..=last).chain(2..begin);
    (1..=last.min(1)).chain(from_begin).take(FILES_MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_share_is_bounded_and_each_file_is_in_some() {
        for last in [0, 1, 2, 3, 100, 101, 1000] {
            let mut seen = BTreeSet::new();
            for random in (0..1000).step_by(FILES_MAX / 2) {
                let numbers = BTreeSet::from_iter(share(last, random));
                assert_eq!(numbers.len() as u64, last.min(FILES_MAX as u64));
                assert_eq!(numbers.contains(&1), last > 0);
                seen.extend(numbers);
            }
            assert!(seen.into_iter().eq(1..=last), "{last} files");
        }
    }
}
