//! Trims of `default` while the log is plain.
//!
//! A plain log has no entry that moves the cut of a stream. But it has only one stream, so a trim
//! of the log itself does the same:
//!
//! ```text
//!  entry     7     8      9     10
//!  records   1–4   5–6    7–9   10       "keep from record 8" is "trim up to entry 8"
//! ```
//! Such a trim stores a *head*, an entry with the remembered requests, which can take megabytes. So
//! retention does not act as soon as a limit is exceeded, as it does in `expiry.rs`, but when it
//! gains a sixteenth of the log (`PART`). It counts in whole segments, because only those free
//! space. A *quiet* log fills no segment, and is trimmed when it is well beyond a limit.

use std::time::Duration;

use tercet_wal::SegmentEnd;

use super::view::{HEAD_TIMES, LeaderView, MemberWait, PART};
use crate::Retention;
use crate::catalog::Catalog;
use crate::cuts::{LogHeaders, Unknown, find_plain};
use crate::format::millis;
use crate::index::LookupBounds;

/// The time between two checks of age and number. The size is checked all the time, because a log
/// can grow by much within a minute.
const INTERVAL: Duration = Duration::from_mins(1);
/// A quiet log is trimmed when it exceeds a limit of age or number by this part of the limit.
const EXCESS: u32 = 8;

/// Returns the last entry that a trim before this record removes.
pub(super) fn last_entry_before(
    catalog: &Catalog,
    log: &dyn LogHeaders,
    seq: u64,
) -> Result<u64, Unknown> {
    let applied = catalog.default_seqs();
    match seq {
        // A leader may have acknowledged the record, but its head can describe applied entries
        // only.
        _ if seq > applied.end => Err(Unknown),
        _ if seq <= applied.start => Ok(log.first_index() - 1),
        _ if seq == applied.end => Ok(catalog.index()),
        _ => Ok(log.index_of_record(seq).ok_or(Unknown)? - 1),
    }
}

/// Returns the last entry that retention should remove now. `check_at` is when age and number count
/// next.
pub(crate) fn plan(
    view: &LeaderView<'_>,
    check_at: &mut Duration,
    wait: &mut MemberWait,
) -> Option<u64> {
    let mut limits = view.node.retention;
    if view.node.is_trimming {
        return None;
    }
    if view.node.now >= *check_at {
        *check_at = view.node.now + INTERVAL;
    } else {
        limits = Retention { bytes: Some(limits.bytes?), ..Retention::default() };
    }
    let before = by_segments(view, &limits, wait).or_else(|| of_quiet_log(view, &limits))?;
    last_entry_before(view.catalog, view.log, before).ok()
}

/// Returns the first record to keep, if enough segments exceed the limits.
fn by_segments(view: &LeaderView<'_>, limits: &Retention, wait: &mut MemberWait) -> Option<u64> {
    let seqs = view.catalog.default_seqs();
    let ends = &view.segments;
    let next_seq = |end: &SegmentEnd| Some(view.log.header(end.index)?.next_seq());
    let by_records = limits.records.map(|records| {
        ends.partition_point(|end| {
            next_seq(end).is_some_and(|seq| seq.saturating_add(records) <= seqs.end)
        })
    });
    let by_age = limits.age.map(|age| view.count_older(millis(age)));
    let by_size = limits.bytes.map(|bytes_max| count_too_many(view, bytes_max));
    let excess = by_age.max(by_records).max(by_size)?;
    // Fewer segments go if the head cannot hold their requests, or a member still needs them.
    let count = wait.limit(view, view.count_with_head(excess));
    let is_enough = count as u64 * PART > ends.len() as u64;
    if !is_enough {
        return None;
    }
    next_seq(&ends[count - 1]).filter(|first| *first > seqs.start)
}

/// Returns how many segments have to go for a limit of size. The next segment counts, because its
/// file is made in advance.
fn count_too_many(view: &LeaderView<'_>, bytes_max: u64) -> usize {
    let bytes = view.sizes.files;
    let ends = &view.segments;
    let segment_bytes = bytes / (ends.len() as u64 + 1);
    if bytes + segment_bytes <= bytes_max {
        return 0;
    }
    // The trim goes a sixteenth below the limit, so that the next one is not due at once.
    let kept = (bytes_max - bytes_max / PART).saturating_sub(segment_bytes);
    let needed = ends.partition_point(|end| end.bytes_after > kept) + 1;
    // It must also free several times what its head takes.
    let count = needed.max(view.count_with(view.node.request_bytes as u64 * HEAD_TIMES));
    // If that leaves too few records, the log has to exceed its limit for a while.
    let is_too_early =
        count > needed && ends.get(count - 1).is_none_or(|end| end.bytes_after < bytes_max / 2);
    if is_too_early { 0 } else { count.min(ends.len()) }
}

/// Returns the first record to keep, if the log is well beyond a limit of age or number.
fn of_quiet_log(view: &LeaderView<'_>, limits: &Retention) -> Option<u64> {
    let seqs = view.catalog.default_seqs();
    let first_since = |age| {
        let log_ms = view.node.log_ms.saturating_sub(millis(age));
        let found =
            find_plain(view.catalog, view.log, LookupBounds { log_ms, ..LookupBounds::default() });
        Some(found.ok()?.map_or(seqs.end, |span| span.first_seq))
    };
    let by_age = limits.age.and_then(|age| {
        let overdue = first_since(age.saturating_add(age / EXCESS))?;
        if overdue > seqs.start { first_since(age) } else { None }
    });
    let by_records = limits.records.and_then(|records| {
        let before = seqs.end.checked_sub(records)?;
        (before > seqs.start + records / u64::from(EXCESS)).then_some(before)
    });
    let before = by_age.max(by_records)?;
    if !view.head_fits() {
        return None;
    }
    let last = last_entry_before(view.catalog, view.log, before).ok()?;
    // A member that still lacks these entries would have to begin its download again.
    (view.node.slowest >= last).then_some(before)
}
