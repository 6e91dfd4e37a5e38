"""The log of ``raftyard serve``, which leaves the set-up of logging to the program.

The member's events go to standard output, whatever the program does to ``logging``. While the
program is loaded, ``logging`` has no handler and structlog no configuration, so ``basicConfig`` and
its like work as in any process. The server's level and format then apply to whatever the program
has not set up.
"""

from __future__ import annotations

import contextlib
import logging
import os
import sys
from collections.abc import Iterator
from typing import Any, Final, TextIO

import structlog

from consensus.runtime.logs import LEVELS, EventText, Logger
from consensus.runtime.serverlog.lines import LineHandler, is_journal, line_formatter, processors
from consensus.runtime.serverlog.output import stream_output

FURTHER_HANDLERS: Final[list[logging.Handler]] = []
"""They get the program's records and the server's format, even if the program has handlers."""


class _DefaultLevel(int):
    """A level of the root logger that the program has not set."""


class _DefaultHandler(logging.StreamHandler[Any]):
    """Writes to standard error, without blocking, what no handler of the program gets."""

    def __init__(self, formatter: logging.Formatter) -> None:
        super().__init__(stream_output(sys.stderr))
        for handler in self, *FURTHER_HANDLERS:
            handler.setFormatter(formatter)

    def emit(self, record: logging.LogRecord) -> None:
        if isinstance(record.msg, EventText):  # it is on standard output already
            return
        if not has_own_handler(record):
            super().emit(record)
        for handler in FURTHER_HANDLERS:
            handler.handle(record)


def has_own_handler(record: logging.LogRecord) -> bool:
    """Return whether the program has a handler for the logger of a record."""
    return bool(_own_handlers(logging.getLogger(record.name)))


def _own_handlers(logger: logging.Logger | None) -> list[logging.Handler]:
    """Return the program's handlers that the records of a logger reach."""
    handlers: list[logging.Handler] = []
    while logger is not None:
        handlers += logger.handlers
        logger = logger.parent if logger.propagate else None
    return [each for each in handlers if type(each) not in (_DefaultHandler, logging.NullHandler)]


def _writes_to_standard_output(handler: Any) -> bool:
    """Return whether a handler has the same terminal, pipe or file as standard output."""
    try:
        return os.path.sameopenfile(handler.stream.fileno(), sys.stdout.fileno())
    except AttributeError, OSError, ValueError:
        return False


def _has_own_level(logger: logging.Logger) -> bool:
    """Return whether the level of a logger is not inherited from the root logger."""
    while logger.parent is not None:
        if logger.level:
            return True
        logger = logger.parent
    return False


class ServerLog:
    """Writes the events of this process to standard output, from its creation until ``close``.

    Args:
        level: one of ``LEVELS``.
        form: "console", "json", or "auto" for JSON unless the output is a terminal.
    """

    def __init__(self, level: str = "info", form: str = "console") -> None:
        self.level = LEVELS[level]
        self._is_json = form == "json" or (form == "auto" and not sys.stdout.isatty())
        formatter = line_formatter(**self._style(sys.stdout))
        self._events = LineHandler(stream_output(sys.stdout), formatter)
        self._default = _DefaultHandler(line_formatter(**self._style(sys.stderr)))
        self._changes = contextlib.ExitStack()
        self._changes.callback(setattr, Logger, "server", Logger.server)
        Logger.server = self

    def _style(self, stream: TextIO) -> dict[str, Any]:
        colors = bool(os.environ.get("FORCE_COLOR") or (stream and stream.isatty()))
        return {"is_json": self._is_json, "colors": colors, "journal": is_journal(stream)}

    def close(self) -> None:
        """Undo the server's own settings, because a test can run it in a process that continues."""
        self._changes.close()

    def handle(self, record: logging.LogRecord) -> None:
        """Write an event, and pass it on to ``logging`` if the program wants it too."""
        logger, level = logging.getLogger(record.name), record.levelno
        # Without the second condition, the program's handlers would repeat the whole log.
        is_passed = logger.isEnabledFor(level) and (
            level >= logging.WARNING or _has_own_level(logger)
        )
        if level >= self.level and not (is_passed and self._program_prints(logger, level)):
            self._events.handle(record)
        if is_passed:
            logger.handle(record)

    def _program_prints(self, logger: logging.Logger, level: int) -> bool:
        """Return whether a handler of the program writes such records to the same output."""
        if is_journal(sys.stdout):  # only the server's line has the priority
            return False
        handlers = _own_handlers(logger)
        certain = [each for each in handlers if each.level <= level and not each.filters]
        return any(map(_writes_to_standard_output, certain))

    @contextlib.contextmanager
    def loading_program(self) -> Iterator[None]:
        """Let the block set up logging, and then add the defaults for what it has left out."""
        root = logging.getLogger()
        self._changes.callback(root.setLevel, root.level)
        self._changes.callback(setattr, logging, "lastResort", logging.lastResort)
        self._changes.callback(root.removeHandler, self._default)
        root.setLevel(_DefaultLevel(self.level))
        logging.lastResort = self._default
        yield
        if _own_handlers(root) and type(root.level) is _DefaultLevel:
            root.setLevel(logging.WARNING)  # the default of ``logging``
        root.addHandler(self._default)
        if not structlog.is_configured():  # its defaults can block, and print local variables
            structlog.configure(
                processors(**self._style(sys.stdout)),
                wrapper_class=structlog.make_filtering_bound_logger(self.level),
                logger_factory=structlog.WriteLoggerFactory(self._events.stream),
            )
            self._changes.callback(structlog.reset_defaults)
