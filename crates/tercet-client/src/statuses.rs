//! Asks the nodes for their status, and finds the members that a client's addresses do not lead to at once.
//!
//! Such a member is asked at the address that its peers name. That may not be reachable from here, so the client
//! also opens further connections to each address that may be a balancer's.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use crate::address::CONNECT_TIMEOUT;
use crate::client::{Client, Node, TIMEOUT_MAX};
use crate::error::{ApiError, Reason};
use crate::explain::Report;
use crate::retry::{cause, plain};
use crate::status::from_status;
use crate::v1;
use crate::v1::cluster_client::ClusterClient;

/// How long a node may take for its status, and how long the search behind a balancer takes at most.
const PATIENCE: Duration = Duration::from_secs(2);
/// The most further connections to one address. A balancer that picks at random among three nodes then hides one in
/// fewer than 1 of 100,000 searches.
const DIALS_MAX: usize = 32;
/// The most connections that are open at once. One to a node that hangs stays until the search ends.
const DIALS_AT_ONCE: usize = 8;

/// A node's answer on one connection.
struct Answer {
    node: Node,
    status: Result<v1::StatusResponse, Status>,
}

impl Answer {
    async fn of(node: Node) -> Self {
        let mut cluster = ClusterClient::new(node.channel.clone());
        let ask = async {
            // The old connection may lead to a process that has ended. The second attempt opens a new one.
            match cluster.status(v1::StatusRequest {}).await {
                Err(_) => cluster.status(v1::StatusRequest {}).await,
                answer => answer,
            }
        };
        let status = match timeout(PATIENCE, ask).await {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("no answer within 2 s")),
        };
        Self { node, status }
    }

    /// Returns whether the node hangs. With TLS, it does not even finish the handshake.
    fn is_silent(&self) -> bool {
        let is_timeout = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
        self.status.as_ref().is_err_and(|status| {
            status.code() == Code::DeadlineExceeded || cause(status).is_some_and(is_timeout)
        })
    }

    fn knows_leader(&self) -> bool {
        self.status.as_ref().is_ok_and(|status| status.leader.is_some())
    }

    fn into_report(self) -> Report {
        (self.node.address, self.status.map_err(|status| plain(&status)))
    }
}

/// The answers so far, with those of the client's own addresses first.
struct Survey(Vec<Answer>);

impl Survey {
    fn statuses(&self) -> impl Iterator<Item = &v1::StatusResponse> {
        self.0.iter().filter_map(|answer| answer.status.as_ref().ok())
    }

    fn peers(&self) -> impl Iterator<Item = &v1::PeerStatus> {
        self.statuses().flat_map(|status| &status.peers)
    }

    fn has_answer_of(&self, id: u32) -> bool {
        self.statuses().any(|status| status.node == id)
    }

    fn has_all_members(&self) -> bool {
        self.statuses().next().is_some() && self.peers().all(|peer| self.has_answer_of(peer.id))
    }

    fn knows_leader(&self) -> bool {
        self.0.iter().any(Answer::knows_leader)
    }

    /// Returns the nodes that are said to serve clients at an address.
    fn owners_of(&self, address: &str) -> BTreeSet<u32> {
        let peers = self.peers().filter(|peer| peer.client_address == address);
        let members = self.statuses().flat_map(|status| &status.members);
        let members = members.filter(|member| member.client_address == address);
        peers.map(|peer| peer.id).chain(members.map(|member| member.id)).collect()
    }

    /// Returns whether another connection to the address of an answer could lead to another node.
    fn may_be_shared(&self, answer: &Answer) -> bool {
        let is_served = answer.status.is_ok() || answer.is_silent();
        is_served && self.owners_of(&answer.node.address).len() != 1
    }

    /// Fails if no node answers, and a missing right is the reason.
    fn check_right(&self) -> Result<(), ApiError> {
        let failures = self.0.iter().filter_map(|answer| answer.status.as_ref().err());
        match failures.map(from_status).find(|error| error.reason == Reason::Forbidden) {
            Some(refusal) if self.statuses().next().is_none() => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Adds the status of a node that was missing. It replaces the failures to reach that node, or this address.
    fn add_found(&mut self, found: Answer) {
        let Ok(status) = &found.status else { return };
        if self.has_answer_of(status.node) {
            return;
        }
        let names = self.peers().filter(|peer| peer.id == status.node);
        let mut settled: BTreeSet<String> = names.map(|peer| peer.client_address.clone()).collect();
        settled.insert(found.node.address.clone());
        self.0.retain(|answer| answer.status.is_ok() || !settled.contains(&answer.node.address));
        self.0.push(found);
    }

    /// Returns whether an address was asked in vain already, under another name.
    async fn has_failed(&self, address: &str) -> bool {
        let resolve = async |address: &str| -> Vec<_> {
            let found = timeout(CONNECT_TIMEOUT, tokio::net::lookup_host(address)).await;
            found.ok().and_then(Result::ok).into_iter().flatten().collect()
        };
        let sockets = resolve(address).await;
        for failed in &self.0 {
            if failed.status.is_err()
                && resolve(&failed.node.address).await.iter().any(|socket| sockets.contains(socket))
            {
                return true;
            }
        }
        false
    }

    fn into_reports(self) -> Vec<Report> {
        self.0.into_iter().map(Answer::into_report).collect()
    }
}

impl Client {
    /// Returns the status of the node at each address, in their order. For a node that does not
    /// answer within two seconds, returns the reason.
    pub async fn statuses(&self) -> Vec<(String, Result<v1::StatusResponse, String>)> {
        self.ask_addresses().await.into_reports()
    }

    /// Returns [`Self::statuses`], followed by those of further members. These are asked at the
    /// addresses that the nodes name, or else through a balancer, whose address then has several reports.
    pub async fn statuses_of_members(&self) -> Vec<(String, Result<v1::StatusResponse, String>)> {
        self.ask_members().await.into_reports()
    }

    /// Returns [`Self::statuses_of_members`], unless the client may not ask for them.
    ///
    /// # Errors
    /// The reason is [`Reason::Forbidden`].
    pub async fn try_statuses_of_members(&self) -> Result<Vec<Report>, ApiError> {
        let survey = self.ask_members().await;
        survey.check_right()?;
        Ok(survey.into_reports())
    }

    /// Returns [`Self::try_statuses_of_members`], each with a client of that node alone. Behind a balancer, such a
    /// client may reach another node after a failure, so check which one an answer names.
    ///
    /// # Errors
    /// The reason is [`Reason::Forbidden`].
    pub async fn clients_of_members(&self) -> Result<Vec<(Report, Self)>, ApiError> {
        let survey = self.ask_members().await;
        survey.check_right()?;
        let with_client = |answer: Answer| {
            let client = self.with_connection(answer.node.clone());
            (answer.into_report(), client)
        };
        Ok(survey.0.into_iter().map(with_client).collect())
    }

    /// Returns the node that leads, or else the one that knows most, and whether it knows a leader.
    pub(crate) async fn best_informed(&self) -> Result<(Node, bool), ApiError> {
        self.check_addresses(TIMEOUT_MAX).await?;
        let mut survey = self.ask_addresses().await;
        survey.check_right()?;
        self.ask_through_balancers(&mut survey, Survey::knows_leader).await;
        let rank = |answer: &Answer| {
            let status = answer.status.as_ref().ok()?;
            let leads = status.role == "leader";
            Some((status.leader.is_some(), status.term, leads, !status.members.is_empty()))
        };
        let best = survey.0.into_iter().max_by_key(rank).expect("a client has an address");
        let knows_leader = best.knows_leader();
        Ok((best.node, knows_leader))
    }

    async fn ask_addresses(&self) -> Survey {
        let asked = self.addresses.iter().map(|address| Answer::of(address.node()));
        let survey = Survey(join_all(asked).await);
        for (address, answer) in self.addresses.iter().zip(&survey.0) {
            // Otherwise a caller that waits for a leader would ask a node that is cut off for ever.
            if !answer.knows_leader() && survey.may_be_shared(answer) {
                address.leave(&answer.node, &self.dialer);
            }
        }
        survey
    }

    async fn ask_members(&self) -> Survey {
        let mut survey = self.ask_addresses().await;
        self.ask_named(&mut survey).await;
        self.ask_through_balancers(&mut survey, Survey::has_all_members).await;
        // The first node may have been cut off, and those behind it name further ones.
        self.ask_named(&mut survey).await;
        survey
    }

    /// Asks the missing members that a peer reaches, at the addresses that it names.
    async fn ask_named(&self, survey: &mut Survey) {
        let is_asked = |address: &str| survey.0.iter().any(|answer| answer.node.address == address);
        let addresses: BTreeSet<&str> = survey
            .peers()
            .filter(|peer| peer.reachable && !survey.has_answer_of(peer.id))
            .map(|peer| peer.client_address.as_str())
            .filter(|address| !address.is_empty() && !is_asked(address))
            .collect();
        let nodes: Vec<Node> =
            addresses.into_iter().filter_map(|address| self.dialer.dial(address).ok()).collect();
        for answer in join_all(nodes.into_iter().map(Answer::of)).await {
            if answer.status.is_ok() || !survey.has_failed(&answer.node.address).await {
                survey.0.push(answer);
            }
        }
    }

    /// Asks on further connections to the addresses that may be shared, until the survey has enough.
    async fn ask_through_balancers(&self, survey: &mut Survey, is_enough: fn(&Survey) -> bool) {
        let own = survey.0.iter().take(self.addresses.len());
        let shared: Vec<String> = own
            .filter(|answer| survey.may_be_shared(answer))
            .map(|answer| answer.node.address.clone())
            .collect();
        let mut answers = stream::iter(0..DIALS_MAX * shared.len())
            .map(|dial| Answer::of(self.dialer.redial(&shared[dial % shared.len()])))
            .buffer_unordered(DIALS_AT_ONCE);
        let deadline = Instant::now() + PATIENCE;
        while !is_enough(survey)
            && let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await
        {
            survey.add_found(answer);
        }
    }
}
