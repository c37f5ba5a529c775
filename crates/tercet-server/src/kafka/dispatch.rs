//! Two tables with a row for each request: its handler (`answer`), and the memory that is reserved
//! for its response before the handler runs (`response_memory`).
//!
//! Most handlers give a response. The rows with `return` give a whole `Reply`, which can also end
//! the connection.

use std::collections::{BTreeMap, BTreeSet};

use tercet_kafka::{Code, Request, RequestHeader, Response};
use tercet_streams::GroupKind;

use super::admin::configs::RESOURCES_MAX;
use super::groups::offsets::CommittingTransaction;
use super::memory::{
    TOPIC_MEMORY, of_all_groups, of_all_topics, of_offsets, of_protocol_types, of_queues,
    of_settings,
};
use super::{Client, Reply, distinct, transactions};
use crate::budget::SMALL_BYTES;
use crate::command::transactions::transactions_memory;
use crate::security::{Right, Scope};

impl Client {
    /// Carries out a request, except `Produce`, which does not wait for its turn.
    pub(super) async fn answer(&self, header: &RequestHeader, request: Request) -> Reply {
        Reply::from(match request {
            Request::ApiVersions { cluster, .. } => self.port.versions(cluster),
            Request::SaslHandshake(_) => Response::SaslHandshake(Code::IllegalSaslState),
            Request::SaslAuthenticate(_) => Response::SaslAuthenticate(Err(
                Code::IllegalSaslState.because("a login comes first")
            )),
            Request::Produce(_) => unreachable!("the connection submits it when it arrives"),
            Request::Metadata(request) => return self.metadata(request).await,
            Request::DescribeCluster(request) => return self.describe_cluster(request).await,
            Request::DescribeQuorum(topics) => return self.describe_quorum(topics).await,
            Request::DescribeTopicPartitions(names, page) => {
                return self.describe_topic_partitions(names, page).await;
            }
            Request::FindCoordinator(request) => self.find_coordinator(request).await,
            // Without a transactional id, the producer is only idempotent.
            Request::InitProducerId(request) if request.id.is_empty() => {
                return self.register_producer().await;
            }
            Request::InitProducerId(request) => {
                self.init_transactions(&header.client_id, request).await
            }
            Request::AddPartitionsToTxn(by, topics) => {
                return self.add_to_transaction(&by, topics).await;
            }
            Request::AddOffsetsToTxn(by, group) => {
                return self.add_group_to_transaction(&by, &group).await;
            }
            Request::TxnOffsetCommit(by, of, offsets) => {
                let transaction = CommittingTransaction { sender: &by, opens: header.version >= 5 };
                let codes = self.commit(&of, Some(transaction), offsets).await;
                return transactions::reply_with(codes, Response::TxnOffsetCommit);
            }
            Request::EndTxn(by, commits) => {
                let raises_epoch = header.version >= 5;
                return self.end_transaction(&by, commits, raises_epoch).await;
            }
            Request::ListTransactions(filter) => {
                Response::ListTransactions(self.list_transactions(filter).await)
            }
            Request::DescribeTransactions(ids) => {
                Response::DescribeTransactions(self.describe_transactions(ids).await)
            }
            Request::DescribeProducers(topics) => {
                Response::DescribeProducers(self.describe_producers(topics).await)
            }
            Request::Fetch(request) => Response::Fetch(self.fetch(request, header.version).await),
            Request::ListOffsets(isolation, seeks) => {
                Response::ListOffsets(self.list_offsets(isolation, seeks).await)
            }
            Request::JoinGroup(request) => {
                Response::JoinGroup(self.join(&header.client_id, request).await)
            }
            Request::SyncGroup(request) => Response::SyncGroup(self.sync(request).await),
            Request::Heartbeat(of) => Response::Heartbeat(self.heartbeat(&of).await),
            Request::ConsumerGroupHeartbeat(request) => {
                let result = self.consumer_heartbeat(header, GroupKind::Consumer, request).await;
                Response::ConsumerGroupHeartbeat(self.topic_ids(), result)
            }
            Request::ConsumerGroupDescribe { names, with_operations } => {
                let groups = self
                    .describe_consumer_groups(names, GroupKind::Consumer, with_operations)
                    .await;
                Response::ConsumerGroupDescribe(self.topic_ids(), groups)
            }
            Request::ShareGroupHeartbeat(request) => {
                let result = self.consumer_heartbeat(header, GroupKind::Share, request).await;
                Response::ShareGroupHeartbeat(self.topic_ids(), result)
            }
            Request::ShareGroupDescribe { names, with_operations } => {
                let groups =
                    self.describe_consumer_groups(names, GroupKind::Share, with_operations).await;
                Response::ShareGroupDescribe(self.topic_ids(), groups)
            }
            // The futures of these two are large. Without a box, each request would pay for that.
            Request::ShareFetch(request) => {
                Response::ShareFetch(Box::pin(self.share(request)).await)
            }
            Request::ShareAcknowledge(request) => {
                Response::ShareAcknowledge(Box::pin(self.share(request)).await)
            }
            Request::DescribeShareGroupOffsets(groups) => {
                Response::DescribeShareGroupOffsets(self.describe_share_offsets(groups).await)
            }
            Request::AlterShareGroupOffsets(group, offsets) => {
                Response::AlterShareGroupOffsets(self.alter_share_offsets(&group, offsets).await)
            }
            Request::DeleteShareGroupOffsets(group, topics) => {
                Response::DeleteShareGroupOffsets(self.delete_share_offsets(&group, topics).await)
            }
            Request::LeaveGroup(group, members) => {
                Response::LeaveGroup(self.leave(&group, members).await)
            }
            Request::OffsetCommit(of, offsets) => {
                Response::OffsetCommit(self.commit(&of, None, offsets).await)
            }
            Request::OffsetFetch(groups, must_be_stable) => {
                let has_topic_ids = header.version >= 10;
                Response::OffsetFetch(self.committed(groups, must_be_stable, has_topic_ids).await)
            }
            Request::OffsetDelete(group, topics) => {
                Response::OffsetDelete(self.delete_offsets(&group, topics).await)
            }
            Request::ListGroups(filter) => Response::ListGroups(self.list_groups(&filter).await),
            Request::DescribeGroups { names, with_operations } => {
                Response::DescribeGroups(self.describe_groups(names, with_operations).await)
            }
            Request::DeleteGroups(names) => Response::DeleteGroups(self.delete_groups(names).await),
            Request::CreateTopics(topics) => {
                Response::CreateTopics(self.create_topics(topics).await)
            }
            Request::CreatePartitions(topics) => {
                Response::CreatePartitions(self.add_partitions(topics).await)
            }
            Request::DeleteTopics(topics) => {
                Response::DeleteTopics(self.delete_topics(topics).await)
            }
            Request::DescribeLogDirs(of) => {
                Response::DescribeLogDirs(self.describe_log_dirs(of).await)
            }
            Request::ElectLeaders(of) => self.elect_leaders(of).await,
            Request::ListPartitionReassignments => {
                Response::ListPartitionReassignments(self.allow(Right::Read, Scope::Any))
            }
            Request::DeleteRecords(cuts) => {
                Response::DeleteRecords(self.delete_records(cuts).await)
            }
            Request::DescribeConfigs(of) => {
                Response::DescribeConfigs(self.describe_configs(of).await)
            }
            Request::AlterConfigs(changes) => {
                Response::AlterConfigs(self.alter_configs(changes).await)
            }
            Request::ListConfigResources(kinds) => {
                Response::ListConfigResources(self.list_resources(&kinds).await)
            }
            // Tercet has none of these, so their answers are fixed.
            Request::DescribeAcls => Response::DescribeAcls,
            Request::CreateAcls(count) => Response::CreateAcls(count),
            Request::DeleteAcls(count) => Response::DeleteAcls(count),
            Request::DescribeClientQuotas => Response::DescribeClientQuotas,
            Request::AlterClientQuotas(entities) => Response::AlterClientQuotas(entities),
            Request::DescribeUserScramCredentials(users) => {
                Response::DescribeUserScramCredentials(distinct(users))
            }
            Request::AlterUserScramCredentials(users) => {
                Response::AlterUserScramCredentials(distinct(users))
            }
        })
    }

    /// Returns the memory of a response whose size follows from the catalog or the groups.
    ///
    /// `weigh` applies an estimate to this node's catalog, without a read barrier. An estimate that
    /// goes through a whole table runs as a `scan`.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most responses are as long as their requests"
    )]
    pub(super) async fn response_memory(&self, request: &Request) -> usize {
        let is_linearizable = false;
        match request {
            Request::Metadata(request) => {
                let most = request
                    .topics
                    .as_ref()
                    .map_or(usize::MAX, |topics| topics.len() * TOPIC_MEMORY);
                // The usual request, for a few topics, is not worth a question to the driver.
                if most <= SMALL_BYTES / 2 {
                    most
                } else {
                    most.min(self.weigh(of_all_topics).await)
                }
            }
            Request::ListConfigResources(_) => {
                let weigh = |catalog: &_| of_all_topics(catalog) + of_all_groups(catalog);
                self.node().scan(is_linearizable, self.deadline(), weigh).await.unwrap_or(0)
            }
            Request::DescribeTopicPartitions(..)
            | Request::DescribeLogDirs(_)
            | Request::ElectLeaders(_) => self.weigh(of_all_topics).await,
            Request::CreateTopics(topics) => topics.each.len().min(RESOURCES_MAX) * TOPIC_MEMORY,
            Request::DescribeConfigs(request) => {
                let names = BTreeSet::from_iter(
                    request.resources.iter().map(|(resource, _)| resource.name.clone()),
                );
                self.weigh(move |catalog| of_settings(catalog, &names)).await
            }
            Request::ListGroups(_) => {
                self.node().scan(is_linearizable, self.deadline(), of_all_groups).await.unwrap_or(0)
            }
            Request::DescribeGroups { names, .. }
            | Request::ConsumerGroupDescribe { names, .. }
            | Request::ShareGroupDescribe { names, .. } => {
                let names = BTreeSet::from_iter(names.iter().cloned());
                let members: usize = names.iter().map(|name| self.port.host.bytes_of(name)).sum();
                2 * members + self.weigh(move |catalog| of_protocol_types(catalog, &names)).await
            }
            Request::OffsetFetch(wanted, _) => {
                // For each group: whether all its offsets are wanted.
                let mut groups = BTreeMap::new();
                for (name, topics) in wanted {
                    *groups.entry(name.clone()).or_insert(false) |= topics.is_none();
                }
                self.weigh(move |catalog| of_offsets(catalog, &groups)).await
            }
            Request::DescribeShareGroupOffsets(groups) => {
                let names = BTreeSet::from_iter(groups.iter().map(|(name, _)| name.clone()));
                self.weigh(move |catalog| of_queues(catalog, &names)).await
            }
            Request::ListTransactions(_) | Request::DescribeTransactions(_) => {
                self.weigh(transactions_memory).await
            }
            Request::DescribeProducers(_) => self.weigh(transactions::producers_memory).await,
            _ => 0,
        }
    }
}
