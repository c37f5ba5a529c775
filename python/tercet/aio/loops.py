"""How far a program's loops over pages or jobs have come.

A `for` statement tells its iterator nothing of a `break` or an exception. But a loop that has not
asked for the item after the last one has not finished, and so neither has the work on its item.
"""

from __future__ import annotations

import weakref
from typing import Generic, Iterator, Sequence, TypeVar

_T = TypeVar("_T")


class Loops:
    """The loops over one sequence. A new loop replaces those that the program has left."""

    def __init__(self) -> None:
        self._unfinished: dict[weakref.ref[object], int] = {}

    def over(self, items: Sequence[_T]) -> Iterator[_T]:
        return _Loop(self._unfinished, items)

    def stopped_at(self) -> int | None:
        """Returns the index of the first item that a loop has taken, and not gone on from."""
        return min(self._unfinished.values(), default=None)

    def is_running_at(self, index: int) -> bool:
        """Returns whether the program is still within each such loop, at this item."""
        return all(loop() and at == index for loop, at in self._unfinished.items())


class _Loop(Generic[_T]):
    def __init__(self, unfinished: dict[weakref.ref[object], int], items: Sequence[_T]) -> None:
        self._unfinished = unfinished
        self._items = items
        self._next = 0
        self._name: weakref.ref[object] = weakref.ref(self)

    def __iter__(self) -> Iterator[_T]:
        return self

    def __next__(self) -> _T:
        if self._next == 0:
            for left in [loop for loop in list(self._unfinished) if loop() is None]:
                self._unfinished.pop(left, None)
        index = self._next
        if index >= len(self._items):
            self._unfinished.pop(self._name, None)
            raise StopIteration
        self._unfinished[self._name] = index
        self._next += 1
        return self._items[index]
