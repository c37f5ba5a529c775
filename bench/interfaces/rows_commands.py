"""The commands that write, read and search records, and the one that works on jobs."""

import base64
import json

from baselines import json_lines, kcat_reads, kcat_writes, value_of
from shapes import LARGE, LARGE_BINARY, LARGE_TOPIC, SINGLES, SMALL, TOPIC, WIDE_TOPIC
from shell import Command
from stage import PATIENCE, Stage, rows, side
from workload import Content, check_values

# So many records are the end of a topic, as `tercet tail` has it by default.
TAIL = 10


@side("tercet submit -")
def submit_lines(stage: Stage) -> None:
    submit(stage, "-", b"\n".join([*stage.workload.values, b""]))


@side("tercet submit --from-json")
def submit_json(stage: Stage) -> None:
    submit(stage, "--from-json", stage.once(records_as_json))


def submit(stage: Stage, form: str, stdin: bytes) -> None:
    topic = stage.new_topic()
    command = stage.tercet("submit", f"--stream={topic}", f"--timeout={PATIENCE}s", form)
    stage.timed_output(command, stdin=stdin)
    stage.check_stored(topic)


def records_as_json(stage: Stage) -> bytes:
    workload = stage.workload
    encode = json.JSONEncoder(ensure_ascii=False).encode
    lines = []
    for key, value in zip(workload.keys, workload.values):
        if workload.shape.content is Content.BINARY:
            field = f'{{"base64":"{base64.b64encode(value).decode()}"}}'
        else:
            field = encode(value.decode())
        key_field = f'"key":"{key.decode()}",' if workload.is_keyed else ""
        lines.append(f'{{{key_field}"value":{field}}}\n')
    return "".join(lines).encode()


@side("tercet read")
def read(stage: Stage) -> None:
    output = stage.timed_output(stage.tercet("read", stage.topic))
    stage.workload.check(output.splitlines())


@side("tercet read --json")
def read_json(stage: Stage) -> None:
    output = stage.timed_output(stage.tercet("read", stage.topic, "--json"))
    stage.workload.check([value_of(record) for record in json_lines(output)])


@side("kcat -C -J")
def kcat_reads_json(stage: Stage) -> None:
    output = stage.timed_output(stage.kcat_all(stage.topic, "-J"))
    stage.workload.check([record["payload"].encode() for record in json_lines(output)])


@side("tercet read --consumer")
def read_as_consumer(stage: Stage) -> None:
    consumer = stage.new_name("consumer")
    output = stage.timed_output(stage.tercet("read", stage.topic, f"--consumer={consumer}"))
    stage.workload.check(output.splitlines())
    stage.check_consumed(consumer)


@side("tercet tail")
def tail(stage: Stage) -> None:
    output = stage.timed_output(stage.tercet("tail", stage.topic, f"--lines={TAIL}"))
    check_values(output.splitlines(), stage.workload.values[-TAIL:], in_order=True)


@side("kcat -C -o -10 | sort | tail")
def kcat_tail(stage: Stage) -> None:
    reader = stage.kcat_reader(stage.topic, f"-o-{TAIL}", "-e", "-f", "%T\t%s\n")
    output = stage.timed_output(reader, ["sort"], ["tail", f"-n{TAIL}"])
    check_values(last_fields(output), stage.workload.values[-TAIL:], in_order=True)


def wanted_record(stage: Stage) -> int:
    """Picks one of the oldest records, because a search may end at its match."""
    return stage.random.randrange(stage.workload.count // 20)


def wanted_text(stage: Stage) -> str:
    return stage.workload.values[stage.once(wanted_record)].decode()[:16]


def wanted_key(stage: Stage) -> str:
    return stage.workload.keys[stage.once(wanted_record)].decode()


def find(stage: Stage, *commands: Command) -> None:
    expected = stage.workload.values[stage.once(wanted_record)]
    check_values(last_fields(stage.timed_output(*commands)), [expected], in_order=True)


def last_fields(output: bytes) -> list[bytes]:
    return [line.rpartition(b"\t")[2] for line in output.splitlines()]


@side("tercet search")
def search(stage: Stage) -> None:
    find(stage, stage.tercet("search", stage.topic, wanted_text(stage)))


@side("kcat -C | grep -i")
def grep_text(stage: Stage) -> None:
    reader = stage.kcat_all(stage.topic, "-K\t")
    find(stage, reader, ["grep", "-iF", wanted_text(stage)])


@side("tercet get")
def get(stage: Stage) -> None:
    find(stage, stage.tercet("get", stage.topic, wanted_key(stage)))


@side("kcat -C | grep")
def grep_key(stage: Stage) -> None:
    find(stage, stage.kcat_all(stage.topic, "-K\t"), ["grep", f"^{wanted_key(stage)}\t"])


@side("tercet queue work -- true")
def work(stage: Stage) -> None:
    queue = stage.new_queue()
    stage.timed_output(stage.tercet("queue work", queue, "--until-empty", "--", "true"))
    stage.check_accepted(queue)


@side("xargs -n1 true")
def xargs(stage: Stage) -> None:
    lines = b"\n".join([*stage.workload.values, b""])
    stage.timed_output(["xargs", "-d\n", "-n1", "true"], stdin=lines)


ROWS = [
    *rows(submit_lines, kcat_writes, SMALL, LARGE),
    *rows(submit_json, submit_lines, SMALL),
    *rows(submit_json, kcat_writes, LARGE_BINARY, TOPIC, WIDE_TOPIC),
    *rows(read, kcat_reads, SMALL, LARGE, TOPIC, LARGE_TOPIC, WIDE_TOPIC),
    *rows(read_json, kcat_reads_json, SMALL),
    # The JSON of kcat cannot hold binary values.
    *rows(read_json, kcat_reads, LARGE_BINARY),
    *rows(read_as_consumer, kcat_reads, SMALL, TOPIC, WIDE_TOPIC),
    *rows(tail, kcat_tail, SMALL, WIDE_TOPIC),
    *rows(search, grep_text, TOPIC, LARGE, WIDE_TOPIC),
    *rows(get, grep_key, TOPIC, WIDE_TOPIC),
    *rows(work, xargs, SINGLES),
]
