//! Keeps a pass from pushing a stream over its size limit.
//!
//! Survivors can take more than the batches that they replace: their framing differs, and a producer may have a
//! better encoder. The base then stores the smaller size as a setting, and counts that much against the limit.
//! A part of it counts in proportion. Everything but the limit uses the true size.

use crate::catalog::{Catalog, Cut, Stream};
use crate::format::Change;

/// The setting of a base: the size that all its batches, trimmed or not, count against the limit.
const COUNTED_BYTES: &str = "counted.bytes";

/// Returns the counted and the true size of a whole base. Neither is 0.
fn sizes_of(catalog: &Catalog, base: u64) -> (u128, u128) {
    let total = catalog.extent(base).total_bytes.max(1);
    let counted = catalog.get(base).and_then(|it| it.settings.get(COUNTED_BYTES)?.parse().ok());
    (counted.unwrap_or(total).clamp(1, total).into(), total.into())
}

/// Returns how many bytes of a base fit into `room` bytes of its stream's limit.
pub(crate) fn fitting_bytes(catalog: &Catalog, base: u64, room: u64) -> u64 {
    let (counted, total) = sizes_of(catalog, base);
    u64::try_from(u128::from(room) * total / counted).unwrap_or(u64::MAX)
}

/// Returns the change of the next base, with its cut, after which it counts no more than the stream does up to
/// the horizon. Returns `None` if it needs none.
pub(super) fn exemption(
    catalog: &Catalog,
    (stream, horizon): (&Stream, Cut),
    (next, cut): (u64, Cut),
) -> Option<Change> {
    let of_base = stream.base().map_or(0, |base| {
        let (counted, total) = sizes_of(catalog, base.id);
        (u128::from(catalog.extent(base.id).live_bytes()) * counted).div_ceil(total)
    });
    let before =
        of_base + u128::from(horizon.dead_bytes.saturating_sub(stream.extent.cut.dead_bytes));
    let total = u128::from(catalog.extent(next).total_bytes);
    let after = total - u128::from(cut.dead_bytes);
    (stream.extent.retention.bytes.is_some() && after > before).then(|| {
        Change::Settings([(COUNTED_BYTES.to_owned(), (before * total / after).to_string())].into())
    })
}
