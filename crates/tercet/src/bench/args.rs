//! The options of `tercet bench`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

use crate::cli::nodes::Nodes;

/// The requests that the clients of a bench send.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum BenchWhat {
    /// Append values; a request succeeds when they are on disk on a majority of the nodes
    Submit,
    /// Read single values; each read is linearizable
    Read,
    /// Follow the log while one more client appends, and measure the age of values when they arrive
    Tail,
}

/// The nodes that take the load of a bench.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum BenchTarget {
    /// The leader
    Leader,
    /// All followers
    Followers,
    /// All nodes in turn
    All,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct BenchArgs {
    /// Kind of load
    #[arg(value_enum, default_value = "submit")]
    pub(crate) what: BenchWhat,
    /// Measure the stream default, which keeps the values for good [default: a stream of the bench's own,
    /// deleted afterwards]
    #[arg(long)]
    pub(crate) default_stream: bool,
    /// Number of clients
    #[arg(short = 'c', long, default_value_t = 64)]
    pub(crate) clients: usize,
    /// Number of connections [default: 8, or one for each client if there are fewer]
    #[arg(long)]
    pub(crate) connections: Option<usize>,
    /// Number of requests that each client has in flight
    #[arg(long, default_value_t = 1, value_name = "REQUESTS")]
    pub(crate) in_flight: usize,
    /// Send all requests of a client over one stream
    #[arg(long)]
    pub(crate) stream: bool,
    /// Submit through the submitter of the client library, which batches the values that arrive
    /// while a request is in flight
    #[arg(long, conflicts_with = "stream")]
    pub(crate) submitter: bool,
    /// Size of a value
    #[arg(long, default_value = "256", value_name = "SIZE")]
    pub(crate) size: String,
    /// Number of values in a request
    #[arg(long, default_value_t = 1)]
    pub(crate) records: usize,
    /// Open loop: requests per second of all clients together, each due at a fixed time, whether or
    /// not earlier ones are answered
    #[arg(long, value_name = "REQUESTS")]
    pub(crate) rate: Option<f64>,
    /// Duration of the measurement
    #[arg(short = 'd', long, default_value = "10s", value_name = "TIME")]
    pub(crate) duration: String,
    /// Duration of the load before the measurement
    #[arg(long, default_value = "1s", value_name = "TIME")]
    pub(crate) warm_up: String,
    /// Nodes that take the load
    #[arg(long, value_enum, default_value = "leader")]
    pub(crate) to: BenchTarget,
    /// Start a cluster of this many nodes on this machine, only for this bench
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) start: Option<u8>,
    /// Data directory of that cluster [default: a directory here, removed afterwards]
    #[arg(long, requires = "start", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Number of threads that produce the load, at most one for each connection [default: one for
    /// each core]
    #[arg(long)]
    pub(crate) threads: Option<usize>,
    /// Write the latencies by percentile to a file that HdrHistogram's plotters can read
    #[arg(long, value_name = "FILE")]
    pub(crate) histogram: Option<PathBuf>,
    /// Write an HTML page with plots
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}
