"""Consumer offsets, and what two instances of a consumer do to each other."""

import json
import pickle
from contextlib import suppress

import pytest
import tercet
from support import TIMEOUT, Proxy, background, eventually, fails, refusal, run, values


@pytest.mark.parametrize("name", ["billing", "a/b ü?%"])
def test_a_consumer_continues_after_its_last_commit(stream, name):
    stream.append(["a", "b", "c"])
    first = stream.consumer(name)
    first.commit()
    assert stream.consumer(name).offset is None
    assert values(first.next_page(1) + first.read_ahead(1)) == [b"a", b"b"]
    first.commit()
    assert values(first.next_page()) == [b"c"]
    assert first.read_ahead(wait=0) == []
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


def test_a_commit_goes_on_at_a_node_that_knows_no_purged_seq(shared, stream):
    stream.append("a")
    old = {"reason": "INVALID", "outcome": "not_appended", "detail": 'unknown field "purged_seq"'}
    with Proxy(shared.nodes[0]) as proxy:
        billing = tercet.Client(proxy.url, timeout=TIMEOUT).stream(stream.name).consumer("billing")
        billing.next_page()
        proxy.script = [(502, "a broken proxy"), (400, json.dumps(old))]
        billing.commit()
    assert stream.consumer("billing").offset == 2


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


def test_a_loop_begins_again_at_the_record_whose_work_has_failed(stream):
    stream.append(["1", "2", "3", "4"])
    mailer, sent, failures = stream.consumer("mailer"), [], [b"2"]
    for _ in range(2):
        try:
            for mail in mailer.records(wait=0):
                if mail.value in failures:
                    raise OSError(failures.pop())
                sent.append(mail.value)
                mailer.commit(mail)
        except OSError:
            with pytest.raises(RuntimeError, match="pass the last record that is done"):
                mailer.commit()
            assert stream.consumer("mailer").offset == 2
            stream.append("5")
    mailer.commit()
    assert (sent, stream.consumer("mailer").offset) == ([b"1", b"2", b"3", b"4", b"5"], 6)


def test_a_commit_of_a_record_covers_no_later_one_and_never_moves_back(stream):
    stream.append(["a", "b", "c", "d"])
    billing = stream.consumer("billing")
    a, b, c = billing.next_page(3)
    billing.commit(b)
    billing.commit(a)
    with pytest.raises(ValueError, match="record 4 is not one that billing has returned"):
        billing.commit(next(stream.read(4)))
    billing.rewind()
    billing.commit(c)
    assert (stream.consumer("billing").offset, values(billing.next_page())) == (3, [b"c", b"d"])


def test_a_loop_continues_where_another_has_moved_the_offset(client, stream):
    stream.append(["a", "b", "c", "d"])
    billing, seen, moves = stream.consumer("billing"), [], {2: 4, 4: 3}
    for record in billing.records(wait=0):
        seen.append(record.seq)
        if record.seq in moves:
            client.atomic().position(stream, "billing", moves.pop(record.seq)).send()
            with fails("CONFLICT"):
                billing.commit(record)
        billing.commit(record)
    assert seen == [1, 2, 4, 3, 4]


@pytest.mark.parametrize(("rewinds", "rest"), [(False, [3]), (True, [1, 3])])
def test_a_consumer_has_no_conflict_with_its_own_lost_commit(shared, stream, rewinds, rest):
    stream.append(["a", "b", "c"])
    with Proxy(shared.nodes[0]) as proxy:
        billing = tercet.Client(proxy.url, timeout=TIMEOUT).stream(stream.name).consumer("billing")
        page = billing.next_page(2)
        proxy.script = ["lose", refusal(403, "FORBIDDEN")]
        with fails("FORBIDDEN", "unknown"):
            billing.commit(page[1])
        if rewinds:
            billing.rewind()
        for seq in rest:
            [record] = billing.read_ahead(1)
            assert record.seq == seq
            billing.commit(record)
    assert stream.consumer("billing").offset == 4


def test_two_loops_write_each_result_once(client, stream):
    results, sent = client.stream(f"{stream.name}.results"), [b"%d" % it for it in range(30)]
    stream.append(sent)

    def bill(billing):
        for order in billing.records(wait=0):
            with suppress(tercet.Conflict):
                billing.commit_with(client.atomic().append(results, order.value), order)

    for instance in [background(bill, stream.consumer("billing")) for _ in "ab"]:
        instance.result(TIMEOUT)
    assert values(results.read()) == sent


def test_a_page_whose_work_has_failed_comes_again(stream):
    stream.append(list("abcdef"))
    loader, loaded, failures = stream.consumer("loader"), [], [OSError(), OSError()]
    while page := loader.next_page(3, wait=0):
        with suppress(OSError):
            if failures:
                raise failures.pop()
            loaded += values(page)
            loader.commit()
    assert (b"".join(loaded), loader.offset) == (b"abcdef", 7)


def test_a_program_that_gathers_pages_is_told_to_read_ahead(stream):
    stream.append(list("abcdef"))
    loader, gathered = stream.consumer("loader"), []
    with pytest.raises(RuntimeError, match=r"3 times.*read_ahead\(\)"):
        while page := loader.next_page(2, wait=0):
            gathered += page
    loader.commit()
    assert loader.offset is None
    gathered = []
    while page := loader.read_ahead(2, wait=0):
        gathered += page
    loader.commit()
    assert (b"".join(values(gathered)), loader.offset) == (b"abcdef", 7)


def test_a_rewind_allows_any_number_of_attempts(client, stream):
    stream.append("a")
    loader = stream.consumer("loader")
    for _ in range(5):
        loader.next_page()
        loader.rewind()
    loader.commit_with(client.atomic().append(f"{stream.name}.out", values(loader.next_page())))
    assert loader.offset == 2


def test_the_results_of_gathered_pages_are_not_stored_twice(client, stream):
    stream.append(["a", "b"])
    billing, results = stream.consumer("billing"), client.stream(f"{stream.name}.results")
    gathered = billing.next_page(1) + billing.next_page(1)
    with pytest.raises(RuntimeError, match="twice.*read_ahead"):
        billing.commit_with(client.atomic().append(results, values(gathered)))
    gathered = billing.next_page(1) + billing.read_ahead(1)
    billing.commit_with(client.atomic().append(results, values(gathered)))
    assert values(results.read()) == [b"a", b"b"]


@pytest.mark.parametrize("failing", [1, 2, 3])
@pytest.mark.parametrize("reads_ahead", [False, True])
def test_a_page_that_a_loop_has_left_is_not_committed(client, stream, failing, reads_ahead):
    stream.append(list("abcd"))
    mailer = stream.consumer("mailer")
    page = mailer.next_page(3)
    assert len(values(page)) == 3
    for mail in page:
        if mail.seq == failing:
            break
        mailer.commit(mail)
    if reads_ahead:
        assert values(mailer.read_ahead()) == [b"d"]
    results = client.atomic().append(f"{stream.name}.results", "result")
    for commit in [mailer.commit, lambda: mailer.commit_with(results)]:
        with pytest.raises(RuntimeError, match=f"stopped at record {failing}"):
            commit()
    assert [it.seq for it in mailer.next_page()] == list(range(failing, 5))
    mailer.commit_with(results)
    assert mailer.offset == 5


def fail_at_b(record):
    if record.value == b"b":
        raise OSError


@pytest.mark.parametrize(
    "work",
    [
        lambda page: [fail_at_b(it) for it in page],
        lambda page: fail_at_b(page[1]),
    ],
    ids=["loop", "bulk"],
)
@pytest.mark.parametrize("has_results", [False, True])
def test_a_finally_does_not_commit_failed_work(client, stream, work, has_results):
    stream.append(["a", "b"])
    results = client.atomic().append(f"{stream.name}.results", "result")
    mailer = stream.consumer("mailer")
    with pytest.raises(RuntimeError, match="pass the last record that is done"):
        try:
            work(mailer.next_page())
        finally:
            if has_results:
                mailer.commit_with(results)
            else:
                mailer.commit()
    assert stream.consumer("mailer").offset is None


def test_an_except_commits_a_named_record_with_its_dead_letter(client, stream):
    stream.append("b")
    mailer = stream.consumer("mailer")
    (mail,) = mailer.next_page()
    try:
        fail_at_b(mail)
    except OSError:
        mailer.commit_with(client.atomic().append(f"{stream.name}.dead", mail.value), mail)
    assert mailer.offset == 2


def test_a_page_that_a_reversed_loop_has_left_is_not_committed(stream):
    stream.append(list("abc"))
    mailer = stream.consumer("mailer")
    page = mailer.next_page()
    assert next(reversed(page)).seq == 3
    with pytest.raises(RuntimeError, match="stopped at record 3"):
        mailer.commit()
    assert values(reversed(page)) == [b"c", b"b", b"a"]
    mailer.commit()
    assert mailer.offset == 4


def test_results_are_not_stored_without_their_records_after_a_rewind(client, stream):
    stream.append("a")
    billing = stream.consumer("billing")
    results = client.atomic().append(f"{stream.name}.results", values(billing.next_page()))
    billing.rewind()
    with pytest.raises(RuntimeError, match="no record to commit"):
        billing.commit_with(results)


def test_a_page_goes_to_another_process_as_a_list(stream):
    stream.append(["a", "b"])
    page = stream.consumer("mailer").next_page()
    assert pickle.loads(pickle.dumps(page)) == page


def test_a_commit_within_the_loop_over_a_page_covers_what_is_done(stream):
    stream.append(["a", "b", "c"])
    mailer = stream.consumer("mailer")
    for _ in mailer.next_page(1):
        mailer.commit()
    for mail in mailer.next_page():
        mailer.commit(mail)
    assert mailer.offset == 4


def test_a_record_of_another_stream_is_not_committed(client, stream):
    other = client.stream(f"{stream.name}-other")
    stream.append(["a", "b"])
    other.append(["x", "y"])
    consumer = stream.consumer("c")
    own, foreign = consumer.next_page(), other.consumer("c").next_page()
    with pytest.raises(ValueError, match="not one that c has returned"):
        consumer.commit(foreign[1])
    consumer.commit(own[0])
    assert consumer.offset == 2
