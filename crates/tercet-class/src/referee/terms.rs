//! The rules for terms (§5.1), which hold for every input.

use tercet_raft::RoleKind;

use super::{Checked, Notes, fail_or_note, note_unless, require, unsafe_if};
use crate::finding::breach;
use crate::protocol::{Body, Exchange, Input, Message};
use crate::rule::{Rule, Weight};

pub(super) fn check(exchange: &Exchange, notes: &mut Notes) -> Checked {
    let (was, term) = (exchange.before.term, exchange.after().term);
    require!(term >= was, ChangeTerm, "went back from term {was} to term {term}");
    let message = exchange.input.message();
    let seen = message.map_or(was, |message| message.term.max(was));
    let may_rise = matches!(exchange.input, Input::ElectionTimeout);
    require!(
        term <= seen || may_rise,
        ChangeTerm,
        "went from term {was} to term {term} without an election timeout"
    );
    match message {
        Some(message) if message.term > was => check_higher(exchange, message, notes)?,
        Some(message) if message.term < was => check_older(exchange, message, notes)?,
        Some(_) | None => {}
    }
    for sent in exchange.sent() {
        let (kind, to) = (sent.body.kind().name(), sent.to);
        // A refusal promises nothing.
        let weight = unsafe_if(sent.body.is_ok() || !sent.body.is_reply());
        if sent.term != term {
            let fact =
                format!("is in term {term}, and sent {to} its {kind} with term {}", sent.term);
            fail_or_note(notes, breach(Rule::SendCurrentTerm, fact), weight)?;
        }
        let request = message.filter(|request| request.from == to).map(|request| &request.body);
        let is_asked = match sent.body {
            Body::VoteReply { .. } => matches!(request, Some(Body::Vote { .. })),
            Body::AppendReply { .. } => matches!(request, Some(Body::Append(_))),
            Body::Vote { .. } | Body::Append(_) => true,
        };
        if !is_asked {
            let fact = format!("sent {to} its {kind}, though {to} had not asked");
            fail_or_note(notes, breach(Rule::ReplyToRequest, fact), weight)?;
        }
    }
    Ok(())
}

fn check_higher(exchange: &Exchange, message: &Message, notes: &mut Notes) -> Checked {
    let Message { from, term, .. } = message;
    let (after, kind) = (exchange.after(), message.body.kind().name());
    if after.term != *term {
        let fact =
            format!("saw term {term} in the {kind} of {from}, and stayed in term {}", after.term);
        // A node that ignores the message is like one that never got it.
        let weight = unsafe_if(agrees(exchange));
        return fail_or_note(notes, breach(Rule::AdoptHigherTerm, fact), weight);
    }
    require!(
        after.role == RoleKind::Follower,
        AdoptHigherTerm,
        "saw term {term} in the {kind} of {from}, and is {} in it",
        after.role
    );
    // Some nodes record the leader as their vote, so that they vote for nobody else.
    if let Some(voted) = after.voted {
        note_unless!(
            notes,
            voted == *from,
            ClearVote as Progress,
            "entered term {term}, and kept its vote for {voted}"
        );
    }
    Ok(())
}

fn check_older(exchange: &Exchange, message: &Message, notes: &mut Notes) -> Checked {
    let (before, after) = (&exchange.before, exchange.after());
    let has_changed =
        (after.voted, after.commit, &after.log) != (before.voted, before.commit, &before.log);
    // A leader may append or commit at any input. Other rules say whether it had a reason.
    let (effect, weight) = if after.role != before.role {
        let only_gives_up = after.role == RoleKind::Follower && !has_changed && !agrees(exchange);
        (format!("became {}", after.role), unsafe_if(!only_gives_up))
    } else if agrees(exchange) {
        ("replied ok".to_owned(), Weight::Safety)
    } else if !after.leads() && has_changed {
        ("changed its state".to_owned(), Weight::Safety)
    } else if !after.leads() && exchange.answer.reset_timer {
        ("reset its election timer".to_owned(), Weight::Deviation)
    } else {
        return Ok(());
    };
    let (kind, from) = (message.body.kind().name(), message.from);
    let fact = format!(
        "is in term {}, got the {kind} of {from} from term {}, and {effect}",
        before.term, message.term
    );
    fail_or_note(notes, breach(Rule::IgnoreOldTerm, fact), weight)
}

/// Returns whether the node grants a vote or acknowledges entries.
fn agrees(exchange: &Exchange) -> bool {
    exchange.sent().any(|sent| sent.body.is_ok())
}
