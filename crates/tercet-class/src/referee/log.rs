//! The rules for logs (§5.3): what a leader appends and sends, and what a follower makes of it.

use tercet_raft::NodeId;

use super::{Checked, Notes, Referee, fail, note_unless, require};
use crate::protocol::{Append, Body, Entry, Exchange, Message, State, log_text};

impl Referee {
    pub(super) fn check_log(&self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        if let Some(Message { from, body: Body::Append(append), .. }) = exchange.current() {
            self.check_follower(exchange, *from, append, notes)?;
        } else if after.leads() {
            self.check_leader(exchange)?;
        } else {
            require!(
                after.log == before.log,
                OnlyLeaderAppends,
                "is {}, and changed its log without an Append",
                after.role
            );
        }
        for sent in exchange.sent() {
            if let Body::Append(append) = &sent.body {
                check_sent(after, sent.to, append)?;
            }
        }
        Ok(())
    }

    fn check_leader(&self, exchange: &Exchange) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        let kept = common(&before.log, &after.log);
        require!(
            kept == before.log.len(),
            LeaderAppendOnly,
            "leads term {}, and changed or removed its entry {} at index {}",
            after.term,
            before.log[kept],
            kept + 1
        );
        let mut waiting = self.unappended(exchange.node);
        for entry in &after.log[kept..] {
            require!(
                entry.term == after.term,
                AppendSubmitted,
                "leads term {}, and appended {entry}",
                after.term
            );
            let Some(value) = &entry.value else { continue };
            let place = waiting.iter().position(|waits| waits == value);
            require!(
                place.map(|place| waiting.remove(place)).is_some(),
                AppendSubmitted,
                "appended {entry}, for which no submit waits"
            );
        }
        Ok(())
    }

    fn check_follower(
        &self,
        exchange: &Exchange,
        from: NodeId,
        append: &Append,
        notes: &mut Notes,
    ) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        let Append { prev, prev_term, entries, .. } = append;
        let leader = self.leaders.get(&after.term).map_or(&[][..], Vec::as_slice);
        let reply = exchange.sent().find_map(|sent| {
            if let Body::AppendReply { last, .. } = sent.body { Some(last) } else { None }
        });
        let kept = common(&before.log, &after.log);
        let has_new_entries = after.log.len() > kept;
        let matches = before.term_at(*prev) == Some(*prev_term);
        if matches {
            let place = if *prev == 0 {
                "begins the log".to_owned()
            } else {
                format!("follows its entry at index {prev}")
            };
            note_unless!(
                notes,
                reply.is_some(),
                AcceptMatching as Progress,
                "did not reply to an Append of {from} that {place}"
            );
            note_unless!(
                notes,
                reply != Some(None),
                AcceptMatching as Progress,
                "refused an Append of {from} that {place}"
            );
        } else {
            let has = before.term_at(*prev).map_or_else(
                || format!("its log ends at index {}", before.log.len()),
                |term| format!("it has term {term} there"),
            );
            let what = format!("an Append of {from} that follows term {prev_term} at index {prev}");
            require!(
                reply.flatten().is_none() && !has_new_entries,
                ConsistencyCheck,
                "accepted {what}, but {has}"
            );
            note_unless!(
                notes,
                reply.is_some(),
                ConsistencyCheck as Progress,
                "sent no refusal of {what}, though {has}"
            );
        }
        // An entry that the leader lacks cannot be committed, so a node may remove it early.
        if let Some(removed) = before.log.get(kept) {
            let agrees = common(&before.log, leader) > kept;
            require!(
                !agrees,
                KeepMatching,
                "removed its entry {removed} at index {}, which the leader {from} has, too",
                kept + 1
            );
        }
        let Some(last) = reply.flatten() else { return Ok(()) };
        let agreed = common(&after.log, leader);
        let (sent, log) = (log_text(entries), log_text(&after.log));
        require!(
            agreed >= append.end() || after.log.len() > agreed,
            AcceptMatching,
            "replied ok to {sent} after index {prev}, but its log is {log}"
        );
        require!(
            agreed >= append.end() && (agreed == after.log.len() || !has_new_entries),
            RemoveConflicts,
            "took {sent} after index {prev}, and its log became {log}, which differs from that of the leader {from} at index {}",
            agreed + 1
        );
        note_unless!(
            notes,
            last >= append.end(),
            ReportLast as Progress,
            "holds the log of {from} up to index {}, and reported only {last}",
            append.end()
        );
        require!(
            last <= agreed,
            ReportLast,
            "reported {last} to {from}, but their logs agree only up to index {agreed}"
        );
        Ok(())
    }
}

fn check_sent(sender: &State, to: NodeId, append: &Append) -> Checked {
    let Append { prev, prev_term, entries, commit } = append;
    require!(sender.leads(), OnlyLeaderAppends, "is {}, and sent {to} an Append", sender.role);
    let Some(term) = sender.term_at(*prev) else {
        fail!(
            AppendFromLog,
            "sent {to} prev {prev}, but its log ends at index {}",
            sender.log.len()
        );
    };
    require!(
        term == *prev_term,
        AppendFromLog,
        "sent {to} prev {prev} with prev_term {prev_term}, but the term there is {term}"
    );
    let rest = &sender.log[*prev..];
    require!(
        rest.starts_with(entries),
        AppendFromLog,
        "sent {to} {} after index {prev}, but its log goes on with {}",
        log_text(entries),
        log_text(rest)
    );
    require!(
        *commit <= sender.commit,
        AppendFromLog,
        "sent {to} commit {commit}, but its commit index is {}",
        sender.commit
    );
    Ok(())
}

/// Returns the number of entries with which two logs begin alike.
pub(crate) fn common(one: &[Entry], other: &[Entry]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
