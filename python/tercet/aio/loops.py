"""How far a program's loops over pages or jobs have come.

A `for` statement tells its iterator nothing of a `break` or an exception. But a loop that has not
asked for the item after the last one has not finished, and so neither has the work on its item.
"""

import weakref
from collections.abc import Iterator, Sequence


class Loops:
    """The loops over one sequence. For its items, a new loop replaces those that were left."""

    def __init__(self) -> None:
        # For each loop, the indexes from that of its present item on.
        self._rests: dict[weakref.ref[object], Sequence[int]] = {}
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
        return list(dict.fromkeys(index for rest in rests for index in rest))

    def is_running_at_end(self) -> bool:
        """Returns whether the program is still within each such loop, at its last item."""
        return all(loop() and len(rest) == 1 for loop, rest in self._rests.items())

    def _replace_left(self, order: range) -> None:
        for left in [loop for loop in list(self._rests) if loop() is None]:
            if rest := [index for index in self._rests.pop(left, ()) if index not in order]:
                self._rests[left] = rest


class _Loop[T]:
    def __init__(self, loops: Loops, items: Sequence[T], order: range) -> None:
        self._loops = loops
        self._items = items
        self._order = order
        self._steps = 0
        self._name: weakref.ref[object] = weakref.ref(self)

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        if self._steps == 0:
            self._loops._replace_left(self._order)
        rest = self._order[self._steps :]
        if not rest:
            self._loops._rests.pop(self._name, None)
            raise StopIteration
        self._loops._rests[self._name] = rest
        self._steps += 1
        return self._loops.item(self._items, rest[0])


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
