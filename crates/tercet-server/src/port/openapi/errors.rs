//! The errors that a route can give, for its description. Routes of one kind share most of them.

use std::collections::BTreeMap;

use tercet_client::Reason;

use crate::net::problem::status_of;

/// The errors of the checks that come before every handler, and of a node that is not well.
const COMMON: [Reason; 9] = [
    Reason::Invalid,
    Reason::Unauthenticated,
    Reason::Forbidden,
    Reason::WrongCluster,
    Reason::Overloaded,
    Reason::Internal,
    Reason::NoLeader,
    Reason::LeadershipLost,
    Reason::Quarantined,
];

const OF_STREAM: [Reason; 3] = [Reason::UpgradeNeeded, Reason::NotFound, Reason::Repairing];

/// The errors of a route, beyond those of every route.
pub(crate) struct RouteErrors {
    reasons: Vec<Reason>,
    /// The further statuses with which it answers `INVALID`.
    invalid_statuses: Vec<u16>,
}

impl RouteErrors {
    pub(crate) fn or_invalid(mut self, status: u16) -> Self {
        self.invalid_statuses.push(status);
        self
    }

    fn and(mut self, more: impl IntoIterator<Item = Reason>) -> Self {
        self.reasons.extend(more);
        self
    }

    /// Returns the names of all its reasons, by their statuses.
    pub(super) fn by_status(self) -> BTreeMap<u16, Vec<&'static str>> {
        let mut statuses = BTreeMap::<u16, Vec<&str>>::new();
        for reason in COMMON.into_iter().chain(self.reasons) {
            statuses.entry(status_of(reason).as_u16()).or_default().push(reason.as_str());
        }
        // A foreign web page gets 403.
        for status in [403].into_iter().chain(self.invalid_statuses) {
            statuses.entry(status).or_default().push(Reason::Invalid.as_str());
        }
        statuses
    }
}

pub(crate) fn only(reasons: impl IntoIterator<Item = Reason>) -> RouteErrors {
    RouteErrors { reasons: Vec::from_iter(reasons), invalid_statuses: Vec::new() }
}

/// The errors of a list from the catalog.
pub(crate) fn list() -> RouteErrors {
    only([Reason::NotLeader, Reason::Deadline, Reason::Repairing])
}

/// The errors of a read of something with a name.
pub(crate) fn reading(more: impl IntoIterator<Item = Reason>) -> RouteErrors {
    only([Reason::NotLeader, Reason::Deadline]).and(OF_STREAM).and(more)
}

/// The errors of a request that appends an entry.
pub(crate) fn change(more: impl IntoIterator<Item = Reason>) -> RouteErrors {
    only([Reason::NotLeader, Reason::Deadline, Reason::DiskFull]).and(more)
}

/// The errors of a change of a stream, which may have an idempotency key.
pub(crate) fn operation(more: impl IntoIterator<Item = Reason>) -> RouteErrors {
    change(OF_STREAM).and([Reason::Recreated, Reason::KeyReused, Reason::KeyExpired]).and(more)
}

pub(crate) fn change_of_queue() -> RouteErrors {
    operation([Reason::Conflict, Reason::Exists, Reason::TooMany, Reason::TooLarge])
}
