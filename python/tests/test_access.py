"""URLs, variables, TLS and tokens."""

import os
import random
import re
import socket
import ssl
from contextlib import suppress

import pytest
import tercet
from support import (
    TIMEOUT,
    Config,
    background,
    fails,
    on_both_networks,
    run,
    url_of,
    values,
    with_secret,
)
from tercet._access import Access

SEED = int(os.getenv("SEED", "1"))
FINGERPRINT = "171e96a6f9886c36d9cde4fab58ab802"
HOSTS = ["10.0.0.1", "localhost", "log-2.example.", "a_b", "[::1]", "[fe80::1%eth0]"]


def random_url(rng):
    hosts = rng.choices(HOSTS, k=rng.randint(1, 7))
    addresses = tuple(f"{host}:{rng.randint(1, 65535)}" for host in hosts)
    if rng.random() < 0.3:
        return url_of(*addresses), Access(addresses)
    token = ".".join("".join(rng.choices("QWXZqwxz-_", k=12)) for _ in range(3))
    fingerprint = f"{rng.getrandbits(128):032x}"
    url = f"tercet://{token}@{','.join(addresses)}/{fingerprint}"
    return url, Access(addresses, token, fingerprint)


def test_any_url_is_parsed_into_its_parts():
    rng = random.Random(SEED)
    for _ in range(2000):
        url, access = random_url(rng)
        assert Access.parse(f" {url}\r\n") == access, f"SEED={SEED}"
        assert not access.token or access.token not in repr(access) + repr(tercet.Client(url))


def test_a_damaged_url_is_refused_or_harmless_and_never_shows_its_token():
    rng, refused = random.Random(SEED), 0
    for _ in range(20_000):
        url, access = random_url(rng)
        at = rng.randrange(len(url))
        inserted = "".join(rng.choices("@/:,[]%. \r\n\0ü٣0a", k=rng.randint(0, 2)))
        damaged = url[:at] + inserted + url[at + rng.choice([0, 1, 5, 1000]) :]
        try:
            parsed = Access.parse(damaged)
        except ValueError as error:
            refused += 1
            shown = [
                part for part in (access.token or "").split(".") if part and part in str(error)
            ]
            assert "must be" in str(error) and not shown, f"SEED={SEED}: {damaged!r}"
            continue
        assert bool(parsed.token) == bool(parsed.fingerprint), f"SEED={SEED}: {damaged!r}"
        for text in [*parsed.addresses, parsed.token or ""]:
            assert text.isascii() and text.isprintable() and " " not in text, f"SEED={SEED}"
        for address in parsed.addresses:
            host, port = address.rsplit(":", 1)
            assert host.encode("idna") and 0 < int(port) < 65536, f"SEED={SEED}: {damaged!r}"
    assert 10_000 < refused < 20_000


@pytest.mark.parametrize(
    "url",
    ["http://a:1", "a:1", "tercet://", "tercet://a", "tercet://a:1,", "tercet://a:65536"]
    + ["tercet://token@a:1", f"tercet://a:1/{FINGERPRINT}", f"tercet://t@a:1/{FINGERPRINT[1:]}"],
)
def test_wrong_urls(url):
    with pytest.raises(ValueError, match="must be.*HOST:PORT"):
        tercet.Client(url)


@pytest.mark.parametrize("timeout", [0, -1, float("nan")])
def test_a_timeout_is_positive(timeout):
    with pytest.raises(ValueError, match="above 0"):
        tercet.Client("tercet://127.0.0.1:1", timeout=timeout)


@pytest.mark.parametrize("client", [tercet.Client, tercet.aio.Client])
def test_arguments_of_the_wrong_type(client):
    with pytest.raises(TypeError, match="timeout must be a number of seconds, not NoneType"):
        client(timeout=None)
    with pytest.raises(TypeError, match="tls must be an ssl.SSLContext.*not bool"):
        client(tls=True)
    client(tls=False)


def test_a_url_file_in_another_encoding_is_refused(monkeypatch, tmp_path):
    monkeypatch.setenv("TERCET_URL_FILE", str(tmp_path / "url"))
    (tmp_path / "url").write_text("tercet://hunter2@file:1\r\n", "utf-16")
    with pytest.raises(ValueError, match="save it as UTF-8") as refusal:
        Access.from_environment()
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_precedence_of_the_variables(monkeypatch, tmp_path, encoding):
    assert Access.from_environment().addresses[0] == "127.0.0.1:7101"
    monkeypatch.setenv("TERCET_URL", "")
    monkeypatch.setenv("TERCET_URL_FILE", str(tmp_path / "url"))
    with pytest.raises(ValueError, match="TERCET_URL_FILE.*No such file"):
        tercet.Client()
    (tmp_path / "url").write_text("tercet://file:1\r\n", encoding)
    assert Access.from_environment() == Access(("file:1",))
    monkeypatch.setenv("TERCET_URL", f"tercet://token@url:1/{FINGERPRINT}")
    assert Access.from_environment() == Access(("url:1",), "token", FINGERPRINT)
    monkeypatch.setenv("TERCET_NODES", "a:1, b:2")
    assert Access.from_environment() == Access(("a:1", "b:2"), "token", FINGERPRINT)
    assert repr(tercet.Client("tercet://own:1")) == "<tercet.Client of own:1>"


def orders(url):
    return tercet.Client(url, timeout=TIMEOUT).stream("orders")


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    config = with_secret(tmp_path_factory.mktemp("secure"))
    with config.serve():
        orders(config.url("first")).append("first")
        yield config


@on_both_networks
def test_a_token_in_the_environment(secure, monkeypatch):
    monkeypatch.setenv("TERCET_URL", secure.url("shop"))
    stream = orders(None)
    reader = stream.follow(last=0)
    stream.append([b"a" * 1000_000] * 2)
    assert values(reader.next_page()) == [b"a" * 1000_000] * 2
    with fails("TOO_LARGE"):
        stream.append([b"a" * 1000_000] * 40)


def test_a_token_that_may_only_read(secure):
    stream = orders(secure.url("report", "read"))
    with fails("FORBIDDEN"):
        stream.append("a")
    assert next(stream.read()).value == b"first"


@on_both_networks
def test_a_revoked_token(secure):
    name = f"former-{os.urandom(4).hex()}"
    stream = orders(secure.url(name))
    reader = stream.follow(last=0)
    run("tercet", "token", "revoke", name, "--config", secure.path)
    with fails("UNAUTHENTICATED", match="revoked"):
        next(reader)
    with fails("UNAUTHENTICATED", match="revoked"):
        stream.append("a")


@on_both_networks
def test_a_renewed_token_is_read_from_its_file(secure, monkeypatch, tmp_path):
    name, file = f"old-{os.urandom(4).hex()}", tmp_path / "url"
    file.write_text(secure.url(name))
    monkeypatch.setenv("TERCET_URL_FILE", str(file))
    stream = orders(None)
    reader = stream.follow(last=0)
    run("tercet", "token", "revoke", name, "--config", secure.path)
    for unusable in ["", url_of(secure.address)]:
        file.write_text(unusable)
        with fails("UNAUTHENTICATED", match="revoked"):
            stream.append("a")
    file.write_text(secure.url("renewed", "read"))
    assert reader.next_page(wait=0) == []
    file.write_text(secure.url("renewed"))
    stream.append("a")
    assert next(reader).value == b"a"


@on_both_networks
def test_a_token_of_a_new_secret_is_read_from_its_file(monkeypatch, tmp_path):
    config, file = with_secret(tmp_path), tmp_path / "url"
    file.write_text(config.url("shop"))
    monkeypatch.setenv("TERCET_URL_FILE", str(file))
    stream = orders(None)
    with config.serve():
        stream.append("a")
    secret = f'secret = "{run("tercet", "secret")}"'
    config.path.write_text(re.sub('secret = ".*"', secret, config.path.read_text()))
    file.write_text(config.url("shop"))
    with config.serve():
        assert stream.append("b").first_seq == 2


@on_both_networks
def test_a_wrong_fingerprint(secure):
    with fails("UNAUTHENTICATED", match="another secret.*`tercet token`"):
        orders(secure.url("shop")[:-32] + FINGERPRINT).append("a")


@on_both_networks
def test_tls_on_one_side_only(secure, shared):
    with fails("UNAUTHENTICATED", match="without TLS"):
        orders(secure.url("shop").replace(secure.address, shared.nodes[0])).append("a")
    with pytest.raises(tercet.Error, match="TLS only") as caught:
        orders(url_of(secure.address)).append("a")
    assert not caught.value.may_have_happened


@on_both_networks
def test_a_wrong_address_does_not_hide_the_right_one(secure, shared):
    url = secure.url("shop").replace("@", f"@{shared.nodes[0]},")
    assert next(orders(url).read()).value == b"first"


def certify(directory, name, subject, *extensions, issuer=None):
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-nodes", "-keyout", f"{name}.key", "-out", f"{name}.pem", "-subj", subject]
    command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
    run(*command, *(it for text in extensions for it in ("-addext", text)), cwd=directory)


@on_both_networks
def test_a_server_that_only_shows_the_authority_gets_no_token(secure, tmp_path):
    url = secure.url("shop")
    certify(tmp_path, "mock", "/CN=mock", f"subjectAltName=DNS:node.{url[-32:]}.tercet")
    with open(tmp_path / "mock.pem", "a") as chain:
        chain.write(run("tercet", "ca", "--config", secure.path) + "\n")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "mock.pem", tmp_path / "mock.key")

    def receive(listener):
        received = b""
        for _ in ("the connection for the chain", "the one for the request"):
            plain, _ = listener.accept()
            with plain, suppress(OSError), context.wrap_socket(plain, server_side=True) as tls:
                received += tls.recv(4096)
        return received

    with socket.create_server(("127.0.0.1", 0)) as listener:
        received = background(receive, listener)
        with fails("UNAUTHENTICATED", match="is not trusted"):
            orders(url.replace(secure.address, f"127.0.0.1:{listener.getsockname()[1]}")).read()
        assert received.result(TIMEOUT) == b""


@on_both_networks
def test_a_pki_of_its_own(tmp_path, monkeypatch):
    leaf = "basicConstraints=CA:FALSE"
    certify(tmp_path, "root", "/CN=root")
    certify(tmp_path, "ca", "/CN=cluster", issuer="root")
    certify(tmp_path, "node", "/OU=tercet-node-1", leaf, "subjectAltName=IP:127.0.0.1", issuer="ca")
    certify(tmp_path, "shop", "/CN=shop/OU=tercet-append", leaf, issuer="ca")
    certify(tmp_path, "mail", "/CN=mail/OU=tercet-read/OU=tercet-group-mail", leaf, issuer="ca")
    certify(tmp_path, "stranger", "/CN=stranger/OU=tercet-append", leaf)
    config = Config(tmp_path, '[tls]\ncert = "node.pem"\nkey = "node.key"\nca = "ca.pem"')

    def orders_as(name, ca):
        for variable, file in [("CERT", f"{name}.pem"), ("KEY", f"{name}.key"), ("CA", ca)]:
            monkeypatch.setenv(f"TERCET_{variable}", file and str(tmp_path / file))
        monkeypatch.setenv("TERCET_NODES", config.address)
        return orders(None)

    def append_as(name, ca):
        return orders_as(name, ca).append("a").first_seq

    with config.serve():
        assert append_as("shop", "ca.pem") == 1
        assert values(orders_as("mail", "ca.pem").consumer("mail").next_page()) == [b"a"]
        with fails("FORBIDDEN", match="OU=tercet-group-other"):
            orders_as("mail", "ca.pem").consumer("other").next_page()
        with fails("UNAUTHENTICATED", match="is not trusted"):
            append_as("shop", "stranger.pem")
        with fails("UNAUTHENTICATED"):
            append_as("stranger", "ca.pem")
        with pytest.raises(ValueError, match="needs TERCET_CERT, TERCET_KEY and TERCET_CA"):
            append_as("shop", "")
        with pytest.raises(ValueError, match="must name PEM files"):
            append_as("nobody", "ca.pem")
        context = ssl.create_default_context(cafile=tmp_path / "root.pem")
        context.verify_flags = ssl.VERIFY_DEFAULT
        context.load_verify_locations(tmp_path / "ca.pem")
        context.load_cert_chain(tmp_path / "shop.pem", tmp_path / "shop.key")
        client = tercet.Client(url_of(config.address), tls=context)
        assert client.stream("orders").append("b").first_seq == 2
