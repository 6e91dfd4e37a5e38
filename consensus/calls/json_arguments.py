"""Tells the caller of a built-in state machine which of its values is not JSON."""

from __future__ import annotations

import reprlib
from collections import deque
from typing import Any

from consensus.codec import SCALARS
from consensus.errors import InvalidCommand
from consensus.runtime.logerrors import loggable


def reject_other_types(method: str, arguments: dict[str, Any]) -> None:
    """Raise ``InvalidCommand`` for the first value or key of a type that JSON does not have."""

    def rejection(path: str, verb: str, value: object) -> InvalidCommand:
        def text(subject: str) -> str:
            return (
                f"{method}: arguments must be JSON, but {subject} {verb} of type "
                f"{type(value).__name__}. Convert it first, to strings, numbers, lists, or "
                "dictionaries with strings as keys"
            )

        return loggable(InvalidCommand(text(path)), text("a value"))  # a path quotes keys

    waiting, seen = deque(arguments.items()), set[int]()
    while waiting:
        path, value = waiting.popleft()
        if type(value) in SCALARS or id(value) in seen:  # a value can contain itself
            continue
        if type(value) not in (list, dict):
            raise rejection(path, "is", value) from None
        seen.add(id(value))
        for key, item in value.items() if type(value) is dict else enumerate(value):
            if type(value) is dict and type(key) is not str:
                raise rejection(path, "has a key", key) from None
            waiting.append((f"{path:.200}[{reprlib.repr(key)}]", item))
