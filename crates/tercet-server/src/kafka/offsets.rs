//! The offsets of groups. They are the positions of a consumer with the group's name.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_client::Reason;
use tercet_kafka::groups::{Committed, MemberId, Membership, Offsets};
use tercet_kafka::{Code, Topics};
use tercet_replica::{
    Action, NOTE_BYTES_MAX, Name, OPERATIONS_MAX, Operation, Order, Position, Request, StreamInfo,
};

use super::errors::{group_code, refusal_of};
use super::{Client, distinct, map_partitions, partitions};
use crate::command::Query;
use crate::security::Right;
use crate::service::submit::hand_over;

fn committed_in(stream: &StreamInfo, group: &Name) -> Option<Committed> {
    let (_, Position { next_seq, note }) =
        stream.consumers.iter().find(|(name, _)| name.as_str() == group.as_str())?;
    Some(Committed { offset: Some(next_seq - 1), note: note.clone() })
}

fn store(stream: Name, group: &Name, Committed { offset, note }: Committed) -> Operation {
    let next_seq = offset.map(|offset| offset + 1);
    Operation::new(
        stream,
        Action::Position {
            consumer: group.as_str().parse().expect("it is short"),
            next_seq,
            expect_seq: None,
            note,
        },
    )
}

impl Client {
    pub(super) async fn commit(&self, of: &Membership, offsets: Topics<Committed>) -> Topics<Code> {
        let group = self.group(&of.group);
        let operations = map_partitions(offsets, |topic, number, committed| {
            let group = group.as_ref().map_err(|code| *code)?;
            let stream = self.stream(Right::Read, topic, number).map_err(|refusal| refusal.code)?;
            let fits = committed.note.len() <= NOTE_BYTES_MAX;
            fits.then(|| store(stream, group, committed)).ok_or(Code::OffsetMetadataTooLarge)
        });
        let failed = self.store_all(of, partitions(&operations).flatten().cloned().collect()).await;
        map_partitions(operations, |_, _, operation| match operation {
            Ok(operation) => failed.get(&operation.stream).copied().unwrap_or(Code::None),
            Err(code) => code,
        })
    }

    /// Stores positions in as few entries as possible. Returns the streams for which that failed.
    async fn store_all(&self, of: &Membership, mut left: Vec<Operation>) -> BTreeMap<Name, Code> {
        let (mut failed, deadline) = (BTreeMap::new(), self.deadline());
        while !left.is_empty() {
            let mut operations = left[..left.len().min(OPERATIONS_MAX)].to_vec();
            let count = operations.len();
            // The lock orders this before each commit of the next generation, and the order ties it to the term
            // in which the member was known.
            let submitted = self.port.groups.with(self.node(), |groups, term| {
                groups.check_commit(Instant::now(), of)?;
                if let Some(member) = groups.memory_of(of) {
                    for operation in &mut operations {
                        operation.stream_id = member.stream_id(&operation.stream);
                    }
                }
                let order = Order { term: Some(term), place: None };
                Ok(hand_over(self.node(), Request { order, ..Request::of(operations) }, None))
            });
            let (stream, code) = match submitted.flatten() {
                Ok(attempt) => match attempt.answer(deadline).await {
                    Ok(_) => {
                        left.drain(..count);
                        continue;
                    }
                    Err(error) => {
                        if matches!(
                            error.reason,
                            Reason::TooMany
                                | Reason::Future
                                | Reason::Recreated
                                | Reason::UpgradeNeeded
                        ) {
                            self.log(&format_args!(
                                "a commit of the group {}: {}",
                                of.group, error.message
                            ));
                        }
                        let stream = error.stream().map(str::to_owned);
                        if error.reason == Reason::Recreated {
                            // The members then fetch their offsets again, and find none.
                            let _ = self.port.groups.with(self.node(), |groups, _| {
                                groups.rebalance(Instant::now(), of);
                            });
                            (stream, Code::UnknownTopicOrPartition)
                        } else {
                            (stream, group_code(&refusal_of(error)))
                        }
                    }
                },
                Err(code) => (None, code),
            };
            // An entry fails as a whole, so the others are tried again without the stream that refused.
            let is_refused =
                |it: &mut Operation| stream.as_ref().is_none_or(|name| name == it.stream.as_str());
            failed
                .extend(left.extract_if(.., is_refused).map(|operation| (operation.stream, code)));
        }
        failed
    }

    pub(super) async fn committed(&self, group: String, topics: Option<Topics<()>>) -> Offsets {
        let wanted = topics.map(|topics| self.streams(Right::Read, topics));
        let query = wanted.as_ref().map_or_else(
            || self.all_streams(),
            |wanted| {
                let names: std::collections::BTreeSet<_> =
                    partitions(wanted).flatten().map(|it| &it.0).collect();
                Query::Named { names: names.into_iter().cloned().collect(), with_partitions: false }
            },
        );
        let stored = self.offsets_of(&group, query).await;
        let topics = match (wanted, &stored) {
            (Some(wanted), _) => map_partitions(wanted, |_, _, wanted| {
                let stored = stored.as_ref().map_err(|code| *code)?;
                Ok(stored.get(&wanted.map_err(|refusal| refusal.code)?.0).cloned())
            }),
            (None, stored) => {
                let mut topics = BTreeMap::<String, Vec<_>>::new();
                for (stream, committed) in stored.iter().flatten() {
                    let (topic, number) = stream.split();
                    let partition = (number.cast_signed(), Ok(Some(committed.clone())));
                    topics.entry(topic.to_owned()).or_default().push(partition);
                }
                topics.into_iter().collect()
            }
        };
        Offsets { group, code: stored.err().unwrap_or(Code::None), topics }
    }

    pub(super) async fn delete_offsets(
        &self,
        group: String,
        topics: Topics<()>,
    ) -> Result<Topics<Code>, Code> {
        let nobody = Membership { group, generation: -1, member: MemberId::default() };
        let codes =
            self.commit(&nobody, map_partitions(topics, |_, _, ()| Committed::default())).await;
        let has_members = partitions(&codes).any(|code| *code == Code::UnknownMemberId);
        if has_members { Err(Code::NonEmptyGroup) } else { Ok(codes) }
    }

    async fn offsets_of(
        &self,
        group: &str,
        query: Query,
    ) -> Result<BTreeMap<Name, Committed>, Code> {
        let group = self.group(group)?;
        let streams = self.describe(query).await.map_err(|_| Code::NotCoordinator)?;
        Ok(streams
            .into_iter()
            .filter_map(|it| Some((it.name.clone(), committed_in(&it, &group)?)))
            .collect())
    }

    /// Returns the streams in which each consumer has a position, as far as the client may see them.
    pub(super) async fn all_positions(&self) -> Result<BTreeMap<Name, Vec<Name>>, Code> {
        let mut positions = BTreeMap::<Name, Vec<Name>>::new();
        for stream in
            self.describe(self.all_streams()).await.map_err(|_| Code::CoordinatorNotAvailable)?
        {
            for (consumer, _) in stream.consumers {
                if let Ok(name) = consumer.as_str().parse() {
                    positions.entry(name).or_default().push(stream.name.clone());
                }
            }
        }
        Ok(positions)
    }

    pub(super) async fn delete_groups(&self, names: Vec<String>) -> Vec<(String, Code)> {
        let (stored, mut results) = (self.all_positions().await, Vec::new());
        for name in distinct(names) {
            let code = match (self.group(&name), &stored) {
                (Ok(group), Ok(stored)) => self.delete_group(&group, stored.get(&group)).await,
                (Err(code), _) | (_, &Err(code)) => code,
            };
            results.push((name, code));
        }
        results
    }

    async fn delete_group(&self, group: &Name, streams: Option<&Vec<Name>>) -> Code {
        let nobody =
            Membership { group: group.to_string(), generation: -1, member: MemberId::default() };
        let check = self
            .port
            .groups
            .with(self.node(), |groups, _| groups.check_commit(Instant::now(), &nobody));
        let code = match (check.flatten(), streams) {
            (Err(code), _) => code,
            (Ok(()), None) => Code::GroupIdNotFound,
            (Ok(()), Some(streams)) => {
                let operations =
                    streams.iter().map(|stream| store(stream.clone(), group, Committed::default()));
                self.store_all(&nobody, operations.collect())
                    .await
                    .into_values()
                    .next()
                    .unwrap_or(Code::None)
            }
        };
        // Only a group without members takes a commit of nobody.
        if code == Code::UnknownMemberId { Code::NonEmptyGroup } else { code }
    }
}
