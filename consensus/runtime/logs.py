"""Loggers for library code, which leave the configuration of logging to the program.

Events go to the logger of the standard ``logging`` module with the module's name, until the program
configures structlog; then they follow that configuration. ``serverlog`` adds the output of
``raftyard serve``. A failure to log never reaches the caller: a member must not stop because its
log cannot be written.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Callable, Container, Coroutine, Mapping
from typing import Any, ClassVar, Final, Protocol, TextIO

from consensus.runtime.logprivacy import without_user_data
from consensus.runtime.logrepeats import is_repeated

_STANDARD_FRAMES: Final = 3
"""Number of frames between the caller and ``logging``, so that records have the caller's line."""
_PRIORITIES: Final = {"debug": 7, "info": 6, "warn": 4, "warning": 4, "error": 3, "critical": 2}
"""Those of syslog, by level."""
PARAMETER_NAMES: Final = frozenset({"event", "method_name", "self"})
"""The methods of structlog's loggers refuse fields with these names."""
_RECORD_NAMES: Final = PARAMETER_NAMES.union(
    vars(logging.LogRecord("", 0, "", 0, "", (), None)), ["asctime", "message"]
) - {"exc_info", "stack_info"}
"""``logging`` also refuses the attributes of a record in ``extra``."""

WARNING_LISTENERS: Final[list[Callable[[str, str, dict[str, Any]], None]]] = []
"""They receive the logger's name, the event and the fields of each warning, at any log level."""

_structlog_defaults: Final[dict[str, Any]] = {}


def note_structlog_defaults(structlog: Any) -> None:
    """Note that the present configuration of structlog is not the program's."""
    defaults = structlog.get_config()
    _structlog_defaults.update(defaults, processors=[*defaults["processors"]])


def configured_structlog() -> Any:
    """Return the module structlog if the program has imported and configured it, or None."""
    structlog = sys.modules.get("structlog")
    if structlog is None:
        return None
    if structlog.is_configured():
        # ``is_configured`` stays true after ``capture_logs``, which restores the defaults.
        return structlog if structlog.get_config() != _structlog_defaults else None
    if not _structlog_defaults:
        note_structlog_defaults(structlog)
    return None


def with_free_names(fields: Mapping[str, Any], taken: Container[str]) -> dict[str, Any]:
    """Return fields with an underscore after each name that is taken."""
    return {f"{name}_" if name in taken else name: value for name, value in fields.items()}


class EventText(str):
    """The message of a record that a ``Logger`` has created."""

    __slots__ = ()


class ServerOutput(Protocol):
    """The log of a server, which gets the events from ``level`` on."""

    level: int

    def write(self, method: str, event: str, fields: Mapping[str, Any]) -> None:
        """Write an event; ``method`` is the name of its level."""

    def gets_records_of(self, logger: logging.Logger, level: int) -> bool:
        """Return whether a handler of the program writes such records to the same output."""


class Logger:
    """Logs events with fields: ``log.info("became leader", term=3)``.

    Pass an exception as ``exc_info``. Handlers get a copy without its message and variables.
    """

    __slots__ = ("_name", "_standard", "_structlog")

    server: ClassVar[ServerOutput | None] = None

    def __init__(self, name: str) -> None:
        self._name = name
        self._standard: logging.Logger | None = None
        """Created for the first event, because ``dictConfig`` disables the existing loggers."""
        self._structlog: Any = None
        configured_structlog()  # notes its defaults

    def debug(self, event: str, /, **fields: Any) -> None:
        self._log(logging.DEBUG, "debug", event, fields)

    def info(self, event: str, /, **fields: Any) -> None:
        self._log(logging.INFO, "info", event, fields)

    def warning(self, event: str, /, **fields: Any) -> None:
        for listener in WARNING_LISTENERS:
            listener(self._name, event, fields)
        self._log(logging.WARNING, "warning", event, fields)

    def error(self, event: str, /, **fields: Any) -> None:
        self._log(logging.ERROR, "error", event, fields)

    def exception(self, event: str, /, **fields: Any) -> None:
        """Log an error with the traceback of the exception that is being handled."""
        self._log(logging.ERROR, "error", event, {"exc_info": sys.exception(), **fields})

    def _log(self, level: int, method: str, event: str, fields: dict[str, Any]) -> None:
        try:
            if is_repeated((self._name, event)):
                return
            server = self.server
            is_shown = server is None or level >= server.level
            structlog = configured_structlog()
            if structlog and (
                not is_shown or self._try_structlog(structlog, method, event, fields)
            ):
                return
            standard = self._standard = self._standard or logging.getLogger(self._name)
            is_passed = standard.isEnabledFor(level)
            if server is not None:
                if level < logging.WARNING and not _has_own_level(standard):
                    is_passed = False  # the program's handlers would repeat the server's whole log
                if is_shown and not (is_passed and server.gets_records_of(standard, level)):
                    with without_user_data(fields) as safe:
                        server.write(method, event, safe)
            if is_passed:
                with without_user_data(fields) as safe:
                    error = safe.pop("exc_info", None)
                    pairs = (f"{key}={value!r}" for key, value in safe.items())
                    text = EventText(" ".join([event, *pairs]))
                    standard.log(level, text, exc_info=error, stacklevel=_STANDARD_FRAMES)
        except Exception:
            pass

    def _try_structlog(
        self, structlog: Any, method: str, event: str, fields: dict[str, Any]
    ) -> bool:
        """Log with the program's configuration of structlog; return False if that fails."""
        try:
            if self._structlog is None:
                self._structlog = structlog.get_logger(self._name)
            taken = _RECORD_NAMES if _passes_extra(structlog) else PARAMETER_NAMES
            with without_user_data(fields) as safe:
                result = getattr(self._structlog, method)(event, **with_free_names(safe, taken))
        except Exception:
            return False
        if isinstance(result, Coroutine):  # of an ``AsyncBoundLogger``
            result.close()
            return False
        return True


def _passes_extra(structlog: Any) -> bool:
    """Return whether structlog gives the fields to ``logging`` as ``extra``."""
    names = (getattr(each, "__name__", "") for each in structlog.get_config()["processors"])
    return any(name.startswith("render_to_log_") for name in names)


def _has_own_level(logger: logging.Logger) -> bool:
    """Return whether the level of a logger is not inherited from the root logger."""
    while logger.parent is not None:
        if logger.level:
            return True
        logger = logger.parent
    return False


def get_logger(name: str) -> Logger:
    """Return the logger of a module; ``name`` is its ``__name__``."""
    return Logger(name)


log = get_logger(__name__)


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
