//! Tells an exchange in the events of Tercet's own core, so that scripts, the page and the diagrams
//! need no second vocabulary. A program reports no events: they follow from its states and messages.

use tercet_raft::{ConflictHint, DenyReason, Event, Index, LogPos, NodeId, RoleKind, Term};
use tercet_replica::report::{OLD_TERM, OTHER_TERM, TOO_SHORT};

use crate::protocol::{Append, Body, Exchange, Input, Message, State};
use crate::referee::{Knowledge, common};

/// Returns the events of an exchange. `known` is what the node knew before it, and `leader` whom it
/// took for the leader.
pub(crate) fn events_of(
    exchange: &Exchange,
    known: Option<&Knowledge>,
    leader: Option<NodeId>,
) -> Vec<Event> {
    let (before, after) = (&exchange.before, exchange.after());
    let (term, leads) = (Term(after.term), after.leads());
    let is_timeout = matches!(exchange.input, Input::ElectionTimeout);
    let mut events = Vec::new();
    if is_timeout {
        events.push(Event::ElectionTimeout { term: Term(before.term), asks_first: false });
    }
    if after.term != before.term {
        events.push(Event::TermChanged { from: Term(before.term), to: term });
    }
    if let Some(Message { from, body: Body::VoteReply { ok: true }, .. }) = exchange.current() {
        events.push(Event::VoteReceived { from: *from, term });
    }
    if after.role != before.role || (is_timeout && after.role == RoleKind::Candidate) {
        let by_term = after.term > before.term && !is_timeout;
        events.push(Event::Role { was: before.role, role: after.role, term, by_term });
    }
    if is_timeout && after.role == RoleKind::Candidate {
        events.push(Event::VoteAsked { term, last: after.last() });
    }
    if let Some(Message { from, body: Body::Append(_), .. }) = exchange.current()
        && (leader != Some(*from) || after.term != before.term)
    {
        events.push(Event::LeaderKnown { leader: *from, term });
    }
    events.extend(of_log(before, after));
    if let Some(message) = exchange.input.message() {
        events.extend(of_request(exchange, message));
    }
    if let Some(known) = known.filter(|_| leads && before.leads()) {
        events.extend(of_followers(exchange, known));
    }
    if after.commit > before.commit {
        events.push(Event::Committed {
            from: index(before.commit),
            to: index(after.commit),
            leads,
        });
    }
    events
}

const fn index(index: usize) -> Index {
    Index(index as u64)
}

fn of_log(before: &State, after: &State) -> Vec<Event> {
    let kept = common(&before.log, &after.log);
    let mut events = Vec::new();
    if kept < before.log.len() {
        events.push(Event::Truncated { from: index(kept + 1), to: index(before.log.len()) });
    }
    let mut last = kept;
    for run in after.log[kept..].chunk_by(|one, next| one.term == next.term) {
        let is_noop = matches!(run, [entry] if entry.value.is_none());
        let (first, term) = (index(last + 1), Term(run[0].term));
        last += run.len();
        events.push(Event::Appended {
            first,
            last: index(last),
            term,
            leads: after.leads(),
            is_noop,
        });
    }
    events
}

/// Returns what a node made of a request. A refusal without a reason has no event.
fn of_request(exchange: &Exchange, request: &Message) -> Vec<Event> {
    let (from, term, before) = (request.from, Term(request.term), &exchange.before);
    let is_ok = exchange.sent().any(|sent| sent.body.is_ok());
    match &request.body {
        Body::Vote { last } => {
            let decision = if is_ok {
                Some(Event::VoteGranted { to: from, term })
            } else {
                let reason = reason_to_deny(before, request.term, *last);
                reason.map(|reason| Event::VoteDenied { to: from, term, reason })
            };
            [Event::VoteRequested { from, term, last: *last }].into_iter().chain(decision).collect()
        }
        Body::Append(append) if is_ok && !append.entries.is_empty() => {
            vec![Event::AppendAccepted {
                leader: from,
                prev: index(append.prev),
                last: index(append.end()),
            }]
        }
        Body::Append(append) if !is_ok && request.term >= before.term => {
            let prev = LogPos::new(append.prev_term, append.prev as u64);
            let rejected = |hint| Event::AppendRejected { leader: from, prev, hint };
            conflict(before, append).map(rejected).into_iter().collect()
        }
        Body::Append(_) | Body::VoteReply { .. } | Body::AppendReply { .. } => Vec::new(),
    }
}

/// Returns the reason that Figure 2 gives a node to refuse the request of an exchange, if there is one.
pub(crate) fn reason_to_refuse(exchange: &Exchange) -> Option<&'static str> {
    let request = exchange.input.message()?;
    let before = &exchange.before;
    match &request.body {
        Body::Vote { last } => reason_to_deny(before, request.term, *last).map(|it| it.name()),
        Body::Append(_) if request.term < before.term => Some(OLD_TERM),
        Body::Append(append) => conflict(before, append).map(|hint| match hint {
            ConflictHint::TooShort { .. } => TOO_SHORT,
            ConflictHint::Term { .. } => OTHER_TERM,
        }),
        Body::VoteReply { .. } | Body::AppendReply { .. } => None,
    }
}

fn reason_to_deny(voter: &State, term: u64, last: LogPos) -> Option<DenyReason> {
    match voter.voted.filter(|_| term == voter.term) {
        _ if term < voter.term => Some(DenyReason::OldTerm),
        Some(to) => Some(DenyReason::AlreadyVoted { to }),
        None => (last < voter.last()).then(|| DenyReason::OldLog { voter_last: voter.last() }),
    }
}

fn conflict(follower: &State, append: &Append) -> Option<ConflictHint> {
    match follower.term_at(append.prev) {
        None => Some(ConflictHint::TooShort { last: index(follower.log.len()) }),
        Some(term) if term == append.prev_term => None,
        Some(term) => {
            let first = follower.log.iter().position(|entry| entry.term == term).unwrap_or(0);
            Some(ConflictHint::Term { term: Term(term), first: index(first + 1) })
        }
    }
}

/// Returns what a leader has learned of its followers, and how it moves back.
fn of_followers(exchange: &Exchange, known: &Knowledge) -> Vec<Event> {
    let mut events = Vec::new();
    if let Some(Message { from, body: Body::AppendReply { prev, last: Some(last) }, .. }) =
        exchange.current()
    {
        let had = known.peers.get(from).map_or(0, |peer| peer.acknowledged);
        if *last > had {
            let sent = last.saturating_sub(*prev) as u64;
            events.push(Event::MatchIndex {
                peer: *from,
                from: index(had),
                to: index(*last),
                sent,
            });
        }
    }
    for sent in exchange.sent() {
        let was = known.peers.get(&sent.to).and_then(|peer| peer.prev);
        if let (Body::Append(append), Some(was)) = (&sent.body, was)
            && append.prev < was
        {
            events.push(Event::NextIndex {
                peer: sent.to,
                from: index(was + 1),
                to: index(append.prev + 1),
            });
        }
    }
    events
}
