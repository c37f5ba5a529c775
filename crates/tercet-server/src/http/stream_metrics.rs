//! The metrics of single streams and consumers. They are collected for each scrape, a page of the catalog
//! at a time, so that others are served in between. A scrape does not queue behind the lists of clients.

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
/// The memory of a lag until its age is known. It shares the names with the catalog.
const UNREAD_MEMORY: usize = 256;

/// The largest streams, the consumers with the greatest and the oldest lags, and the totals of all.
#[derive(Debug, Default)]
pub(crate) struct StreamMetrics {
    streams: Vec<StreamInfo>,
    /// Each has the lag, the stream and the consumer.
    lags: Vec<(u64, String, String)>,
    /// The same with the age of the lag, in seconds.
    ages: Vec<(u64, String, String)>,
    count: u64,
    bytes: u64,
    consumers: u64,
    rooms: Vec<Room>,
    queues: QueueMetrics,
    /// The open transactions, the oldest first.
    transactions: Vec<Transaction>,
}

/// Returns a text as the value of a label. The format has an escape only for line breaks, so other control
/// characters are spelled out.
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
        let (mut metrics, mut after) = (Self::default(), String::new());
        let (mut counter, mut unread, mut names) = (Counter::new(node), Vec::new(), Vec::new());
        loop {
            let query = Query::List {
                by_topic: false,
                prefixes: vec![String::new()],
                after,
                limit: PAGE,
                listing: Listing::default(),
                claim: claim.clone(),
            };
            let turn = node.scrapes.lock().await;
            let page = node.view(false, deadline).await?.describe(&query)?;
            drop(turn);
            let Some(last) = page.last() else { break };
            after = last.name.to_string();
            for stream in &page {
                for (consumer, position) in &stream.consumers {
                    let Some(place) = Unread::of(stream, position.next_seq) else { continue };
                    unread.push(Some(place));
                    names.push((stream.name.clone(), consumer.clone()));
                }
            }
            metrics.add(counter.describe_all(page).await);
            claim.set(metrics.memory() + UNREAD_MEMORY * unread.len())?;
        }
        let view = node.view(false, deadline).await?;
        for Uncommitted { group, stream, seq } in node.uncommitted(&view.catalog, &claim).await? {
            metrics.lags.push((
                stream.records_from(seq),
                stream.name.to_string(),
                group.to_string(),
            ));
            if let Some(place) = Unread::of(&stream, seq) {
                unread.push(Some(place));
                names.push((stream.name, group));
            }
        }
        metrics.keep_greatest_lags();
        claim.set(metrics.memory() + UNREAD_MEMORY * unread.len())?;
        let ages = Ages::new(node, view.log_ms).of(&unread).await;
        metrics.add_ages(ages.into_iter().zip(names).filter_map(|(age, of)| Some((age?, of))));
        claim.set(metrics.memory())?;
        metrics.rooms = view.catalog.rooms().into();
        claim.add(transactions_memory(&view.catalog))?;
        metrics.transactions = open_transactions(&view.catalog, view.log_ms);
        drop(view);
        metrics.queues = QueueMetrics::read(node, &claim, Instant::now() + TIMEOUT).await?;
        Ok(metrics)
    }

    /// Returns the memory of the streams, of which each has four series, and of the consumers.
    fn memory(&self) -> usize {
        let streams = self.streams.iter().map(|stream| 8 * stream.name.len());
        let lags = self
            .lags
            .iter()
            .chain(&self.ages)
            .map(|(_, stream, name)| text_memory(stream) + text_memory(name));
        streams.chain(lags).map(|names| SERIES_MEMORY + names).sum()
    }

    fn add(&mut self, page: Vec<StreamInfo>) {
        for mut stream in page {
            self.count += 1;
            self.bytes += stream.bytes;
            for consumer in std::mem::take(&mut stream.consumers) {
                self.consumers += 1;
                self.lags.push((consumer.lag, stream.name.clone(), consumer.name));
            }
            self.streams.push(stream);
        }
        // The sort is stable, so that equal ones keep their series from scrape to scrape.
        self.streams.sort_by_key(|stream| Reverse(stream.bytes));
        self.streams.truncate(SERIES_MAX);
        self.keep_greatest_lags();
    }

    fn keep_greatest_lags(&mut self) {
        self.lags.sort_by_key(|(lag, ..)| Reverse(*lag));
        self.lags.truncate(SERIES_MAX);
    }

    fn add_ages(&mut self, ages_ms: impl Iterator<Item = (u64, (Name, ConsumerName))>) {
        // Series for the short ones would come and go with each scrape.
        let mut ages = Vec::from_iter(ages_ms.filter(|(ms, _)| *ms >= 1000));
        ages.sort_by_key(|(ms, _)| Reverse(*ms));
        let oldest = ages.into_iter().take(SERIES_MAX);
        self.ages =
            oldest.map(|(ms, of)| (ms / 1000, of.0.to_string(), of.1.to_string())).collect();
    }

    /// Returns the metrics in the OpenMetrics text format. The library would leave out a metric that has
    /// no series.
    pub(crate) fn encode(&self) -> String {
        let total = |value| vec![(String::new(), value)];
        let by_stream = |value: fn(&StreamInfo) -> u64| {
            let series = |of: &StreamInfo| (format!("{{stream=\"{}\"}}", of.name), value(of));
            self.streams.iter().map(series).collect()
        };
        let by_consumer = |(value, stream, consumer): &(u64, String, String)| {
            let consumer = escaped(consumer);
            (format!("{{stream=\"{stream}\",consumer=\"{consumer}\"}}"), *value)
        };
        let (lags, lag_ages) =
            (self.lags.iter().map(by_consumer), self.ages.iter().map(by_consumer));
        let by_table = |value: fn(&Room) -> usize| {
            let series =
                |of: &Room| (format!("{{table=\"{}\"}}", of.table.name()), value(of) as u64);
            self.rooms.iter().map(series).collect()
        };
        let lag_max = self.lags.first().map_or(0, |(lag, ..)| *lag);
        let holding = self.transactions.iter().filter(|it| it.holds_readers_back());
        let age_max = holding.clone().next().map_or(0, |it| it.age_ms / 1000);
        // Series for the short ones would come and go with each scrape.
        let ages = holding.take(SERIES_MAX).filter(|it| it.age_ms >= 1000).map(|it| {
            let (id, client) = (escaped(&it.id), escaped(&it.client));
            (format!("{{id=\"{id}\",client=\"{client}\"}}"), it.age_ms / 1000)
        });
        let mut out = String::new();
        for (name, help, series) in [
            ("streams", "Streams, including default", total(self.count)),
            ("streams_bytes", "What the records of all streams take", total(self.bytes)),
            ("consumers", "Stored positions of consumers", total(self.consumers)),
            ("consumer_lag_max", "The greatest lag of a consumer", total(lag_max)),
            ("catalog_bytes", "What a table of the catalog takes", by_table(|of| of.used)),
            ("catalog_max_bytes", "The most that it may take", by_table(|of| of.limit)),
            ("stream_first_seq", "The first record that is kept", by_stream(|of| of.first_seq)),
            ("stream_next_seq", "The number of the next record", by_stream(|of| of.next_seq)),
            (
                "stream_records",
                "The records that a stream holds",
                by_stream(StreamInfo::record_count),
            ),
            ("stream_bytes", "What the records of a stream take", by_stream(|of| of.bytes)),
            ("consumer_lag", "Records from a position to the end of its stream", lags.collect()),
            ("consumer_lag_age_seconds", "The age of the oldest unread record", lag_ages.collect()),
            (
                "consumer_lag_age_max_seconds",
                "The greatest age of an unread record",
                total(self.ages.first().map_or(0, |(age, ..)| *age)),
            ),
            ("transactions_open", "Open transactions", total(self.transactions.len() as u64)),
            (
                "transaction_age_max_seconds",
                "The greatest age of one that holds readers back",
                total(age_max),
            ),
            (
                "transaction_age_seconds",
                "The age of a transaction that holds readers back",
                ages.collect(),
            ),
        ] {
            out += &format!("# HELP tercet_{name} {help}.\n# TYPE tercet_{name} gauge\n");
            out.extend(
                series.iter().map(|(labels, value)| format!("tercet_{name}{labels} {value}\n")),
            );
        }
        out + &self.queues.encode() + "# EOF\n"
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
