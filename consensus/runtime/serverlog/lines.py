"""The lines that ``raftyard serve`` and kvstore log: records of ``logging``, shown by structlog."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from typing import Any, Final, TextIO

import structlog

from consensus.runtime.logs import EventText

_PRIORITIES: Final = {"debug": 7, "info": 6, "warn": 4, "warning": 4, "error": 3, "critical": 2}
"""Those of syslog, by level."""
_LINE_NAMES: Final = frozenset({"event", "level", "msg", "timestamp", "ts"})
"""A field with such a name would replace a part of the line, so it gets an underscore."""
_add_extra: Final = structlog.stdlib.ExtraAdder()


class LineHandler(logging.StreamHandler[Any]):
    """Writes each record as a line, and drops a record that it cannot write."""

    def __init__(self, output: Any, formatter: logging.Formatter) -> None:
        super().__init__(output)
        self.setFormatter(formatter)

    def handleError(self, record: logging.LogRecord) -> None:
        """Do nothing. The usual report can block, and quotes the exception that is being logged."""


def processors(
    *,
    is_json: bool,
    colors: bool,
    journal: bool,
    time_format: str = "%Y-%m-%d %H:%M:%S",
    json_steps: Sequence[Any] = (),
) -> list[Any]:
    """Return structlog's processors. Tracebacks omit local variables, which contain commands.

    Args:
        is_json: write JSON instead of text for people.
        colors: colour that text, unless ``NO_COLOR`` is set.
        journal: the lines go to systemd's journal.
        time_format: of that text, in local time. "iso" is in UTC, like the times in JSON.
        json_steps: further processors for JSON, which find the record in the field ``_record``.
    """
    steps: list[Any]
    renderer: Any
    if is_json:
        steps = [
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts"),
            structlog.processors.format_exc_info,
            structlog.processors.EventRenamer("msg"),
            *json_steps,
        ]
        renderer = structlog.processors.JSONRenderer()
    else:
        steps = [
            structlog.contextvars.merge_contextvars,
            structlog.processors.StackInfoRenderer(),
            structlog.processors.TimeStamper(fmt=time_format, utc=time_format == "iso"),
        ]
        renderer = structlog.dev.ConsoleRenderer(
            colors=colors and not os.environ.get("NO_COLOR"),
            exception_formatter=structlog.dev.plain_traceback,
        )
    chain = [structlog.processors.add_log_level, *steps, _without_record, renderer]
    return [*chain, _with_priority] if journal else chain


def line_formatter(**style: Any) -> logging.Formatter:
    """Return a formatter for our events and any other record; ``processors`` takes the style."""
    chain: list[Any] = [_with_fields, *processors(**style)]
    return structlog.stdlib.ProcessorFormatter(processors=chain)


def _with_fields(logger: Any, level: str, event: dict[str, Any]) -> dict[str, Any]:
    """Add the fields of our own event, or the logger's name and the ``extra`` of another record."""
    record = event["_record"]
    if isinstance(record.msg, EventText):
        event["event"], fields = record.msg.event, record.msg.fields
    else:
        event["logger"], fields = record.name, _add_extra(logger, level, {"_record": record})
    return event | {f"{name}_" if name in _LINE_NAMES else name: fields[name] for name in fields}


def _without_record(_: object, __: str, event: dict[str, Any]) -> dict[str, Any]:
    return {name: event[name] for name in event if name not in ("_record", "_from_structlog")}


def is_journal(stream: TextIO | None) -> bool:
    """Return whether a stream is the one that systemd has connected to its journal."""
    try:
        status = os.fstat(stream.fileno())  # type: ignore[union-attr]
    except AttributeError, OSError, ValueError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def _with_priority(_: object, level: str, text: str) -> str:
    """Begin each line with the priority that the journal reads."""
    prefix = f"<{_PRIORITIES.get(level, _PRIORITIES['error'])}>"
    return prefix + text.replace("\n", f"\n{prefix}")
