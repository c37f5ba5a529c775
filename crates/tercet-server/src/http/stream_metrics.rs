//! The metrics of single streams and consumers. They are collected for each scrape, a page of the
//! catalog at a time, so that others are served in between. A scrape does not queue behind the
//! lists of clients.
//!
//! A *scrape* is one request for `/metrics`, and a *series* is one line of its answer. A consumer's
//! *lag* is the number of records that it has not read, and its *age* that of the oldest of them.
//! The `claim` is the scrape's part of the memory budget, and is set anew after each step.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_client::v1::{StreamInfo, Transaction};
use tercet_streams::{ConsumerName, Name, Room};
use tercet_text::visible;

use super::queue_metrics::QueueMetrics;
use crate::command::transactions::{open_transactions, transactions_memory};
use crate::command::{Listing, MemoryClaim, Query, Reserved, text_memory};
use crate::service::NodeHandle;
use crate::service::groups::ages::{Ages, Unread};
use crate::service::groups::uncommitted::Uncommitted;
use crate::service::topics::counts::Counter;

/// The most streams that have series of their own, and the most consumers and queues.
pub(super) const SERIES_MAX: usize = 1000;
/// How many streams are described at a time.
const PAGE: usize = 500;
/// How long a scrape waits for memory, and how long for all pages.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The memory of a stream or a consumer with its series, apart from the names.
const SERIES_MEMORY: usize = 512;
/// How many times a stream's name is counted, because each of its series repeats the name.
const NAME_COPIES: usize = 8;
/// The memory of a lag until its age is known. It shares the names with the catalog.
const UNREAD_MEMORY: usize = 256;

/// The largest streams, the consumers with the greatest and the oldest lags, and the totals of all.
#[derive(Debug, Default)]
pub(crate) struct StreamMetrics {
    streams: Vec<StreamInfo>,
    /// The greatest lags in records, the greatest first.
    lags: Vec<ConsumerSeries>,
    /// The greatest ages of lags in seconds, the greatest first.
    ages: Vec<ConsumerSeries>,
    /// This and the next two are totals over all streams, also those without series.
    count: u64,
    bytes: u64,
    consumers: u64,
    /// How full each table of the catalog is.
    rooms: Vec<Room>,
    queues: QueueMetrics,
    /// The open transactions, the oldest first.
    transactions: Vec<Transaction>,
}

/// A figure of one consumer in one stream.
#[derive(Debug)]
struct ConsumerSeries {
    value: u64,
    stream: String,
    consumer: String,
}

/// The consumers that lag, collected so that all ages can be looked up together.
#[derive(Default)]
struct LaggingConsumers {
    /// The first unread record of each.
    unread: Vec<Option<Unread>>,
    /// Their names, in the same order.
    names: Vec<LaggingConsumer>,
}

struct LaggingConsumer {
    stream: Name,
    consumer: ConsumerName,
}

impl LaggingConsumers {
    fn push(&mut self, unread: Unread, stream: Name, consumer: ConsumerName) {
        self.unread.push(Some(unread));
        self.names.push(LaggingConsumer { stream, consumer });
    }

    fn memory(&self) -> usize {
        UNREAD_MEMORY * self.unread.len()
    }
}

/// Returns a text as the value of a label. The format has an escape only for line breaks, so other
/// control characters are spelled out.
pub(super) fn escaped(text: &str) -> String {
    let line = |line| visible(line).replace('\\', "\\\\").replace('"', "\\\"");
    Vec::from_iter(text.split('\n').map(line)).join("\\n")
}

impl StreamMetrics {
    /// Reads the catalog of this node.
    pub(crate) async fn collect(node: &NodeHandle) -> Result<Reserved<Self>, ApiError> {
        let read = |claim, deadline| Self::read(node, claim, deadline);
        MemoryClaim::run(&node.budget, TIMEOUT, Instant::now() + TIMEOUT, read).await
    }

    async fn read(
        node: &NodeHandle,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let mut metrics = Self::default();
        let mut lagging = LaggingConsumers::default();
        metrics.read_streams(node, &claim, deadline, &mut lagging).await?;

        let is_linearizable = false;
        let view = node.view(is_linearizable, deadline).await?;
        // A group also lags in the partitions for which it has committed no offset yet.
        for Uncommitted { group, stream, seq } in node.uncommitted(&view.catalog, &claim).await? {
            metrics.lags.push(ConsumerSeries {
                value: stream.records_from(seq),
                stream: stream.name.to_string(),
                consumer: group.to_string(),
            });
            if let Some(unread) = Unread::of(&stream, seq) {
                lagging.push(unread, stream.name, group);
            }
        }
        metrics.keep_greatest_lags();
        claim.set(metrics.memory() + lagging.memory())?;

        let ages_ms = Ages::new(node, view.log_ms).of(&lagging.unread).await;
        metrics.keep_greatest_ages(ages_ms, lagging.names);
        claim.set(metrics.memory())?;

        metrics.rooms = view.catalog.rooms().into();
        claim.add(transactions_memory(&view.catalog))?;
        metrics.transactions = open_transactions(&view.catalog, view.log_ms);
        drop(view);
        metrics.queues = QueueMetrics::read(node, &claim, Instant::now() + TIMEOUT).await?;
        Ok(metrics)
    }

    /// Adds all streams with their consumers, a page at a time.
    async fn read_streams(
        &mut self,
        node: &NodeHandle,
        claim: &MemoryClaim,
        deadline: Instant,
        lagging: &mut LaggingConsumers,
    ) -> Result<(), ApiError> {
        let mut counter = Counter::new(node);
        let mut after = String::new();
        loop {
            let query = Query::List {
                by_topic: false,
                prefixes: vec![String::new()],
                after,
                limit: PAGE,
                listing: Listing::default(),
                claim: claim.clone(),
            };
            // Scrapes take turns, so that a write waits for one page, however many there are.
            let turn = node.scrapes.lock().await;
            let is_linearizable = false;
            let page = node.view(is_linearizable, deadline).await?.describe(&query)?;
            drop(turn);
            let Some(last) = page.last() else { break };
            after = last.name.to_string();
            for stream in &page {
                for (consumer, position) in &stream.consumers {
                    if let Some(unread) = Unread::of(stream, position.next_seq) {
                        lagging.push(unread, stream.name.clone(), consumer.clone());
                    }
                }
            }
            self.add(counter.describe_all(page).await);
            claim.set(self.memory() + lagging.memory())?;
        }
        Ok(())
    }

    /// Returns the memory of the streams, of which each has four series, and of the consumers.
    fn memory(&self) -> usize {
        let streams = self.streams.iter().map(|stream| NAME_COPIES * stream.name.len());
        let lags = self
            .lags
            .iter()
            .chain(&self.ages)
            .map(|series| text_memory(&series.stream) + text_memory(&series.consumer));
        streams.chain(lags).map(|names| SERIES_MEMORY + names).sum()
    }

    fn add(&mut self, page: Vec<StreamInfo>) {
        for mut stream in page {
            self.count += 1;
            self.bytes += stream.bytes;
            for consumer in std::mem::take(&mut stream.consumers) {
                self.consumers += 1;
                self.lags.push(ConsumerSeries {
                    value: consumer.lag,
                    stream: stream.name.clone(),
                    consumer: consumer.name,
                });
            }
            self.streams.push(stream);
        }
        // The sort is stable, so that equal ones keep their series from scrape to scrape.
        self.streams.sort_by_key(|stream| Reverse(stream.bytes));
        self.streams.truncate(SERIES_MAX);
        self.keep_greatest_lags();
    }

    fn keep_greatest_lags(&mut self) {
        self.lags.sort_by_key(|lag| Reverse(lag.value));
        self.lags.truncate(SERIES_MAX);
    }

    fn keep_greatest_ages(&mut self, ages_ms: Vec<Option<u64>>, names: Vec<LaggingConsumer>) {
        let known = ages_ms.into_iter().zip(names).filter_map(|(ms, name)| Some((ms?, name)));
        // Series for the short ones would come and go with each scrape.
        let mut ages = Vec::from_iter(known.filter(|(ms, _)| *ms >= 1000));
        ages.sort_by_key(|(ms, _)| Reverse(*ms));
        for (ms, name) in ages.into_iter().take(SERIES_MAX) {
            self.ages.push(ConsumerSeries {
                value: ms / 1000,
                stream: name.stream.to_string(),
                consumer: name.consumer.to_string(),
            });
        }
    }

    /// Returns the metrics in the OpenMetrics text format. The library would leave out a metric
    /// that has no series.
    pub(crate) fn encode(&self) -> String {
        let mut text = GaugeText::default();
        let lag_max = self.lags.first().map_or(0, |lag| lag.value);
        text.single("streams", "Streams, including default", self.count);
        text.single("streams_bytes", "What the records of all streams take", self.bytes);
        text.single("consumers", "Stored positions of consumers", self.consumers);
        text.single("consumer_lag_max", "The greatest lag of a consumer", lag_max);
        self.encode_tables(&mut text);
        self.encode_streams(&mut text);
        self.encode_consumers(&mut text);
        self.encode_transactions(&mut text);
        text.out + &self.queues.encode() + "# EOF\n"
    }

    fn encode_tables(&self, text: &mut GaugeText) {
        let mut by_table = |name, help, value: fn(&Room) -> usize| {
            text.begin(name, help);
            for room in &self.rooms {
                text.series(&format!("{{table=\"{}\"}}", room.table.name()), value(room) as u64);
            }
        };
        by_table("catalog_bytes", "What a table of the catalog takes", |room| room.used);
        by_table("catalog_max_bytes", "The most that it may take", |room| room.limit);
    }

    fn encode_streams(&self, text: &mut GaugeText) {
        let mut by_stream = |name, help, value: fn(&StreamInfo) -> u64| {
            text.begin(name, help);
            for stream in &self.streams {
                text.series(&format!("{{stream=\"{}\"}}", stream.name), value(stream));
            }
        };
        by_stream("stream_first_seq", "The first record that is kept", |stream| stream.first_seq);
        by_stream("stream_next_seq", "The number of the next record", |stream| stream.next_seq);
        by_stream("stream_records", "The records that a stream holds", StreamInfo::record_count);
        by_stream("stream_bytes", "What the records of a stream take", |stream| stream.bytes);
    }

    fn encode_consumers(&self, text: &mut GaugeText) {
        let mut by_consumer = |name, help, all: &[ConsumerSeries]| {
            text.begin(name, help);
            for ConsumerSeries { value, stream, consumer } in all {
                let consumer = escaped(consumer);
                text.series(&format!("{{stream=\"{stream}\",consumer=\"{consumer}\"}}"), *value);
            }
        };
        by_consumer("consumer_lag", "Records from a position to the end of its stream", &self.lags);
        by_consumer("consumer_lag_age_seconds", "The age of the oldest unread record", &self.ages);
        let age_max = self.ages.first().map_or(0, |age| age.value);
        let help = "The greatest age of an unread record";
        text.single("consumer_lag_age_max_seconds", help, age_max);
    }

    fn encode_transactions(&self, text: &mut GaugeText) {
        text.single("transactions_open", "Open transactions", self.transactions.len() as u64);
        let holding = self.transactions.iter().filter(|open| open.holds_readers_back());
        let age_max = holding.clone().next().map_or(0, |oldest| oldest.age_ms / 1000);
        let help = "The greatest age of one that holds readers back";
        text.single("transaction_age_max_seconds", help, age_max);
        text.begin("transaction_age_seconds", "The age of a transaction that holds readers back");
        // Series for the short ones would come and go with each scrape.
        for open in holding.take(SERIES_MAX).filter(|open| open.age_ms >= 1000) {
            let id = escaped(&open.id);
            let client = escaped(&open.client);
            text.series(&format!("{{id=\"{id}\",client=\"{client}\"}}"), open.age_ms / 1000);
        }
    }
}

/// Writes gauges in the OpenMetrics text format.
#[derive(Default)]
struct GaugeText {
    out: String,
    /// The gauge that was begun last.
    name: &'static str,
}

impl GaugeText {
    fn begin(&mut self, name: &'static str, help: &str) {
        self.name = name;
        self.out += &format!("# HELP tercet_{name} {help}.\n# TYPE tercet_{name} gauge\n");
    }

    fn series(&mut self, labels: &str, value: u64) {
        self.out += &format!("tercet_{}{labels} {value}\n", self.name);
    }

    /// Writes a gauge without labels.
    fn single(&mut self, name: &'static str, help: &str, value: u64) {
        self.begin(name, help);
        self.series("", value);
    }
}

#[cfg(test)]
mod tests {
    use tercet_client::v1::ConsumerInfo;

    use super::*;

    #[test]
    fn the_largest_get_series_and_all_are_counted() {
        let stream = |n: u64| StreamInfo {
            name: format!("s{n}"),
            id: n,
            first_seq: 1,
            next_seq: 5001,
            bytes: n,
            consumers: vec![ConsumerInfo {
                purged_seq: None,
                name: "c\"\n\x1b".to_owned(),
                lag: 5001 - n,
                ..Default::default()
            }],
            ..StreamInfo::default()
        };
        let mut metrics = StreamMetrics::default();
        for page in 0..6 {
            metrics.add((1..=500).map(|n| stream(500 * page + n)).collect());
        }
        let text = metrics.encode();
        let count = |start: &str| text.lines().filter(|line| line.starts_with(start)).count();
        assert_eq!((count("tercet_stream_bytes{"), count("tercet_consumer_lag{")), (1000, 1000));
        for line in [
            "tercet_streams 3000",
            "tercet_streams_bytes 4501500",
            "tercet_consumers 3000",
            "tercet_consumer_lag_max 5000",
            "tercet_stream_bytes{stream=\"s2001\"} 2001",
            "tercet_consumer_lag{stream=\"s1000\",consumer=\"c\\\"\\n\\\\x1b\"} 4001",
        ] {
            assert_eq!(count(line), 1, "{line}");
        }
    }
}
