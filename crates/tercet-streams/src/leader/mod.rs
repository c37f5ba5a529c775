//! On a leader, the streams make proposals. Nothing else in this crate needs to know who leads.
//!
//! ```text
//!  decide(request) ──► draft.rs         an entry with its records and changes, or a refusal
//!                  ──► routing.rs       first, if it names a topic with several partitions
//!  sweep(view)     ──► sweep.rs         an entry that removes what is idle, and ends what is late
//!  plan(view)      ──► expiry.rs        an entry that trims the streams which exceed their limits
//!                  ──► backlog.rs       holds back the writers of a topic that waits for a queue
//!                  ──► cleaner.rs       entries with copies of old records, and trims of the log
//!                  ──► compactor/       entries with the latest record of each key
//!                  ──► plain_trims.rs   in the place of these three, while the log is plain
//! ```
//! The *tip* is the catalog as of the end of the log, and a *draft* is an entry that is being tried
//! out on it. A log is *plain* while it has only values of `default`, and no catalog. A *pass*
//! compacts one stream.
//!
//! All state here belongs to one term. The next leader knows only what the log says, and so does
//! this node when it is elected again: its last entries may have been truncated in between.

pub(crate) mod account;
pub(crate) mod backlog;
pub(crate) mod census;
pub(crate) mod cleaner;
pub(crate) mod compactor;
pub(crate) mod copies;
pub(crate) mod counts;
pub(crate) mod draft;
pub(crate) mod expiry;
mod plain_sizes;
pub(crate) mod plain_trims;
mod proposal;
mod retries;
pub(crate) mod routing;
mod status;
pub(crate) mod sweep;
mod throttle;
pub(crate) mod view;

use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Entry, KIND_RELOCATE, Wal, WalError};

pub use self::account::Followers;
pub use self::backlog::Backlog;
use self::backlog::Backlogs;
use self::census::Census;
use self::cleaner::Cleaner;
use self::compactor::{Compactor, Pass, PassInput};
pub use self::compactor::{KEYS_MAX, Obstacle, PassReport};
use self::counts::{CountJob, RecordCounts};
use self::draft::{Draft, FindCut, Tip};
use self::expiry::{Expiry, ExpiryJob};
pub use self::proposal::{NewEntry, NoEntry, Origin, Proposal, StreamWrite};
pub use self::status::CleaningStatus;
pub use self::sweep::LEASE_GRACE;
pub use self::throttle::Hold;
use self::throttle::{Arrears, Throttle};
pub use self::view::NodeView;
use self::view::{LeaderView, MemberWait};
use crate::catalog::{Catalog, Cut};
use crate::cuts::Unknown;
use crate::format::{Beginning, KIND_CATALOG, Receipt, digest_of};
use crate::index::StreamIndex;
use crate::jobs::SLICE_BYTES;
use crate::{
    FoundRecords, MachineFailure, Name, OPERATIONS_MAX, ReadError, Retention, StreamError,
    StreamRefusal, Streams, TrimTo,
};

/// A term in which this node may propose, and what its next entry is stamped with.
#[derive(Clone, Copy, Debug)]
pub struct Lead {
    /// The term.
    pub term: u64,
    /// The next sequence number of `default` at the end of the log.
    pub next_seq: u64,
    /// The log time, in milliseconds.
    pub log_ms: u64,
    /// The time of day in milliseconds since 1970. It is a label on records.
    pub time_of_day_ms: u64,
    /// The version of the cluster, to which the next entry raises the catalog.
    pub cluster_version: u32,
    /// The generation of the cluster, which a restore or a recovery raises.
    pub generation: u64,
}

/// The state of a leader within one term.
#[derive(Debug)]
pub(crate) struct Leading<F> {
    pub(crate) term: u64,
    /// It is `None` until the catalog has caught up with the applied entries.
    tip: Option<Box<Tip>>,
    pub(crate) cleaner: Cleaner,
    pub(crate) expiry: Expiry<F>,
    /// Counts the live batches for the cleaner.
    pub(crate) census: Census<F>,
    compactor: Compactor<F>,
    /// Slows the writers that outrun the background work.
    pub(crate) throttle: Throttle,
    backlogs: Backlogs,
    /// When the next sweep is due.
    sweep_at: Duration,
    /// Since when it has swept without a break; `None` before its first sweep.
    serves_since: Option<Duration>,
}

impl<F> Leading<F> {
    /// Records that an entry of this term is appended. Its draft has changed the tip already.
    pub(crate) fn note_appended(&mut self, entry: &Entry) {
        let index = entry.header.index;
        match (entry.header.kind, &mut self.tip) {
            (KIND_CATALOG, tip) => *tip = None,
            (_, Some(tip)) if tip.catalog.index + 1 == index => tip.catalog.index = index,
            _ => {}
        }
        if entry.header.kind == KIND_RELOCATE {
            self.cleaner.note_appended(index);
        }
    }
}

impl<F: DiskFile> Leading<F> {
    /// Begins a term, in which the log ends at this index so far.
    fn new(term: u64, last_index: u64) -> Self {
        Self {
            term,
            tip: None,
            cleaner: Cleaner::new(last_index),
            expiry: Expiry::new(),
            census: Census::new(),
            compactor: Compactor::new(last_index),
            throttle: Throttle::default(),
            backlogs: Backlogs::default(),
            sweep_at: Duration::ZERO,
            serves_since: None,
        }
    }

    /// Lets each kind of background work plan its next step. Returns what the cleaner proposes.
    ///
    /// `index` is `None` while this node is incomplete. `unread_bytes` is the lag of its catalog.
    fn plan(
        &mut self,
        view: &LeaderView<'_>,
        index: Option<&StreamIndex<F>>,
        unread_bytes: u64,
        wait: &mut MemberWait,
    ) -> Vec<Proposal> {
        self.expiry.plan(view, index);

        let tip = self.tip.as_ref().map_or(view.catalog, |tip| &tip.catalog);
        let waiting = self.expiry.waiting.iter().chain(&self.compactor.waiting);
        self.backlogs.plan(&view.node, tip, waiting, view.sizes);

        let awaits_cleaning =
            view.sizes.is_tight() && self.cleaner.can_free(view, &self.census.tally);
        let may_await_pass = match index {
            Some(index) => self.compactor.plan(view, index, awaits_cleaning),
            None => false,
        };
        let arrears = Arrears { cleaning: awaits_cleaning, unread_bytes, passes: may_await_pass };
        self.throttle.plan(view.sizes, arrears);

        let needs_census = view.node.has_lost_entry || self.cleaner.is_short_of_space(view);
        if needs_census && let Some(index) = index {
            self.census.plan(view, index);
        }
        self.cleaner.plan(view, &self.census.tally, wait)
    }
}

impl<F: DiskFile> Streams<F> {
    /// Brings the tip towards the end of the log, and returns whether it is there.
    pub(crate) fn catch_up<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        lead: &Lead,
    ) -> Result<bool, MachineFailure> {
        let last = wal.last_index();
        self.keep_leader(Some(lead.term));
        let leader = self.leader.get_or_insert_with(|| Leading::new(lead.term, last));
        if leader.tip.as_ref().is_some_and(|tip| tip.catalog.index == last) {
            return Ok(true);
        }
        let mut tip = match leader.tip.take() {
            Some(tip) => tip,
            None if self.catalog.index >= self.applied => Box::new(Tip::new(self.catalog.clone())),
            None => return Ok(false),
        };
        // Plain entries need not be read: the tip only has to know how many records they have.
        if tip.catalog.is_plain() {
            let last_plain = self.catalog.since.map_or(last, |since| since - 1);
            tip.catalog.skip_plain(last_plain, self.first_seq..lead.next_seq);
        }
        let next = tip.catalog.index + 1;
        let is_in_log = (wal.first_index()..=last).contains(&next);
        let read = if is_in_log { wal.read(next, last, SLICE_BYTES) } else { Ok(Vec::new()) };
        if let Ok(entries) = &read {
            for entry in entries {
                tip.catalog.apply(entry)?;
            }
        }
        let is_ready = tip.catalog.index == last;
        // If jobs have brought the catalog further, the next attempt begins there.
        if is_ready || tip.catalog.index >= self.catalog.index {
            leader.tip = Some(tip);
        }
        match read {
            Err(error @ WalError::Faulty { .. }) => Err(error.into()),
            Ok(_) | Err(_) => Ok(is_ready),
        }
    }

    /// Drops the state of a leader, unless it is of this term.
    pub(crate) fn keep_leader(&mut self, term: Option<u64>) {
        self.leader.take_if(|leader| Some(leader.term) != term);
    }

    /// Returns whether a request must wait for an entry that begins the catalog.
    pub fn begins_catalog(&self, write: &StreamWrite<'_>) -> bool {
        !self.has_catalog() && !write.is_plain()
    }

    /// Decides on a request. If it [begins the catalog](Self::begins_catalog), the proposal is the
    /// entry for that: append it, and ask again. Any other entry counts as appended, until it is
    /// [taken back](Self::take_back).
    ///
    /// # Errors
    /// Returns the reason why the request gets no entry. It has changed nothing.
    pub fn decide<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        lead: &Lead,
        origin: Origin<'_>,
        write: &StreamWrite<'_>,
    ) -> Result<Proposal, NoEntry> {
        if let Some(excess) = write.operations().get(OPERATIONS_MAX) {
            const { assert!(OPERATIONS_MAX == 1300, "the message names it") };
            let why = StreamRefusal::Invalid("the request has too many parts, over 1300: split it");
            return Err(NoEntry::of(&excess.stream)(why));
        }
        // The next tick reports why this fails.
        if !self.catch_up(wal, lead).unwrap_or(false) {
            return Err(NoEntry::NotReady);
        }
        if self.begins_catalog(write) {
            return self.begin_catalog(wal, lead, origin, write);
        }
        // The search for a cut needs the rest of this struct.
        let mut tip =
            self.leader.as_mut().and_then(|leader| leader.tip.take()).expect("it has caught up");
        let proposal = self.decide_on(wal, &mut tip, lead, origin, write);
        let leader = self.leader.as_mut().expect("it leads");
        if let Ok(Proposal::Entry(entry)) = &proposal {
            leader.backlogs.note_proposed(&tip.catalog, write, entry.bytes() as u64);
        }
        leader.tip = Some(tip);
        proposal
    }

    fn decide_on<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        tip: &mut Tip,
        lead: &Lead,
        origin: Origin<'_>,
        write: &StreamWrite<'_>,
    ) -> Result<Proposal, NoEntry> {
        if let StreamWrite::Operations { operations, .. } = write
            && tip.catalog.is_plain()
        {
            let draft = draft(tip, lead, origin, write, &cut_nothing)?;
            let Some(seq) = write.plain_trim() else {
                return Ok(Proposal::Entry(draft.finish_plain(operations)));
            };
            let last = plain_trims::last_entry_before(&self.catalog, wal, seq)?;
            return Ok(Proposal::Trim { last, corrupt: None });
        }
        let find_cut = |tip: &Catalog, id, to| self.find_cut(wal, tip, id, to, lead.log_ms);
        let backlogs = &self.leader.as_ref().expect("it leads").backlogs;
        // A request for a whole topic becomes steps on its partitions.
        if routing::is_needed(&tip.catalog, write) {
            backlogs.check(&tip.catalog, write)?;
            return routing::entry(tip, lead, origin, write, &find_cut).map(Proposal::Entry);
        }
        let stream = || {
            write.operations().last().map_or_else(Name::default_stream, |last| last.stream.clone())
        };
        let draft = draft(tip, lead, origin, write, &find_cut)?;
        if let Some(original) = draft.repeats
            && let StreamWrite::Batch { append, .. } = write
        {
            self.check_retry(wal, original, append)?;
        }
        // A repeated batch is in its stream already.
        if draft.repeats.is_none() {
            backlogs.check(draft.catalog(), write)?;
        }
        let entry = draft.finish();
        entry
            .map(Proposal::Entry)
            .map_err(|why| NoEntry::Stream(StreamError { stream: stream(), why }))
    }

    /// Returns the entry that begins the catalog, if the request would succeed after it.
    fn begin_catalog<D: Disk>(
        &self,
        wal: &Wal<D>,
        lead: &Lead,
        origin: Origin<'_>,
        write: &StreamWrite<'_>,
    ) -> Result<Proposal, NoEntry> {
        let beginning = Beginning {
            first_seq: self.first_seq,
            record_bytes: self.plain_record_bytes(wal, lead.next_seq),
            greatest_ms: lead.time_of_day_ms,
        };
        let mut trial = Tip::new(self.catalog.clone());
        trial.catalog.begin(beginning, lead.next_seq);
        draft(&mut trial, lead, origin, write, &cut_nothing)?;
        Ok(Proposal::Entry(NewEntry::new(KIND_CATALOG, beginning.encode())))
    }

    /// Records that an entry was not appended. Those that were proposed after it must not be,
    /// either.
    pub fn take_back<D: Disk>(&mut self, wal: &Wal<D>, entry: &NewEntry) {
        let Some(leader) = &mut self.leader else { return };
        if let Some(tip) = &mut leader.tip
            && let Some(savepoint) = entry.savepoint
        {
            tip.roll_back(savepoint);
        }
        leader.expiry.take_back(wal.last_index());
        leader.compactor.take_back(wal.last_index());
        if entry.kind == KIND_RELOCATE {
            leader.cleaner.take_back(entry.body().len(), wal.last_index());
        }
    }

    /// Records that all proposed entries are appended or taken back.
    pub fn release(&mut self) {
        if let Some(Leading { tip: Some(tip), .. }) = &mut self.leader {
            tip.release();
        }
    }

    /// Returns the entry that removes what is idle or unfinished, and aborts late transactions, if
    /// one is due. Call it after a [tick](Self::tick) that was ready.
    pub fn sweep(&mut self, lead: &Lead, node: &NodeView) -> Option<Proposal> {
        let Leading { tip, census, compactor, sweep_at, serves_since, .. } =
            self.leader.as_mut()?;
        if node.now < *sweep_at {
            return None;
        }
        // Workers may have been unable to renew their leases, so their grace begins again.
        if node.refuses_records || node.now > *sweep_at + sweep::INTERVAL {
            *serves_since = None;
        }
        let ends_leases = node.now >= *serves_since.get_or_insert(node.now) + LEASE_GRACE;
        *sweep_at = node.now + sweep::INTERVAL;
        let lead = Lead { log_ms: node.log_ms, ..*lead };
        let mut draft = Draft::new(tip.as_mut()?, Receipt::own(lead.time_of_day_ms), &lead);
        compactor.abort_leftovers(&mut draft);
        sweep::Sweep { node, lost: &census.tally.lost, ends_leases }.add_to(&mut draft);
        if draft.is_empty() {
            return None;
        }
        draft.finish().ok().map(Proposal::Entry)
    }

    /// Returns what retention and cleaning propose now. Call it after a [tick](Self::tick) that was
    /// ready.
    pub fn plan<D: Disk>(&mut self, wal: &Wal<D>, node: NodeView) -> Vec<Proposal> {
        self.account.refuses_records = node.refuses_records;
        let has_room = self.leader.as_ref().is_some_and(|leader| {
            self.has_space_for_copies(wal, node.is_full, leader.cleaner.copy_bytes)
        });
        let has_catalog = self.has_catalog();
        let sizes = self.sizes(wal, node.request_bytes);
        let (_, unread_bytes) = self.unread_bytes(wal);
        let Self { catalog, leader: Some(leader), member_wait: wait, .. } = self else {
            return Vec::new();
        };
        // A plain log needs no trim if it has no limits, or if its catalog is about to begin.
        if catalog.is_plain() && (has_catalog || node.retention == Retention::default()) {
            return Vec::new();
        }
        let mut segments = wal.segment_ends();
        segments.truncate(segments.partition_point(|end| end.index <= self.applied));
        let view = LeaderView {
            node,
            catalog,
            log: wal,
            sizes,
            segments,
            corrupt: wal.faulty().map(|(index, _)| index).collect(),
            has_room,
        };
        if catalog.is_plain() {
            let last = plain_trims::plan(&view, &mut self.plain_check_at, wait);
            return Vec::from_iter(last.map(|last| Proposal::Trim { last, corrupt: None }));
        }
        // A node whose catalog is ahead of its entries is incomplete, and so is its index.
        let index = (self.applied >= catalog.index).then_some(&self.index);
        leader.plan(&view, index, unread_bytes, wait)
    }

    /// Lets a leader clean its log up to an entry now, whatever that costs. The wish ends with the
    /// term.
    pub fn clean_up_to(&mut self, index: u64) {
        if let Some(Leading { cleaner, .. }) = &mut self.leader {
            cleaner.wanted = cleaner.wanted.max(index.min(self.applied).min(self.catalog.index));
        }
    }

    /// Returns the entry with the cuts that a job has found.
    pub(crate) fn expire<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        lead: &Lead,
        mut job: ExpiryJob<F>,
    ) -> Option<Proposal> {
        self.leader.as_mut()?.expiry.end_job(&mut job);
        if job.cuts.is_empty() || !self.catch_up(wal, lead).ok()? {
            return None;
        }
        let Leading { tip, expiry, .. } = self.leader.as_mut()?;
        let mut draft = Draft::new(tip.as_mut()?, Receipt::own(lead.time_of_day_ms), lead);
        expiry.add_cuts(job, &mut draft);
        draft.finish().ok().map(Proposal::Entry)
    }

    /// Goes on counting the records of a stream with holes. Returns the count if it needs the disk.
    pub(crate) fn begin_count_job<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
    ) -> Option<Box<CountJob<F>>> {
        // The read needs the rest of this struct.
        let mut counts =
            std::mem::replace(&mut self.leader.as_mut()?.expiry.counts, RecordCounts::new());
        let job = counts.take_job(now, &self.catalog, |reading| self.find(wal, reading));
        self.leader.as_mut()?.expiry.counts = counts;
        job
    }

    /// Returns the pass of a compaction with the input for its next job, if that is due.
    pub(crate) fn begin_compaction_job<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
    ) -> Option<Box<Pass<F>>> {
        let Leading { compactor, throttle, .. } = self.leader.as_mut()?;
        let mut pass = compactor.take_job(now, &self.catalog, throttle.is_active())?;
        let stream = self.catalog.get(pass.id);
        let first_seq = stream.map_or(u64::MAX, |stream| self.catalog.seqs_of(stream).start);
        match pass.reading(first_seq).map(|reading| self.find(wal, reading)) {
            Some(Ok(FoundRecords::All(page))) => pass.input = PassInput::Batches(page.batches),
            Some(Ok(FoundRecords::OnDisk(pending))) => pass.input = PassInput::Pending(pending),
            // A trim has overtaken the read, or the stream is gone. The catalog says how the pass
            // goes on.
            None | Some(Err(ReadError::Stream(_))) => {}
            Some(Err(error)) => pass.fail(error),
        }
        Some(pass)
    }

    /// Takes a pass back from its job, and returns its next entry.
    pub(crate) fn end_compaction_job<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        lead: &Lead,
        mut pass: Box<Pass<F>>,
    ) -> Result<Option<Proposal>, MachineFailure> {
        let is_ready = self.catch_up(wal, lead).unwrap_or(false);
        // The search for a cut needs the rest of this struct.
        let mut leader = self.leader.take().expect("it leads");
        let find_cut = |tip: &Catalog, id, to| self.find_cut(wal, tip, id, to, lead.log_ms);
        let tip = if is_ready { leader.tip.as_mut() } else { None };
        let mut draft = tip.map(|tip| Draft::new(tip, Receipt::own(lead.time_of_day_ms), lead));
        let sizes = self.sizes(wal, leader.compactor.request_bytes());
        leader.throttle.note_pass(std::mem::take(&mut pass.read_bytes));
        if pass.is_needless()
            && let Some(topic) = self.catalog.id_of(pass.name.split().0)
        {
            leader.throttle.note_needless_pass(topic);
        }
        let ended = leader.compactor.end_job(pass, now, sizes, draft.as_mut(), &find_cut);
        let entry = draft.filter(|draft| !draft.is_empty() && ended.corrupt.is_none());
        let entry =
            entry.map(|draft| draft.finish().expect("survivors are no larger than their requests"));
        self.leader = Some(leader);
        self.passes += u64::from(ended.has_switched);
        self.compacted_bytes += ended.written_bytes;
        match ended.corrupt {
            Some(index) => Err(WalError::Faulty { index, term: 0 }.into()),
            None => Ok(entry.map(Proposal::Entry)),
        }
    }
}

/// The [`FindCut`] of a plain log. There the log itself is trimmed, so the tip keeps its cut.
fn cut_nothing(tip: &Catalog, id: u64, _: TrimTo) -> Result<Cut, Unknown> {
    Ok(tip.extent(id).cut)
}

/// Tries a request out on a tip.
pub(crate) fn draft<'a>(
    tip: &'a mut Tip,
    lead: &Lead,
    origin: Origin<'a>,
    write: &StreamWrite<'a>,
    find_cut: &FindCut<'_>,
) -> Result<Draft<'a>, NoEntry> {
    let receipt = receipt_of(&tip.catalog, lead, origin, write);
    let mut draft = Draft::new(tip, receipt, lead);
    match *write {
        StreamWrite::Operations { operations, .. } => draft.add_all(operations, find_cut),
        StreamWrite::Batch { sequence, append } => draft.add_batch(sequence, append, find_cut),
        StreamWrite::Register { producer } => draft.register(producer).map_err(NoEntry::unnamed),
        StreamWrite::Group(change) => draft.change_group(change).map_err(NoEntry::unnamed),
        StreamWrite::Transaction(request) => draft.transact(request),
    }?;
    Ok(draft)
}

/// Returns the receipt of a request, still without its results.
fn receipt_of<'a>(
    catalog: &Catalog,
    lead: &Lead,
    origin: Origin<'a>,
    write: &StreamWrite<'_>,
) -> Receipt<'a> {
    // A plain entry has no digest, because anyone can calculate it from the values.
    let has_digest = write.is_remembered() && !catalog.is_plain();
    let digest = if has_digest { digest_of(write.operations()) } else { 0 };
    Receipt { digest, ..Receipt::new(lead.time_of_day_ms, origin.client.clone(), origin.label) }
}
