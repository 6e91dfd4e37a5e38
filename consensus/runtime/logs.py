"""Loggers for library code, which leave the configuration of logging to the program.

Events go to the logger of the standard ``logging`` module with the module's name, until the program
configures structlog; then they follow that configuration. A failure to log never reaches the
caller: a member must not stop because its log cannot be written.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Callable
from typing import Any, Final, TextIO

from consensus.runtime.imports import deferred_modules
from consensus.runtime.logoutput import stream_output

_STANDARD_FRAMES: Final = 3
"""Number of frames between the caller and ``logging``, so that records have the caller's line."""
_PRIORITIES: Final = {"debug": 7, "info": 6, "warn": 4, "warning": 4, "error": 3, "critical": 2}
"""Those of syslog, by level."""

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "panic": logging.CRITICAL,
    "fatal": logging.CRITICAL,
}
"""The values of ``--log-level``."""

WARNING_LISTENERS: Final[list[Callable[[str, str, dict[str, Any]], None]]] = []
"""They receive the logger's name, the event and the fields of each warning, at any log level."""
FURTHER_HANDLERS: Final[list[logging.Handler]] = []
"""``log_to_stdout`` also gives them the records of ``logging``, and their format."""

_structlog_defaults: Final[dict[str, Any]] = {}


def _configured_structlog() -> Any:
    """Return the module structlog if the program has imported and configured it, or None."""
    structlog = sys.modules.get("structlog")
    if structlog is None:
        return None
    if structlog.is_configured():
        # ``is_configured`` stays true after ``capture_logs``, which restores the defaults.
        return structlog if structlog.get_config() != _structlog_defaults else None
    if not _structlog_defaults:
        defaults = structlog.get_config()
        _structlog_defaults.update(defaults, processors=[*defaults["processors"]])
    return None


class Logger:
    """Logs events with fields: ``log.info("became leader", term=3)``."""

    __slots__ = ("_standard", "_structlog")

    def __init__(self, name: str) -> None:
        self._standard = logging.getLogger(name)
        self._structlog: Any = None
        _configured_structlog()  # notes its defaults

    def debug(self, event: str, **fields: Any) -> None:
        self._log(logging.DEBUG, "debug", event, fields)

    def info(self, event: str, **fields: Any) -> None:
        self._log(logging.INFO, "info", event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        for listener in WARNING_LISTENERS:
            listener(self._standard.name, event, fields)
        self._log(logging.WARNING, "warning", event, fields)

    def error(self, event: str, **fields: Any) -> None:
        self._log(logging.ERROR, "error", event, fields)

    def exception(self, event: str, **fields: Any) -> None:
        """Log an error with the traceback of the exception that is being handled."""
        self._log(logging.ERROR, "error", event, {"exc_info": True, **fields})

    def _log(self, level: int, method: str, event: str, fields: dict[str, Any]) -> None:
        try:
            if structlog := _configured_structlog():
                if self._structlog is None:
                    self._structlog = structlog.get_logger(self._standard.name)
                getattr(self._structlog, method)(event, **fields)
            elif self._standard.isEnabledFor(level):
                exc_info = fields.pop("exc_info", None)
                text = " ".join([event, *(f"{key}={value!r}" for key, value in fields.items())])
                self._standard.log(level, text, exc_info=exc_info, stacklevel=_STANDARD_FRAMES)
        except Exception:
            pass


def get_logger(name: str) -> Logger:
    """Return the logger of a module; ``name`` is its ``__name__``."""
    return Logger(name)


log = get_logger(__name__)


class MessageWithheld(Exception):
    """Replaces an exception in a log; the message is the type of that exception."""


def without_message(error: BaseException) -> Exception:
    """Return an exception for the log with the type and traceback of ``error``.

    Messages of exceptions may contain keys, values or passwords of requests.
    """
    return MessageWithheld(type(error).__name__).with_traceback(error.__traceback__)


def log_loop_error(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an exception of a callback; for ``loop.set_exception_handler``."""
    error = context.get("exception")
    if error is None:
        log.error("the event loop reports a problem", problem=context.get("message"))
    elif isinstance(error, OSError) and _is_abandoned_handshake(error, context):
        log.debug("an abandoned TLS handshake has failed", error=repr(error))
    else:  # without the context's message, which contains the callback's arguments
        log.error("a callback of the event loop failed", exc_info=error)


def _is_abandoned_handshake(error: OSError, context: dict[str, Any]) -> bool:
    """uvloop never awaits the handshake of a connection whose start is cancelled."""
    origin = error.__traceback__
    if origin is None or "future" not in context:
        return False
    return origin.tb_frame.f_code.co_filename.endswith("sslproto.pyx")


def is_journal(stream: TextIO | None) -> bool:
    """Return whether a stream is the one that systemd has connected to its journal."""
    try:
        status = os.fstat(stream.fileno())  # type: ignore[union-attr]
    except (AttributeError, OSError, ValueError):
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def with_priority(_: object, level: str, text: Any) -> str:
    """Begin each line with the priority that the journal reads; a last processor for structlog."""
    prefix = f"<{_PRIORITIES.get(level, _PRIORITIES['error'])}>"
    return prefix + str(text).replace("\n", f"\n{prefix}")


def log_to_stdout(level: str = "info", form: str = "console") -> None:
    """Configure structlog for a server that logs to standard output.

    The records of ``logging``, which the program and libraries use, get the same level and form,
    and the name of their logger. They go to standard error, as by default, but without blocking.

    Args:
        level: one of ``LEVELS``.
        form: "console", "json", or "auto" for JSON unless the output is a terminal.
    """
    with deferred_modules("rich", "console", "pretty", "traceback"):  # they are slow to import
        import structlog

    is_json = form == "json" or (form == "auto" and not sys.stdout.isatty())
    for_records: list[Any] = [
        structlog.stdlib.add_logger_name,
        structlog.stdlib.ExtraAdder(),
        structlog.stdlib.ProcessorFormatter.remove_processors_meta,
        *_processors(sys.stderr, is_json=is_json),
    ]
    output: Any = stream_output(sys.stdout)
    structlog.configure(
        _processors(sys.stdout, is_json=is_json),
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=structlog.WriteLoggerFactory(output),
    )
    errors: Any = stream_output(sys.stderr)
    handlers = [logging.StreamHandler(errors), *FURTHER_HANDLERS]
    for handler in handlers:
        handler.setFormatter(structlog.stdlib.ProcessorFormatter(processors=for_records))
    logging.basicConfig(level=LEVELS[level], handlers=handlers)


def _processors(stream: TextIO, *, is_json: bool) -> list[Any]:
    """Return structlog's processors. Tracebacks omit local variables, which contain commands."""
    import structlog

    processors: list[Any]
    if is_json:
        processors = [
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts"),
            structlog.processors.format_exc_info,
            structlog.processors.EventRenamer("msg"),
            structlog.processors.JSONRenderer(),
        ]
    else:
        colors = bool(os.environ.get("FORCE_COLOR") or (stream and stream.isatty()))
        renderer = structlog.dev.ConsoleRenderer(
            colors=colors and not os.environ.get("NO_COLOR"),
            exception_formatter=structlog.dev.plain_traceback,
        )
        processors = [*structlog.get_config()["processors"][:-1], renderer]
    return [*processors, with_priority] if is_journal(stream) else processors
