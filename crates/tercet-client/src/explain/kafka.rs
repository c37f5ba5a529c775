//! The voters that Kafka's clients would not find as the leader. No other node forwards for them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::Cluster;
use crate::v1::StatusResponse;

/// The version of a cluster from which it has streams.
const VERSION_STREAMS: u32 = 3;

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// Returns the address of a node's further listener.
fn address_of<'a>(status: &'a StatusResponse, listener: &str) -> Option<&'a str> {
    status.kafka_listeners.iter().find(|it| it.name == listener).map(|it| it.address.as_str())
}

fn is_shared(status: &StatusResponse, address: &str) -> bool {
    status.kafka_shared_addresses.iter().any(|shared| shared == address)
}

/// A mistake in a node's configuration because of which clients cannot reach it.
struct Fault {
    what: String,
    /// The clients that it concerns.
    whom: &'static str,
    /// The flag that corrects it.
    flag: &'static str,
}

impl Cluster<'_> {
    fn brokers(&self) -> impl Iterator<Item = &&StatusResponse> {
        self.known.iter().filter(|status| !status.kafka_address.is_empty())
    }

    fn votes(&self, slot: u32) -> bool {
        self.view.members.iter().any(|it| it.id == slot && it.state != "learner")
    }

    /// Returns what is wrong with a node's address and the flag that corrects it, if any node has one.
    fn address_fault(&self, status: &StatusResponse) -> Option<(String, &'static str)> {
        self.brokers().next()?;
        let address = &status.kafka_address;
        let twin = self.brokers().find(|it| it.node < status.node && it.kafka_address == *address);
        match twin.filter(|_| !is_shared(status, address)) {
            _ if address.is_empty() => Some(("has no Kafka address".to_owned(), "--kafka-listen")),
            Some(twin) => Some((
                format!("has the Kafka address of n{}, {address}", twin.node),
                "--kafka-advertise (behind a proxy, --kafka-shared)",
            )),
            // A proxy may run beside each client.
            None if is_loopback(address)
                && !is_shared(status, address)
                && !is_loopback(&status.peer_address) =>
            {
                Some((
                    format!("has the Kafka address {address}, which only its machine reaches"),
                    "--kafka-listen",
                ))
            }
            None => None,
        }
    }

    /// Returns what is wrong with one of the further listeners that any node has. An address of loopback
    /// is right here: a container's port is published there.
    fn listener_fault(&self, status: &StatusResponse) -> Option<String> {
        let all = self.brokers().flat_map(|it| &it.kafka_listeners);
        let names: BTreeSet<&str> = all.map(|it| it.name.as_str()).collect();
        names.into_iter().find_map(|name| {
            let Some(address) = address_of(status, name) else {
                let other = self.brokers().find(|it| address_of(it, name).is_some())?.node;
                return Some(format!("lacks the Kafka listener {name}, which n{other} has"));
            };
            let mut earlier =
                self.brokers().filter(|it| it.node < status.node && !is_shared(status, address));
            let twin = earlier.find(|it| address_of(it, name) == Some(address))?.node;
            Some(format!("has the address of n{twin} for the Kafka listener {name}, {address}"))
        })
    }

    fn fault(&self, status: &StatusResponse) -> Option<Fault> {
        if let Some((what, flag)) = self.address_fault(status) {
            return Some(Fault { what, whom: "Kafka's clients", flag });
        }
        let what = self.listener_fault(status)?;
        Some(Fault { what, whom: "The clients of this listener", flag: "--kafka-listeners" })
    }

    /// Returns why the clients cannot work with the present leader.
    pub(super) fn kafka_outage(&self) -> Option<String> {
        let Fault { what, whom, flag } = self.fault(self.view).filter(|_| self.leads())?;
        let better = self.brokers().find(|it| self.votes(it.node) && self.fault(it).is_none());
        let transfer =
            better.map_or(String::new(), |it| format!("run tercet transfer {}, and ", it.node));
        let slot = self.view.node;
        Some(format!(
            "n{slot} {what}. {whom} cannot work now, because it leads: {transfer}set {flag} on n{slot}."
        ))
    }

    pub(super) fn kafka_cautions(&self) -> Vec<String> {
        let mut cautions = Vec::new();
        // A node without a log does not know the cluster's version, so only the leader's counts.
        let is_old = self.leads() && self.view.cluster_version < VERSION_STREAMS;
        if is_old && self.brokers().next().is_some() {
            cautions.push(
                "Kafka's clients need a newer version of the cluster: tercet upgrade.".to_owned(),
            );
        }
        let could_lead = |slot| self.votes(slot) && !(self.leads() && slot == self.view.node);
        for status in self.known.iter().filter(|status| could_lead(status.node)) {
            cautions.extend(self.fault(status).map(|Fault { what, whom, flag }| {
                let slot = status.node;
                format!("n{slot} {what}. {whom} stop while it leads: set {flag} there.")
            }));
        }
        for status in self.brokers() {
            let others = self
                .brokers()
                .flat_map(|other| other.kafka_shared_addresses.iter().map(|it| (other.node, it)));
            cautions.extend(others.filter(|(_, address)| !is_shared(status, address)).take(1).map(|(other, address)| {
format!("n{} does not declare the Kafka address {address} as shared, and n{other} does: configure them alike.", status.node) }));
        }
        cautions
    }
}
