//! Trimming the log: a leader appends an entry with the head, and each node acts on the entry when
//! it has applied it.

use std::collections::VecDeque;

use bytes::Bytes;
use tercet_raft::{Index, Input, LogPos, Message, Time};
use tercet_wal::{Disk, Entry, Head, WalError};

use super::submit::SubmitDecision;
use super::{Incoming, Log, Phase, Replica};
use crate::error::{Fatal, fatal};
use crate::io::{Effect, SubmitError, Submitted};
use crate::log_head::{HEAD_BYTES_MAX, LogHead, head_message};

impl<D: Disk> Log<D> {
    /// Decides how a leader handles a request to trim the log before a record.
    pub(super) fn consider_trim(&self, before: u64) -> SubmitDecision {
        let refuse = |why| SubmitDecision::Answer(Err(why));
        // The head must name all requests of the entries that go, and all readmissions.
        if self.raft.faulty_count() > 0 || !self.requests.is_complete() {
            return refuse(SubmitError::Repairing);
        }
        let (next_seq, last) = (self.applied_next_seq, self.applied);
        if before > next_seq {
            return refuse(SubmitError::Conflict { next_seq });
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
            }));
        }
        let Ok(header) = self.wal.header(to) else { return refuse(SubmitError::Repairing) };
        let table = self.raft.table_at(Index(to));
        let body = LogHead::encode(
            header.next_seq(),
            header.time_ms,
            &table,
            &self.addresses.logged_at(to),
            &self.revocations.up_to(to),
            &self.requests.table().encode(to, header.term),
        );
        if body.len() > HEAD_BYTES_MAX {
            return refuse(SubmitError::TooManyRequests);
        }
        SubmitDecision::ProposeBody(body.into())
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
            "the other nodes have trimmed what this log lacks: it begins anew with record {}",
            head.next_seq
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
}

impl<D: Disk> Replica<D> {
    /// Trims the log as far as the applied entries say. An entry may trim less than an earlier one,
    /// so each of them counts.
    pub(super) fn trim_log(&mut self, now: Time) -> Result<(), Fatal> {
        while let Phase::Running(log) = &mut self.phase
            && let Some(at) = log.next_trim()
        {
            let entry: Entry = match log.wal.read(at, at, u64::MAX) {
                Err(WalError::Faulty { index, .. }) => {
                    // The log is trimmed when the entry is repaired.
                    log.repairs.suspect(index);
                    return Ok(());
                }
                read => read.map_err(fatal)?.remove(0),
            };
            let head = LogHead::of(&entry).expect("checked when it arrived");
            let (to, content): (LogPos, Bytes) = (head.to(), entry.frame);
            if to.index.0 < log.wal.first_index() {
                log.trims.remove(&at);
                continue;
            }
            let stored = Head { index: to.index.0, term: to.term.0, content };
            let keeps_lines = log.values.file.can_keep_lines_before(head.next_seq);
            match log.wal.trim(&mut self.disk, stored) {
                Err(WalError::Full) => return Ok(()),
                trimmed => trimmed.map_err(fatal)?,
            }
            log.first_seq = head.next_seq;
            log.requests.trim(head.requests);
            log.revocations.trim(to.index.0, head.revoked);
            if !keeps_lines {
                log.values.rebuild(&mut self.disk, (log.wal.first_index(), log.first_seq));
            }
            let text = format!("the log was trimmed, and begins with record {}", head.next_seq);
            self.effects.push_back(Effect::info(text));
            log.trims.remove(&at);
            log.trims = log.trims.split_off(&(to.index.0 + 1));
            log.addresses.trim(to.index.0, &head.addresses);
            let input = Input::Trimmed { to: to.index, table: head.table };
            self.step(now, input, Incoming::default())?;
        }
        Ok(())
    }
}
