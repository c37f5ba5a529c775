//! Trimming the log. A leader appends an entry with the *head*, which stands for all entries that
//! go (`log_head.rs`). Each node acts on that entry when it has applied it:
//!
//! ```text
//!  entry 900 is "trim up to 500"  ─►  begin_trim: the log stores the head, and deletes segments
//!                                 ─►  end_trim: the tables, the streams and the core forget 1 to 500
//! ```
//! A follower whose log ends before 500 gets the head in a message instead, and begins anew after
//! it.

use tercet_raft::{Index, Input, LogPos, Message, Term};
use tercet_streams::format::HEAD_BYTES_MAX;
use tercet_streams::{Catalog, NewEntry};
use tercet_wal::{Disk, Entry, Head, WalError};

use super::{Log, NodeParts};
use crate::content::KIND_TRIM;
use crate::error::{Fatal, fatal};
use crate::io::{Effect, SubmitError};
use crate::log_head::{KnownTables, LogHead, head_message, trimmed_head_unless_seen};
use crate::values::LogStart;

/// A leader's next trim. A job adds the catalog to its head, because a large one would delay the
/// heartbeats.
#[derive(Debug)]
pub(super) struct TrimJob {
    /// The term in which the trim was planned. It is proposed only in that term.
    term: Term,
    /// The corrupt entry that the trim is to remove.
    corrupt: Option<u64>,
    /// The encoded head.
    body: Vec<u8>,
    /// The catalog of streams, until `run` has added it to `body`.
    catalog: Option<Catalog>,
}

impl TrimJob {
    pub(super) fn run(&mut self) {
        if let Some(catalog) = self.catalog.take() {
            self.body = LogHead::with_catalog(&self.body, &catalog);
        }
    }

    /// Returns the entry that trims the log.
    pub(super) fn into_entry(mut self) -> Result<NewEntry, SubmitError> {
        self.run();
        (self.body.len() <= HEAD_BYTES_MAX)
            .then(|| NewEntry::new(KIND_TRIM, self.body))
            .ok_or(SubmitError::TooManyRequests)
    }
}

/// The stage of the [`TrimJob`].
#[derive(Debug)]
pub(super) enum PlannedTrim {
    None,
    Waiting(Box<TrimJob>),
    Running,
}

impl PlannedTrim {
    /// Returns the job if it waits, and marks it as running.
    pub(super) fn take_job(&mut self) -> Option<Box<TrimJob>> {
        match std::mem::replace(self, Self::Running) {
            Self::Waiting(job) => return Some(job),
            same @ (Self::None | Self::Running) => *self = same,
        }
        None
    }
}

impl<D: Disk> Log<D> {
    /// Returns whether this node knows all requests, members and revocations, which a head must
    /// name.
    pub(super) fn knows_head(&self) -> bool {
        self.raft.knows_members() && self.derived.is_complete()
    }

    /// Returns whether a trim is in progress. One whose entry is corrupt may never end.
    pub(super) fn awaits_trim(&self) -> bool {
        self.derived.trims.last().is_some_and(|at| !self.wal.is_faulty(*at))
    }

    /// Prepares a trim of the log up to an applied entry.
    pub(super) fn trim_job(&self, to: u64) -> Result<TrimJob, SubmitError> {
        let last =
            self.wal.header(to).ok().filter(|_| self.knows_head()).ok_or(SubmitError::Repairing)?;
        let body = self.derived.head(&last, &self.raft.table_at(Index(to)));
        let catalog = Some(self.streams.catalog()).filter(|it| !it.is_plain()).cloned();
        Ok(TrimJob { term: self.raft.term(), corrupt: None, body, catalog })
    }

    /// Begins a trim that retention or cleaning has proposed.
    pub(super) fn plan_trim(
        &mut self,
        host: &mut NodeParts<'_, D>,
        to: u64,
        corrupt: Option<u64>,
    ) -> Result<(), Fatal> {
        match self.trim_job(to).map(|job| TrimJob { corrupt, ..job }) {
            // A head without a catalog must be in the log before any request can begin one.
            Ok(job) if job.catalog.is_none() => self.propose_trim(host, job)?,
            Ok(job) => self.planned_trim = PlannedTrim::Waiting(Box::new(job)),
            Err(_) => {}
        }
        Ok(())
    }

    /// Appends the entry of a trim, if this node still leads in its term.
    pub(super) fn propose_trim(
        &mut self,
        host: &mut NodeParts<'_, D>,
        job: TrimJob,
    ) -> Result<(), Fatal> {
        self.planned_trim = PlannedTrim::None;
        let corrupt = job.corrupt;
        if self.lead().is_some_and(|lead| lead.term == job.term.0)
            && let Ok(entry) = job.into_entry()
            && self.propose_own(host, entry)?
        {
            let text =
                |index| format!("the corrupt entry {index} holds no live record, and is trimmed");
            host.effects.extend(corrupt.map(text).map(Effect::info));
        }
        Ok(())
    }

    /// Returns the index of the last applied entry that trims the log, if this node has not acted on it.
    fn next_trim(&self) -> Option<u64> {
        self.derived.trims.range(..=self.applied).next_back().copied()
    }

    /// Returns the sequence number after the last record up to an entry. The entry may be the last
    /// one that was trimmed.
    pub(super) fn next_seq_after(&mut self, index: u64) -> Result<u64, Fatal> {
        if index < self.wal.first_index() {
            return Ok(self.streams.first_in_log());
        }
        Ok(self.header_of(index)?.next_seq())
    }

    /// Replaces what is known of the log by the head that a leader sent. Returns it as the log
    /// stores it.
    pub(super) fn begin_after(
        &mut self,
        host: &mut NodeParts<'_, D>,
        to: LogPos,
        entry: &Entry,
    ) -> Head {
        let mut head = LogHead::of(entry).expect("checked when it arrived");
        let first_seq = head.first_seq();
        self.values.note_replaced(LogStart::of(Some(&head)));
        // Nothing of the old log stays, so everything is truncated from index 0 on.
        self.streams.truncate(0);
        self.streams.trim(&self.wal, to.index.0, head.next_seq, head.catalog.take());
        self.encoder.next_seq = head.next_seq;
        self.log_clock.set(head.time_ms, host.now);
        self.derived.replace(head);
        self.repairs.drop_copies();
        self.waiters.truncate(0, host.effects);
        host.effects.push_back(Effect::info(format!(
            "the other nodes have trimmed what this log lacks: it begins anew with record {first_seq}",
        )));
        Head { index: to.index.0, term: to.term.0, content: entry.frame.clone() }
    }

    /// Returns the entry to send with a message, if the message needs one. Returns `None` if the
    /// log was trimmed again since the core made the message: the core repeats it.
    pub(super) fn entries_with(&self, message: &mut Message) -> Option<Vec<Entry>> {
        let Message::Head { to, .. } = message else { return Some(Vec::new()) };
        let stored = self.wal.head().filter(|head| head.index == to.index.0)?;
        let entry = Entry::parse(stored.content.clone()).ok()?;
        *message = head_message(&entry)?;
        Some(vec![entry])
    }

    /// Records a head that the leader sent, although this log goes beyond it. The leader does that
    /// for a node that has no space for the entries up to the one that trims.
    pub(super) fn note_offered_head(&mut self, entry: &Entry) {
        let to = LogHead::outline(entry).expect("checked when it arrived").to();
        if to.index.0 >= self.wal.first_index() && self.raft.term_at(to.index) == Some(to.term) {
            self.offered_head = Some((to, entry.clone()));
        }
    }

    /// Requests the next trim that the applied entries ask for. An entry may trim less than an
    /// earlier one, so each of them counts. It stays in `trims` until the trim is done.
    pub(super) fn begin_trim(&mut self) -> Result<(), Fatal> {
        let first = self.wal.first_index();
        self.offered_head.take_if(|(to, _)| to.index.0 < first);
        if let Some((to, entry)) =
            self.offered_head.clone().filter(|(to, _)| to.index.0 <= self.applied)
        {
            self.request_trim(to, entry);
            return Ok(());
        }
        while let Some(at) = self.next_trim() {
            let entry: Entry = match self.wal.read(at, at, u64::MAX) {
                Err(WalError::Faulty { index, .. }) => {
                    // The log is trimmed when the entry is repaired.
                    self.repairs.suspect(index);
                    break;
                }
                read => read.map_err(fatal)?.remove(0),
            };
            let to = LogHead::outline(&entry).expect("checked when it arrived").to();
            if to.index.0 >= first {
                self.request_trim(to, entry);
                break;
            }
            self.derived.trims.remove(&at);
            self.resume_values();
        }
        Ok(())
    }

    /// Lets `values.log` grow again if the trim for which it made room was dropped.
    pub(super) fn resume_values(&mut self) {
        if !self.awaits_trim() && self.offered_head.is_none() {
            self.values.resume();
        }
    }

    fn request_trim(&mut self, to: LogPos, entry: Entry) {
        self.wal.request_trim(Head { index: to.index.0, term: to.term.0, content: entry.frame });
    }

    /// Forgets what the log has trimmed, now that its head is durable.
    pub(super) fn end_trim(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        // The catalog and the requests in the head are decoded only if this node lacks them.
        let own = self.streams.catalog();
        let catalog = if own.is_plain() { 0 } else { own.index() };
        let head = trimmed_head_unless_seen(
            &self.wal,
            KnownTables { catalog, requests: self.derived.requests.is_complete() },
        );
        let mut head = head.map_err(fatal)?.expect("it was stored");
        let to = head.to().index;
        let table = head.table.clone();
        if to <= self.raft.base().index {
            // A head of the leader has replaced the whole log meanwhile.
            return Ok(());
        }
        // Cleaning goes on all the time, and changes nothing that a reader sees.
        if head.catalog_first_seq.is_none() {
            let text = format!("the log was trimmed, and begins with record {}", head.next_seq);
            host.effects.push_back(Effect::info(text));
        }
        self.values.note_trimmed(LogStart::of(Some(&head)), self.space.is_full());
        self.streams.trim(&self.wal, to.0, head.next_seq, head.catalog.take());
        self.derived.trim(head);
        self.begin_trim()?;
        self.step(host, Input::Trimmed { to, table })
    }
}
