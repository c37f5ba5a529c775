//! The steps of an import: plan, copy, verify and finish.
//!
//! Each works in rounds. A round begins with a *survey* of both clusters, and ends at the first sign that the survey
//! is outdated. So a new leader, a trim, a new partition and a restart all take the same way.

mod compare;
mod copy;
mod cursor;
mod finish;
mod gaps;
mod groups;
mod plan;
mod round;
mod send;
mod survey;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Client, Outcome};
use tercet_streams::format::kafka::Reshaping;

pub use self::compare::Verified;
pub use self::copy::Copied;
pub use self::finish::Finished;
pub use self::groups::PlannedGroup;
pub use self::plan::{Plan, PlannedTopic};
use crate::source::{self, Source};

/// How many small requests are in flight together.
const CONCURRENCY: usize = 4;
/// The first and the longest pause after a failure.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long the source may take for records that it has. Kafka 3.6 and 3.7 cancel a read from tiered storage after
/// the wait of its fetch. A broker that has the records at hand answers at once.
const OLD_RECORDS_WAIT: Duration = Duration::from_secs(5);
/// The most bytes that the records of a batch take without compression, while it is cut.
const PLAIN_BYTES_MAX: usize = 256 << 20;

/// The user's choices for an import.
#[derive(Clone, Debug)]
pub struct Options {
    /// The names of topics. One that ends in `*` stands for all that begin so.
    pub topics: Vec<String>,
    /// Settings that replace those of the source.
    pub settings: Vec<(String, String)>,
    /// The groups that stay on the source. A name may end in `*`, too.
    pub skipped_groups: Vec<String>,
    /// The most bytes a second that are fetched.
    pub rate: Option<u64>,
    /// A step that does not follow gives up after this time without progress.
    pub timeout: Duration,
    /// The differences from the source that the user accepts.
    pub accepted: Accepted,
}

/// The differences from the source that would otherwise stop an import.
#[derive(Clone, Copy, Default, Debug)]
pub struct Accepted {
    /// A record without a time gets the time 0.
    pub missing_times: bool,
    /// A copy that has lagged for long may keep deleted keys.
    pub missed_tombstones: bool,
    /// A group may have offsets in topics that do not move.
    pub partial_groups: bool,
    /// The groups that the user may not describe stay on the source.
    pub hidden_groups: bool,
    /// The offsets that a group has on Tercet are replaced.
    pub replaced_offsets: bool,
    /// A limit of size deletes records as soon as its topic is opened.
    pub size_limits: bool,
    /// The copy was trimmed further than its source.
    pub trims: bool,
    /// The last offsets of a compacted partition count as a gap if the source sends nothing for them.
    pub end_gaps: bool,
    /// Bytes that are not UTF-8 in the name of a header become U+FFFD.
    pub header_names: bool,
}

/// A message from a running step to its user.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A sentence. None comes twice.
    Note(&'a str),
    /// It has done so many offsets, and so many are left.
    Progress(u64, u64),
}

/// The reason why a step, or its work on a partition, has stopped. The text has the next step.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The text.
    pub message: String,
    /// Whether a later attempt may succeed without a user's help.
    pub is_temporary: bool,
}

/// An import between two clusters. Its steps run on one thread.
pub struct Import<'a> {
    source: Source,
    client: Client,
    options: Options,
    report: &'a dyn Fn(Event<'_>),
    noted: RefCell<BTreeSet<String>>,
}

impl std::fmt::Debug for Import<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Import").field("options", &self.options).finish_non_exhaustive()
    }
}

impl<'a> Import<'a> {
    /// Returns an import. `client` has the right to operate, and the addresses of all nodes.
    pub fn new(
        source: Source,
        client: Client,
        options: Options,
        report: &'a dyn Fn(Event<'_>),
    ) -> Self {
        Self { source, client, options, report, noted: RefCell::default() }
    }

    fn note(&self, text: &str) {
        let mut noted = self.noted.borrow_mut();
        // A copy may follow for months.
        if noted.len() >= 10_000 {
            noted.clear();
        }
        if noted.insert(text.to_owned()) {
            (self.report)(Event::Note(text));
        }
    }

    /// Names the first of these partitions that has an open transaction. A busy topic has one in each.
    fn note_held_back<'b>(&self, mut partitions: impl Iterator<Item = &'b survey::Partition>) {
        partitions.find_map(survey::Partition::held_back).iter().for_each(|text| self.note(text));
    }

    /// Returns the rules for batches that Tercet does not take as they are.
    const fn reshaping(&self, batch_bytes_max: usize) -> Reshaping {
        Reshaping {
            batch_bytes_max,
            plain_bytes_max: PLAIN_BYTES_MAX,
            replaces_header_names: self.options.accepted.header_names,
        }
    }

    fn note_retry(&self, failure: &Failure) {
        self.note(&format!("trying again: {failure}"));
    }

    /// Repeats some work while it fails for a temporary reason, up to the timeout.
    async fn retry<T>(
        &self,
        mut work: impl AsyncFnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut backoff = Backoff::new(Some(self.options.timeout));
        loop {
            match work().await {
                Err(failure) => backoff.wait(self, failure).await?,
                done => return done,
            }
        }
    }
}

/// The pauses between attempts without progress.
struct Backoff {
    since: Instant,
    pause: Duration,
    timeout: Option<Duration>,
}

impl Backoff {
    fn new(timeout: Option<Duration>) -> Self {
        Self { since: Instant::now(), pause: BACKOFF.0, timeout }
    }

    /// Waits for the next attempt, or returns the failure if it is not retried. A short outage gets no note.
    async fn wait(&mut self, import: &Import<'_>, failure: Failure) -> Result<(), Failure> {
        if !failure.is_temporary || self.timeout.is_some_and(|it| self.since.elapsed() >= it) {
            return Err(failure);
        }
        if self.pause == BACKOFF.1 || self.since.elapsed() > 3 * BACKOFF.1 {
            import.note_retry(&failure);
        }
        tokio::time::sleep(self.pause).await;
        self.pause = (2 * self.pause).min(BACKOFF.1);
        Ok(())
    }
}

impl Failure {
    fn lasting(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_temporary: false }
    }

    fn temporary(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_temporary: true }
    }

    /// Returns the source's refusal for a topic or a partition.
    fn of_code(subject: &str, code: source::Code) -> Self {
        // The next survey shows whether the source has deleted records, or lost them.
        let is_temporary = code.is_retriable() || code == source::Code::OFFSET_OUT_OF_RANGE;
        let message = format!("{subject}: the source answers {code}: {}", code.advice());
        Self { message, is_temporary }
    }

    /// Returns one failure for several, if there are any.
    fn check(all: Vec<Self>) -> Result<(), Self> {
        let (temporary, lasting): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.is_temporary);
        if lasting.is_empty() {
            return temporary.into_iter().next().map_or(Ok(()), Err);
        }
        Err(Self::lasting(Vec::from_iter(lasting.into_iter().map(|it| it.message)).join("\n")))
    }
}

impl From<source::Error> for Failure {
    fn from(error: source::Error) -> Self {
        Self { message: error.to_string(), is_temporary: error.is_retriable() }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let is_temporary = error.is_retryable()
            || error.outcome == Outcome::Unknown
            || error.reason == tercet_client::Reason::Deadline;
        Self { message: error.message, is_temporary }
    }
}
