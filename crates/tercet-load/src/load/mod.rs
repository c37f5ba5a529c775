//! The load: clients that submit, read or follow the log. In a closed loop, a client sends its next
//! request when it gets an answer. In an open loop, requests are due at fixed times.
//!
//! The latency of a request in an open loop counts from the time when it was due, even if the
//! client could not send it then. Without this, a stalled cluster would get fewer requests, and the
//! measurement would miss most of the delay ("coordinated omission").

mod connection;
mod named;

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use tercet_client::v1::log_client::LogClient;
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{
    Access, ApiError, Channel, Client, Reason, Submission, SubmitOptions, Submitter, v1,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use self::connection::Connection;
use self::named::Appends;
pub use self::named::NamedStream;
use crate::measure::SampleSink;
use crate::threads::{Thread, Threads};

/// The length of the stamp at the start of a value for followers. It contains the number of the
/// run, and the time when the value was due.
pub const STAMP: usize = 16;

/// The time limit of a single read.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The fewest requests in flight for the client that submits values to followers. It needs many, so
/// that it can submit each value when it is due.
const FEED: usize = 256;
/// The number of values that are read one by one, from the start of the log.
const READ_FROM: u64 = 1000;

/// What the clients of a load do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Append values.
    Submit,
    /// Read single values, linearizably.
    Read,
    /// Follow the log while one more client appends.
    Tail,
}

impl Operation {
    /// Returns the name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Submit => "submit",
            Self::Read => "read",
            Self::Tail => "tail",
        }
    }
}

/// The parameters of a load.
#[derive(Clone, Debug)]
pub struct Load {
    /// What each client does.
    pub what: Operation,
    /// The empty stream that takes the load, or `None` for `default`.
    pub named: Option<NamedStream>,
    /// The number of clients.
    pub clients: usize,
    /// The number of connections that the clients share.
    pub connections: usize,
    /// The number of requests that each client has in flight.
    pub in_flight: usize,
    /// Whether each client sends its requests over one stream. Only `default` is read in that way.
    pub stream: bool,
    /// Whether each client submits through a submitter of the client library.
    pub submitter: bool,
    /// The size of a value in bytes.
    pub size: usize,
    /// The number of values in a request.
    pub records: usize,
    /// The number of requests per second, of all clients together. `None` means a closed loop.
    pub rate: Option<f64>,
}

/// The clients while they run.
#[derive(Debug)]
pub struct Running(JoinSet<()>);

impl Running {
    /// Cancels the clients, and waits until they have ended.
    pub async fn stop(mut self) {
        self.0.shutdown().await;
    }
}

/// The schedule of a client's requests.
struct Pace {
    begun: Instant,
    end: Instant,
    /// The time between two requests of this client. `None` means a closed loop.
    every: Option<Duration>,
    /// The delay of the first request. It spreads the requests of all clients evenly.
    offset: Duration,
    /// The number of requests so far.
    count: u32,
}

impl Pace {
    /// Returns the time when the next request is due. In a closed loop, this is the current time.
    fn due(&self) -> Instant {
        self.every.map_or_else(Instant::now, |every| self.begun + self.offset + every * self.count)
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.end
    }

    /// Waits until the next request is due. A request that is late does not wait for a timer, which
    /// would take a millisecond.
    async fn wait(&self) {
        if self.every.is_some() && self.due() > Instant::now() {
            tokio::time::sleep_until(self.due().into()).await;
        }
    }
}

impl Load {
    /// Starts the clients. Each of `targets` lists a node that takes load, then its substitutes.
    ///
    /// # Errors
    /// Fails if an address is invalid, or if the log cannot be prepared for reads.
    pub fn start<'a>(
        &'a self,
        client: &'a Client,
        targets: &'a [Vec<String>],
        begun: Instant,
        end: Instant,
        threads: &'a Threads,
    ) -> Pin<Box<dyn Future<Output = anyhow::Result<Running>> + 'a>> {
        // An `async fn` would be compiled in the caller's crate, and all clients with it.
        Box::pin(self.spawn_clients(client, targets, begun, end, threads))
    }

    async fn spawn_clients(
        &self,
        client: &Client,
        targets: &[Vec<String>],
        begun: Instant,
        end: Instant,
        threads: &Threads,
    ) -> anyhow::Result<Running> {
        let connections: Vec<Connection> = (0..self.connections)
            .map(|number| {
                let _there = threads.of(number).runtime.enter();
                Connection::new(&targets[number % targets.len()], client.access())
            })
            .collect::<anyhow::Result<_>>()?;
        let connection = |client: usize| connections[client % connections.len()].clone();
        // All clients of a connection run on the same thread.
        let thread = |client: usize| threads.of(client % connections.len());
        let mut tasks = JoinSet::new();
        match self.what {
            Operation::Submit if self.stream => {
                for number in 0..self.clients {
                    let pace = self.pace(number, self.clients, begun, end);
                    let submits = Submits { load: self.clone(), value: self.value(), run: None };
                    let Thread { runtime, sink, .. } = thread(number);
                    let client = submits.send(connection(number), pace, sink.clone());
                    tasks.spawn_on(client, runtime);
                }
            }
            Operation::Submit if self.submitter => {
                let clients = self.clients(client.access(), targets, threads)?;
                for number in 0..self.clients {
                    let pace = self.pace(number, self.clients, begun, end);
                    let Thread { runtime, sink, .. } = thread(number);
                    let _there = runtime.enter();
                    let client = &clients[number % clients.len()];
                    let submitter = match &self.named {
                        Some(stream) => stream.handle(client).submitter(),
                        None => client.submitter(),
                    };
                    let client = self.clone().submit_through(submitter, pace, sink.clone());
                    tasks.spawn_on(client, runtime);
                }
            }
            Operation::Submit => {
                let clients = self.clients(client.access(), targets, threads)?;
                let workers = self.clients * self.in_flight;
                for number in 0..workers {
                    let pace = self.pace(number, workers, begun, end);
                    let client = number / self.in_flight;
                    let Thread { runtime, sink, .. } = thread(client);
                    let client = clients[client % clients.len()].clone();
                    let worker = self.clone().submit_each(client, pace, sink.clone());
                    tasks.spawn_on(worker, runtime);
                }
            }
            Operation::Read if self.stream => {
                assert!(self.named.is_none(), "only default has a stream of reads");
                let count = self.fill(client).await?;
                for number in 0..self.clients {
                    let pace = self.pace(number, self.clients, begun, end);
                    let reads = Reads { count };
                    let Thread { runtime, sink, .. } = thread(number);
                    let client = self.stream(connection(number), pace, sink.clone(), reads);
                    tasks.spawn_on(client, runtime);
                }
            }
            Operation::Read => {
                let count = self.fill(client).await?;
                let workers = self.clients * self.in_flight;
                for number in 0..workers {
                    let pace = self.pace(number, workers, begun, end);
                    let client = number / self.in_flight;
                    let Thread { runtime, sink, .. } = thread(client);
                    let worker =
                        self.clone().read_each(connection(client), pace, sink.clone(), count);
                    tasks.spawn_on(worker, runtime);
                }
            }
            Operation::Tail => {
                let next = match self.named {
                    Some(_) => 1,
                    None => client.tail(false).await.context("the end of the log")?.next_seq,
                };
                let run = Run { begun, end, number: random() };
                for number in 0..self.clients {
                    let Thread { runtime, sink, .. } = thread(number);
                    let connection = connection(number);
                    match self.named.clone() {
                        Some(stream) => tasks
                            .spawn_on(stream.follow(connection, next, run, sink.clone()), runtime),
                        None => {
                            tasks.spawn_on(follow(connection, next, run, sink.clone()), runtime)
                        }
                    };
                }
                let pace = self.pace(0, 1, begun, end);
                // This client only submits values for the followers. Its own requests are not
                // measured.
                let Thread { runtime, .. } = threads.of(0);
                let _there = runtime.enter();
                let source = Connection::new(&targets[0], client.access())?;
                let feed = Self { in_flight: self.in_flight.max(FEED), ..self.clone() };
                let run = Some(run.number);
                let submits = Submits { load: feed, value: self.value(), run };
                tasks.spawn_on(submits.send(source, pace, SampleSink::default()), runtime);
            }
        }
        Ok(Running(tasks))
    }

    /// Creates a client for each connection. It connects on the thread that runs its requests.
    fn clients(
        &self,
        access: Option<&Access>,
        targets: &[Vec<String>],
        threads: &Threads,
    ) -> Result<Vec<Client>, ApiError> {
        let connect = |number: usize| {
            let _there = threads.of(number).runtime.enter();
            Client::with_access(&targets[number % targets.len()], access)
        };
        (0..self.connections).map(connect).collect()
    }

    /// Returns the schedule for one of `of` clients that share the load.
    fn pace(&self, number: usize, of: usize, begun: Instant, end: Instant) -> Pace {
        let step = self.rate.map(|rate| Duration::from_secs_f64(1.0 / rate));
        let times = |step: Duration, times: usize| step * u32::try_from(times).unwrap_or(u32::MAX);
        Pace {
            begun,
            end,
            every: step.map(|step| times(step, of)),
            offset: step.map_or(Duration::ZERO, |step| times(step, number)),
            count: 0,
        }
    }

    fn value(&self) -> Bytes {
        Bytes::from(vec![b'x'; self.size])
    }

    /// Submits one request at a time.
    async fn submit_each(self, client: Client, mut pace: Pace, sink: SampleSink) {
        let value = self.value();
        let named = self.named.as_ref().map(|stream| stream.handle(&client));
        while !pace.is_over() {
            pace.wait().await;
            let due = pace.due();
            let values = vec![value.clone(); self.records];
            let answer = match &named {
                Some(stream) => stream.append(values).await,
                None => client.submit(values).await,
            };
            match answer {
                Ok(_) => sink.done(due, self.records),
                Err(error) => sink.failed(&error.reason.to_string()),
            }
            pace.count = pace.count.saturating_add(1);
        }
    }

    /// Submits through a submitter of the client library, with several values in flight.
    async fn submit_through(self, submitter: Submitter, mut pace: Pace, sink: SampleSink) {
        let value = self.value();
        let mut under_way: VecDeque<(Instant, Submission)> = VecDeque::new();
        while !pace.is_over() {
            tokio::select! {
                biased;
                () = pace.wait(), if under_way.len() < self.in_flight => {
                    under_way.push_back((pace.due(), submitter.submit(value.clone()).await));
                    pace.count = pace.count.saturating_add(1);
                }
                answer = first(&mut under_way) => {
                    match answer {
                        Ok(due) => sink.done(due, 1),
                        Err(error) => sink.failed(&error.reason.to_string()),
                    }
                }
            }
        }
    }

    /// Sends requests over a stream, with several in flight. Opens a new stream when one ends.
    fn stream<S: Streamed>(
        &self,
        mut connection: Connection,
        mut pace: Pace,
        sink: SampleSink,
        streamed: S,
    ) -> impl Future<Output = ()> + Send + use<S> {
        let in_flight = self.in_flight;
        async move {
            while !pace.is_over() {
                let (requests, taken) = mpsc::channel(in_flight);
                let mut answers = match S::open(&mut connection, ReceiverStream::new(taken)).await {
                    Ok(answers) => answers,
                    Err(status) => {
                        connection.turn(&sink, &status).await;
                        continue;
                    }
                };
                let mut pending: VecDeque<(u64, Instant)> = VecDeque::new();
                while !pace.is_over() {
                    let is_open = pending.len() < in_flight;
                    tokio::select! {
                        biased;
                        () = pace.wait(), if is_open => {
                            let due = pace.due();
                            let request = streamed.request(&pace);
                            pace.count = pace.count.saturating_add(1);
                            // This does not wait: the channel has room for all requests in flight.
                            if requests.send(request).await.is_err() {
                                break;
                            }
                            pending.push_back((u64::from(pace.count), due));
                        }
                        answer = answers.next(), if !pending.is_empty() => match answer {
                            Some(Ok(answer)) => {
                                let at = S::position(&answer, &pending);
                                let Some((_, due)) = at.and_then(|at| pending.remove(at)) else {
                                    continue;
                                };
                                match streamed.result(&answer) {
                                    Ok(records) => sink.done(due, records),
                                    Err(reason) if reason == Reason::NoLeader.as_str() => {
                                        // The requests in flight are given up with this one.
                                        (0..=pending.len()).for_each(|_| sink.failed(reason));
                                        connection.leave().await;
                                        break;
                                    }
                                    Err(reason) => sink.failed(reason),
                                }
                            }
                            Some(Err(status)) => {
                                connection.turn(&sink, &status).await;
                                break;
                            }
                            None => break,
                        }
                    }
                }
            }
        }
    }

    /// Returns a value with a stamp. `at` is the time since the start of the run.
    fn stamp(&self, run: u64, at: Duration) -> Bytes {
        let nanos = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
        let mut value = Vec::with_capacity(self.size);
        value.extend(run.to_le_bytes());
        value.extend(nanos.to_le_bytes());
        value.resize(self.size, b'x');
        Bytes::from(value)
    }

    /// Makes sure that there are values to read, and returns their number.
    async fn fill(&self, client: &Client) -> anyhow::Result<u64> {
        let values = vec![self.value(); usize::try_from(READ_FROM)?];
        if let Some(stream) = &self.named {
            stream.handle(client).append(values).await.context("values to read")?;
        } else if client.tail(false).await.context("the end of the log")?.next_seq <= READ_FROM {
            client.submit_with(values, SubmitOptions::default()).await.context("values to read")?;
        }
        Ok(READ_FROM)
    }

    /// Reads one value at a time. Each read is linearizable.
    async fn read_each(
        self,
        mut connection: Connection,
        mut pace: Pace,
        sink: SampleSink,
        count: u64,
    ) {
        while !pace.is_over() {
            pace.wait().await;
            let due = pace.due();
            let seq = 1 + u64::from(pace.count) % count;
            let answer = match &self.named {
                Some(stream) => stream.read_one(&mut connection, seq).await,
                None => read_one(connection.log(), seq).await,
            };
            match answer {
                Ok(records) => sink.done(due, records),
                Err(status) => connection.turn(&sink, &status).await,
            }
            pace.count = pace.count.saturating_add(1);
        }
    }
}

/// Waits for the answer to the oldest value, and returns when that value was due.
async fn first(under_way: &mut VecDeque<(Instant, Submission)>) -> Result<Instant, ApiError> {
    match under_way.front_mut() {
        Some((due, submission)) => {
            let (due, answer) = (*due, submission.await);
            under_way.pop_front();
            answer.map(|_| due)
        }
        None => std::future::pending().await,
    }
}

/// A kind of request that can be sent over a stream.
trait Streamed: Send + 'static {
    type Request: Send + 'static;
    type Response: Send;

    fn open(
        connection: &mut Connection,
        requests: ReceiverStream<Self::Request>,
    ) -> impl Future<Output = Result<Streaming<Self::Response>, Status>> + Send;

    /// Returns the next request.
    fn request(&self, pace: &Pace) -> Self::Request;

    /// Returns the position of the request that was answered. `pending` has the number of each
    /// request, and the time when it was due.
    fn position(answer: &Self::Response, pending: &VecDeque<(u64, Instant)>) -> Option<usize>;

    /// Returns the number of records that an answer stands for, or the reason of its error.
    fn result<'a>(&self, answer: &'a Self::Response) -> Result<usize, &'a str>;
}

/// Requests that submit values.
struct Submits {
    load: Load,
    value: Bytes,
    /// The number of the run, if the values have a stamp.
    run: Option<u64>,
}

impl Submits {
    /// Sends them over a stream, to the service of the load's target.
    async fn send(self, connection: Connection, pace: Pace, sink: SampleSink) {
        let load = self.load.clone();
        match load.named.clone() {
            Some(stream) => {
                load.stream(connection, pace, sink, Appends { submits: self, stream }).await;
            }
            None => load.stream(connection, pace, sink, self).await,
        }
    }
}

impl Streamed for Submits {
    type Request = v1::SubmitRequest;
    type Response = v1::SubmitStreamResponse;

    async fn open(
        connection: &mut Connection,
        requests: ReceiverStream<v1::SubmitRequest>,
    ) -> Result<Streaming<v1::SubmitStreamResponse>, Status> {
        Ok(connection.log().submit_stream(requests).await?.into_inner())
    }

    fn request(&self, pace: &Pace) -> v1::SubmitRequest {
        let stamp = |run| self.load.stamp(run, pace.due().saturating_duration_since(pace.begun));
        let value = self.run.map_or_else(|| self.value.clone(), stamp);
        let records = vec![value; self.load.records];
        v1::SubmitRequest { records, id: u64::from(pace.count) + 1, ..v1::SubmitRequest::default() }
    }

    fn position(
        answer: &v1::SubmitStreamResponse,
        pending: &VecDeque<(u64, Instant)>,
    ) -> Option<usize> {
        pending.iter().position(|(number, _)| *number == answer.id)
    }

    fn result<'a>(&self, answer: &'a v1::SubmitStreamResponse) -> Result<usize, &'a str> {
        match &answer.result {
            Some(Answer::Error(error)) => Err(&error.reason),
            Some(Answer::Done(_)) | None => Ok(self.load.records),
        }
    }
}

/// Requests that read single records in order, as [`Load::read_each`] does.
struct Reads {
    count: u64,
}

impl Streamed for Reads {
    type Request = v1::ReadRequest;
    type Response = v1::ReadResponse;

    async fn open(
        connection: &mut Connection,
        requests: ReceiverStream<v1::ReadRequest>,
    ) -> Result<Streaming<v1::ReadResponse>, Status> {
        Ok(connection.log().read_stream(requests).await?.into_inner())
    }

    fn request(&self, pace: &Pace) -> v1::ReadRequest {
        let from_seq = 1 + u64::from(pace.count) % self.count;
        v1::ReadRequest { from_seq, limit: 1, ..v1::ReadRequest::default() }
    }

    /// Returns the first position, because reads are answered in order.
    fn position(_: &v1::ReadResponse, pending: &VecDeque<(u64, Instant)>) -> Option<usize> {
        (!pending.is_empty()).then_some(0)
    }

    fn result<'a>(&self, answer: &'a v1::ReadResponse) -> Result<usize, &'a str> {
        Ok(answer.records.len())
    }
}

/// Reads one record of `default`. Returns the number of records that came.
async fn read_one(log: &mut LogClient<Channel>, from_seq: u64) -> Result<usize, Status> {
    let mut request =
        tonic::Request::new(v1::ReadRequest { from_seq, limit: 1, ..v1::ReadRequest::default() });
    request.set_timeout(TIMEOUT);
    let mut answers = log.read(request).await?.into_inner();
    let mut records = 0;
    while let Some(answer) = answers.next().await {
        records += answer?.records.len();
    }
    Ok(records)
}

/// A run whose values contain the time when they were due.
#[derive(Clone, Copy)]
struct Run {
    begun: Instant,
    end: Instant,
    number: u64,
}

impl Run {
    /// Returns the age of a value, or `None` if the value is from another run.
    fn age(&self, value: &[u8]) -> Option<Duration> {
        let (run, rest) = value.split_first_chunk()?;
        let nanos = u64::from_le_bytes(*rest.first_chunk()?);
        let is_ours = u64::from_le_bytes(*run) == self.number;
        is_ours.then(|| self.begun.elapsed().saturating_sub(Duration::from_nanos(nanos)))
    }
}

fn random() -> u64 {
    tercet_client::random_u64()
}

/// Follows the log from a sequence number on, and records the age of each value when it arrives.
async fn follow(mut connection: Connection, mut next: u64, run: Run, sink: SampleSink) {
    while Instant::now() < run.end {
        let request =
            v1::ReadRequest { from_seq: next, follow: true, ..v1::ReadRequest::default() };
        let mut answers = match connection.log().read(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                connection.turn(&sink, &status).await;
                continue;
            }
        };
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(answer) => {
                    for record in answer.records {
                        next = record.seq + 1;
                        if let Some(age) = run.age(&record.value) {
                            sink.took(age, 1);
                        }
                    }
                }
                Err(status) => {
                    connection.turn(&sink, &status).await;
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(rate: Option<f64>) -> Load {
        Load {
            what: Operation::Submit,
            named: None,
            clients: 4,
            connections: 2,
            in_flight: 1,
            stream: false,
            submitter: false,
            size: 20,
            records: 1,
            rate,
        }
    }

    #[test]
    fn an_open_loop_shares_the_moments() {
        let begun = Instant::now();
        let load = load(Some(100.0));
        let mut moments = Vec::new();
        for number in 0..4 {
            let mut pace = load.pace(number, 4, begun, begun + Duration::from_secs(1));
            for count in 0..3 {
                pace.count = count;
                moments.push(pace.due().duration_since(begun).as_millis());
            }
        }
        moments.sort_unstable();
        assert_eq!(moments, (0..12).map(|n| n * 10).collect::<Vec<u128>>());
    }

    #[test]
    fn a_value_tells_its_age_to_its_run_alone() {
        let begun = Instant::now() - Duration::from_millis(50);
        let run = Run { begun, end: begun, number: 7 };
        let value = load(None).stamp(7, Duration::from_millis(20));
        assert_eq!(value.len(), 20);
        assert!(run.age(&value).is_some_and(|age| age >= Duration::from_millis(30)));
        assert_eq!(Run { number: 8, ..run }.age(&value), None);
        assert_eq!(run.age(b"short"), None);
    }
}
