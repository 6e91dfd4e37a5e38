"""Objects that are in several places of one snapshot, or inside themselves.

Such an object is written once, as ``{"$":"shared 0","$":[1]}``. Later places have
``{"$":"ref","$":0}``.

The first place inside the object itself has ``{"$":"empty 0","$":[]}``: an incomplete object that
the reader completes when it has read ``shared 0``. A record that nests too deep is written as
``empty`` too, and its ``shared`` follows the state on a line of its own.

The machine itself has the number -1. Its first place is ``empty``, and it has no ``shared``.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from typing import Any, Final

MACHINE: Final = -1


def tag_start(tag: str) -> str:
    """Return the text of a tagged value up to its content."""
    return f'{{"$":{json.encoder.encode_basestring_ascii(tag)},"$":'


class References:
    """Numbers the shared objects of one snapshot in the order in which they are written.

    Args:
        empty_text: returns the text of the incomplete object that stands for an object.
        owner: the machine, by its ``id``.
    """

    def __init__(self, empty_text: Callable[[Any], str], owner: dict[int, Any]) -> None:
        self._empty_text = empty_text
        self._owner = owner
        self.shared: dict[int, Any] = {}
        """The objects by ``id``."""
        self.numbers = dict.fromkeys(owner, MACHINE)
        self.deferred: deque[Any] = deque()
        """Objects that were written as ``empty`` only, so far."""
        self._unknown = set(owner)
        """Objects that have a number, but do not exist yet for the reader."""

    def anew(self) -> References:
        """Return references to the same shared objects, none of which has been written."""
        references = References(self._empty_text, self._owner)
        references.shared = self.shared
        return references

    def has(self, value: Any) -> bool:
        """Return whether an object is written with a number."""
        return id(value) in self.shared or id(value) in self._owner

    def reference(self, value: Any) -> str | None:
        """Return the text that refers to an object, or None if it has no number yet."""
        number = self.numbers.get(id(value))
        if id(value) not in self._unknown:
            return None if number is None else f"{tag_start('ref')}{number}}}"
        self._unknown.remove(id(value))
        return f"{tag_start(f'empty {number}')}{self._empty_text(value)}}}"

    def begin(self, value: Any) -> str:
        """Return the text before the only complete occurrence of an object."""
        if id(value) not in self.numbers:
            self.numbers[id(value)] = len(self.numbers) - len(self._owner)
            self._unknown.add(id(value))
        return tag_start(f"shared {self.numbers[id(value)]}")

    def end(self, value: Any) -> str:
        """Return the text after that occurrence."""
        self._unknown.discard(id(value))
        return "}"

    def defer(self, value: Any) -> None:
        """Let ``reference`` refer to an object that is written after the state."""
        self.shared[id(value)] = value
        self.deferred.append(value)
        self.begin(value)


class ReadObjects:
    """The shared objects of a snapshot that is being read, by number.

    The reader may parse a part of the text again, when its end was not available the first time.

    Args:
        complete: gives an incomplete object the content of another object.
        owner: the machine, by its ``id``.
    """

    def __init__(self, complete: Callable[[Any, Any], None], owner: dict[int, Any]) -> None:
        self._complete = complete
        self.has_graphs = False
        """Whether a row of a table had references, which shows that the group may store them."""
        self.by_number: dict[int, Any] = {}
        self._empty: dict[int, Any] = dict(zip([MACHINE], owner.values(), strict=False))

    def add_empty(self, number: int, value: Any) -> Any:
        """Return the object for ``empty``."""
        if number == MACHINE and number not in self._empty:
            raise TypeError("only a machine can read a state that refers to the machine")
        self.by_number[number] = self._empty.setdefault(number, value)
        return self.by_number[number]

    def add(self, number: int, value: Any) -> Any:
        """Return the object for ``shared``."""
        if number in self._empty:
            self._complete(self._empty[number], value)
        else:
            self.by_number[number] = value
        return self.by_number[number]
