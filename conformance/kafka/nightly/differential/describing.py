"""Sequences for the requests with which tools and consoles look at a cluster."""

from .wire import GROUP_RESOURCE, TOPIC_RESOURCE
from .written import sequence

ANY_ACL = {
    "resource_type_filter": 1,
    "pattern_type_filter": 1,
    "operation": 1,
    "permission_type": 1,
}
READ_ACL = {"resource_type": 2, "resource_name": "t", "operation": 3, "permission_type": 3}


@sequence
def describes_versions(both):
    both.api_versions(sorted(both.versions.keys() - {"AddPartitionsToTxn"}))
    for version in [3, 4]:
        both.api_versions(version=version)
    for wrong in [{}, {"shift": 1}, {"cluster_id": "other"}, {"cluster_id": None}, {"node_id": -1}]:
        both.api_versions_of_node(**wrong)


@sequence
def describes_cluster(both):
    for version in [1, 2]:
        both.request("DescribeCluster", version=version, include_fenced_brokers=True)
    both.request("DescribeCluster", endpoint_type=2)
    both.request("FindCoordinator", coordinator_keys=["any"])
    both.request("ListPartitionReassignments", topics=None)
    both.create()
    for version in [4, 5]:
        both.about_topic("DescribeLogDirs", "topic", partitions=[0], version=version)
    for topic in "tu":
        both.about_topic("ElectLeaders", "topic", topic, partitions=[0])


@sequence
def describes_quorum(both):
    for version in [0, 1, 2]:
        both.describe_quorum(version=version)
    both.describe_quorum(topic_name="other")
    both.describe_quorum(partition_index=1)


@sequence
def describes_partitions(both):
    for topic in "tu":
        both.create(topic)
    both.describe_partitions("vutt")
    for limit in [1, 2, 3, 4]:
        both.describe_partitions("ut", response_partition_limit=limit)
    for cursor in [("t", 1), ("u", 0), ("t", 5), ("t", -1), ("v", 0)]:
        both.describe_partitions("tu", cursor)


@sequence
def describes_resources(both):
    both.create()
    both.commit()
    for types in [[], [TOPIC_RESOURCE], [GROUP_RESOURCE], [4, 8, 16], [3]]:
        both.list_resources(*types)
    both.list_resources(version=0)


@sequence
def describes_transactions(both):
    both.init()
    for pattern in [None, "", ".*-x", "x", "("]:
        both.list_txns(transactional_id_pattern=pattern)


@sequence
def describes_no_acls(both):
    for version in [1, 2, 3]:
        both.request("DescribeAcls", ANY_ACL, version=version)
        both.request("CreateAcls", READ_ACL, principal="User:a", host="*", version=version)
        both.request("DeleteAcls", ANY_ACL, filters=[{}, {}], version=version)


@sequence
def describes_no_quotas(both):
    quota = {"entity_type": "user", "entity_name": "a", "key": "producer_byte_rate", "value": 1e6}
    for version in [0, 1]:
        both.request("DescribeClientQuotas", components=[], version=version)
        both.request("DescribeClientQuotas", entity_type="user", match="a", version=version)
        both.request("AlterClientQuotas", quota, validate_only=True, version=version)


@sequence
def describes_no_users(both):
    for users in [None, [], [{"name": name} for name in "abb"]]:
        both.request("DescribeUserScramCredentials", users=users)
    user = {"name": "a", "mechanism": 1, "iterations": 4096, "salt": b"s", "salted_password": b"p"}
    both.request("AlterUserScramCredentials", user, deletions=[])
    both.request("AlterUserScramCredentials", name="a", mechanism=1, upsertions=[])


@sequence
def login_without_need(both):
    both.request("SaslHandshake", mechanism="PLAIN")
    both.request("SaslAuthenticate", auth_bytes=b"\0user\0password")
