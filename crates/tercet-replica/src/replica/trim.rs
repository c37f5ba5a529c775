//! Trimming the log: a leader appends an entry with the head, and each node acts on the entry when
//! it has applied it.

use std::collections::VecDeque;

use tercet_raft::{Index, Input, LogPos, Message, Time};
use tercet_wal::{Disk, Entry, Head, WalError};

use super::submit::{Prepared, SubmitDecision};
use super::{Incoming, Log, Phase, Replica};
use crate::content::KIND_TRIM;
use crate::error::{Fatal, fatal};
use crate::io::{Effect, SubmitError, Submitted};
use crate::log_head::{HEAD_BYTES_MAX, LogHead, head_message, trimmed_head};
use crate::values::LogStart;

impl<D: Disk> Log<D> {
    /// Decides how a leader handles a request to trim the log before a record.
    pub(super) fn consider_trim(&self, before: u64) -> SubmitDecision {
        let refuse = |why| SubmitDecision::Answer(Err(why));
        if !self.knows_head() {
            return refuse(SubmitError::Repairing);
        }
        let (next_seq, last) = (self.applied_next_seq, self.applied);
        if before > self.encoder.next_seq {
            return refuse(SubmitError::Conflict { next_seq: self.encoder.next_seq });
        }
        if before > next_seq {
            // The record may be acknowledged already: a leader does that before it applies.
            return refuse(SubmitError::CatchingUp);
        }
        let first_left = match before {
            _ if before <= self.first_seq => Ok(self.wal.first_index()),
            _ if before == next_seq => Ok(last + 1),
            _ => self.wal.index_of_record(before),
        };
        let Ok(to) = first_left.map(|index| index - 1) else {
            return refuse(SubmitError::Repairing);
        };
        if to < self.wal.first_index() {
            return SubmitDecision::Answer(Ok(Submitted {
                first_seq: self.first_seq,
                last_seq: self.first_seq - 1,
                term: self.raft.term().0,
                index: to,
                duplicate: true,
                key_held_ms: None,
                durable_on: self.raft.durable_on(Index(to)),
                results: Vec::new(),
            }));
        }
        self.head_body(to)
            .map_or_else(refuse, |body| SubmitDecision::prepared(Prepared::of(KIND_TRIM, body)))
    }

    /// Returns whether this node knows all requests, members and revocations, which a head must name.
    fn knows_head(&self) -> bool {
        self.raft.knows_members()
            && self.revocations.unread.is_empty()
            && self.requests.is_complete()
    }

    /// Returns whether a trim is in progress. One whose entry is corrupt may never end.
    pub(super) fn awaits_trim(&self) -> bool {
        self.trims.last().is_some_and(|at| !self.wal.is_faulty(*at))
    }

    /// Returns the body of the entry that trims the log up to an applied entry.
    pub(super) fn head_body(&self, to: u64) -> Result<Vec<u8>, SubmitError> {
        let header =
            self.wal.header(to).ok().filter(|_| self.knows_head()).ok_or(SubmitError::Repairing)?;
        let table = self.raft.table_at(Index(to));
        let body = LogHead::encode(
            header.next_seq(),
            header.time_ms,
            &table,
            &self.addresses.logged_at(to),
            &self.revocations.up_to(to),
            &self.requests.table().encode(to, header.term),
        );
        let body =
            self.catalog().map(|catalog| LogHead::with_catalog(&body, catalog)).unwrap_or(body);
        if body.len() > HEAD_BYTES_MAX { Err(SubmitError::TooManyRequests) } else { Ok(body) }
    }

    /// Returns the index of the last applied entry that trims the log, if this node has not acted on it.
    fn next_trim(&self) -> Option<u64> {
        self.trims.range(..=self.applied).next_back().copied()
    }

    /// Returns the sequence number after the last record up to an entry. The entry may be the last
    /// one that was trimmed.
    pub(super) fn next_seq_after(&mut self, index: u64) -> Result<u64, Fatal> {
        if index < self.wal.first_index() {
            return Ok(self.first_seq);
        }
        Ok(self.header_of(index)?.next_seq())
    }

    /// Replaces what is known of the log by the head that a leader sent. Returns it as the log
    /// stores it.
    pub(super) fn begin_after(
        &mut self,
        now: Time,
        to: LogPos,
        entry: &Entry,
        effects: &mut VecDeque<Effect>,
    ) -> Head {
        let head = LogHead::of(entry).expect("checked when it arrived");
        let first_seq = head.first_seq();
        self.values.note_replaced(LogStart::of(Some(&head)));
        self.truncate_streams(0);
        self.trim_streams(to, head.catalog);
        self.first_seq = head.next_seq;
        self.encoder.next_seq = head.next_seq;
        self.log_clock.note(head.time_ms, now);
        self.addresses.truncate(0);
        self.addresses.trim(to.index.0, &head.addresses);
        self.revocations.truncate(0);
        self.revocations.trim(to.index.0, head.revoked);
        self.requests.begin_after(head.requests);
        self.repairs.drop_copies();
        self.trims.clear();
        self.waiters.truncate(0, effects);
        effects.push_back(Effect::info(format!(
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

    /// Records a head that the leader sent, although this log goes beyond it. The leader does that for a
    /// node that has no space for the entries up to the one that trims.
    pub(super) fn note_offered_head(&mut self, entry: &Entry) {
        let to = LogHead::of(entry).expect("checked when it arrived").to();
        if to.index.0 >= self.wal.first_index() && self.raft.term_at(to.index) == Some(to.term) {
            self.offered_head = Some((to, entry.clone()));
        }
    }

    /// Requests the next trim that the applied entries ask for. An entry may trim less than an earlier
    /// one, so each of them counts. It stays in `trims` until the trim is done.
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
            let to = LogHead::of(&entry).expect("checked when it arrived").to();
            if to.index.0 >= first {
                self.request_trim(to, entry);
                break;
            }
            self.trims.remove(&at);
        }
        Ok(())
    }

    fn request_trim(&mut self, to: LogPos, entry: Entry) {
        self.wal.request_trim(Head { index: to.index.0, term: to.term.0, content: entry.frame });
    }
}

impl<D: Disk> Replica<D> {
    /// Forgets what the log has trimmed, now that its head is durable.
    pub(super) fn end_trim(&mut self, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let head = trimmed_head(&log.wal).map_err(fatal)?.expect("it was stored");
        let to = head.to().index;
        if to <= log.raft.base().index {
            // A head of the leader has replaced the whole log meanwhile.
            return Ok(());
        }
        let (start, is_cleaning) = (LogStart::of(Some(&head)), head.catalog.is_some());
        log.trim_streams(head.to(), head.catalog);
        log.first_seq = head.next_seq;
        log.requests.trim(head.requests);
        log.revocations.trim(to.0, head.revoked);
        log.values.note_trimmed(start, log.space.is_full());
        log.trims = log.trims.split_off(&(to.0 + 1));
        log.addresses.trim(to.0, &head.addresses);
        log.begin_trim()?;
        // Cleaning goes on all the time, and changes nothing that a reader sees.
        if !is_cleaning {
            let text = format!("the log was trimmed, and begins with record {}", head.next_seq);
            self.effects.push_back(Effect::info(text));
        }
        self.step(now, Input::Trimmed { to, table: head.table }, Incoming::default())
    }
}
