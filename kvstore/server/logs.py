"""Configures logging: one event per line, as JSON with etcd's field names or for a terminal."""

from __future__ import annotations

import errno
import logging
import os
import stat
import sys
from collections.abc import Callable, MutableMapping, Sequence
from pathlib import Path
from typing import Any, Final, TextIO

import structlog

from consensus.errors import ConfigError
from consensus.runtime.logoutput import LogOutput, loss_notice, stream_output
from consensus.runtime.logs import is_journal, with_priority
from consensus.runtime.system.outputs import Writer, owning_writer
from kvstore.server.logrotation import RotatingFile, Rotation

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "error": logging.ERROR,
    "dpanic": logging.CRITICAL,
    "panic": logging.CRITICAL,
    "fatal": logging.CRITICAL,
}
LEVEL_NAMES: Final = {"warning": "warn", "critical": "fatal"}
"""etcd's names of levels, where they differ from Python's."""
STDERR: Final = frozenset({"default", "stderr", "/dev/stderr", "systemd/journal"})
STDOUT: Final = frozenset({"stdout", "/dev/stdout"})
TEMPORARY_ERRORS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EIO})
"""Disk errors after which a log file may be opened later."""
LOGGING_MODULES: Final = ("structlog", "consensus.runtime.logs")


class Outputs:
    """Writes each line to all of ``--log-outputs``, without a buffer that a crash would lose.

    ``notice`` returns the line that reports a number of lost lines.
    """

    def __init__(
        self, names: Sequence[str], notice: Callable[[int], str], rotation: Rotation | None = None
    ) -> None:
        self._streams: list[TextIO | LogOutput] = []
        for name in names or ("default",):
            # /dev/stderr cannot be opened as a path if it is a socket or belongs to another user.
            if name in STDERR:
                self._streams.append(stream_output(sys.stderr, notice))
            elif name in STDOUT:
                self._streams.append(stream_output(sys.stdout, notice))
            else:
                try:
                    self._streams.append(_open_file(name, notice, rotation))
                except OSError as error:
                    raise ConfigError(
                        f"--log-outputs: cannot write {name}: {error.strerror}"
                    ) from None

    def write(self, text: str) -> int:
        """Write ``text`` to all outputs."""
        for stream in self._streams:
            stream.write(text)
        return len(text)

    def flush(self) -> None:
        """Flush all outputs."""
        for stream in self._streams:
            stream.flush()


def file_output(
    path: str,
    notice: Callable[[int], str] = loss_notice,
    open_file: Callable[[], Writer] | None = None,
) -> LogOutput:
    """Return an output that appends to a file; raises ``OSError`` if it can never be opened.

    ``open_file`` replaces the way in which the file is opened and written.
    """

    def connect() -> Writer:
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOCTTY | os.O_NONBLOCK
        return owning_writer(os.open(path, flags, 0o666))

    output = LogOutput(open_file or connect, notice)
    try:
        output.connect()
    except OSError as error:
        waits_for_reader = error.errno == errno.ENXIO and stat.S_ISFIFO(os.stat(path).st_mode)
        if not waits_for_reader and error.errno not in TEMPORARY_ERRORS:
            raise
    return output


def _open_file(name: str, notice: Callable[[int], str], rotation: Rotation | None) -> LogOutput:
    if rotation is None or (os.path.exists(name) and not os.path.isfile(name)):
        return file_output(name, notice)
    return file_output(name, notice, lambda: RotatingFile(Path(name), rotation).write)


def configure_logs(
    level: str, form: str, outputs: Sequence[str], rotation: Rotation | None = None
) -> None:
    """Configure logging for the process by the flags ``--log-level``, ``-format``, ``-outputs``."""
    terminal = sys.stderr is not None and sys.stderr.isatty()
    if form == "auto":
        form = "console" if terminal and {*outputs} <= {"default", "stderr"} else "json"
    chain: list[Any] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts"),
    ]
    if form == "json":
        chain += [
            structlog.processors.format_exc_info,
            structlog.processors.EventRenamer("msg"),
            _etcd_fields,
            structlog.processors.JSONRenderer(),
        ]
    else:
        chain.append(
            structlog.dev.ConsoleRenderer(
                colors=len(outputs) <= 1 and terminal,
                pad_event_to=36,
                exception_formatter=structlog.dev.plain_traceback,
                timestamp_key="ts",
            )
        )
    if {*outputs} <= STDERR and is_journal(sys.stderr):
        chain.append(with_priority)

    def notice(lines: int) -> str:
        event: Any = {
            "event": "log lines were lost: the output could not be written",
            "lines": lines,
        }
        for process in chain:
            event = process(None, "warning", event)
        return str(event)

    sink = Outputs(outputs, notice, rotation)
    structlog.configure(
        processors=chain,
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=structlog.WriteLoggerFactory(file=sink),  # type: ignore[arg-type]
        cache_logger_on_first_use=True,
    )
    # For libraries that use the standard library's logging.
    logging.basicConfig(level=logging.WARNING, stream=sink, force=True, format="%(message)s")


def _etcd_fields(_: Any, __: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Begin with the fields of etcd's lines: level, time, caller and message."""
    level = event.pop("level")
    head = {"level": LEVEL_NAMES.get(level, level), "ts": event.pop("ts"), "caller": _caller()}
    return {**head, "msg": event.pop("msg"), **event}


def _caller() -> str:
    """Return "package/module.py:line" of the code that logs."""
    frame = sys._getframe(2)
    while frame.f_back and frame.f_globals.get("__name__", "").startswith(LOGGING_MODULES):
        frame = frame.f_back
    return f"{'/'.join(frame.f_code.co_filename.split('/')[-2:])}:{frame.f_lineno}"
