//! The metrics of single streams and consumers. They are collected for each scrape, a page of the catalog
//! at a time, so that the driver serves others in between.

use std::cmp::Reverse;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tercet_client::ApiError;
use tercet_replica::{Name, StreamInfo};

use crate::node::{NodeHandle, Query};

/// The most streams that have series of their own, and the most consumers.
const SERIES_MAX: usize = 1000;
/// How many streams the driver describes at a time.
const PAGE: usize = 500;
/// How long a scrape waits for all pages.
const TIMEOUT: Duration = Duration::from_secs(2);

type Number = Gauge<u64, AtomicU64>;

/// The largest streams, the consumers with the greatest lag, and the totals of all.
#[derive(Debug, Default)]
pub(crate) struct StreamMetrics {
    streams: Vec<StreamInfo>,
    /// Each has the lag, the stream and the consumer.
    lags: Vec<(u64, Name, Name)>,
    count: u64,
    bytes: u64,
    consumers: u64,
}

impl StreamMetrics {
    /// Reads the catalog of this node.
    pub(crate) async fn collect(node: &NodeHandle) -> Result<Self, ApiError> {
        let (mut metrics, mut after, deadline) =
            (Self::default(), String::new(), Instant::now() + TIMEOUT);
        loop {
            let query = Query::List { prefixes: vec![String::new()], after, limit: PAGE };
            let page = node.describe(query, false, deadline).await?;
            let last = page.get(PAGE - 1).map(|stream| stream.name.to_string());
            metrics.add(page);
            let Some(last) = last else { return Ok(metrics) };
            after = last;
        }
    }

    fn add(&mut self, page: Vec<StreamInfo>) {
        for mut stream in page {
            self.count += 1;
            self.bytes += stream.bytes;
            for (consumer, position) in std::mem::take(&mut stream.consumers) {
                self.consumers += 1;
                let lag = stream.next_seq.saturating_sub(position.next_seq);
                self.lags.push((lag, stream.name.clone(), consumer));
            }
            self.streams.push(stream);
        }
        // The sort is stable, so that equal ones keep their series from scrape to scrape.
        self.streams.sort_by_key(|stream| Reverse(stream.bytes));
        self.streams.truncate(SERIES_MAX);
        self.lags.sort_by_key(|(lag, ..)| Reverse(*lag));
        self.lags.truncate(SERIES_MAX);
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub(crate) fn encode(&self) -> String {
        let mut registry = Registry::with_prefix("tercet");
        let lag_max = self.lags.first().map_or(0, |(lag, ..)| *lag);
        for (name, help, value) in [
            ("streams", "Streams, including default", self.count),
            ("streams_bytes", "Bytes that the records of all streams take in the log", self.bytes),
            ("consumers", "Stored positions of consumers", self.consumers),
            ("consumer_lag_max", "The greatest lag of a consumer, in records", lag_max),
        ] {
            let gauge = Number::default();
            gauge.set(value);
            registry.register(name, help, gauge);
        }
        let mut register = |name: &str, help: &str, value: fn(&StreamInfo) -> u64| {
            let family = Family::<_, Number>::default();
            for stream in &self.streams {
                family.get_or_create(&[("stream", stream.name.to_string())]).set(value(stream));
            }
            registry.register(name, help, family);
        };
        register("stream_first_seq", "The first record that a stream keeps", |of| of.first_seq);
        register("stream_next_seq", "The number of a stream's next record", |of| of.next_seq);
        register("stream_bytes", "Bytes that a stream's records take in the log", |of| of.bytes);
        let lags = Family::<_, Number>::default();
        for (lag, stream, consumer) in &self.lags {
            let labels = [("stream", stream.to_string()), ("consumer", consumer.to_string())];
            lags.get_or_create(&labels).set(*lag);
        }
        registry.register("consumer_lag", "Records from a position to the end of its stream", lags);
        let mut out = String::new();
        prometheus_client::encoding::text::encode(&mut out, &registry)
            .expect("a string takes everything");
        out
    }
}

#[cfg(test)]
mod tests {
    use tercet_replica::{Position, Retention};

    use super::*;

    #[test]
    fn the_largest_get_series_and_all_are_counted() {
        let stream = |n: u64| StreamInfo {
            name: format!("s{n}").parse().unwrap(),
            id: n,
            first_seq: 1,
            next_seq: 5001,
            bytes: n,
            retention: Retention::default(),
            consumers: vec![("c".parse().unwrap(), Position { next_seq: n, note: String::new() })],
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
            "tercet_consumer_lag{stream=\"s1000\",consumer=\"c\"} 4001",
        ] {
            assert_eq!(count(line), 1, "{line}");
        }
    }
}
