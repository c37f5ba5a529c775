//! Keeps a request for a whole topic away from a node of release 0.4.0.
//!
//! Such a node takes the topic's name for its first partition. It would put each key there, and trim
//! nothing else. During an upgrade the program at an address can change at any time, so each attempt
//! asks its node first. That ends when a node reports a cluster version that admits no such nodes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tonic::{Request, Status};

use super::groups;
use crate::client::{Client, Node};
use crate::error::{ApiError, Reason};
use crate::status::{from_status, to_status};
use crate::v1;

/// From this version on, a cluster refuses nodes of release 0.4.0.
const VERSION_WITHOUT_OLDER_NODES: u32 = 6;

impl Client {
    /// Fails if the node would carry out a part of the request on the first partition alone.
    pub(super) async fn refuse_older_node(
        &self,
        node: &Node,
        request: &v1::AppendRequest,
        timeout: Duration,
    ) -> Result<(), Status> {
        if self.is_upgraded.load(Ordering::Relaxed) {
            return Ok(());
        }
        for topic in whole_topics(request) {
            // Boxed, because it would make the future of every append larger.
            let counted = match Box::pin(self.count_at(node, topic, timeout)).await {
                Ok(counted) => counted,
                // The request itself gets the same refusal, in its own words.
                Err(status) if is_about_name(&status) => continue,
                Err(status) => return Err(status),
            };
            if counted.cluster_version >= VERSION_WITHOUT_OLDER_NODES {
                self.is_upgraded.store(true, Ordering::Relaxed);
            }
            // Only an older node leaves the version out. A new one checks its leader itself.
            if counted.cluster_version > 0 {
                return Ok(());
            }
            if counted.partitions > 1 {
                return Err(refusal(node, topic));
            }
        }
        Ok(())
    }

    async fn count_at(
        &self,
        node: &Node,
        topic: &str,
        timeout: Duration,
    ) -> Result<v1::CountPartitionsResponse, Status> {
        let mut call = Request::new(v1::CountPartitionsRequest { topic: topic.to_owned() });
        call.set_timeout(timeout);
        self.pin.add_to(call.metadata_mut(), false);
        Ok(groups::client(node).count_partitions(call).await?.into_inner())
    }
}

/// Returns the topics that a request trims, or to which it appends keys, without naming a partition.
/// Records without keys may go to any partition.
fn whole_topics(request: &v1::AppendRequest) -> BTreeSet<&str> {
    let mut topics = BTreeSet::new();
    for append in &request.appends {
        let has_keys = append.records.iter().any(|record| record.key.is_some());
        if has_keys && append.stream_id.is_none() {
            topics.insert(append.stream.as_str());
        }
    }
    for trim in &request.trims {
        if trim.stream_id.is_none() {
            topics.insert(trim.stream.as_str());
        }
    }
    topics.retain(|name| !name.contains(':'));
    topics
}

fn is_about_name(status: &Status) -> bool {
    matches!(from_status(status).reason, Reason::Invalid | Reason::Forbidden)
}

fn refusal(node: &Node, topic: &str) -> Status {
    let why = format!(
        "the node at {} runs an older program, which takes the topic for its first partition: \
         install this program on all nodes, or use a new node while a new one leads",
        node.address
    );
    to_status(&ApiError::new(Reason::UpgradeNeeded, why).with_stream(topic, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_and_trims_without_a_partition_concern_a_whole_topic() {
        let append = |stream: &str, stream_id, record| v1::StreamAppend {
            stream: stream.to_owned(),
            records: vec![v1::NewRecord::new("plain"), record],
            expect_next: None,
            stream_id,
        };
        let trim =
            |stream: &str| v1::StreamTrim { stream: stream.to_owned(), ..Default::default() };
        let request = v1::AppendRequest {
            appends: vec![
                append("keyed", None, v1::NewRecord::tombstone("key")),
                append("plain", None, v1::NewRecord::new("value")),
                append("named:1", None, v1::NewRecord::tombstone("key")),
                append("with-id", Some(7), v1::NewRecord::tombstone("key")),
            ],
            trims: vec![trim("trimmed"), trim("named:0")],
            ..Default::default()
        };
        assert_eq!(whole_topics(&request), BTreeSet::from(["keyed", "trimmed"]));
    }
}
