"""A relay holds a commit or an abort back while the client repeats it on a new connection. The request then
arrives in the middle of the next transaction, and must not end that one."""

import contextlib
import queue
import socket
import threading

import confluent_kafka as kafka
import with_confluent
from support import BROKERS, TIMEOUT, http

END_TXN = 26
HOST = "127.0.0.1"
listeners = {
    int(address.rsplit(":", 1)[1]): socket.create_server((HOST, 0))
    for address in BROKERS.split(",")
}
is_armed, held = threading.Event(), queue.Queue()


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def frames(source):
    with contextlib.suppress(OSError):
        while len(size := source.recv(4, socket.MSG_WAITALL)) == 4:
            yield size + source.recv(int.from_bytes(size), socket.MSG_WAITALL)


def relay_responses(node, client, late):
    """The addresses of the nodes become those of the relay."""
    for frame in frames(node):
        for port, listener in listeners.items():
            old, new = (HOST.encode() + it.to_bytes(4) for it in [port, listener.getsockname()[1]])
            frame = frame.replace(old, new)
        try:
            client.sendall(frame)
        except OSError:
            late.put(frame)
    late.put("closed")


def relay_requests(client, port):
    node, late = socket.create_connection((HOST, port)), queue.Queue()
    in_background(relay_responses, node, client, late)
    for frame in frames(client):
        if int.from_bytes(frame[4:6]) == END_TXN and is_armed.is_set():
            is_armed.clear()
            held.put((node, frame, late))
            client.shutdown(socket.SHUT_RDWR)
            return
        node.sendall(frame)


def accept(listener, port):
    while True:
        in_background(relay_requests, listener.accept()[0], port)


def check(is_commit_delayed):
    topic = f"delayed-{is_commit_delayed}"
    with_confluent.create(topic, 1, {})
    brokers = ",".join(f"{HOST}:{it.getsockname()[1]}" for it in listeners.values())
    settings = {"bootstrap.servers": brokers, "transactional.id": topic, "log_level": 0}
    producer = kafka.Producer(settings)
    ends = [producer.abort_transaction, producer.commit_transaction]

    def write(value):
        producer.produce(topic, value)
        assert producer.flush(TIMEOUT) == 0

    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    write("first")
    is_armed.set()
    ends[is_commit_delayed](TIMEOUT)
    producer.begin_transaction()
    write("second")
    node, frame, late = held.get_nowait()
    node.sendall(frame)
    assert late.get(timeout=TIMEOUT) == "closed"
    write("third")
    ends[not is_commit_delayed](TIMEOUT)
    found = [it["value"] for it in http(f"/v1/streams/{topic}/records")["records"]]
    assert found == (["first"] if is_commit_delayed else ["second", "third"]), found


for node_port, node_listener in listeners.items():
    in_background(accept, node_listener, node_port)
check(is_commit_delayed=True)
check(is_commit_delayed=False)
