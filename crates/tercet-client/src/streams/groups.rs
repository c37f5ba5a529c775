//! The calls of the service `Groups`. A group is a consumer group of Kafka's clients, or any other consumer.

use std::time::Duration;

use super::StreamHandle;
use crate::client::{Client, Node};
use crate::error::{ApiError, Outcome, Reason};
use crate::retry::Repeatable;
use crate::v1;
use crate::v1::groups_client::GroupsClient;

impl Client {
    /// Lists the groups that the request selects, by name. A long list takes several requests, whose size is
    /// the request's `limit`.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn groups(
        &self,
        mut request: v1::ListGroupsRequest,
    ) -> Result<Vec<v1::GroupInfo>, ApiError> {
        let mut groups = Vec::new();
        loop {
            let page = self.call(request.clone(), |node, call| async move {
                client(&node).list_groups(call).await
            });
            let page = page.await?;
            request.after = page.groups.last().map(|last| last.name.clone()).filter(|_| page.more);
            groups.extend(page.groups);
            if request.after.is_none() {
                return Ok(groups);
            }
        }
    }

    /// Returns a group with its members, its offsets and its lag.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such group.
    pub async fn group(&self, name: &str) -> Result<v1::GroupInfo, ApiError> {
        let request = v1::GetGroupRequest { group: name.to_owned(), ..Default::default() };
        self.call(request, |node, call| async move { client(&node).get_group(call).await }).await
    }

    /// Moves the offsets of a group in all partitions, and returns them. It needs the right to operate.
    ///
    /// # Errors
    /// [`Reason::Conflict`] if the group has members. The call can be repeated.
    pub async fn reset_group(
        &self,
        request: v1::ResetGroupRequest,
    ) -> Result<Vec<v1::MovedOffset>, ApiError> {
        let reset =
            self.call(request, |node, call| async move { client(&node).reset_group(call).await });
        Ok(reset.await?.offsets)
    }

    /// Deletes a group with its offsets, if it has had no members and has stored no offset for the time `idle`.
    /// It needs the right to operate.
    ///
    /// # Errors
    /// [`Reason::Conflict`] if the group is in use, and [`Reason::NotFound`] if it does not exist.
    pub async fn delete_group(&self, name: &str, idle: Duration) -> Result<(), ApiError> {
        let idle_ms = u64::try_from(idle.as_millis()).unwrap_or(u64::MAX);
        let request = v1::DeleteGroupRequest { group: name.to_owned(), idle_ms };
        let deleted =
            self.call(request, |node, call| async move { client(&node).delete_group(call).await });
        match deleted.await {
            // An attempt without an answer has deleted it.
            Err(error) if (error.reason, error.outcome) == (Reason::NotFound, Outcome::Unknown) => {
                Ok(())
            }
            result => result.map(drop),
        }
    }
}

impl StreamHandle {
    /// Returns the number of partitions that one node knows of, or 0 if it knows no such stream. Unlike
    /// [`Self::partitions`], it needs no leader, and the right to append is enough.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn partition_count(&self) -> Result<u32, ApiError> {
        let request = v1::CountPartitionsRequest { topic: self.name().to_owned() };
        let counted = self
            .client()
            .call(request, |node, call| async move { client(&node).count_partitions(call).await });
        Ok(counted.await?.partitions)
    }
}

pub(super) fn client(node: &Node) -> GroupsClient<crate::Channel> {
    GroupsClient::new(node.channel.clone()).max_decoding_message_size(usize::MAX)
}

impl Repeatable for v1::ListGroupsRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::GetGroupRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::CountPartitionsRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::ResetGroupRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::DeleteGroupRequest {
    const CHANGES: bool = true;
}
