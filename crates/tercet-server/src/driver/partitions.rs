//! The partitions that Kafka's consumers ask a leader for.
//!
//! Two followers are a majority, so a leader can acknowledge a record before its own disk has it and its readers
//! see it. An answer therefore waits until the catalog has reached the commit index of the moment of the question.

use std::collections::VecDeque;

use tercet_client::ApiError;
use tercet_replica::{Fatal, Isolation, Name, SubmitError};

use super::Driver;
use super::reads::BarrierWaiter;
use crate::command::{
    PartitionsQuery, PartitionsReply, TopicBounds, TopicKey, TopicQuery, read_error,
};

/// The questions that wait, each with the index that the catalog must reach. It rises from front to back.
pub(super) type PartitionWaiters = VecDeque<(u64, PartitionsQuery, PartitionsReply)>;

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
        self.catalog.partitions.push_back((commit, query, reply));
        self.serve_partitions();
    }

    /// Answers the questions that the catalog has caught up with, or all if this node does not lead.
    pub(super) fn serve_partitions(&mut self) {
        let (index, leads) = (self.replica.catalog_index(), self.leads());
        while let Some((_, query, reply)) = (self.catalog.partitions)
            .pop_front_if(|(needed, _, reply)| *needed <= index || !leads || reply.is_closed())
        {
            let _ = reply.send(match leads {
                true => query
                    .topics
                    .into_iter()
                    .map(|it| self.topic_bounds(it, query.isolation))
                    .collect(),
                false => Err(self.submit_error(SubmitError::NotLeader)),
            });
        }
    }

    fn topic_bounds(
        &mut self,
        (topic, numbers): TopicQuery,
        isolation: Isolation,
    ) -> Result<Option<TopicBounds>, ApiError> {
        let found = self.replica.inspect(|catalog| {
            let name = match topic? {
                TopicKey::Name(name) => name,
                TopicKey::Id(id) => catalog.topic_name(id)?.clone(),
            };
            Some((catalog.has_append_time(&name), name))
        });
        let Some((has_append_time, name)) = found.map_err(read_error)? else { return Ok(None) };
        let stream = |number| -> Option<Name> { name.partition(u32::try_from(number).ok()?) };
        let bounds =
            |number| stream(number).map_or(Ok(None), |stream| self.bounds(stream, isolation));
        let partitions = numbers.into_iter().map(bounds).collect::<Result<_, _>>()?;
        Ok(Some(TopicBounds { name, has_append_time, partitions }))
    }
}
