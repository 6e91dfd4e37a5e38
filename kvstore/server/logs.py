"""Configures logging: one event per line, as JSON with etcd's field names or for a terminal."""

from __future__ import annotations

import errno
import logging
import os
import stat
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, TextIO

from consensus.errors import ConfigError
from consensus.runtime.logs import LEVELS, EventText, send_logs_to
from consensus.runtime.serverlog.lines import LineHandler, is_journal, line_formatter
from consensus.runtime.serverlog.output import LogOutput, loss_notice, stream_output
from consensus.runtime.system.outputs import Writer, owning_writer
from kvstore.server.logrotation import RotatingFile, Rotation

LEVEL_NAMES: Final = {"warning": "warn", "critical": "fatal"}
"""etcd's names of levels, where they differ from Python's."""
STDERR: Final = frozenset({"default", "stderr", "/dev/stderr", "systemd/journal"})
STDOUT: Final = frozenset({"stdout", "/dev/stdout"})
TEMPORARY_ERRORS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EIO})
"""Disk errors after which a log file may be opened later."""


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
    formatter = line_formatter(
        is_json=form == "json",
        colors=len(outputs) <= 1 and terminal,
        journal={*outputs} <= STDERR and is_journal(sys.stderr),
        time_format="iso",
        json_steps=[_etcd_fields],
    )

    def notice(lines: int) -> str:
        text = EventText("log lines were lost: the output could not be written", {"lines": lines})
        return formatter.format(logging.LogRecord("", logging.WARNING, __file__, 0, text, (), None))

    handler = LineHandler(Outputs(outputs, notice, rotation), formatter)
    send_logs_to(handler, LEVELS["panic" if level == "dpanic" else level])


def _etcd_fields(_: object, __: str, event: dict[str, Any]) -> dict[str, Any]:
    """Begin with the fields of etcd's lines: level, time, caller and message."""
    level, record = event.pop("level"), event["_record"]
    caller = f"{'/'.join(record.pathname.split('/')[-2:])}:{record.lineno}"
    head = {"level": LEVEL_NAMES.get(level, level), "ts": event.pop("ts"), "caller": caller}
    return {**head, "msg": event.pop("msg"), **event}
