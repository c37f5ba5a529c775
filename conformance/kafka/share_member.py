"""Steps of a member of a share group, with librdkafka."""

import time

import confluent_kafka as kafka
from confluent_kafka import admin
from support import TIMEOUT, librdkafka
from with_confluent import ask


def work(group, topic, count):
    """Takes so many jobs, and returns them with their delivery counts. It rejects the value `bad`."""
    settings = {"group.id": group, "share.acknowledgement.mode": "explicit"}
    member = kafka.ShareConsumer(librdkafka() | settings | {"max.poll.records": count})
    member.subscribe([topic])
    jobs, deadline = [], time.monotonic() + TIMEOUT
    while len(jobs) < count:
        assert time.monotonic() < deadline, jobs
        for job in member.poll(0.1):
            jobs.append((job.value().decode(), job.delivery_count()))
            is_bad = job.value() == b"bad"
            member.acknowledge(job, kafka.AcknowledgeType[["ACCEPT", "REJECT"][is_bad]])
        assert not any(member.commit_sync(TIMEOUT).values())
    member.close()
    return jobs


def configure(group, name, value):
    entry = admin.ConfigEntry(name, value, incremental_operation=admin.AlterConfigOpType.SET)
    resource = admin.ConfigResource("group", group, incremental_configs=[entry])
    ask("incremental_alter_configs", resource)
