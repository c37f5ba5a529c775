"""Usage: grpc_client.py append VALUE... | follow [COUNT]"""

import itertools
import os
import sys
import time
import uuid
from collections.abc import Iterator

import grpc
import tercet_pb2 as pb  # type: ignore[import-not-found]
from tercet_pb2_grpc import StreamsStub  # type: ignore[import-not-found]

NODES = os.getenv("TERCET_NODES", "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103").split(",")
OPTIONS = [("grpc.max_receive_message_length", 16 << 20)]
STUBS = [StreamsStub(grpc.insecure_channel(node, OPTIONS)) for node in NODES]
RETRY = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED")


def append(values: list[str]) -> int:
    records = [pb.NewRecord(value=value.encode()) for value in values]
    events = pb.StreamAppend(stream="events", records=records)
    request = pb.AppendRequest(appends=[events], key=str(uuid.uuid4()))
    deadline = time.monotonic() + 60
    while True:
        try:
            return int(STUBS[0].Append(request, timeout=15).appends[0].last_seq)
        except grpc.RpcError as error:
            if error.code().name not in RETRY or time.monotonic() > deadline:
                raise
            STUBS.append(STUBS.pop(0))  # Try the next node.
            time.sleep(0.2)


def follow() -> Iterator[pb.StreamRecord]:
    request = pb.ReadRecordsRequest(stream="events", follow=True, with_holes=True, whole_topic=True)
    while True:
        try:
            for page in STUBS[0].ReadRecords(request, timeout=30):
                yield from page.records
                request.from_seq, request.stream_id = page.resume_seq, page.stream_id
                request.purged_seq = page.purged_seq
        except grpc.RpcError as error:
            if error.code().name not in RETRY:
                raise
            STUBS.append(STUBS.pop(0))  # Try the next node.
            time.sleep(0.2)


command, arguments = sys.argv[1:2], sys.argv[2:]
if command == ["append"]:
    print("appended up to", append(arguments))
elif command == ["follow"]:
    for record in itertools.islice(follow(), int(arguments[0]) if arguments else None):
        print(record.seq, record.value, flush=True)
else:
    sys.exit(__doc__)
