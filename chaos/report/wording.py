"""Descriptions of operations in one line."""

from __future__ import annotations

import json
from typing import Final

from chaos.checkers.modelled import describe_call
from chaos.history.format import Operation, Outcome
from chaos.history.values import as_python

TEXT_CHARACTERS_MAX: Final = 240
VALUE_CHARACTERS_MAX: Final = 60


def shorten(text: str, characters: int) -> str:
    """Cut a text to a maximum length; an ellipsis marks the cut."""
    return text if len(text) <= characters else text[: characters - 1] + "…"


def _value(value: object) -> str:
    if value is None:
        return "nothing"
    if isinstance(value, dict) and value.keys() == {"text"}:
        value = value["text"]
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return shorten(text, VALUE_CHARACTERS_MAX)


def describe_request(operation: Operation) -> str:
    """Return the request, such as ``put a=3-7``."""
    if operation.is_call:
        return shorten(describe_call(operation.input), VALUE_CHARACTERS_MAX)
    text = f"{operation.f} {operation.key}".strip()
    if operation.input is not None:
        text += f" {_value(operation.input)}"
    if operation.value is not None:
        text += f"={_value(operation.value)}"
    if operation.expected is not None:
        text += f" if modified at {operation.expected}"
    if operation.expected_value is not None:
        text += f" if it is {_value(operation.expected_value)}"
    return text


def describe_answer(operation: Operation) -> str:
    """Return the answer, such as ``read 3-6 (modified at 8), revision 9``."""
    if operation.outcome is Outcome.FAIL:
        return f"not applied: {operation.error or 'refused'}"
    if operation.outcome is Outcome.UNKNOWN:
        return f"unknown outcome{': ' + operation.error if operation.error else ''}"
    if operation.is_call:  # Its revision is an index of the log, which the caller does not see.
        return f"returned {shorten(as_python(operation.output), VALUE_CHARACTERS_MAX)}"
    parts = []
    if operation.f == "cas":
        parts.append("applied" if operation.applied else "refused")
    if operation.output is not None:
        parts.append(f"returned {_value(operation.output)}")
    elif operation.f == "get" or (operation.f == "cas" and not operation.applied):
        modified = f" (modified at {operation.seen_revision})" if operation.seen_revision else ""
        parts.append(f"read {_value(operation.seen)}{modified}")
    if operation.revision:
        parts.append(f"revision {operation.revision}")
    return ", ".join(parts) or "done"


def describe(operation: Operation) -> str:
    """Return client, request, member and answer."""
    where = f" at {operation.node}" if operation.node else ""
    text = (
        f"client {operation.process}: {describe_request(operation)}{where} → "
        f"{describe_answer(operation)}"
    )
    return shorten(text, TEXT_CHARACTERS_MAX)
