"""Finds a cluster, and decides which nodes to trust.

A URL with a token has only the fingerprint of the cluster's certificate authority. So a first
connection, which carries no request, fetches the authority's certificate. If that has the
fingerprint, it is the only one that later connections trust.
"""

import hashlib
import os
import re
import ssl
from contextlib import suppress
from dataclasses import dataclass, field

from .errors import Error

_PKI_VARIABLES = ("TERCET_CERT", "TERCET_KEY", "TERCET_CA")
VARIABLES = ("TERCET_URL", "TERCET_URL_FILE", "TERCET_NODES", *_PKI_VARIABLES)
"""All that `Access.from_environment` reads."""

_DEV_URL = "tercet://127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103"
_URL = re.compile(r"tercet://(?:([\w.~+=-]+)@([^@/]+)/([0-9a-f]{32})|([^@/]+)/?)", re.ASCII)
_HOST = r"(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?|\[[0-9A-Fa-f:.]+(?:%\w+)?\]"
_ADDRESS = re.compile(rf"({_HOST}):(\d{{1,5}})", re.ASCII)
_URL_FILE_BYTES_MAX = 64 << 10


@dataclass
class Access:
    """The addresses of the nodes, and what a client needs to be served by them."""

    addresses: tuple[str, ...]
    token: str | None = field(default=None, repr=False)
    fingerprint: str | None = None
    tls: ssl.SSLContext | None = None
    """With a fingerprint, the first connection makes it."""
    url_file: str | None = field(default=None, compare=False)
    """The file that the URL is from, in which its token may be renewed."""

    @staticmethod
    def parse(url: str, source: str = "the URL") -> Access:
        """Parses a URL. No error repeats any of it, because it may have a token."""
        parts = _URL.fullmatch(url.strip())
        if not parts:
            raise ValueError(
                f"{source} must be tercet://HOST:PORT,HOST:PORT, or all that `tercet token` prints"
            )
        return Access(_addresses(parts[2] or parts[4], source), parts[1], parts[3])

    @staticmethod
    def from_environment() -> Access:
        """Reads the variables of the command line, with the same precedence."""
        if url := os.getenv("TERCET_URL"):
            access = Access.parse(url, "TERCET_URL")
        elif path := os.getenv("TERCET_URL_FILE"):
            access = Access.parse(_read_url_file(path), f"the text in {path}")
            access.url_file = os.path.abspath(path)
        else:
            access = Access.parse(_DEV_URL)
        if not access.token:
            access.tls = _own_pki()
        if nodes := os.getenv("TERCET_NODES"):
            access.addresses = _addresses(nodes, "TERCET_NODES")
        return access

    def renewed(self) -> Access:
        """Returns the access with the token that the file has now, or itself if that is the same."""
        if self.url_file and self.token:
            with suppress(ValueError):  # Somebody may be writing the file.
                new = Access.parse(_read_url_file(self.url_file))
                if new.token and new.token != self.token:
                    tls = self.tls if new.fingerprint == self.fingerprint else None
                    return Access(self.addresses, new.token, new.fingerprint, tls, self.url_file)
        return self

    def server_name(self, address: str) -> str:
        # All nodes have the first name, so a client can reach them through a tunnel, too.
        return f"node.{self.fingerprint}.tercet" if self.fingerprint else split(address)[0]

    def authority_in(self, address: str, chain: list[bytes]) -> ssl.SSLContext:
        """Returns a context that trusts only the authority with the fingerprint."""
        for certificate in chain:
            if hashlib.sha256(certificate).hexdigest()[:32] == self.fingerprint:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.load_verify_locations(cadata=certificate)
                return context
        raise Error(
            "UNAUTHENTICATED",
            f"{address} has another secret than the URL is for, which has the fingerprint "
            f"{self.fingerprint}: make a new one with `tercet token`. If only this node differs, "
            "give it the file of the others",
        )


def trusting_anybody() -> ssl.SSLContext:
    """Returns the context of the connection that only fetches a node's certificates."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def split(address: str) -> tuple[str, int]:
    host, port = address.rsplit(":", 1)
    return host.strip("[]"), int(port)


def _addresses(text: str, source: str) -> tuple[str, ...]:
    addresses = tuple(address.strip() for address in text.split(","))
    for number, address in enumerate(addresses, 1):
        parts = _ADDRESS.fullmatch(address)
        if not parts or not 0 < int(parts[2]) < 65536:
            raise ValueError(f"address {number} of {source} must be HOST:PORT, as 127.0.0.1:7101")
    return addresses


def _read_url_file(path: str) -> str:
    try:
        with open(path, "rb") as file:
            data = file.read(_URL_FILE_BYTES_MAX)
    except OSError as error:
        raise ValueError(f"TERCET_URL_FILE names no file that can be read: {error}") from error
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        # The exception holds the bytes, and so the token.
        raise ValueError("the file of TERCET_URL_FILE is not UTF-8: save it as UTF-8") from None


def _own_pki() -> ssl.SSLContext | None:
    cert, key, ca = (os.getenv(name) for name in _PKI_VARIABLES)
    if not (cert or key or ca):
        return None
    if not (cert and key and ca):
        raise ValueError("a client with a certificate needs TERCET_CERT, TERCET_KEY and TERCET_CA")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The authority of a cluster may be an intermediate one.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(ca)
        context.load_cert_chain(cert, key)
    except OSError as error:
        raise ValueError(
            f"TERCET_CERT, TERCET_KEY and TERCET_CA must name PEM files, with the key of that "
            f"certificate; {cert}, {key} and {ca} give: {error}"
        ) from error
    return context
