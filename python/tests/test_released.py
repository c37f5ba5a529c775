"""All that the last release of the package had is still there (released/README.md)."""

import inspect
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import tercet
from tercet import aio, pytest_plugin, testing

RELEASED = Path(__file__).parents[2] / "released" / "python.txt"
PROTOCOLS = {"__enter__", "__exit__", "__iter__", "__next__"}
PROTOCOLS |= {"__aenter__", "__aexit__", "__aiter__", "__anext__"}


def call_facts(path: str, function: Any) -> Iterator[str]:
    """Lists the ways to call it. A new optional parameter at the end changes no fact."""
    declared = inspect.signature(function).parameters.values()
    # No call can depend on the name or the position of `**settings`.
    parameters = [it for it in declared if it.name != "self" and it.kind is not it.VAR_KEYWORD]
    required = [it.name for it in parameters if it.default is it.empty]
    yield f"{path} requires ({', '.join(required)})"
    for position, it in enumerate(parameters, 1):
        if it.kind is not it.KEYWORD_ONLY:
            yield f"{path} position {position} {it.name}"
        if it.kind is not it.POSITIONAL_ONLY:
            yield f"{path} keyword {it.name}"
        if it.default is not it.empty:
            yield f"{path} default {it.name}={it.default!r}"


def class_facts(path: str, of: Any) -> Iterator[str]:
    yield path
    bases = (Exception, tercet.Error, tuple)
    yield from (f"{path} is {it.__name__}" for it in bases if it in of.__mro__[1:])
    if issubclass(of, tuple):
        # Programs unpack these, so even a further field would break them.
        yield f"{path} unpacks to {', '.join(vars(of)['_fields'])}"
    has_constructor = "__init__" in vars(of) or "__new__" in vars(of)
    # Only the package itself has a transport or a core to pass.
    if has_constructor and not {"transport", "core"} & {*inspect.signature(of).parameters}:
        yield from call_facts(path, of)
    assigned = re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(of))
    for name in {*vars(of), *getattr(of, "__dataclass_fields__", ()), *assigned}:
        if name in PROTOCOLS:
            yield f"{path}.{name}"
        elif not name.startswith("_"):
            member = getattr(of, name, None)
            if inspect.isfunction(member):
                yield from call_facts(f"{path}.{name}", member)
            else:
                yield f"{path}.{name} attribute"


def facts() -> Iterator[str]:
    for module in [tercet, aio, testing]:
        for name in module.__all__:
            yield from class_facts(f"{module.__name__}.{name}", getattr(module, name))
    yield from (f"fixture {name}" for name in vars(pytest_plugin) if name.startswith("tercet_"))


# The fixtures remove this variable before a test runs.
NEW_RELEASE = os.getenv("TERCET_NEW_RELEASE")


def test_what_was_released_is_still_there() -> None:
    today = set(facts())
    if NEW_RELEASE:
        RELEASED.write_text("".join(f"{fact}\n" for fact in sorted(today)))
    released = set(RELEASED.read_text().splitlines())
    assert released, "released/python.txt is empty"
    assert sorted(released - today) == [], "these are gone or changed, see released/README.md"
