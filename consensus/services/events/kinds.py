"""Decides whether an event belongs to a named consumer that selects events by their class.

The consumer's process may run another release of the program than the members, and lack the class
of an event. So it sends the names of its classes, and the member judges each event. The consumer
passes over an event only if that is certainly right; in doubt it raises and keeps its position
(``subscriptions.select_event``).
"""

from __future__ import annotations

import builtins
import contextlib
import typing
from collections.abc import Sequence
from types import NoneType
from typing import Any

from consensus.codec import ValueCodec


def kind_names(kind: Any, codec: ValueCodec) -> list[list[str]]:
    """Return the names of each class that ``isinstance`` would test, with its former names."""
    if parts := (kind if isinstance(kind, tuple) else typing.get_args(kind)):
        return [names for part in parts for names in kind_names(part, codec)]
    names = {name for name, each in codec.classes.by_name().items() if each is kind}
    return [sorted(names) or [getattr(kind, "__name__", "")]]


class EventJudge:
    """The member's judgement for one consumer; ``kinds`` is the result of ``kind_names``."""

    def __init__(self, codec: ValueCodec, kinds: Sequence[Sequence[str]]) -> None:
        self._codec = codec
        found = [self._find(names) for names in kinds]
        self._classes = tuple(each for each in found if each is not None)
        self._knows_all = None not in found

    def _find(self, names: Sequence[str]) -> type | None:
        for name in names:
            if isinstance(built_in := getattr(builtins, name, None), type):
                return built_in
            with contextlib.suppress(TypeError):
                return self._codec.classes.find(name)
        return None

    def belongs(self, text: str) -> bool | None:
        """Return whether an encoded event belongs to the consumer; None if that is not known."""
        if object in self._classes:
            return True
        kind = self._codec.class_of(text)
        if kind is None:
            return None
        if any(each in kind.__mro__ for each in self._classes):
            return True
        return False if self._knows_all or kind is NoneType else None
