//! Clients of chosen nodes, and the pauses between their acknowledgements.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use tercet_client::Client;
use tercet_testkit::Cluster;

/// Creates a client of these nodes. It asks the first one first.
pub(crate) fn client_of(cluster: &Cluster, ids: &[usize]) -> anyhow::Result<Client> {
    let addresses: Vec<String> = ids.iter().map(|id| cluster.address(*id)).collect();
    Ok(cluster.run(async { Client::new(addresses) })?)
}

/// Returns `first`, followed by all other nodes.
pub(crate) fn from(cluster: &Cluster, first: usize) -> Vec<usize> {
    std::iter::once(first).chain((1..=cluster.count()).filter(|id| *id != first)).collect()
}

/// Returns the longest time between two acknowledgements.
pub(crate) fn longest_pause(acknowledged: &[Instant]) -> anyhow::Result<Duration> {
    let pauses = acknowledged.windows(2).map(|pair| pair[1] - pair[0]);
    pauses.max().context("too few answers")
}
