"""Consumer offsets, and what two instances of a consumer do to each other."""

import pytest
import tercet
from support import TIMEOUT, Proxy, background, eventually, fails, refusal, run, values


@pytest.mark.parametrize("name", ["billing", "a/b ü?%"])
def test_a_consumer_continues_after_its_last_commit(stream, name):
    stream.append(["a", "b", "c"])
    first = stream.consumer(name)
    first.commit()
    assert stream.consumer(name).offset is None
    assert values(first.next_page(1) + first.next_page(1)) == [b"a", b"b"]
    first.commit()
    assert values(first.next_page()) == [b"c"]
    assert first.next_page(wait=0) == []
    second = stream.consumer(name)
    assert (second.offset, values(second.next_page())) == (3, [b"c"])


def test_a_consumer_waits_for_its_stream(stream):
    billing = stream.consumer("billing")
    assert billing.next_page(wait=0) == []
    billing.commit()
    waiting = background(billing.next_page)
    stream.append("a")
    assert values(waiting.result(TIMEOUT)) == [b"a"]
    billing.commit()
    assert stream.consumer("billing").offset == 2


def test_the_slower_instance_appends_nothing_and_continues_after_the_faster(client, stream):
    results = client.stream(f"{stream.name}.results")
    stream.append(["a", "b"])
    fast, slow = stream.consumer("billing"), stream.consumer("billing")
    stale = client.atomic().append(results, values(slow.next_page()))
    assert fast.commit_with(client.atomic().append(results, values(fast.next_page(1))))[0][1] == 1
    with pytest.raises(tercet.Conflict):
        slow.commit_with(stale)
    with pytest.raises(RuntimeError, match="call next_page first"):
        slow.commit_with(stale)
    slow.commit_with(client.atomic().append(results, values(slow.next_page())))
    assert values(results.read()) == [b"a", b"b"]


def test_the_conflict_of_another_part_does_not_move_the_consumer(client, stream):
    stream.append(["a", "b"])
    billing = stream.consumer("billing")
    billing.next_page()
    with fails("CONFLICT"):
        billing.commit_with(client.atomic().append(stream, "c", expect_next=1))
    assert values(billing.next_page()) == [b"a", b"b"]


def test_a_commit_with_an_unknown_outcome_is_not_doubled(shared, stream):
    stream.append("a")
    with Proxy(shared.nodes[0]) as proxy:
        client = tercet.Client(proxy.url, timeout=TIMEOUT)
        results = client.stream(f"{stream.name}.results")
        billing = client.stream(stream.name).consumer("billing")
        request = client.atomic().append(results, values(billing.next_page()))
        proxy.script = ["lose", refusal(403, "FORBIDDEN")]
        with fails("FORBIDDEN", "unknown"):
            billing.commit_with(request)
        eventually(lambda: stream.consumer("billing").offset == 2)
        assert values(billing.next_page()) == [b"a"]
        with fails("CONFLICT"):
            billing.commit_with(request)
        assert (billing.next_page(wait=0), values(results.read())) == ([], [b"a"])


def test_an_offset_is_never_stored_in_another_stream(shared, stream):
    stream.append("a")
    billing = stream.consumer("billing")
    billing.next_page()
    run("tercet", "stream", "delete", stream.name, url=shared.url)
    stream.append("b")
    with fails("RECREATED"):
        billing.commit()
    assert values(stream.consumer("billing").next_page()) == [b"b"]


def test_the_command_line_shares_the_offsets_also_in_default(shared, client):
    default = client.stream("default")
    default.append(["a", "b"])
    billing = default.consumer("billing")
    billing.next_page(1)
    billing.commit()
    assert run("tercet", "read", "--consumer", "billing", url=shared.url) == "b"
    assert default.consumer("billing").offset == 3


def test_a_consumer_whose_offset_is_deleted_does_not_begin_again(shared, client, stream):
    results = client.stream(f"{stream.name}.results")
    billing = stream.consumer("deleted")

    def bill():
        billing.commit_with(client.atomic().append(results, values(billing.next_page())))

    stream.append("a")
    bill()
    run("tercet", "group", "delete", "deleted", url=shared.url)
    stream.append("b")
    for _ in range(2):
        with fails("NOT_FOUND", match="deleted while it ran"):
            bill()
    run("tercet", "consumer", "set", "deleted", "2", "--stream", stream.name, url=shared.url)
    bill()
    assert values(results.read()) == [b"a", b"b"]


@pytest.mark.parametrize(
    "begin", [tercet.Stream.read, tercet.Stream.follow, lambda stream: stream.consumer("c")]
)
def test_a_reader_of_one_partition_is_warned_once(shared, client, stream, begin):
    run("tercet", "stream", "create", stream.name, "--partitions=2", url=shared.url)
    with pytest.warns(UserWarning, match="first of 2 partitions") as caught:
        begin(stream)
    assert caught[0].category is UserWarning and "client.py" not in caught[0].filename
    partitions = client.partitions(stream.name)
    assert [it.name for it in partitions] == [stream.name, f"{stream.name}:1"]
    for quiet in [stream, *partitions]:
        begin(quiet)  # The tests turn warnings into errors.
