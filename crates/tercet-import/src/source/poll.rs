//! Asks all brokers for metadata, because no single one can be believed.
//!
//! A broker that has lost its controller goes on answering as the leader of its partitions, with the end that it had
//! then. Only another broker can tell, by a higher leader epoch:
//!
//! ```text
//!  broker 1   "I lead in epoch 4, and the brokers are 1 and 2"
//!  broker 2   "I lead in epoch 5, and I am the only broker"       this one counts
//! ```
//! A client that is cut off together with broker 1 hears only the first answer. That one lists broker 2, so the poll
//! is not complete.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::{Cause, Error, Link, Metadata, Partition, Source, Topic, connection, requests};

/// How long after the first answer a poll waits for the brokers that it can do without.
const GRACE: Duration = Duration::from_secs(2);
/// The most requests in flight.
const ANSWERS_MAX: usize = 16;

/// The brokers that must answer a poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hearing {
    /// The brokers that answer in time, and at least one. The result may be outdated.
    Prompt,
    /// All that the newest answer lists, and all bootstrap servers. A broker that is cut off may list only itself.
    All,
}

/// The answers so far.
#[derive(Default)]
struct Poll {
    /// The links that were asked, or will be, by their addresses.
    links: BTreeMap<String, Arc<Link>>,
    bootstrap: Vec<String>,
    heard: BTreeSet<String>,
    errors: BTreeMap<String, Error>,
    newest: Option<Answer>,
}

/// A broker's answer. That of [`Poll::newest`] also has all that only the others know of the topics.
struct Answer {
    address: String,
    /// The addresses of the brokers that it lists, by their ids.
    brokers: BTreeMap<i32, String>,
    metadata: Metadata,
}

impl Source {
    /// Describes these topics or all, and learns the addresses of the brokers. Each partition has the leader with the
    /// highest epoch that any broker names. Do not name an internal topic: an older broker would create it.
    ///
    /// # Errors
    /// No broker answers, or one that must does not.
    pub async fn metadata(
        &self,
        topics: Option<&[String]>,
        hearing: Hearing,
    ) -> Result<Metadata, Error> {
        let request = requests::metadata(topics);
        let turns = Semaphore::new(ANSWERS_MAX);
        let ask = async |link: Arc<Link>| {
            let _turn = turns.acquire().await;
            let (brokers, metadata) = self.ask(&link, &request).await?;
            Ok::<_, Error>(Answer { address: link.address.clone(), brokers, metadata })
        };
        let mut poll = Poll { bootstrap: self.properties.servers.clone(), ..Poll::default() };
        let mut pending = FuturesUnordered::new();
        for link in self.known_links() {
            pending.extend(poll.add(link).map(&ask));
        }
        let mut grace_end = None;
        loop {
            let must_wait =
                poll.newest.is_none() || poll.unheard(hearing).any(|address| poll.awaits(address));
            let next = if must_wait {
                pending.next().await
            } else if hearing == Hearing::All || poll.listed().any(|address| poll.awaits(address)) {
                let end = *grace_end.get_or_insert_with(|| Instant::now() + GRACE);
                timeout_at(end, pending.next()).await.unwrap_or(None)
            } else {
                None
            };
            match next {
                Some(Ok(answer)) => {
                    for address in answer.brokers.values() {
                        pending.extend(poll.add(Link::new(address.clone(), true)).map(&ask));
                    }
                    poll.take(answer)?;
                }
                Some(Err(error)) => drop(poll.errors.insert(error.broker.clone(), error)),
                None => return self.conclude(poll, hearing),
            }
        }
    }

    /// Returns the links to the bootstrap servers, and to the brokers of the last poll.
    fn known_links(&self) -> Vec<Arc<Link>> {
        let known = self.known();
        known.bootstrap.iter().chain(known.brokers.values()).cloned().collect()
    }

    fn conclude(&self, mut poll: Poll, hearing: Hearing) -> Result<Metadata, Error> {
        let failed = poll.unheard(hearing).find_map(|address| poll.error_of(address));
        let Some(newest) = poll.newest.take() else { return Err(self.best_error(&poll)) };
        let link_of = |address: &String| Arc::clone(&poll.links[address]);
        let mut known = self.known();
        known.informant = Some(link_of(&newest.address));
        known.brokers =
            newest.brokers.iter().map(|(id, address)| (*id, link_of(address))).collect();
        failed.map_or(Ok(newest.metadata), Err)
    }

    /// Returns the error that says most, when no broker has answered.
    fn best_error(&self, poll: &Poll) -> Error {
        let links = self.known_links();
        let errors = Vec::from_iter(links.iter().filter_map(|link| poll.errors.get(&link.address)));
        if let Some(&lasting) = errors.iter().find(|error| !error.is_retriable()) {
            return lasting.clone();
        }
        // Kafka gives no reason when a client speaks the wrong security protocol.
        let is_first = self.known().informant.is_none();
        match errors.iter().find(|error| is_first && error.cause == Cause::Closed) {
            Some(&error) => {
                Error { cause: connection::mismatch(&self.properties), ..error.clone() }
            }
            None => errors[0].clone(),
        }
    }
}

impl Poll {
    /// Returns a link if its address is new.
    fn add(&mut self, link: Arc<Link>) -> Option<Arc<Link>> {
        if self.links.contains_key(&link.address) {
            return None;
        }
        self.links.insert(link.address.clone(), Arc::clone(&link));
        Some(link)
    }

    fn awaits(&self, address: &str) -> bool {
        !self.heard.contains(address) && !self.errors.contains_key(address)
    }

    fn listed(&self) -> impl Iterator<Item = &String> {
        self.newest.iter().flat_map(|newest| newest.brokers.values())
    }

    /// Returns the brokers that must answer, and have not. None must if the source has no epochs, like Tercet, whose
    /// nodes confirm their leader for each answer, and may list one that is down.
    fn unheard(&self, hearing: Hearing) -> impl Iterator<Item = &String> {
        let topics = self.newest.iter().flat_map(|newest| &newest.metadata.topics);
        let mut partitions = topics.flat_map(|topic| &topic.partitions);
        let needs_all = hearing == Hearing::All && partitions.any(|partition| partition.epoch >= 0);
        let all = self.listed().chain(&self.bootstrap);
        all.filter(move |address| needs_all && !self.heard.contains(*address))
    }

    fn error_of(&self, address: &String) -> Option<Error> {
        let error = self.errors.get(address)?.clone();
        if !error.is_retriable() || self.listed().any(|listed| listed == address) {
            return Some(error);
        }
        let why = format!(
            "{}. The others do not list it, but it may know more than they do: if it is gone, take it out of \
             bootstrap.servers",
            error.cause
        );
        Some(Error { cause: Cause::Network(why), ..error })
    }

    fn take(&mut self, answer: Answer) -> Result<(), Error> {
        self.heard.insert(answer.address.clone());
        let Some(old) = self.newest.take() else {
            self.newest = Some(answer);
            return Ok(());
        };
        let ids = [&old.metadata.cluster_id, &answer.metadata.cluster_id];
        if ids[0] != ids[1] && ids.iter().all(|id| !id.is_empty()) {
            return Err(Error { broker: answer.address, cause: Cause::OtherCluster(old.address) });
        }
        let (mut newer, older) =
            if answer.is_newer_than(&old) { (answer, old) } else { (old, answer) };
        newer.complete_with(older.metadata.topics);
        self.newest = Some(newer);
        Ok(())
    }
}

impl Answer {
    /// All brokers follow one log of metadata, so any partition with another epoch shows which is further.
    fn is_newer_than(&self, other: &Self) -> bool {
        let theirs =
            BTreeMap::from_iter(other.metadata.topics.iter().map(|topic| (&topic.name, topic)));
        let by_epochs = self.metadata.topics.iter().find_map(|topic| {
            let same = theirs.get(&topic.name).filter(|same| same.id == topic.id)?;
            let pairs = topic.partitions.iter().zip(&same.partitions);
            pairs.map(|(ours, theirs)| rank(ours).cmp(&rank(theirs))).find(|order| order.is_ne())
        });
        // The controller has fenced a broker that another one no longer lists.
        let by_fencing = || self.has_dropped(other).cmp(&other.has_dropped(self));
        by_epochs.unwrap_or_else(by_fencing) == Ordering::Greater
    }

    /// Returns whether the other answer lists a broker that this one does not.
    fn has_dropped(&self, other: &Self) -> bool {
        other.brokers.keys().any(|id| !self.brokers.contains_key(id))
    }

    /// Adds the topics, partitions and epochs that only another answer has. Where the epochs are equal, it is not
    /// sure which answer is newer.
    fn complete_with(&mut self, others: Vec<Topic>) {
        let mut others =
            BTreeMap::from_iter(others.into_iter().map(|topic| (topic.name.clone(), topic)));
        let topics = &mut self.metadata.topics;
        for topic in topics.iter_mut() {
            let Some(other) = others.remove(&topic.name) else { continue };
            if topic.error.is_some() && other.error.is_none() {
                *topic = other;
            } else if topic.id == other.id {
                for (number, theirs) in other.partitions.into_iter().enumerate() {
                    match topic.partitions.get_mut(number) {
                        Some(ours) if rank(&theirs) > rank(ours) => *ours = theirs,
                        Some(_) => {}
                        None => topic.partitions.push(theirs),
                    }
                }
            }
        }
        // Only a list of all topics can lack one.
        if !others.is_empty() {
            topics.extend(others.into_values());
            topics.sort_by(|a, b| a.name.cmp(&b.name));
        }
    }
}

/// Within an epoch, a broker that names no leader knows less.
const fn rank(partition: &Partition) -> (i32, bool) {
    (partition.epoch, partition.leader.is_some())
}
