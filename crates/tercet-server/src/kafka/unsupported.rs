//! The message for an unsupported request. The protocol has no response for it, so the node's log is the
//! only place where a person can learn why the connection ended.

use tercet_kafka::Api;

/// The features of Kafka that Tercet lacks: what to do instead, and the keys and names of their requests.
const LACKING: [(&str, &[(i16, &str)]); 11] = [
    (
        "no transaction can hang in one partition: see and abort them with tercet transactions",
        &[(27, "WriteTxnMarkers"), (61, "DescribeProducers")],
    ),
    (
        "there are no ACLs: limit a client with tercet token --may and --prefix",
        &[(29, "DescribeAcls"), (30, "CreateAcls"), (31, "DeleteAcls")],
    ),
    (
        "there is no SCRAM: use the mechanism PLAIN, with a token as the password",
        &[(50, "DescribeUserScramCredentials"), (51, "AlterUserScramCredentials")],
    ),
    (
        "there are no delegation tokens: make a token with tercet token",
        &[
            (38, "CreateDelegationToken"),
            (39, "RenewDelegationToken"),
            (40, "ExpireDelegationToken"),
            (41, "DescribeDelegationToken"),
        ],
    ),
    (
        "the new group protocol is missing: set group.protocol=classic",
        &[(68, "ConsumerGroupHeartbeat"), (69, "ConsumerGroupDescribe")],
    ),
    (
        "there are no share groups: use a consumer group",
        &[
            (76, "ShareGroupHeartbeat"),
            (77, "ShareGroupDescribe"),
            (78, "ShareFetch"),
            (79, "ShareAcknowledge"),
        ],
    ),
    (
        "there are no quotas: the table [limits] of the configuration limits clients",
        &[(48, "DescribeClientQuotas"), (49, "AlterClientQuotas")],
    ),
    (
        "each node holds all partitions in one directory: see tercet members and tercet status",
        &[(34, "AlterReplicaLogDirs"), (45, "AlterPartitionReassignments")],
    ),
    (
        "the cluster is managed with its own commands: see tercet members and tercet upgrade",
        &[
            (55, "DescribeQuorum"),
            (57, "UpdateFeatures"),
            (64, "UnregisterBroker"),
            (80, "AddRaftVoter"),
            (81, "RemoveRaftVoter"),
        ],
    ),
    (
        "metrics of clients are not collected: set enable.metrics.push=false",
        &[
            (71, "GetTelemetrySubscriptions"),
            (72, "PushTelemetry"),
            (74, "ListClientMetricsResources"),
        ],
    ),
    (
        "docs/reference/kafka.md lists the requests that are",
        &[(23, "OffsetForLeaderEpoch"), (75, "DescribeTopicPartitions")],
    ),
];

/// Returns a sentence that names a request which is not in [`Api::ALL`], and the next step.
pub(super) fn advice(key: i16, version: i16) -> String {
    if let Some((api, versions)) = Api::ALL.iter().find(|(api, _)| *api as i16 == key) {
        let (oldest, newest) = (versions.start(), versions.end());
        let step = if version < *oldest { "a newer" } else { "an older" };
        return format!(
            "version {version} of {api:?} is not supported, only {oldest} to {newest}: let the client \
             negotiate versions, or set it to {step} version of Kafka"
        );
    }
    let named = LACKING.iter().find_map(|(advice, requests)| {
        let (_, name) = requests.iter().find(|(known, _)| *known == key)?;
        Some(format!("{name} (key {key}) is not supported; {advice}"))
    });
    named.unwrap_or_else(|| {
        format!(
            "the request with key {key} is not supported; docs/reference/kafka.md lists those that are"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_named_with_the_next_step() {
        for (key, version, name, step) in [
            (27, 0, "WriteTxnMarkers", "tercet transactions"),
            (30, 1, "CreateAcls", "tercet token"),
            (68, 0, "ConsumerGroupHeartbeat", "group.protocol=classic"),
            (1, 0, "version 0 of Fetch", "a newer version"),
            (3, 99, "version 99 of Metadata", "an older version"),
            (-1, 0, "key -1", "kafka.md"),
        ] {
            let said = advice(key, version);
            assert!(said.contains(name) && said.contains(step), "{said}");
        }
    }

    #[test]
    fn no_key_is_listed_twice_or_served() {
        let lacking = LACKING.iter().flat_map(|(_, requests)| *requests).map(|(key, _)| *key);
        let mut seen = std::collections::BTreeSet::new();
        for key in Api::ALL.iter().map(|(api, _)| *api as i16).chain(lacking) {
            assert!(seen.insert(key), "take the key {key} out of LACKING");
        }
    }
}
