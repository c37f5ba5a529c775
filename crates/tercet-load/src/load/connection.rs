//! A connection that several clients of a load share, without the retries of the client library.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tercet_client::v1::log_client::LogClient;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::{Access, Channel, from_status};
use tonic::Status;
use tonic::transport::Endpoint;

use crate::measure::SampleSink;

/// The pause after an error. It keeps clients from flooding a cluster that has no leader.
const PAUSE: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// A silent node gets a ping after this time, and has as long for its answer.
const PING_TIME: Duration = Duration::from_secs(3);

/// Leads to the node that takes the load, and after each failure to the next address. That gets a new connection,
/// because a balancer may have other nodes behind it.
#[derive(Clone)]
pub(super) struct Connection {
    shared: Arc<Shared>,
    link: Link,
}

struct Shared {
    addresses: Vec<String>,
    access: Option<Access>,
    latest: Mutex<Link>,
}

#[derive(Clone)]
struct Link {
    /// The number of links before this one.
    turn: usize,
    log: LogClient<Channel>,
    streams: StreamsClient<Channel>,
}

impl Link {
    fn open(addresses: &[String], access: Option<&Access>, turn: usize) -> Result<Self, String> {
        let set = |endpoint: Endpoint| {
            endpoint
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(PING_TIME)
                .keep_alive_timeout(PING_TIME)
        };
        let channel = Channel::new(&addresses[turn % addresses.len()], access, set)?;
        let log = LogClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let streams = StreamsClient::new(channel).max_decoding_message_size(usize::MAX);
        Ok(Self { turn, log, streams })
    }
}

impl Connection {
    /// `addresses` are those of a client, which has checked them.
    pub(super) fn new(addresses: &[String], access: Option<&Access>) -> anyhow::Result<Self> {
        let link = Link::open(addresses, access, 0).map_err(anyhow::Error::msg)?;
        let shared = Shared {
            addresses: addresses.to_vec(),
            access: access.cloned(),
            latest: Mutex::new(link.clone()),
        };
        Ok(Self { shared: Arc::new(shared), link })
    }

    pub(super) const fn streams(&mut self) -> &mut StreamsClient<Channel> {
        &mut self.link.streams
    }

    pub(super) const fn log(&mut self) -> &mut LogClient<Channel> {
        &mut self.link.log
    }

    /// Counts an error, and leaves the node.
    pub(super) async fn turn(&mut self, sink: &SampleSink, status: &Status) {
        sink.failed(from_status(status).reason.as_str());
        self.leave().await;
    }

    /// Goes on at the next address, unless another client has done so already.
    pub(super) async fn leave(&mut self) {
        self.link = self.shared.link_after(self.link.turn);
        tokio::time::sleep(PAUSE).await;
    }
}

impl Shared {
    fn link_after(&self, turn: usize) -> Link {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.turn == turn {
            let next = Link::open(&self.addresses, self.access.as_ref(), turn + 1);
            *latest = next.expect("a client has checked the addresses and the access");
        }
        latest.clone()
    }
}
