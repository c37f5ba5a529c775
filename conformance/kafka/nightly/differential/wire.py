"""Kafka's requests and responses as dictionaries, in the codec of kafka-python."""

import select
import socket
import time
import zipfile
from unittest import mock

import install
from kafka import errors
from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.protocol.api_message import ApiMessage

TIMEOUT = 30
TOPIC_RESOURCE, GROUP_RESOURCE = 2, 32
# kafka-python lacks these requests, or their newest versions.
NEWER = ["ApiVersions", "ConsumerGroupDescribe", "ConsumerGroupHeartbeat"]
NEWER += ["DeleteGroups", "TxnOffsetCommit"]
NEWER += ["ShareGroupHeartbeat", "ShareGroupDescribe", "ShareFetch", "ShareAcknowledge"]
NEWER += [f"{verb}ShareGroupOffsets" for verb in ["Describe", "Alter", "Delete"]]


def from_jar(name):
    """Makes the class of a message from the schema that Kafka carries."""
    (jar,) = install.apache_kafka().glob("kafka-clients-*.jar")
    schema = zipfile.Path(jar, f"common/message/{name}.json").read_text()
    with mock.patch("importlib.resources.read_text", return_value=schema):
        return type(ApiMessage)(name, (ApiMessage,), {})


MESSAGES = vars(admin) | vars(consumer) | vars(metadata) | vars(producer) | vars(sasl)
MESSAGES |= {api + it: from_jar(api + it) for api in NEWER for it in ["Request", "Response"]}
# Its header has no tagged fields in any version.
MESSAGES["ApiVersionsResponse"].parse_header = metadata.ApiVersionsResponse.parse_header
APIS = {
    it.API_KEY: name.removesuffix("Request")
    for name, it in MESSAGES.items()
    if name.endswith("Request") and hasattr(it, "API_KEY")
}


def build(struct, fields, version, known):
    """Gives each field, at any depth, the value of its name, so one call serves all versions.

    An array of structs has one element, unless `fields` lists the fields of each.
    """
    values = {}
    for name, field in struct.fields.items():
        known.add(name)
        if field.is_struct_array() and (elements := fields.get(name, [{}])) is not None:
            values[name] = [build(field.data_class, fields | it, None, known) for it in elements]
        elif field.is_struct() and fields.get(name):
            values[name] = build(field.data_class, fields[name], None, known)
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


def poll(ask, is_final):
    deadline = time.monotonic() + TIMEOUT
    while not is_final(answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"still {answer}")
        time.sleep(0.005)
    return answer


class Connection:
    """Has one request in flight at most, and connects when it must."""

    def __init__(self, address):
        self.address, self.socket, self.sent = address, None, set()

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
        self.sent.add((api, version))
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


def offered_versions(address):
    """Returns the versions of each request of a broker. One without a schema goes by its key."""
    return {
        APIS.get(it["api_key"], it["api_key"]): range(it["min_version"], it["max_version"] + 1)
        for it in Connection(address).send("ApiVersions", 0, {}).receive()["api_keys"]
    }


def common_versions(*addresses):
    """Returns the versions of each request that these brokers and the schemas all have."""
    offers, common = [offered_versions(it) for it in addresses], {}
    for api in APIS.values():
        low, high = MESSAGES[f"{api}Request"].valid_versions
        if all(api in it for it in offers):
            common[api] = sorted(
                set(range(low, high + 1)).intersection(*(it[api] for it in offers))
            )
    return common
