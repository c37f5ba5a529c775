//! Writes dead letters while this node leads, and retries them for an operator. Each request fails if another one
//! has done its work meanwhile, so both happen once for each dead job.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_replica::{
    Action, Catalog, ClientName, ConsumerName, DeadJobs, DeadLetter, NewRecord, Operation,
    QueueAction, QueueInfo, Request, RequestName, Start, StreamInfo,
};

use super::dispatch::read_window;
use super::queue_name;
use crate::command::{Command, Source, Submission, invalid, quoted};
use crate::security::Right;
use crate::service::{Context, Cursor, Mode, NodeHandle};

/// The pause after each round. More jobs die meanwhile, and share an entry.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a queue is left out after a failure.
const BACKOFF: Duration = Duration::from_secs(5);
/// The most partitions of one client in a round, so that the next client gets its turn.
const PARTITIONS_MAX: usize = 16;
/// The size of a dead letter without a value, beyond which it loses its key, too.
const BARE_BYTES_MAX: usize = 4096;
/// The most records that a line of the node's log names.
const LOGGED_MAX: usize = 10;
/// The most records, and about their bytes, that one retry looks at.
const RETRY_PAGE: (u64, u64) = (100, 512 << 10);

/// Runs for as long as the node does.
pub(crate) async fn write_dead_letters(context: Context) {
    let mut failed: BTreeMap<ConsumerName, Instant> = BTreeMap::new();
    loop {
        context.node.dead_jobs.notified().await;
        failed.retain(|_, at| at.elapsed() < BACKOFF);
        let resting = BTreeSet::from_iter(failed.keys().cloned());
        let find = move |catalog: &Catalog| next_round(catalog, &resting);
        let round = context.node.scan(false, context.deadline(None), find).await;
        for dead in round.unwrap_or_default() {
            if !failed.contains_key(&dead.queue)
                && let Err(error) = context.give_up(&dead).await
                // This node may not have applied the last round yet.
                && error.reason != Reason::Conflict
            {
                tracing::warn!(
                    "the queue {} cannot write its dead letters: {}",
                    quoted(dead.queue.as_str()),
                    error.message
                );
                failed.insert(dead.queue, Instant::now());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the oldest dead jobs of each client, apart from those of the `resting` queues.
fn next_round(catalog: &Catalog, resting: &BTreeSet<ConsumerName>) -> Vec<DeadJobs> {
    let queues = catalog.queues_from(Bound::Unbounded);
    let queues = queues.filter(|queue| !resting.contains(queue.name));
    let mut round = Vec::from_iter(queues.flat_map(|queue| DeadJobs::of(catalog, queue)));
    round.sort_by_key(DeadJobs::since_ms);
    let mut counts = BTreeMap::<ClientName, usize>::new();
    round.retain(|dead| {
        let count = counts.entry(dead.owner.clone()).or_default();
        *count += 1;
        *count <= PARTITIONS_MAX
    });
    round
}

/// What a retry makes of a dead letter.
enum Retry<'a> {
    Revive(&'a StreamInfo, u64),
    Append(&'a StreamInfo, NewRecord),
    Skip,
}

impl Context {
    async fn give_up(&self, dead: &DeadJobs) -> Result<(), ApiError> {
        let window = read_window(self.node.clone(), dead.read.clone()).await?;
        let (mut limit, mut bytes_max, mut client) =
            (usize::MAX, self.intake.limits.value_bytes_max, dead.owner.clone());
        loop {
            let (operations, seqs) =
                dead.request(&window, limit, |letter| letter.bytes() <= bytes_max);
            let request = Request { client: client.clone(), ..Request::of(operations) };
            let submit = |reply| Command::Submit { request, handed_over: Instant::now(), reply };
            let Err(error) = self.node.ask(self.deadline(None), submit).await?.result else {
                if dead.target.is_none() {
                    let (queue, stream) = (quoted(dead.queue.as_str()), &dead.read.stream);
                    let (count, first) = (seqs.len(), &seqs[..seqs.len().min(LOGGED_MAX)]);
                    tracing::warn!(
                        "the queue {queue} has no topic for dead letters, and gives up {count} records of {stream}, \
                         from {first:?} on"
                    );
                }
                return Ok(());
            };
            // The target may have limits of its own, and the queue outlives the token of its creator.
            match (error.reason == Reason::TooLarge, seqs.len()) {
                (true, count @ 2..) => limit = count / 2,
                (true, _) if bytes_max > BARE_BYTES_MAX => bytes_max = BARE_BYTES_MAX,
                (true, _) if bytes_max > 0 => bytes_max = 0,
                _ if error.reason == Reason::Unauthenticated && !client.is_anonymous() => {
                    client = ClientName::ANONYMOUS;
                }
                _ => return Err(error),
            }
        }
    }

    /// Retries the next dead letters of a queue. The route has checked the right to operate.
    pub(crate) async fn retry_dead_letters(
        &self,
        request: v1::RetryDeadLettersRequest,
        deadline: Instant,
    ) -> Result<v1::RetryDeadLettersResponse, ApiError> {
        let name = queue_name(&request.queue)?;
        self.allow_group(name.as_str())?;
        let view = self.node.view(true, deadline).await?;
        let queue = self.find_queue(&view, &name)?;
        let why = "the queue keeps no dead letters: for later ones, name a topic with tercet queue set --dead-letters";
        let target = queue.settings().dead_letters.ok_or_else(|| invalid(why))?;
        self.allow(Right::Read, &target)?;
        let Some(letters) = view.stream(&target) else { return Ok(Default::default()) };
        let end_seq = request.end_seq.unwrap_or(u64::MAX).min(letters.stable_seq);
        let (from, streams) =
            (queue.retried_before(letters.id).max(letters.first_seq), queue.streams());
        let own = queue.topics();
        let shares =
            |other: QueueInfo<'_>| *other.name != name && !other.topics().is_disjoint(&own);
        let is_shared = streams.iter().any(|stream| !stream.consumers.is_empty())
            || view.catalog.queues_from(Bound::Unbounded).any(shares);
        drop(own);
        drop(view);
        if from >= end_seq {
            return Ok(v1::RetryDeadLettersResponse { end_seq, ..Default::default() });
        }
        let mut cursor = Cursor::new(self.node.clone(), Source::of(&letters), Start::Seq(from))
            .with_pages(RETRY_PAGE.0, RETRY_PAGE.1);
        let page = cursor.read(Mode { deadline, ..Mode::local() }).await?;
        let (mut seqs, mut retries) = (from..page.resume_seq.min(end_seq), Vec::new());
        for record in page.records.iter().filter(|record| record.seq < end_seq) {
            if let Some(letter) = DeadLetter::of(record, &name) {
                let retry = retry_of(&self.node, letter, &streams, deadline).await?;
                // The topic's other readers would get the copy as a new record.
                let is_refused = is_shared && matches!(retry, Retry::Append(..));
                retries.push((record.seq, if is_refused { Retry::Skip } else { retry }));
            }
        }
        self.node
            .audit_request(&format!("retry dead letters of the queue {}", quoted(name.as_str())));
        loop {
            let (operations, counts) = request_of(&name, (&letters, seqs.clone()), &retries);
            let submission = Submission::of(operations, RequestName::None, deadline);
            match self.submit(submission, self.node.budget.nothing(), Instant::now()).await {
                Ok(_) => {
                    return Ok(v1::RetryDeadLettersResponse {
                        more: seqs.end < end_seq,
                        end_seq,
                        ..counts
                    });
                }
                Err(ApiError {
                    reason: Reason::TooMany | Reason::TooLarge,
                    outcome: Outcome::NotAppended,
                    ..
                }) if retries.len() > 1 => {
                    seqs.end = retries.split_off(retries.len() / 2)[0].0;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// A job is revived if its record is still there, so that the topic's other readers do not see it twice.
async fn retry_of<'a>(
    node: &NodeHandle,
    letter: DeadLetter,
    streams: &'a [StreamInfo],
    deadline: Instant,
) -> Result<Retry<'a>, ApiError> {
    let named = |name: &str| streams.iter().find(|stream| stream.name.as_str() == name);
    let topic = letter.stream.split().0;
    let Some(stream) = named(letter.stream.as_str()).or_else(|| named(topic)) else {
        return Ok(Retry::Skip);
    };
    if (stream.first_seq..stream.next_seq).contains(&letter.seq) {
        let mut cursor =
            Cursor::new(node.clone(), Source::of(stream), Start::Seq(letter.seq)).with_pages(1, 1);
        let page = cursor.read(Mode { deadline, ..Mode::local() }).await?;
        if page.records.first().is_some_and(|record| letter.is_of(record)) {
            return Ok(Retry::Revive(stream, letter.seq));
        }
    }
    // In a compacted topic, the copy would replace a later value of its key.
    let is_compacted = stream.compaction.as_ref().is_some_and(|it| it.settings.is_some());
    Ok(letter
        .copy
        .filter(|_| !is_compacted)
        .map_or(Retry::Skip, |copy| Retry::Append(stream, copy)))
}

/// Returns the request for the retries among some records of the dead letters' stream, and their counts.
fn request_of(
    queue: &ConsumerName,
    (letters, seqs): (&StreamInfo, Range<u64>),
    retries: &[(u64, Retry<'_>)],
) -> (Vec<Operation>, v1::RetryDeadLettersResponse) {
    let step =
        |stream: &StreamInfo, action| Operation::of_jobs(queue, (&stream.name, stream.id), action);
    let mut operations = vec![step(letters, QueueAction::Retried(seqs, retries.len() as u64))];
    let (mut counts, mut copies) =
        (v1::RetryDeadLettersResponse::default(), BTreeMap::<_, Vec<_>>::new());
    for (_, retry) in retries {
        match retry {
            Retry::Revive(stream, seq) => {
                operations.push(step(stream, QueueAction::Revive(vec![*seq])));
            }
            Retry::Append(stream, copy) => {
                counts.appended += 1;
                copies.entry(stream.name.clone()).or_default().push(copy.clone());
            }
            Retry::Skip => counts.skipped += 1,
        }
    }
    counts.retried = retries.len() as u64 - counts.skipped;
    let append =
        |(stream, records)| Operation::new(stream, Action::Append { records, expect_next: None });
    operations.extend(copies.into_iter().map(append));
    (operations, counts)
}
