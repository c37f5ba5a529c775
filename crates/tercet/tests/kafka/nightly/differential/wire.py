"""Kafka's requests and responses as dictionaries, by the schemas that kafka-python carries."""

import select
import socket

from kafka import errors
from kafka.protocol import admin, consumer, metadata, producer

MESSAGES = vars(admin) | vars(consumer) | vars(metadata) | vars(producer)
TIMEOUT = 30


def build(struct, fields, version, known):
    """Gives each field, at any depth, the value of its name, so one call serves all versions.

    An array of structs has one element, unless `fields` lists the fields of each.
    """
    values = {}
    for name, field in struct.fields.items():
        known.add(name)
        if field.is_struct_array() and (elements := fields.get(name, [{}])) is not None:
            values[name] = [build(field.data_class, fields | it, None, known) for it in elements]
        elif name in fields:
            values[name] = fields[name]
    return struct(version=version, **values)


def plain(value, name=""):
    """Copies a decoded value, with the names of its error codes."""
    if isinstance(value, dict):
        return {key: plain(it, key) for key, it in value.items()}
    if isinstance(value, list):
        return [plain(it) for it in value]
    if name.endswith("error_code"):
        error = errors.kafka_errors.get(value)
        return "OK" if value == 0 else error.message if error else f"ERROR_{value}"
    return bytes(value) if isinstance(value, memoryview | bytearray) else value


def structs(value):
    """Yields the structs of a response, outer ones first."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for it in value:
            yield from structs(it)


def find(response, name):
    return next((it[name] for it in structs(response) if name in it), None)


def error_codes(response):
    fields = (field for it in structs(response) for field in it.items())
    return {code for name, code in fields if name.endswith("error_code")} - {"OK"}


class Connection:
    """Has one request in flight at most, and connects when it must."""

    def __init__(self, address):
        self.address, self.socket = address, None

    def close(self):
        if self.socket:
            self.socket.close()
        self.socket = None

    def send(self, api, version, fields):
        known = set()
        request = build(MESSAGES[f"{api}Request"], fields, version, known)
        assert fields.keys() <= known, f"{api} has no field {fields.keys() - known}"
        request.with_header(client_id="differential")
        self.response = MESSAGES[f"{api}Response"][version]
        self.socket = self.socket or socket.create_connection(self.address.split(":"), TIMEOUT)
        self.socket.sendall(request.encode(header=True, framed=True))
        return self

    def has_response(self):
        return bool(select.select([self.socket], [], [], 0)[0])

    def receive(self):
        with self.socket.makefile("rb") as stream:
            try:
                frame = stream.read(int.from_bytes(stream.read(4)))
            except ConnectionResetError:
                frame = b""
        if not frame:
            self.close()
            return {"error_code": "DISCONNECTED"}
        return plain(self.response.decode(frame, header=True).to_dict(json=False))


def common_versions(*addresses):
    """Returns the versions of each request that these brokers and kafka-python all have."""
    requests = {it.API_KEY: it for name, it in MESSAGES.items() if name.endswith("Request")}
    ranges = {key: [it.valid_versions] for key, it in requests.items()}
    for address in addresses:
        for it in Connection(address).send("ApiVersions", 0, {}).receive()["api_keys"]:
            ranges.get(it["api_key"], []).append((it["min_version"], it["max_version"]))
    return {
        requests[key].name.removesuffix("Request"): range(
            max(low for low, _ in each), min(high for _, high in each) + 1
        )
        for key, each in ranges.items()
        if len(each) > len(addresses)
    }
