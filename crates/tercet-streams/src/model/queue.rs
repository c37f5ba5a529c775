//! Queues. A queue hands each record of a topic to one worker at a time, as a *job*:
//!
//! ```text
//!  new ─ acquire ─► held ─ accept ─► done
//!                    ▲ │ └─ reject, or the last attempt fails ─► dead ─ copied ─► done
//!            acquire │ ▼ release, or the lease ends
//!                   waiting
//! ```
//! A job that is held, waiting or dead is *pending*. A queue is a group of the kind
//! [`Share`](super::GroupKind::Share), and its settings are those of that group.
//!
//! A worker holds a job for a limited time, its *lease*. A *dead letter* is the copy of a dead job
//! in another topic. The *cursor* of a partition is its first record that was never delivered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::{Isolation, Name, SettingChanges};

/// The most pending jobs in one partition, whatever the settings say.
pub const PENDING_MAX: u32 = 10_000;
/// The longest lease, and the longest delay of a job.
pub const LEASE_MAX: Duration = Duration::from_hours(12);

/// Whoever holds a job. The caller derives it from a hash, so it has a fixed size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Holder(pub(crate) u64);

impl Holder {
    /// The lowest bit is 1 for a member, and 0 for a lease. A member has its term in the next 16.
    const TERM_BITS: u64 = (1 << 17) - 1;

    /// Returns the holder of one acquisition, which outlives the leader.
    pub const fn of_lease(hash: u64) -> Self {
        Self(hash & !1)
    }

    /// Returns a member of a Kafka group in one term. Kafka's clients never acknowledge at the next leader, so that
    /// one releases the jobs at once.
    pub const fn of_member(hash: u64, term: u64) -> Self {
        Self(hash & !Self::TERM_BITS | (term << 1 | 1) & Self::TERM_BITS)
    }

    /// Returns whether it was made by [`Self::of_lease`].
    pub const fn is_lease(self) -> bool {
        self.0 & 1 == 0
    }

    /// Returns whether it is a member of another term.
    pub const fn is_stale_in(self, term: u64) -> bool {
        !self.is_lease() && self.0 != Self::of_member(self.0, term).0
    }
}

/// The state of a pending job. Times are log times in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobState {
    /// It is delivered again from this time on.
    Waiting(u64),
    /// It has a holder until this time.
    Held(Holder, u64),
    /// Its holder has rejected it at this time, and it is not among the dead letters yet.
    Rejected(u64),
    /// The same after its last attempt has failed.
    Exhausted(u64),
}

impl JobState {
    /// Returns since when the job is dead, if it is.
    pub const fn dead_since(self) -> Option<u64> {
        match self {
            Self::Rejected(log_ms) | Self::Exhausted(log_ms) => Some(log_ms),
            Self::Waiting(_) | Self::Held(..) => None,
        }
    }

    /// Returns its holder, if it is held.
    pub const fn holder(self) -> Option<Holder> {
        if let Self::Held(holder, _) = self { Some(holder) } else { None }
    }
}

/// The place of a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LetterPlace {
    /// The id of its stream.
    pub stream_id: u64,
    /// Its sequence number there.
    pub seq: u64,
}

/// Neighbouring pending jobs that are alike.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobRun {
    /// Their sequence numbers.
    pub seqs: Range<u64>,
    /// How often each was acquired.
    pub deliveries: u16,
    /// Their state.
    pub state: JobState,
    /// Whether a lease ran out at their last failure, so that they may have crashed their worker. It needs cluster
    /// version 6.
    pub is_suspect: bool,
    /// The dead letter that stands in for the record of a retried job. Such a run has one job, and needs cluster
    /// version 6.
    pub letter: Option<LetterPlace>,
}

impl JobRun {
    /// Returns jobs that were never delivered.
    pub(crate) const fn waiting(seqs: Range<u64>) -> Self {
        Self { seqs, deliveries: 0, state: JobState::Waiting(0), is_suspect: false, letter: None }
    }

    /// Returns these of its jobs.
    pub(crate) const fn part(&self, seqs: Range<u64>) -> Self {
        Self { seqs, ..*self }
    }

    /// Returns whether they wait, and may be delivered at a log time.
    pub(crate) const fn is_due(&self, log_ms: u64) -> bool {
        matches!(self.state, JobState::Waiting(due_ms) if due_ms <= log_ms)
    }

    /// Returns the number of its jobs.
    pub const fn count(&self) -> u64 {
        self.seqs.end - self.seqs.start
    }
}

/// What a holder says of a job. Without a time, the queue's setting counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It is done.
    Accept,
    /// This attempt has failed. The next one comes after a delay.
    Release(Option<Duration>),
    /// No attempt can succeed.
    Reject,
    /// The lease begins again, and has this length.
    Renew(Option<Duration>),
}

/// A request for jobs among records that the sender has read. The leader picks, so the senders on several nodes
/// need not agree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquisition {
    /// Who gets them. A lease that holds jobs already gets those again.
    pub holder: Holder,
    /// The most jobs. It is 0 if the window was read for the jobs that the lease holds already.
    pub limit: u32,
    /// The length of the lease, if not the queue's.
    pub lease: Option<Duration>,
    /// The numbers that were read.
    pub window: Range<u64>,
    /// Those among them that have a record, in order. The others are trimmed, compacted or aborted.
    pub present: Arc<[Range<u64>]>,
}

/// The result of an [`Acquisition`]. It may have no jobs, if it has only moved past holes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// The first record that was never delivered.
    pub cursor: u64,
    /// The length of the lease.
    pub lease: Duration,
    /// The jobs in order, with their delivery counts.
    pub jobs: Vec<(Range<u64>, u16)>,
}

/// A step of a queue, as an [`Action`](super::Action). The stream of its operation is the partition, or else `default`.
/// The result is the id of that stream, except for an acquisition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QueueAction {
    /// Creates the queue with these settings, unless it has them already. A new queue gets these cursors, each
    /// with the id of its stream.
    Create(SettingChanges, Vec<(u64, u64)>),
    /// Changes its settings.
    Configure(SettingChanges),
    /// Gives it these cursors where it has none.
    Begin(Vec<(u64, u64)>),
    /// Moves or removes these cursors, and forgets the pending jobs of their partitions. No earlier dead letter is
    /// retried afterwards.
    Reset(Vec<(u64, Option<u64>)>),
    /// Takes jobs of the partition. The result is an [`Acquired`].
    Acquire(Acquisition),
    /// Fails unless the holder has all these jobs of the partition.
    Acknowledge(Holder, Vec<(Range<u64>, Verdict)>),
    /// Releases all jobs of a holder.
    ReleaseAll(Holder),
    /// Ends dead jobs of the partition, which are in order. The same request appends their dead letters.
    GiveUp(Vec<u64>),
    /// Makes done jobs of the partition wait again, with a count of 0. They are in order.
    Revive(Vec<u64>),
    /// Does the same for one job, which is read from its dead letter. It needs cluster version 6.
    ReviveFrom(u64, LetterPlace),
    /// Records that so many dead letters were retried among these records of the stream. It fails if any of those
    /// has been looked at before.
    Retried(Range<u64>, u64),
}

impl QueueAction {
    pub(crate) const fn moves_cursors(&self) -> bool {
        matches!(self, Self::Create(..) | Self::Begin(_) | Self::Reset(_) | Self::Acquire(_))
    }
}

/// The reason why a queue refuses a step.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QueueRefusal {
    /// The queue does not exist.
    #[error("there is no such queue: see tercet queues")]
    NotFound,
    /// The queue to create exists with other settings.
    #[error(
        "the queue exists with other settings: see tercet queue show, and change them with tercet queue set. \
         If it has another topic, or a Kafka client has created it, choose another name or delete it first"
    )]
    Exists,
    /// A queue was to get the name of a group.
    #[error("a group or a consumer has this name: choose another, or see tercet groups")]
    IsGroup,
    /// A group or a consumer was to get the name of a queue.
    #[error("a queue has this name, so no group or consumer can have it: see tercet queues")]
    IsQueue,
    /// The job with this sequence number has another holder, or none.
    #[error(
        "this lease does not hold job {0}: it has run out, or the job is acknowledged already. Drop the job, \
         and renew leases in time or make them longer"
    )]
    NotHeld(u64),
    /// The step was made for an earlier state of the queue.
    #[error("the queue has changed meanwhile: try again")]
    Outdated,
    /// There is no room for further pending jobs.
    #[error(
        "the partition or the catalog has no room for further pending jobs: let workers finish some"
    )]
    Full,
    /// Compaction would remove the dead letters of jobs with the same key.
    #[error(
        "a topic for dead letters cannot be compacted, because it would keep one dead job of each key: \
         give the queue another topic, with tercet queue set --dead-letters"
    )]
    CompactedLetters,
}

/// What a queue has counted since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct QueueTotals {
    /// The jobs that were accepted.
    pub accepted: u64,
    /// The deliveries of jobs that had one before.
    pub redelivered: u64,
    /// The jobs that were given up.
    pub dead: u64,
    /// The dead jobs that were retried, or that are out of a retry's reach.
    pub retried: u64,
    /// The jobs that were deleted before they were done. Among new jobs, each sequence number counts.
    pub lost: u64,
}

/// The settings of a queue. Kafka's names and defaults hold where it has any.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueSettings {
    /// The topic that it was created for. Kafka's clients subscribe to theirs.
    pub topic: Option<Name>,
    /// How long a worker holds a job, unless it renews the lease.
    pub lease: Duration,
    /// The number of attempts after which a job is dead.
    pub deliveries_max: u16,
    /// How long a released job waits.
    pub retry_delay: Duration,
    /// The most pending jobs in a partition.
    pub pending_max: u32,
    /// The records of transactions that are jobs.
    pub isolation: Isolation,
    /// The topic for dead jobs.
    pub dead_letters: Option<Name>,
    /// Whether a dead letter has the job's key, value and headers.
    pub copies_records: bool,
}

impl QueueSettings {
    /// The name of [`Self::topic`].
    pub const TOPIC: &str = "tercet.topic";
    /// The name of [`Self::lease`].
    pub const LEASE: &str = "share.record.lock.duration.ms";
    /// The name of [`Self::deliveries_max`].
    pub const DELIVERIES: &str = "share.delivery.count.limit";
    /// The name of [`Self::retry_delay`].
    pub const RETRY_DELAY: &str = "tercet.retry.delay.ms";
    /// The name of [`Self::pending_max`].
    pub const PENDING: &str = "share.partition.max.record.locks";
    /// The name of [`Self::isolation`].
    pub const ISOLATION: &str = "share.isolation.level";
    /// The name of [`Self::dead_letters`].
    pub const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
    /// The name of [`Self::copies_records`].
    pub const COPIES: &str = "errors.deadletterqueue.copy.record.enable";
    /// The name of the setting that lets Kafka's clients renew their leases.
    pub const RENEWALS: &str = "share.renew.acknowledge.enable";
    /// The name of the setting that says where Kafka's clients begin in a partition without a cursor.
    pub const START: &str = "share.auto.offset.reset";

    /// Reads the settings of a group. Values are checked before they are stored, so any other has the default.
    pub fn of(settings: &BTreeMap<String, String>) -> Self {
        fn parsed<T: std::str::FromStr>(text: Option<&String>) -> Option<T> {
            text?.parse().ok()
        }
        let time = |name, default_ms| {
            Duration::from_millis(parsed(settings.get(name)).unwrap_or(default_ms)).min(LEASE_MAX)
        };
        let is =
            |name, value| settings.get(name).is_some_and(|text| text.eq_ignore_ascii_case(value));
        Self {
            topic: parsed(settings.get(Self::TOPIC)),
            lease: time(Self::LEASE, 30_000),
            deliveries_max: parsed(settings.get(Self::DELIVERIES)).unwrap_or(5),
            retry_delay: time(Self::RETRY_DELAY, 0),
            pending_max: parsed(settings.get(Self::PENDING)).unwrap_or(2000).min(PENDING_MAX),
            isolation: match is(Self::ISOLATION, "read_committed") {
                true => Isolation::Committed,
                false => Isolation::Uncommitted,
            },
            dead_letters: parsed(settings.get(Self::DEAD_LETTERS)),
            copies_records: is(Self::COPIES, "true"),
        }
    }

    /// Returns whether the next attempt of a job with so many deliveries is one of its last two. A worker that
    /// crashes fails all that it holds, so such a job is delivered alone.
    pub const fn delivers_alone(&self, deliveries: u16) -> bool {
        deliveries > 0 && deliveries.saturating_add(2) >= self.deliveries_max
    }
}
