"""The helpers of a ready-made machine: added attributes that cannot be stored from the start.

A lock or a logger is not a part of the state. An attribute that commands change is, if it can then
be stored or is a collection. Other objects that change may be caches or metrics, so they only cause
a warning.
"""

from __future__ import annotations

import contextlib
import logging
import zlib
from collections.abc import Callable, Collection, Mapping
from itertools import chain, islice
from typing import Any, Final, NamedTuple

from consensus.codec.state.children import BASE_CONTAINERS
from consensus.machines.source.code import names_in, own_functions
from consensus.runtime.logs import get_logger
from consensus.services.checks.outside import look_into

log = get_logger(__name__)

_ANY_ATTRIBUTE: Final = frozenset({"vars", "__dict__", "getattr", "setattr", "delattr"})
"""A function with one of these names may use attributes that it does not name."""
_SAMPLE_OBJECTS: Final = 200
"""So many objects are compared in a helper that no command names."""


class _Content(NamedTuple):
    facts: list[Any]
    objects: list[Any]
    """Kept, because the facts contain their ids."""


class Helpers:
    """Notices changes of a machine's helpers.

    Args:
        kind: the machine's class.
        methods: the names of the methods that apply commands.
        values: the first values of the helpers, by their names.
    """

    def __init__(self, kind: type, methods: Collection[str], values: Mapping[str, Any]) -> None:
        self._kind = kind
        self.names = frozenset(values)
        named = _names_in(kind, methods) if values else set()
        used = self.names if named & _ANY_ATTRIBUTE else self.names & named
        self.of_commands = used - _names_in(kind, ["load_head", "load_row"]) if used else used
        """The helpers that commands may use, without those that a restore derives from the rows."""
        self._first: dict[str, _Content] = {}
        self._reported: set[str] = set()
        self.accept(values, self.names)

    def accept(self, state: Mapping[str, Any], names: Collection[str]) -> None:
        """Take the present values of these helpers as their first values."""
        self._first |= {name: self._content(name, state.get(name)) for name in names}

    def changed(self, state: Mapping[str, Any], can_store: Callable[[str], bool]) -> set[str]:
        """Return the helpers that now belong to the state. Warn once about other changed ones."""
        changed = {
            name
            for name, first in self._first.items()
            if name not in state or self._content(name, state[name]).facts != first.facts
        }
        data = {
            name
            for name in changed & self.of_commands
            if isinstance(state.get(name), tuple(BASE_CONTAINERS)) or can_store(name)
        }
        for name in changed - data - self._reported:
            self._reported.add(name)
            log.warning(
                f"{self._kind.__name__}.{name} has changed, but is not stored, so a restart loses "
                "the change. Unless it is a cache, give it a supported value in __init__"
            )
        return data

    def _content(self, name: str, value: Any) -> _Content:
        facts, objects, seen = list[Any](), [value], set[int]()
        limit = None if name in self.of_commands else _SAMPLE_OBJECTS
        for each in islice(objects, limit):  # grows with the objects inside
            fact, inside = _look_into(each, self._kind)
            facts.append((type(each), fact))
            if inside and id(each) not in seen:
                seen.add(id(each))
                objects += inside
        return _Content(facts, objects)


def _names_in(machine: type, methods: Collection[str]) -> set[str]:
    functions = own_functions(machine, methods)
    return {name for each in functions for _, name, _ in names_in(each.__code__)}


def _look_into(value: Any, machine: type) -> tuple[Any, list[Any]]:
    """Return a fact about an object, and all objects in it that belong to the program."""
    kind: Any = type(value)
    if base := next((each for each in kind.__mro__ if each in BASE_CONTAINERS), None):
        items = list(dict.items(value) if base is dict else base.__iter__(value))
        return len(items), list(chain.from_iterable(items)) if base is dict else items
    if issubclass(kind, logging.Logger):  # a subclass of the program has the caches of its base
        return id(value), []
    with contextlib.suppress(TypeError, ValueError, BufferError), memoryview(value) as data:
        return zlib.crc32(data.tobytes()), []
    return look_into(value, machine)
