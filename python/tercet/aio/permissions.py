"""Asks beforehand whether a client may store offsets.

A node refuses only the commit. By then the program has handled the records, and it would repeat
their effects at each start.
"""

from shlex import quote

from .._transport import Transport, path_of
from ..errors import Error


async def check_may_commit(transport: Transport, consumer: str) -> None:
    """Raises `FORBIDDEN` unless the client's token or certificate names the consumer."""
    while True:
        access = transport.access
        if not (access.token or access.tls):
            return
        if any(_matches(it, consumer) for it in await _groups(transport)):
            return
        if not transport.renew(access):
            break
    why = (
        f"this client may not store the offsets of {consumer}: use a token with --group "
        f"{quote(consumer)}, or a certificate with OU=tercet-group-{consumer}. To read without "
        "offsets, call read() or follow()"
    )
    error = Error("FORBIDDEN", why)
    error.consumer = consumer
    raise error


async def _groups(transport: Transport) -> list[str]:
    """Nodes of 0.4.0 limit no groups, and lack the field."""
    permissions = await transport.get(path_of("permissions"), {})
    return list(permissions.get("groups", ["*"]))


def _matches(pattern: str, name: str) -> bool:
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
