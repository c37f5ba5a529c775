//! Appends lines, one request at a time. So the acknowledged lines are always the first ones. That
//! holds across the partitions of a topic, too, because a request is atomic.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tercet_client::{
    ApiError, Client, Outcome, Reason, StreamHandle, SubmitOptions, Submitted, v1,
};
use tercet_streams::partition_of;

use crate::format::TopicPartition;
use crate::input::{Line, Syntax};

/// The stream that a submit appends to, and the key and headers of each value.
#[derive(Debug)]
pub struct Target {
    /// The client of the cluster.
    pub client: Client,
    /// The name of the stream, if the user has given one.
    pub stream: Option<String>,
    /// A record without a value.
    pub template: v1::NewRecord,
}

impl Target {
    /// Appends values in one request.
    // As an `async fn`, it would be compiled in the caller's crate, which is not optimised.
    #[inline(never)]
    pub fn submit(
        &self,
        values: Vec<Bytes>,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Submitted, ApiError>> {
        Box::pin(async move {
            // Plain values have a shorter request.
            if self.stream.is_none() && self.template == v1::NewRecord::default() {
                return self.client.submit_with(values, options).await;
            }
            let record = |value| v1::NewRecord { value: Some(value), ..self.template.clone() };
            let records = Vec::from_iter(values.into_iter().map(record));
            self.stream().append_with(records, options).await
        })
    }

    /// Returns the stream, or the whole topic.
    pub fn stream(&self) -> StreamHandle {
        self.client.stream(self.stream.as_deref().unwrap_or_default())
    }

    fn names_partition(&self) -> bool {
        self.stream.as_ref().is_some_and(|name| name.contains(':'))
    }
}

/// The lines that were acknowledged.
#[derive(Default, Debug)]
pub struct Acknowledged {
    /// Their number.
    pub count: usize,
    /// The number of the last of them, or 0. It exceeds `count` after blank lines of JSON.
    pub last_line: usize,
    /// Their first and last sequence number in each stream.
    pub seqs: BTreeMap<String, RangeInclusive<u64>>,
}

/// A request that has failed.
#[derive(Debug)]
pub struct Refused {
    /// The numbers of its lines.
    pub lines: RangeInclusive<usize>,
    /// Whether its first line names a partition other than the first.
    pub names_further_partition: bool,
    /// Its outcome says whether the lines may have been appended.
    pub error: ApiError,
}

/// The append of a request that takes a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Route {
    /// The one to the partition that the line names. It keeps that, because the hash of its writer is unknown.
    Named(u32),
    /// The one for the keys with this hash. It names the topic, so that the leader has the last word.
    ByKey(u32),
}

/// Appends batches of lines in order.
#[derive(Debug)]
pub struct Appender<'a> {
    target: &'a Target,
    options: SubmitOptions,
    syntax: Syntax,
    /// The number of partitions among which the keys are spread, if that is known.
    partitions: Option<u32>,
    /// The lines that it has appended so far.
    pub acknowledged: Acknowledged,
}

impl<'a> Appender<'a> {
    /// Returns one for lines of this syntax, without a request.
    pub fn new(target: &'a Target, options: SubmitOptions, syntax: Syntax) -> Self {
        Self { target, options, syntax, partitions: None, acknowledged: Acknowledged::default() }
    }

    /// Appends the next lines. A request that the node refuses for one of its lines is halved, until the
    /// line that is to blame stands alone.
    // As an `async fn`, it would be compiled in the caller's crate, which is not optimised.
    #[inline(never)]
    pub fn append(&mut self, lines: Vec<Line>) -> BoxFuture<'_, Result<(), Box<Refused>>> {
        Box::pin(async move {
            if lines.iter().any(|line| line.record.key.is_some()) {
                self.count_partitions().await;
            }
            let mut rest = &lines[..];
            let mut most = rest.len();
            while !rest.is_empty() {
                let (now, later) = rest.split_at(self.fitting(&rest[..most.min(rest.len())]));
                match self.submit(now).await {
                    Ok(appended) => {
                        self.acknowledged.add(now, appended);
                        rest = later;
                    }
                    Err(error) if self.may_blame_a_line(&error) && now.len() > 1 => {
                        most = now.len() / 2;
                    }
                    Err(error) => return Err(Box::new(self.refused(now, error))),
                }
            }
            Ok(())
        })
    }

    /// A wrong count only makes the leader refuse requests, which are then halved.
    async fn count_partitions(&mut self) {
        let topic = self.target.stream();
        if !topic.name().contains(':')
            && let Ok(count @ 1..) = topic.partition_count().await
        {
            self.partitions = Some(count);
        }
    }

    fn route_of(&self, line: &Line) -> Route {
        // A partition that the user has named takes all.
        let named = line.partition.filter(|_| !self.target.names_partition());
        // With another number of partitions, later writers would send the key elsewhere.
        let fits = |source: TopicPartition| {
            source.count.zip(self.partitions).is_none_or(|(theirs, ours)| theirs == ours)
        };
        match (named, &line.record.key) {
            (Some(source), Some(_)) if fits(source) => Route::Named(source.number),
            (Some(source), None) => Route::Named(source.number),
            (_, Some(key)) => Route::ByKey(partition_of(key, self.partitions.unwrap_or(1))),
            (None, None) => Route::ByKey(0),
        }
    }

    /// Returns how many of the first lines fit into one request, in which each partition keeps their order.
    fn fitting(&self, lines: &[Line]) -> usize {
        if self.syntax != Syntax::Json {
            return lines.len();
        }
        let is_named = |line| matches!(self.route_of(line), Route::Named(_));
        let is_first_named = is_named(&lines[0]);
        lines.iter().take_while(|line| is_named(line) == is_first_named).count()
    }

    /// Appends lines in one request.
    async fn submit(&self, lines: &[Line]) -> Result<Vec<v1::AppendedRecords>, ApiError> {
        let topic = self.target.stream();
        if self.syntax != Syntax::Json {
            let values = lines.iter().filter_map(|line| line.record.value.clone()).collect();
            let done = self.target.submit(values, self.options.clone()).await?;
            let v1::SubmitResponse { stream, first_seq, last_seq, .. } = done.response;
            let stream = stream.unwrap_or_else(|| topic.name().to_owned());
            return Ok(vec![v1::AppendedRecords { stream, first_seq, last_seq }]);
        }
        let mut records = BTreeMap::<Route, Vec<_>>::new();
        for line in lines {
            records.entry(self.route_of(line)).or_default().push(line.record.clone());
        }
        // The parser has checked the times, and passes odd ones only in the copy of a record.
        let mut request = topic.client().atomic().exact_units().timeout(self.options.timeout);
        if self.options.wait_all {
            request = request.wait_all();
        }
        for (route, records) in records {
            request = match route {
                Route::Named(number) => request.append(&topic.partition(number), records),
                Route::ByKey(_) => request.append(&topic, records),
            };
        }
        Ok(request.send().await?.appends)
    }

    fn may_blame_a_line(&self, error: &ApiError) -> bool {
        // Only records differ in more than size: one may lack its key, or its partition.
        let is_for_record =
            matches!(error.reason, Reason::Invalid | Reason::NotFound | Reason::Partitioned);
        error.outcome == Outcome::NotAppended
            && (error.reason == Reason::TooLarge || is_for_record && self.syntax == Syntax::Json)
    }

    fn refused(&self, lines: &[Line], error: ApiError) -> Refused {
        let first = &lines[0];
        Refused {
            lines: first.number..=lines[lines.len() - 1].number,
            names_further_partition: matches!(self.route_of(first), Route::Named(1..)),
            error,
        }
    }
}

impl Acknowledged {
    fn add(&mut self, lines: &[Line], appended: Vec<v1::AppendedRecords>) {
        for v1::AppendedRecords { stream, first_seq, last_seq } in appended {
            let seqs = self.seqs.entry(stream).or_insert(first_seq..=last_seq);
            *seqs = *seqs.start()..=last_seq;
        }
        self.count += lines.len();
        self.last_line = lines[lines.len() - 1].number;
    }
}
