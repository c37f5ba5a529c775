//! The account of the disk: who may use which part of its free space. Clients must not take what
//! frees it.
//!
//! ```text
//!  much free space ─────────────────────────────────────────────────────────────────► none
//!  ├─ records ───────────────────────┤
//!       ├ short ┼ tight ─────────────┤ full
//!  ├─ commits and other small entries ────┤
//!  ├─ passes and dead letters ─────────────────────────┤
//!  ├─ deletions and cleaning ──────────────────────────────────────────────────────────┤
//!                                    ├── next base, cleaning reserve ──┼─ disk_reserve ─┤
//! ```
//! When space is *short*, the cleaner copies early. When it is *tight*, heavy writers and new
//! passes wait for that.
//!
//! - The *cleaner* frees the log in *steps*: it copies the live records of the oldest sixteenth
//!   (`PART`), and trims that. Each trim appends a *head*, an entry with the whole catalog.
//! - A *pass* compacts one stream. It writes the latest record of each key as a new *base*, and
//!   only then frees the old base and the *tail*, the records that came after that.
//! - The *disk's reserve* is the setting `storage.disk_reserve`. The *cleaning reserve* comes on
//!   top, and is [`Sizes::reserve`]. For a log of 32 GiB with segments of 64 MiB and a head of
//!   1 MiB, it is 2 GiB of copies + 16 heads + 4 segments, or about 2.3 GiB.
//!
//! [`Streams::sizes`] takes the measurements, and the methods of [`Sizes`] are the limits above.

use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Entry, FreeSpace, Wal};

use super::view::PART;
use crate::Streams;
use crate::catalog::{Catalog, Stream};
use crate::format::HEAD_BYTES_MAX;

/// The time between two searches for the largest base.
const INTERVAL: Duration = Duration::from_millis(500);
/// About so much stays unused at the end of each segment with survivors.
const UNUSED_BYTES: u64 = 320 << 10;
/// The most that counts as in flight: the requests of four Kafka connections.
const IN_FLIGHT_BYTES: u64 = 32 << 20;
/// The size from which an entry is large.
const LARGE_BYTES_MIN: u64 = 1 << 20;
/// The size of an entry up to which the reserve grows with it.
const LARGE_BYTES_MAX: u64 = 16 << 20;
/// An entry in flight counts for this many times its size. Large ones leave half of a segment
/// unused.
const SPACE_PER_BYTE: u64 = 2;

/// The sizes of a log, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Sizes {
    /// The segment files together.
    pub(crate) files: u64,
    /// The part of them that is written.
    pub(crate) used: u64,
    /// That part, with the ends of segments that stay unused.
    pub(crate) occupied: u64,
    /// The size of one segment.
    pub(crate) segment: u64,
    /// The space that large entries need beyond the usual reserves.
    pub(crate) oversize: u64,
    /// The free space above the disk's reserve.
    pub(crate) spare: u64,
    /// By how much the log may grow: `spare` and the rest of the newest segment. While records are
    /// refused, it is what the fullest disk has left, with a part of that disk's reserve.
    pub(crate) room: u64,
    /// How much less `spare` the fullest follower has, among those that a majority needs.
    pub(crate) shortfall: u64,
    /// The space for the requests that are in flight when their writers are slowed.
    pub(crate) in_flight: u64,
    /// The dead bytes that cleaning frees if space is short.
    pub(crate) freeable: u64,
    /// About what the catalog and the requests take in a head.
    pub(crate) head: u64,
    /// The largest base of a compacted stream.
    pub(crate) base: u64,
    /// The space that is kept for the next pass.
    pub(crate) pass: u64,
}

impl Sizes {
    /// Returns the cleaning reserve: the free space that the cleaner needs to get through the log.
    pub(crate) const fn reserve(&self) -> u64 {
        let copies_of_one_step = self.files / PART;
        let heads_of_all_steps = PART * self.head;
        let partly_filled_segments = 4 * self.segment;
        copies_of_one_step + heads_of_all_steps + partly_filled_segments + self.oversize
    }

    /// Returns the free space that records must leave: the cleaning reserve, and that for a pass.
    pub(crate) const fn reserved(&self) -> u64 {
        self.reserve() + self.pass
    }

    /// Returns the part of the cleaning reserve that others may use: half a step, and a segment.
    /// Cleaning then takes smaller steps.
    const fn lendable(&self) -> u64 {
        self.files / PART / 2 + self.segment
    }

    /// Returns the part of this node's space that a leader can plan with.
    const fn usable(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.shortfall).saturating_sub(self.in_flight)
    }

    /// Returns whether less is free than twice the cleaning reserve and twice the largest base.
    pub(crate) const fn is_short(&self) -> bool {
        self.usable(self.spare) / 2 < self.reserve() + self.base
    }

    /// Returns by how much the log may grow while a pass still leaves the room for the next one.
    pub(crate) const fn room_until_tight(&self) -> u64 {
        // The copies of one step must not make the disk full, either. So half the reserve and half
        // a step come on top of the reserve.
        let for_cleaning = self.reserve() * 3 / 2 + self.files / PART / 2;
        let for_two_passes = 2 * self.base;
        self.usable(self.room).saturating_sub(for_cleaning + for_two_passes)
    }

    pub(crate) const fn is_tight(&self) -> bool {
        self.room_until_tight() == 0
    }

    /// Returns whether the requests in flight could fill the disks.
    pub(crate) const fn is_nearly_full(&self) -> bool {
        self.usable(self.spare) < self.reserved()
    }

    /// Returns whether more records of a compacted stream would soon take the space for its pass. A
    /// transaction that `has_begun` may go further, because the pass waits for its end.
    pub(crate) fn is_overgrown(&self, catalog: &Catalog, stream: &Stream, has_begun: bool) -> bool {
        let needed = self.space_for_pass(needed_by(catalog, stream)).max(self.pass);
        let margin = if has_begun {
            self.segment + self.in_flight / 4
        } else {
            self.reserve() / 2 + self.in_flight + needed / 4
        };
        self.spare.saturating_sub(self.shortfall) < needed + self.reserve() + margin
    }

    /// Returns the space to keep for so many bytes of survivors. A pass waits for the cleaner, so
    /// what that is going to free counts for its room.
    fn space_for_pass(&self, bytes: u64) -> u64 {
        let unused = bytes / self.segment.max(UNUSED_BYTES) * UNUSED_BYTES;
        (bytes + unused).saturating_sub(self.freeable)
    }

    /// Returns how many dead bytes the log may have before the cleaner copies. Usually they must
    /// outweigh the `live` ones. When space is short, a little less than the reserve is enough.
    pub(crate) const fn dead_max(&self, live: u64, is_short: bool) -> u64 {
        if is_short {
            self.reserve() - 2 * self.segment
        } else {
            live.saturating_add(self.reserve())
        }
    }

    /// Returns by how much records can grow until the disks are nearly full, if the cleaner keeps
    /// up.
    pub(crate) const fn room_for_records(&self) -> u64 {
        self.usable(self.spare).saturating_add(self.freeable).saturating_sub(self.reserved())
    }

    /// Returns whether small entries have room. They may borrow half of what is lendable.
    pub(crate) const fn takes_small_entries(&self) -> bool {
        self.room >= self.reserved() - self.lendable() / 2
    }

    /// Returns how many bytes a pass may write. It may borrow all that is lendable.
    pub(crate) const fn room_for_pass(&self) -> u64 {
        self.room.saturating_sub(self.reserve() - self.lendable())
    }

    /// Returns how many bytes the temporary file of a pass may take: half of what is not reserved.
    pub(crate) const fn room_for_spill(&self) -> u64 {
        self.spare.saturating_sub(self.reserved()) / 2
    }
}

/// The inputs of [`Sizes`] that the log and the catalog do not show at a glance.
#[derive(Default, Debug)]
pub(crate) struct Account {
    /// When the next search for the following two is due.
    search_at: Duration,
    /// The size of the largest base.
    base_bytes: u64,
    /// The id of the stream whose pass needs the most space.
    neediest: Option<u64>,
    /// Whether this leader refuses records because of full disks.
    pub(super) refuses_records: bool,
    pub(super) followers: Followers,
    /// See [`Sizes::shortfall`].
    shortfall: u64,
    /// The bytes that requests may add before the next tick. A burst is faster than any report of a
    /// full disk.
    allowance: Option<u64>,
}

/// The free space of the followers that a leader needs for a majority.
#[derive(Clone, Copy, Default, Debug)]
pub enum Followers {
    /// None is known to limit the log.
    #[default]
    Unlimited,
    /// The fullest of them.
    Fullest {
        /// Its free space.
        free: FreeSpace,
        /// The bytes of the leader's log that it has still to store.
        backlog: u64,
    },
    /// One is full, and its program is too old to say more.
    Full,
}

/// Returns the most that the latest records take of a stream which has filled a disk of the planned
/// size. Operators plan for a compacted stream of 2.5 times its latest records, so that is 2/5.
const fn latest_max(stream_bytes: u64) -> u64 {
    stream_bytes / 5 * 2
}

/// Returns the space to keep for a stream's pass: the expected size of its next base, less what is
/// written of that. A pass frees about as much as the tail has, so no more than that is kept.
fn needed_by(catalog: &Catalog, stream: &Stream) -> u64 {
    let bytes = catalog.bytes_of(stream);
    let tail = stream.extent.live_bytes();
    let written = stream.compacted().next.map_or(0, |id| catalog.extent(id).live_bytes());
    let base = bytes - tail;
    let next_base = base.max(latest_max(bytes));
    next_base.min(tail).saturating_sub(written)
}

/// Returns what small reserves lack for three large entries: the last one of a client, and two
/// copies before a trim.
fn oversize<D: Disk>(wal: &Wal<D>) -> u64 {
    // The four segments of the cleaning reserve count, and three quarters of the disk's reserve.
    let usual = 4 * wal.segment_bytes().max(LARGE_BYTES_MIN) + wal.reserve_bytes() / 4 * 3;
    // An entry that exceeds a segment gets one of its own size.
    let largest_entry = wal.largest_segment_bytes().min(LARGE_BYTES_MAX);
    (3 * largest_entry).saturating_sub(usual)
}

impl Account {
    /// Searches for the largest base and the neediest pass, if that is due.
    pub(crate) fn refresh(&mut self, catalog: &Catalog, now: Duration) {
        if now < self.search_at {
            return;
        }
        // An open transaction can let a stream grow large before its first pass.
        let other_ids = catalog.transactions.open_streams().chain(self.neediest.take());
        let others = other_ids.filter_map(|id| Some((id, catalog.get(id)?)));
        self.search_at = now + INTERVAL;
        self.base_bytes = 0;
        // Streams rank by what their pass needs, and then by the size of their base.
        let mut highest_rank = (0, 0);
        let with_base = catalog.configured().filter(|(_, stream)| stream.base().is_some());
        for (id, stream) in with_base.chain(others) {
            let base_bytes = catalog.bytes_of(stream) - stream.extent.live_bytes();
            let rank = (needed_by(catalog, stream), base_bytes);
            let matters = rank > highest_rank || base_bytes > self.base_bytes;
            if !matters || catalog.compaction_of(stream).is_none() {
                continue;
            }
            self.base_bytes = self.base_bytes.max(base_bytes);
            if rank > highest_rank {
                highest_rank = rank;
                self.neediest = Some(id);
            }
        }
    }

    pub(crate) const fn note_appended(&mut self, entry: &Entry) {
        if let Followers::Fullest { backlog, .. } = &mut self.followers {
            *backlog += entry.frame.len() as u64;
        }
    }

    /// Returns by how much the log may grow on this node and on the followers, if it takes half of
    /// each disk's reserve. That half is for a burst of records that has passed their limit. At
    /// most `kept_max` stays free.
    fn room_in_reserve<D: Disk>(&self, wal: &Wal<D>, kept_max: u64) -> u64 {
        let room = |free: FreeSpace, backlog: u64| {
            free.total().saturating_sub(SPACE_PER_BYTE * backlog + kept_max.min(free.reserve / 2))
        };
        let own = room(wal.free_space(), wal.staged_bytes() as u64);
        match self.followers {
            Followers::Fullest { free, backlog } => own.min(room(free, backlog)),
            Followers::Unlimited | Followers::Full => own,
        }
    }
}

impl<F: DiskFile> Streams<F> {
    /// Returns the sizes of the log, while the remembered requests take `request_bytes`.
    pub(crate) fn sizes<D: Disk>(&self, wal: &Wal<D>, request_bytes: usize) -> Sizes {
        let Self { catalog, account, .. } = self;
        let neediest = account.neediest.and_then(|id| catalog.get(id));
        let mut sizes = Sizes {
            files: wal.bytes(),
            used: wal.used_bytes(),
            occupied: wal.occupied_bytes(),
            segment: wal.segment_bytes(),
            oversize: oversize(wal),
            spare: wal.spare_bytes(),
            room: wal.spare_bytes().saturating_add(wal.unused_bytes()),
            shortfall: account.shortfall.min(wal.spare_bytes()),
            in_flight: (wal.reserve_bytes() / 2).min(IN_FLIGHT_BYTES),
            freeable: 0,
            head: (catalog.bytes() + request_bytes).min(HEAD_BYTES_MAX) as u64,
            base: account.base_bytes,
            pass: neediest.map_or(0, |stream| needed_by(catalog, stream)),
        };
        sizes.freeable =
            sizes.used.saturating_sub(catalog.live_bytes()).saturating_sub(sizes.reserve());
        sizes.pass = sizes.space_for_pass(sizes.pass);
        if account.refuses_records {
            sizes.room = account.room_in_reserve(wal, sizes.reserve());
        }
        if matches!(account.followers, Followers::Full) {
            // Nothing is known of that follower's space, so a pass gets none.
            sizes.room -= sizes.room_for_pass();
        }
        sizes
    }

    /// Records the space of the followers. Call it before each [tick](Self::tick).
    pub fn note_followers<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        request_bytes: usize,
        followers: Followers,
    ) {
        self.account.followers = followers;
        self.account.shortfall = match followers {
            Followers::Fullest { free, .. } => wal.spare_bytes().saturating_sub(free.spare()),
            Followers::Unlimited | Followers::Full => 0,
        };
        let room = self.account.room_in_reserve(wal, u64::MAX);
        self.account.allowance = Some(room.saturating_sub(self.reserve_bytes(wal, request_bytes)));
    }

    /// Counts the entry of a request.
    pub fn note_proposed(&mut self, bytes: u64) {
        self.account.allowance =
            self.account.allowance.map(|left| left.saturating_sub(SPACE_PER_BYTE * bytes));
    }

    /// Returns whether the entries in flight are going to fill the disks.
    pub fn is_filling(&self) -> bool {
        self.account.allowance == Some(0)
    }

    /// Returns whether a majority can store an entry with so many bytes of copies. Otherwise it
    /// would block the deletions after it. `is_full` is about this node's disk.
    pub fn has_space_for_copies<D: Disk>(&self, wal: &Wal<D>, is_full: bool, bytes: usize) -> bool {
        let fits_on_followers = match self.account.followers {
            Followers::Fullest { free, backlog } => wal.has_space_on(free, backlog, bytes),
            Followers::Unlimited | Followers::Full => true,
        };
        fits_on_followers && (!is_full || wal.has_space_for(1, bytes, true))
    }

    /// Returns whether so many bytes fit on a majority, if this node's disk counts as full.
    fn has_space_if_full<D: Disk>(&self, wal: &Wal<D>, bytes: usize) -> bool {
        let is_full = true;
        self.has_space_for_copies(wal, is_full, bytes)
    }

    /// Returns whether one entry with records would leave no space for copies. Only small reserves
    /// allow that.
    pub fn exceeds_reserves<D: Disk>(&self, wal: &Wal<D>, bytes: usize) -> bool {
        let is_large = bytes as u64 > LARGE_BYTES_MIN.max(wal.reserve_bytes() / 4);
        is_large
            && self.catalog.has_had_named_streams()
            && !self.has_space_if_full(wal, bytes + bytes / 2)
    }

    /// Returns whether a leader that refuses records still takes so many bytes of dead letters. No
    /// trim can pass their jobs before that.
    pub fn takes_dead_letters<D: Disk>(
        &self,
        wal: &Wal<D>,
        request_bytes: usize,
        letter_bytes: usize,
    ) -> bool {
        let mut sizes = self.sizes(wal, request_bytes);
        sizes.room = self.account.room_in_reserve(wal, sizes.reserve());
        letter_bytes as u64 <= sizes.room_for_pass() && self.has_space_if_full(wal, letter_bytes)
    }

    /// Returns whether a leader that refuses records still takes small entries, such as commits of
    /// offsets. Those have no records, and free no space.
    pub fn takes_small_entries<D: Disk>(&self, wal: &Wal<D>, request_bytes: usize) -> bool {
        let mut sizes = self.sizes(wal, request_bytes);
        sizes.room = self.account.room_in_reserve(wal, sizes.reserve());
        if self.catalog.has_had_named_streams() {
            return sizes.takes_small_entries();
        }
        // No cleaning reserve is kept, so only the disk's own reserve is left for a trim.
        sizes.room > 0
    }
}
