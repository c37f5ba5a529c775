"""How far a program's loops over pages or jobs have come.

A `for` statement tells its iterator nothing of a `break` or an exception. But a loop that has not
asked for the item after the last one has not finished, and so neither has the work on its item.
"""

import weakref
from collections.abc import Iterator, Sequence


class Loops:
    """The loops over one sequence. For its items, a new loop replaces those that were left."""

    def __init__(self) -> None:
        # For each loop that has begun and not ended, what it has not gone past.
        self._rests: dict[weakref.ref[object], _Rest] = {}
        self.taken: set[int] = set()
        """The indexes of the items that the program has got."""

    def over[T](self, items: Sequence[T], order: range | None = None) -> Iterator[T]:
        return _Loop(self, items, range(len(items)) if order is None else order)

    def backwards[T](self, items: Sequence[T]) -> Iterator[T]:
        return self.over(items, range(len(items))[::-1])

    def item[T](self, items: Sequence[T], index: int) -> T:
        item = items[index]
        self.taken.add(index % len(items))
        return item

    def part[T](self, items: Sequence[T], indexes: slice) -> list[T]:
        order = range(len(items))[indexes]
        self.taken.update(order)
        return _Part(self, items, order)

    def unfinished(self) -> list[int]:
        """Returns the indexes that loops have not gone past, in the order of those loops."""
        rests = list(self._rests.values())
        return list(dict.fromkeys(index for rest in rests for index in rest.indexes()))

    def is_running_at_end(self) -> bool:
        """Returns whether the program is still within each such loop, at its last item."""
        return all(loop() and len(rest.indexes()) == 1 for loop, rest in self._rests.items())

    def _replace_left(self, order: range) -> None:
        for left in [loop for loop in list(self._rests) if loop() is None]:
            indexes = self._rests.pop(left, _Rest(())).indexes()
            if kept := [index for index in indexes if index not in order]:
                self._rests[left] = _Rest(kept)


class _Rest:
    """The indexes of a loop, from that of its present item on. A step only changes a number."""

    def __init__(self, order: Sequence[int]) -> None:
        self.order = order
        self.passed = 0

    def indexes(self) -> Sequence[int]:
        return self.order[self.passed :]


class _Loop[T]:
    def __init__(self, loops: Loops, items: Sequence[T], order: range) -> None:
        self._loops = loops
        self._items = items
        self._order = order
        self._steps = enumerate(order)
        self._rest = _Rest(order)
        self._name: weakref.ref[object] = weakref.ref(self)

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        try:
            passed, index = next(self._steps)
        except StopIteration:
            self._loops._rests.pop(self._name, None)
            raise
        if not passed:
            self._loops._replace_left(self._order)
            self._loops._rests[self._name] = self._rest
        self._rest.passed = passed
        self._loops.taken.add(index)
        return self._items[index]


class _Part[T](list[T]):
    """A slice whose loops count as loops over the whole, unless the program has changed it."""

    def __init__(self, loops: Loops, items: Sequence[T], order: range) -> None:
        self._loops = loops
        self._items = items
        self._order = order
        super().__init__(self._original())

    def __iter__(self) -> Iterator[T]:
        if self != self._original():
            return super().__iter__()
        return self._loops.over(self._items, self._order)

    def _original(self) -> list[T]:
        return [self._items[index] for index in self._order]
