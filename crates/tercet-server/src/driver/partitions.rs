//! The partitions that Kafka's consumers ask a leader for.
//!
//! Two followers are a majority, so a leader can acknowledge a record before its own disk has it and its readers
//! see it. An answer therefore waits until the catalog has reached the commit index of the moment of the question.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_replica::{Fatal, SubmitError};
use tercet_streams::{Isolation, Name};
use tokio::sync::Notify;

use super::reads::BarrierWaiter;
use super::{Driver, TURN_TIME};
use crate::command::{
    PartitionsQuery, PartitionsReply, TopicBounds, TopicKey, TopicQuery, read_error,
};

#[derive(Default, Debug)]
pub(super) struct PartitionWaiters {
    /// Each question has the index that the catalog must reach. It rises from front to back.
    waiting: VecDeque<(u64, PartitionsQuestion)>,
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
    topics: std::vec::IntoIter<TopicQuery>,
    isolation: Isolation,
    wake: Weak<Notify>,
    found: Vec<Option<TopicBounds>>,
    reply: PartitionsReply,
}

impl Driver<'_> {
    pub(super) fn find_partitions(
        &mut self,
        query: PartitionsQuery,
        reply: PartitionsReply,
    ) -> Result<(), Fatal> {
        match self.replica.raft() {
            // Until then, a new leader does not know all that the one before has acknowledged.
            Some(raft) if self.leads() && !raft.committed_own_term() => {
                return self.read_barrier(BarrierWaiter::Partitions(query, reply));
            }
            Some(_) | None => self.await_commit_index(query, reply),
        }
        Ok(())
    }

    pub(super) fn await_commit_index(&mut self, query: PartitionsQuery, reply: PartitionsReply) {
        let commit = self.replica.raft().map_or(0, |raft| raft.commit().0);
        let (topics, isolation) = (query.topics.into_iter(), query.isolation);
        let question =
            PartitionsQuestion { topics, isolation, wake: query.wake, found: Vec::new(), reply };
        self.catalog.partitions.waiting.push_back((commit, question));
    }

    /// Works for a short time on the questions that the catalog has caught up with, or on all if this node does not lead.
    pub(super) fn serve_partitions(&mut self) {
        let (index, leads) = (self.replica.catalog_index(), self.leads());
        let PartitionWaiters { waiting, ready } = &mut self.catalog.partitions;
        while let Some((_, question)) =
            waiting.pop_front_if(|(needed, it)| *needed <= index || !leads || it.reply.is_closed())
        {
            ready.push_back(question);
        }
        let mut begun = None;
        while let Some(mut question) = (self.catalog.partitions.ready)
            .pop_front_if(|_| begun.get_or_insert_with(Instant::now).elapsed() < TURN_TIME)
        {
            let next = match leads {
                true => {
                    question.topics.next().map(|it| self.topic_bounds(it, &question)).transpose()
                }
                false => Err(self.submit_error(SubmitError::NotLeader)),
            };
            match next.map(|next| question.found.extend(next)) {
                Ok(()) if question.topics.len() > 0 => {
                    self.catalog.partitions.ready.push_back(question);
                }
                done => drop(question.reply.send(done.map(|()| question.found))),
            }
        }
    }

    fn topic_bounds(
        &mut self,
        (topic, numbers): TopicQuery,
        PartitionsQuestion { isolation, wake, .. }: &PartitionsQuestion,
    ) -> Result<Option<TopicBounds>, ApiError> {
        let found = self.replica.inspect(|catalog| match topic? {
            TopicKey::Name(name) => Some(name),
            TopicKey::Id(id) => catalog.topic_name(id).cloned(),
        });
        let Some(name) = found.map_err(read_error)? else { return Ok(None) };
        let stream = |number| -> Option<Name> { name.partition(u32::try_from(number).ok()?) };
        let bounds = |number| {
            stream(number).map_or(Ok(None), |stream| self.bounds(stream, *isolation, Some(wake)))
        };
        let partitions = numbers.into_iter().map(bounds).collect::<Result<_, _>>()?;
        Ok(Some(TopicBounds { name, partitions }))
    }
}
