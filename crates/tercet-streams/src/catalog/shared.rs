//! The collections of a catalog. They are persistent: a clone shares all rows, and a change copies only the row
//! that it touches. So a clone of the catalog costs the same at any size, and other threads can read it.

use std::borrow::Borrow;
use std::ops::Bound;

pub(crate) use rpds::{RedBlackTreeMapSync as SharedMap, RedBlackTreeSetSync as SharedSet};

/// Sets or removes a row, and returns what it was.
pub(super) fn replace<K: Ord + Clone, V: Clone>(
    map: &mut SharedMap<K, V>,
    key: &K,
    new: Option<V>,
) -> Option<V> {
    match (map.get_mut(key), new) {
        (Some(old), Some(new)) => Some(std::mem::replace(old, new)),
        (None, Some(new)) => {
            map.insert_mut(key.clone(), new);
            None
        }
        (old, None) => old.cloned().inspect(|_| _ = map.remove_mut(key)),
    }
}

/// Returns the rows from a name on. Unlike a range, the result does not borrow that name.
pub(super) fn rows_from<'a, K: Ord + Borrow<str>, V>(
    map: &'a SharedMap<K, V>,
    from: Bound<&str>,
) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
    let first = map.range::<str, _>((from, Bound::Unbounded)).next();
    first.into_iter().flat_map(|(first, _)| map.range::<K, _>(first..))
}
