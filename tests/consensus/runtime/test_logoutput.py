"""Log outputs drop what cannot be written, never block, and report what is missing."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from consensus.runtime.serverlog import output as logoutput
from consensus.runtime.serverlog.output import LogOutput, lost_log_lines, stream_output
from tests.consensus.runtime.log_lines import LINE, NOTICE, drained


def check_full(write_end: int, read_end: int) -> None:
    """Fill an output that nobody reads, then read it: the notice has the number of lost lines."""
    before = lost_log_lines()
    with os.fdopen(write_end, "w") as stream:
        output = stream_output(stream)
        for _ in range(20_000):  # 2 MB: more than a pipe or socket holds
            output.write(LINE)
        lost = lost_log_lines() - before
        assert 0 < lost < 20_000
        first = drained(read_end)
        output.write("again\n")
        *rest, told, last = (first + drained(read_end)).splitlines()
    assert set(rest) == {LINE.strip()}  # no line is torn
    assert len(rest) == 20_000 - lost
    assert (told, last) == (NOTICE.format(lost), "again")


def test_a_pipe_that_nobody_reads() -> None:
    read_end, write_end = os.pipe()
    check_full(write_end, read_end)
    os.close(read_end)


def test_a_pipe_that_cannot_be_reopened(monkeypatch: pytest.MonkeyPatch) -> None:
    opened = os.open

    def refuse(path: str, flags: int, mode: int = 0o777) -> int:
        if path.startswith("/proc/self/fd/"):
            raise PermissionError
        return opened(path, flags, mode)

    monkeypatch.setattr(logoutput.os, "open", refuse)
    read_end, write_end = os.pipe()
    check_full(write_end, read_end)
    os.close(read_end)


def test_a_socket_that_nobody_reads() -> None:
    reader, writer = socket.socketpair()
    with reader:
        check_full(writer.detach(), reader.fileno())


def test_the_flags_of_an_inherited_stream_do_not_change() -> None:
    read_end, write_end = os.pipe()
    with os.fdopen(write_end, "w") as stream:
        stream_output(stream).write(LINE)
        assert os.get_blocking(write_end)
    os.close(read_end)


@pytest.mark.parametrize("make", [os.pipe, lambda: [s.detach() for s in socket.socketpair()]])
def test_a_reader_that_is_gone(make: Callable[[], tuple[int, int]]) -> None:
    read_end, write_end = make()
    with os.fdopen(write_end, "w") as stream:
        output = stream_output(stream)
        output.write(LINE)
        os.close(read_end)
        before = lost_log_lines()
        output.write(LINE)
        output.write(LINE)
        assert lost_log_lines() - before == 2


def test_files_do_not_get_descriptors_of_standard_streams(tmp_path: Path) -> None:
    code = (
        "import os, sys\n"
        "from consensus.runtime.serverlog.output import open_standard_streams, stream_output\n"
        "open_standard_streams()\n"
        "file = open(sys.argv[1], 'w')\n"
        "assert file.fileno() > 2\n"
        "print('out'); print('error', file=sys.stderr); os.write(2, b'raw')\n"
        "stream_output(sys.stderr).write('told')\n"
    )
    path = tmp_path / "data"
    command = f'exec "{sys.executable}" -c "$0" "$1" <&- >&- 2>&-'
    done = subprocess.run(["sh", "-c", command, code, str(path)], timeout=60, check=False)
    assert (done.returncode, path.read_text()) == (0, "")


def test_outputs_are_released() -> None:
    count = len(LogOutput._all)
    output = LogOutput(lambda: len)
    output.write("x\n")
    assert len(LogOutput._all) == count + 1
    del output
    assert len(LogOutput._all) == count
