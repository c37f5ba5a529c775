//! The voters that Kafka's clients would not find as the leader. No other node forwards for them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::Cluster;
use crate::v1::StatusResponse;

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// Returns the address of a node's further listener.
fn address_of<'a>(status: &'a StatusResponse, listener: &str) -> Option<&'a str> {
    status.kafka_listeners.iter().find(|it| it.name == listener).map(|it| it.address.as_str())
}

fn declares_shared(status: &StatusResponse, address: &str) -> bool {
    status.kafka_shared_addresses.iter().any(|shared| shared == address)
}

/// A mistake in a node's configuration because of which clients cannot reach it.
struct Fault {
    what: String,
    /// The clients that it concerns.
    whom: &'static str,
    /// The setting that corrects it.
    flag: &'static str,
}

impl Cluster<'_> {
    fn brokers(&self) -> impl Iterator<Item = &&StatusResponse> {
        self.known.iter().filter(|status| !status.kafka_address.is_empty())
    }

    fn votes(&self, slot: u32) -> bool {
        self.view.members.iter().any(|it| it.id == slot && it.state != "learner")
    }

    /// Returns a node that says that a proxy is at this address. Clients then also reach the nodes that do not.
    fn sharing(&self, address: &str) -> Option<u32> {
        self.brokers().find(|it| declares_shared(it, address)).map(|it| it.node)
    }

    /// Returns what is wrong with a node's address, if any node has one.
    fn address_fault(&self, status: &StatusResponse) -> Option<Fault> {
        self.brokers().next()?;
        let (address, whom) = (&status.kafka_address, "Kafka's clients");
        let twin = self.brokers().find(|it| it.node < status.node && it.kafka_address == *address);
        match twin {
            _ if address.is_empty() => Some(Fault {
                what: "has no Kafka address".to_owned(),
                whom,
                flag: "--kafka-listen",
            }),
            // A proxy may also run on loopback, next to each client.
            _ if self.sharing(address).is_some() => None,
            Some(twin) => Some(Fault {
                what: format!("has the Kafka address of n{}, {address}", twin.node),
                whom: "Without a proxy there, Kafka's clients",
                flag: "--kafka-advertise (behind a proxy, --kafka-shared)",
            }),
            None if is_loopback(address) && !is_loopback(&status.peer_address) => Some(Fault {
                what: format!("has the Kafka address {address}, which only its machine reaches"),
                whom,
                flag: "--kafka-listen",
            }),
            None => None,
        }
    }

    /// Returns what is wrong with one of the further listeners that any node has. An address of loopback
    /// is right here: a container's port is published there.
    fn listener_fault(&self, status: &StatusResponse) -> Option<Fault> {
        let all = self.brokers().flat_map(|it| &it.kafka_listeners);
        let names: BTreeSet<&str> = all.map(|it| it.name.as_str()).collect();
        let flag = "--kafka-listeners";
        names.into_iter().find_map(|name| {
            let Some(address) = address_of(status, name) else {
                let other = self.brokers().find(|it| address_of(it, name).is_some())?.node;
                let what = format!("lacks the Kafka listener {name}, which n{other} has");
                return Some(Fault { what, whom: "The clients of this listener", flag });
            };
            let mut earlier = self.brokers().filter(|it| it.node < status.node);
            let twin = earlier.find(|it| address_of(it, name) == Some(address))?.node;
            self.sharing(address).is_none().then(|| Fault {
                what: format!(
                    "has the address of n{twin} for the Kafka listener {name}, {address}"
                ),
                whom: "Without a proxy there, the clients of this listener",
                flag,
            })
        })
    }

    /// Returns the fault of a node that lacks the shared address of most nodes. It sends their clients elsewhere.
    fn proxy_fault(&self, status: &StatusResponse) -> Option<Fault> {
        let is_usual = |address: &str| {
            2 * self.brokers().filter(|it| declares_shared(it, address)).count()
                > self.brokers().count()
        };
        let further = status.kafka_listeners.iter().map(|it| &it.address);
        let own = BTreeSet::from_iter(further.chain([&status.kafka_address]));
        let mut shared = self.brokers().flat_map(|it| &it.kafka_shared_addresses);
        let address = shared.find(|address| !own.contains(address) && is_usual(address))?;
        Some(Fault {
            what: format!("lacks the shared Kafka address {address}"),
            whom: "Clients that reach only the proxy",
            flag: "that address",
        })
    }

    fn fault(&self, status: &StatusResponse) -> Option<Fault> {
        let fault = self.address_fault(status).or_else(|| self.listener_fault(status));
        fault.or_else(|| self.proxy_fault(status))
    }

    /// Returns a caution if a node lacks the declaration of a shared address that another has.
    fn undeclared(&self, status: &StatusResponse) -> Option<String> {
        let mut shared = self.brokers().flat_map(|it| &it.kafka_shared_addresses);
        let address = shared.find(|address| !declares_shared(status, address))?;
        let (slot, other) = (status.node, self.sharing(address)?);
        Some(format!(
            "n{slot} does not declare the Kafka address {address} as shared, and n{other} does: \
             configure them alike."
        ))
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
        let could_lead = |slot| self.votes(slot) && !(self.leads() && slot == self.view.node);
        for status in self.known.iter().filter(|status| could_lead(status.node)) {
            cautions.extend(self.fault(status).map(|Fault { what, whom, flag }| {
                let slot = status.node;
                format!("n{slot} {what}. {whom} stop while it leads: set {flag} there.")
            }));
        }
        let has_faults = self.brokers().any(|status| self.fault(status).is_some());
        cautions
            .extend(self.brokers().filter(|_| !has_faults).filter_map(|it| self.undeclared(it)));
        cautions
    }
}
