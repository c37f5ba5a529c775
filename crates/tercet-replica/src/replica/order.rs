//! Keeps the [`Order`] of requests that a client sends without waiting for their answers.
//!
//! A leader remembers the last request of each connection, and a refusal closes the connection:
//!
//! ```text
//!  request   0    1    2          3
//!  answer    ok   ok   refused    refused, or it would overtake 2
//! ```
//! So the requests that get committed are always the first ones, and the client can send the others
//! again on a new connection. This table is only in memory. That is safe, because a leader that has
//! forgotten a connection admits only number 0, and that comes when no earlier request is open.
//!
//! A Kafka batch that is too large, or whose partition does not exist, closes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::Time;

use crate::Order;

/// How long a connection is remembered after its last request.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// The last request of each connection, as far as this leader has seen it.
#[derive(Default, Debug)]
pub(super) struct Orders {
    /// For each connection: the term and the number of its last request, unless that was refused;
    /// and when.
    last: BTreeMap<u64, (Option<(u64, u64)>, Time)>,
}

impl Orders {
    /// Returns whether the leader of this term may append a request, and expects the next one.
    ///
    /// The request `fits` unless it demands another term. It `follows` if it has number 0, or if
    /// the one before it was admitted in this term. After a refusal nothing follows.
    pub(super) fn admit(&mut self, order: Order, term: u64, now: Time) -> bool {
        let fits = order.term.is_none_or(|wanted| wanted == term);
        let Some((connection, number)) = order.place else { return fits };
        let follows = match self.last.get(&connection).map(|(last, _)| *last) {
            Some(None) => false,
            last => number == 0 || last.flatten() == Some((term, number - 1)),
        };
        self.last.insert(connection, ((fits && follows).then_some((term, number)), now));
        fits && follows
    }

    /// Records that a request was not appended, so that none after it is.
    pub(super) fn refuse(&mut self, order: Order, now: Time) {
        self.last.extend(order.place.map(|(connection, _)| (connection, (None, now))));
    }

    pub(super) fn forget_idle(&mut self, now: Time) {
        self.last.retain(|_, (_, at)| now.since(*at) < IDLE_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(connection: u64, number: u64) -> Order {
        Order { term: None, place: Some((connection, number)) }
    }

    #[test]
    fn a_request_needs_the_one_before_it_in_the_same_term() {
        let (mut orders, now) = (Orders::default(), Time(0));
        for (order, term, is_admitted) in [
            (at(1, 0), 5, true),
            (at(2, 1), 5, false),
            (at(2, 2), 5, false),
            (at(1, 1), 5, true),
            (at(1, 2), 6, false),
            (at(1, 3), 6, false),
            (at(1, 0), 6, false),
            (at(3, 0), 5, true),
            (at(3, 0), 6, true),
            (at(3, 2), 6, false),
            (Order::default(), 6, true),
            (Order { term: Some(6), place: None }, 6, true),
            (Order { term: Some(5), place: None }, 6, false),
        ] {
            assert_eq!(orders.admit(order, term, now), is_admitted, "{order:?} in term {term}");
        }
    }

    #[test]
    fn nothing_follows_a_refused_or_a_forgotten_request() {
        let (mut orders, later) = (Orders::default(), Time(0).after(IDLE_TIMEOUT));
        assert!(orders.admit(at(1, 0), 5, Time(0)));
        assert!([2, 3].into_iter().all(|connection| orders.admit(at(connection, 0), 5, later)));
        orders.refuse(at(2, 0), later);
        orders.forget_idle(later);
        assert_eq!([1, 2, 3].map(|it| orders.admit(at(it, 1), 5, later)), [false, false, true]);
    }
}
