"""A trim or a limit deletes an unfinished job or a live key only if the loss is accepted."""

import pytest
import tercet
from support import TIMEOUT, fails, values


def test_a_trim_spares_unfinished_jobs(client, stream):
    stream.append(list("abc"))
    queue = client.queue(stream.name).create(stream.name)
    queue.acquire(wait=TIMEOUT).accept()
    with fails("STILL_NEEDED", match="accept_loss") as caught:
        client.atomic().trim(stream, keep=0).send()
    assert (type(caught.value), caught.value.first_seq) == (tercet.StillNeeded, 2)
    client.atomic().trim(stream, before=caught.value.first_seq).send()
    assert values(stream.read()) == [b"b", b"c"]
    client.atomic().trim(stream, keep=1, accept_loss=True).send()
    assert values(stream.read()) == [b"c"]


def test_a_trim_and_a_limit_spare_live_keys(client, stream):
    topic = client.topic(stream.name).create(partitions=2, compact=True)
    topic.partitions()[1].append("1.50", key="tea")
    with pytest.raises(tercet.StillNeeded):
        topic.trim(keep=0)
    with pytest.raises(tercet.StillNeeded):
        topic.configure(retention_size=10**9)
    assert (topic.describe().records, topic.describe().retention_size) == (1, None)
    topic.trim(keep=0, accept_loss=True)
    topic.configure(retention_size=10**9, accept_loss=True)
    assert (topic.describe().records, topic.describe().retention_size) == (0, 10**9)
