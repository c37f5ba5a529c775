//! The rules for roles, votes and the election timer (§5.2, §5.4.1).

use tercet_raft::{LogPos, NodeId, RoleKind};

use super::{Checked, Notes, Referee, fail_or_note, names, note_unless, require, unsafe_if};
use crate::finding::breach;
use crate::protocol::{Body, Exchange, Input, Message, vote_text};
use crate::rule::{Rule, Weight};

impl Referee {
    pub(super) fn check_election(&self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        if matches!(exchange.input, Input::ElectionTimeout) {
            self.check_timeout(exchange, notes)?;
        }
        if let Some(voted) = before.voted.filter(|_| after.term == before.term) {
            require!(
                after.voted == Some(voted),
                OneVote,
                "had voted for {voted} in term {}, and changed that to {}",
                after.term,
                vote_text(after.voted)
            );
        }
        if let Some(Message { from, body: Body::Vote { last }, .. }) = exchange.current() {
            check_vote(exchange, *from, *last, notes)?;
        }
        self.check_role(exchange, notes)?;
        for sent in exchange.sent() {
            let Body::Vote { last } = sent.body else { continue };
            note_unless!(
                notes,
                after.role == RoleKind::Candidate,
                StartElection as Progress,
                "is {}, and asked {} for its vote",
                after.role,
                sent.to
            );
            let own = after.last();
            if last != own {
                let fact =
                    format!("told {} that its log {}, but it {}", sent.to, ends(last), ends(own));
                let overstates = (last.term, last.index) > (own.term, own.index);
                fail_or_note(notes, breach(Rule::DescribeLog, fact), unsafe_if(overstates))?;
            }
        }
        Ok(())
    }

    fn check_timeout(&self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        note_unless!(
            notes,
            after.term > before.term,
            StartElection as Progress,
            "got an election timeout as {}, and stayed in term {}",
            before.role,
            after.term
        );
        note_unless!(
            notes,
            after.role != RoleKind::Follower,
            StartElection as Progress,
            "got an election timeout, and is a follower"
        );
        if after.term == before.term || after.role == RoleKind::Follower {
            return Ok(());
        }
        require!(
            after.voted == Some(exchange.node),
            VoteForYourself,
            "stands in term {}, and its vote is {}",
            after.term,
            vote_text(after.voted)
        );
        let asks = |peer: &NodeId| {
            exchange.sent().any(|sent| sent.to == *peer && matches!(sent.body, Body::Vote { .. }))
        };
        let unasked: Vec<NodeId> =
            self.peers_of(exchange.node).filter(|peer| !asks(peer)).collect();
        note_unless!(
            notes,
            unasked.is_empty() || after.leads(),
            StartElection as Progress,
            "stands in term {}, and sent no Vote to {}",
            after.term,
            names(unasked)
        );
        Ok(())
    }

    fn check_role(&self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (before, after) = (&exchange.before, exchange.after());
        let (term, all) = (after.term, self.nodes.len());
        let mut votes = self.known[&exchange.node].votes.clone();
        votes.extend(after.voted.filter(|voted| *voted == exchange.node));
        let has_won = votes.len() >= self.majority();
        let is_timeout = matches!(exchange.input, Input::ElectionTimeout);
        let body = exchange.current().map(|message| &message.body);
        if let Some(Message { from, body: Body::Append(_), .. }) = exchange.current() {
            note_unless!(
                notes,
                after.role == RoleKind::Follower,
                YieldToLeader as Progress,
                "got an Append of {from}, which leads term {term}, and stayed {}",
                after.role
            );
            if after.role == RoleKind::Follower {
                return Ok(());
            }
        }
        if after.leads() {
            require!(
                has_won,
                LeadByMajority,
                "leads term {term} with the votes of only {}, of {all} nodes",
                names(votes)
            );
        } else if after.role == RoleKind::Candidate {
            note_unless!(
                notes,
                is_timeout || before.role == RoleKind::Candidate,
                StartElection as Progress,
                "became a candidate without an election timeout"
            );
            note_unless!(
                notes,
                !has_won,
                LeadByMajority as Progress,
                "has the votes of {} in term {term}, of {all} nodes, and is still a candidate",
                names(votes)
            );
        } else if before.term == term && before.role != RoleKind::Follower {
            // A leader may give up when it hears of no majority, and a candidate when it is refused.
            let gives_up = if before.leads() {
                matches!(exchange.input, Input::Heartbeat)
            } else {
                body == Some(&Body::VoteReply { ok: false })
            };
            note_unless!(
                notes,
                gives_up,
                KeepRole as Progress,
                "was {} in term {term}, and became a follower without a reason",
                before.role
            );
        }
        Ok(())
    }
}

fn check_vote(exchange: &Exchange, from: NodeId, last: LogPos, notes: &mut Notes) -> Checked {
    let (before, after) = (&exchange.before, exchange.after());
    let (term, own) = (after.term, before.last());
    let is_up_to_date = (last.term, last.index) >= (own.term, own.index);
    if grants(exchange) {
        require!(
            after.voted == Some(from),
            OneVote,
            "gave {from} its vote in term {term}, but its vote is {}",
            vote_text(after.voted)
        );
        // A request can come again when the voter has more entries, from the winner.
        let is_repeated = before.term == term && before.voted == Some(from);
        require!(
            is_up_to_date || is_repeated,
            ElectionRestriction,
            "voted for {from}, whose log {}, though its own {}",
            ends(last),
            ends(own)
        );
    } else {
        // In a term that it knew already, the node may know a leader.
        note_unless!(
            notes,
            !is_up_to_date || before.term == term,
            GrantVote as Progress,
            "had no vote in term {term}, and did not give it to {from}, whose log {}; its own {}",
            ends(last),
            ends(own)
        );
    }
    Ok(())
}

pub(super) fn check_timer(exchange: &Exchange, notes: &mut Notes) {
    let (before, after, resets) = (&exchange.before, exchange.after(), exchange.answer.reset_timer);
    // A node that has just become a follower may start its timer anew.
    let may_reset = before.role != RoleKind::Follower;
    match exchange.current().map(|message| (message.from, &message.body)) {
        Some((from, Body::Append(_))) => {
            if !resets && !before.leads() {
                let fact = format!(
                    "heard from {from}, which leads term {}, and did not reset its election timer",
                    after.term
                );
                // Refusals end when the log is repaired. Accepted Appends go on for ever.
                let accepts = exchange.sent().any(|sent| sent.body.is_ok());
                let weight = if accepts { Weight::Progress } else { Weight::Deviation };
                notes.push(breach(Rule::ResetTimer, fact).with_weight(weight));
            }
        }
        Some((from, Body::Vote { .. })) if grants(exchange) => {
            let is_repeated = before.term == after.term && before.voted == Some(from);
            note_unless!(
                notes,
                resets || is_repeated || before.leads(),
                ResetTimer as Deviation,
                "voted for {from}, and did not reset its election timer"
            );
        }
        Some((from, Body::Vote { .. })) => {
            note_unless!(
                notes,
                !resets || may_reset,
                KeepTimer as Deviation,
                "refused {from} its vote, and reset its election timer"
            );
        }
        Some(_) | None => {
            let is_submit = matches!(exchange.input, Input::Submit { .. });
            note_unless!(
                notes,
                !(resets && is_submit) || after.leads(),
                KeepTimer as Progress,
                "reset its election timer for a client"
            );
        }
    }
}

fn grants(exchange: &Exchange) -> bool {
    exchange.sent().any(|sent| sent.body == Body::VoteReply { ok: true })
}

fn ends(last: LogPos) -> String {
    if last == LogPos::ORIGIN {
        "is empty".to_owned()
    } else {
        format!("ends at index {} with term {}", last.index, last.term)
    }
}
