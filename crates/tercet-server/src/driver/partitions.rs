//! Tells Kafka's consumers where their partitions begin and end. Only a leader answers.
//!
//! Two followers are a majority, so a leader can acknowledge a record before its own disk has it
//! and its readers see it. An answer therefore waits until the catalog has reached the commit index
//! of the moment of the question.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_replica::{Fatal, SubmitError};
use tercet_streams::Isolation;
use tokio::sync::Notify;

use super::reads::BarrierWaiter;
use super::{Driver, TURN_TIME};
use crate::command::{
    PartitionsQuery, PartitionsReply, TopicBounds, TopicKey, TopicQuery, read_error,
};

#[derive(Default, Debug)]
pub(super) struct PartitionWaiters {
    /// These wait for the catalog. Their `index` rises from front to back.
    waiting: VecDeque<PartitionsQuestion>,
    /// These take turns, one topic at a time, so that a long question delays no short one.
    ready: VecDeque<PartitionsQuestion>,
}

impl PartitionWaiters {
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }
}

#[derive(Debug)]
struct PartitionsQuestion {
    /// The index that the catalog must reach.
    index: u64,
    /// The topics that are not looked up yet.
    topics: std::vec::IntoIter<TopicQuery>,
    isolation: Isolation,
    /// Wakes the consumer when one of its partitions changes.
    wake: Weak<Notify>,
    /// The answers for the topics before them.
    found: Vec<Option<TopicBounds>>,
    reply: PartitionsReply,
}

impl Driver<'_> {
    /// Takes a consumer's question. `serve_partitions` answers it later.
    pub(super) fn find_partitions(
        &mut self,
        query: PartitionsQuery,
        reply: PartitionsReply,
    ) -> Result<(), Fatal> {
        // Until its first commit, a new leader does not know all that the one before has
        // acknowledged. A read barrier waits for that commit, and then calls `await_commit_index`.
        if self.leads() && self.replica.raft().is_some_and(|raft| !raft.committed_own_term()) {
            return self.read_barrier(BarrierWaiter::Partitions(query, reply));
        }
        self.await_commit_index(query, reply);
        Ok(())
    }

    /// Queues a question until the catalog has reached the present commit index.
    pub(super) fn await_commit_index(&mut self, query: PartitionsQuery, reply: PartitionsReply) {
        let commit = self.replica.raft().map_or(0, |raft| raft.commit().0);
        self.catalog.partitions.waiting.push_back(PartitionsQuestion {
            index: commit,
            topics: query.topics.into_iter(),
            isolation: query.isolation,
            wake: query.wake,
            found: Vec::new(),
            reply,
        });
    }

    /// Works for a short time on the questions that the catalog has caught up with, or on all if
    /// this node does not lead.
    pub(super) fn serve_partitions(&mut self) {
        let index = self.replica.catalog_index();
        let leads = self.leads();
        let PartitionWaiters { waiting, ready } = &mut self.catalog.partitions;
        let is_ready = |question: &mut PartitionsQuestion| {
            question.index <= index || !leads || question.reply.is_closed()
        };
        while let Some(question) = waiting.pop_front_if(is_ready) {
            ready.push_back(question);
        }
        if ready.is_empty() {
            return;
        }
        let begun = Instant::now();
        while begun.elapsed() < TURN_TIME
            && let Some(question) = self.catalog.partitions.ready.pop_front()
        {
            if leads {
                self.look_up_next_topic(question);
            } else {
                let _ = question.reply.send(Err(self.submit_error(SubmitError::NotLeader)));
            }
        }
    }

    /// Looks up one topic. Then the question is answered, or goes to the end of the queue.
    fn look_up_next_topic(&mut self, mut question: PartitionsQuestion) {
        if let Some((topic, numbers)) = question.topics.next() {
            match self.topic_bounds(topic, numbers, &question) {
                Ok(bounds) => question.found.push(bounds),
                Err(error) => {
                    let _ = question.reply.send(Err(error));
                    return;
                }
            }
        }
        if question.topics.len() > 0 {
            self.catalog.partitions.ready.push_back(question);
        } else {
            let _ = question.reply.send(Ok(question.found));
        }
    }

    /// Returns the ends of the partitions with these numbers, or `None` if the topic is unknown.
    fn topic_bounds(
        &mut self,
        topic: Option<TopicKey>,
        numbers: Vec<i32>,
        question: &PartitionsQuestion,
    ) -> Result<Option<TopicBounds>, ApiError> {
        let found = self.replica.inspect(|catalog| match topic? {
            TopicKey::Name(name) => Some(name),
            TopicKey::Id(id) => catalog.topic_name(id).cloned(),
        });
        let Some(name) = found.map_err(read_error)? else { return Ok(None) };
        let mut partitions = Vec::new();
        for number in numbers {
            let stream = u32::try_from(number).ok().and_then(|number| name.partition(number));
            let bounds = match stream {
                Some(stream) => self.bounds(stream, question.isolation, Some(&question.wake))?,
                None => None,
            };
            partitions.push(bounds);
        }
        Ok(Some(TopicBounds { name, partitions }))
    }
}
