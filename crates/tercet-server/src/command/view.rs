//! A *view* is a copy of the catalog at one moment. The driver makes one in constant time, and
//! other threads answer from it: this file describes and lists its streams.
//!
//! The first partition of a topic has the topic's name, such as `orders`. Its *further* partitions
//! are `orders:1`, `orders:2` and so on.

use std::cmp::Reverse;

use tercet_client::{ApiError, v1};
use tercet_streams::{
    Catalog, Ends, Name, PARTITIONS_MAX, Retention, StreamError, StreamInfo, StreamRefusal,
};
use tokio::sync::oneshot;

use super::{
    LIST_BYTES, ListOrder, Listing, Query, Target, described_memory, listed_bytes,
    require_one_partition, stream_error,
};

/// The channel on which a caller waits for a view.
pub(crate) type ViewReply = oneshot::Sender<Result<Box<CatalogView>, ApiError>>;

/// The streams as this node had applied them at one moment.
#[derive(Debug)]
pub(crate) struct CatalogView {
    pub(crate) catalog: Catalog,
    /// The log time, in milliseconds.
    pub(crate) log_ms: u64,
    /// The limits of `default`, which are in the configuration.
    pub(crate) retention: Retention,
    /// The stream `default`, while the log has nothing else. Its size is then not in the catalog.
    pub(crate) plain: Option<StreamInfo>,
    /// The reason why this node cannot know of other streams, if it cannot.
    pub(crate) lacks_streams: Option<ApiError>,
}

impl CatalogView {
    /// Returns the view of a log that has only `default`, for tests.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn of_stand_in(next_seq: u64, plain: Option<StreamInfo>) -> Box<Self> {
        let catalog = Catalog::plain(0, next_seq);
        let retention = Default::default();
        Box::new(Self { catalog, log_ms: 0, retention, plain, lacks_streams: None })
    }

    /// Returns the streams from a name on. `default` gets the figures that the catalog lacks.
    fn streams(&self, from: &str) -> impl Iterator<Item = StreamInfo> + use<'_> {
        self.catalog.list(from).map(|info| {
            if !info.name.is_default() {
                return info;
            }
            StreamInfo { retention: self.retention, ..self.plain.clone().unwrap_or(info) }
        })
    }

    pub(crate) fn stream(&self, name: &Name) -> Option<StreamInfo> {
        self.catalog.id_of(name.as_str())?;
        self.streams(name.as_str()).next()
    }

    /// Returns the ends of the stream with an id.
    pub(crate) fn ends(&self, id: u64) -> Option<Ends> {
        match &self.plain {
            Some(plain) if plain.id == id => Some(Ends::new(plain.first_seq..plain.next_seq, None)),
            Some(_) | None => self.catalog.ends(id),
        }
    }

    /// Returns the error for a stream that the view lacks.
    pub(crate) fn missing(&self, name: &Name) -> ApiError {
        let missing = StreamError { stream: name.clone(), why: StreamRefusal::NotFound };
        self.lacks_streams.clone().unwrap_or_else(|| stream_error(&missing))
    }

    fn further_partitions(&self, topic: &Name) -> Vec<StreamInfo> {
        (1..PARTITIONS_MAX).map_while(|number| self.stream(&topic.partition(number)?)).collect()
    }

    pub(crate) fn totals(&self) -> v1::StreamTotals {
        let mut totals = v1::StreamTotals::default();
        for stream in self.streams("") {
            totals.streams += 1;
            totals.records += stream.records();
            totals.bytes += stream.bytes;
            if stream.name.split().1 == 0 {
                totals.topics += 1;
                totals.topics_without_limit += u64::from(grows_for_ever(&stream));
            }
        }
        totals
    }

    /// Returns the first partitions of topics in the order of a listing.
    fn ordered<'a>(
        &'a self,
        topics: impl Iterator<Item = StreamInfo> + 'a,
        Listing { order, .. }: &Listing,
    ) -> Box<dyn Iterator<Item = StreamInfo> + 'a> {
        let figure = match order {
            ListOrder::Name | ListOrder::Age | ListOrder::Dead => return Box::new(topics),
            ListOrder::Bytes => |stream: &StreamInfo| stream.bytes,
            ListOrder::Records => StreamInfo::records,
        };
        let rank = |first: StreamInfo| {
            let further: u64 = self.further_partitions(&first.name).iter().map(figure).sum();
            (Reverse(figure(&first) + further), first.name)
        };
        let mut ranks = Vec::from_iter(topics.map(rank));
        ranks.sort_unstable();
        Box::new(ranks.into_iter().filter_map(|(_, name)| self.stream(&name)))
    }

    /// Returns the streams that a query asks for, and adds their memory to its claim.
    pub(crate) fn describe(&self, query: &Query) -> Result<Vec<StreamInfo>, ApiError> {
        let found = match query {
            Query::One(target, _) => vec![self.one(target)?],
            Query::Topic(name, _) => {
                self.stream(name).into_iter().chain(self.further_partitions(name)).collect()
            }
            Query::List { prefixes, after, limit, by_topic, listing, .. } => {
                self.list(prefixes, after, *limit, *by_topic, listing)
            }
        };
        let (Query::One(_, claim) | Query::Topic(_, claim) | Query::List { claim, .. }) = query;
        // Each thread has at most one copy that is not counted yet.
        let (memory, _) = described_memory(&found);
        claim.add(memory)?;
        Ok(found)
    }

    fn one(&self, target: &Target) -> Result<StreamInfo, ApiError> {
        let name = &target.name;
        if target.is_topic(None) {
            require_one_partition(&self.catalog, name)?;
        }
        self.stream(name).ok_or_else(|| self.missing(name))
    }

    /// Answers a [`Query::List`].
    fn list(
        &self,
        prefixes: &[String],
        after: &str,
        limit: usize,
        by_topic: bool,
        listing: &Listing,
    ) -> Vec<StreamInfo> {
        let mut found = Vec::new();
        let streams = prefixes.iter().flat_map(|prefix| {
            self.streams(prefix.as_str().max(after))
                .skip_while(move |stream| stream.name.as_str() == after)
                .take_while(move |stream| stream.name.as_str().starts_with(prefix))
                .filter(|stream| !by_topic || stream.name.split().1 == 0)
                .filter(|stream| listing.has(stream.name.as_str()))
        });
        let mut bytes = 0;
        for stream in self.ordered(streams, listing).skip(listing.skip).take(limit) {
            if bytes > LIST_BYTES {
                break;
            }
            let further = if by_topic { self.further_partitions(&stream.name) } else { Vec::new() };
            bytes += further.iter().chain([&stream]).map(listed_bytes).sum::<usize>();
            found.push(stream);
            found.extend(further);
        }
        found
    }
}

/// Returns whether a stream has records, and nothing ever deletes one.
fn grows_for_ever(stream: &StreamInfo) -> bool {
    let is_compacted =
        stream.compaction.as_ref().is_some_and(|compaction| compaction.settings.is_some());
    stream.records() > 0 && stream.retention == Retention::default() && !is_compacted
}
