"""Log files drop what cannot be written, and report what is missing."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from consensus.runtime.serverlog.output import lost_log_lines
from kvstore.server.logs import file_output
from tests.consensus.runtime.log_lines import LINE, NOTICE, drained
from tests.disks import fill, small_disk


@pytest.mark.slow
def test_a_full_disk(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk") as disk:
        path = disk / "log"
        output = file_output(str(path))
        output.write("first\n")
        filler = fill(disk)
        before = lost_log_lines()
        for number in range(100):
            output.write(f"{number} {LINE}")
        lost = lost_log_lines() - before
        assert 0 < lost < 100  # the last page of the file had room for some
        filler.unlink()
        output.retry()
        output.write("last\n")
        lines = path.read_text().splitlines()
    kept = [f"{number} {LINE.strip()}" for number in range(100 - lost)]
    assert lines == ["first", *kept, NOTICE.format(lost), "last"]


@pytest.mark.slow
def test_a_file_that_a_full_disk_cannot_create(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk") as disk:
        names = iter(range(1000))
        made = []
        try:
            while True:  # a tmpfs has few inodes, too
                made.append(disk / f"{next(names)}")
                made[-1].write_bytes(bytes(4096))
        except OSError, StopIteration:
            pass
        path = disk / "log"
        output = file_output(str(path))
        output.write("lost\n")
        for each in made:
            each.unlink(missing_ok=True)
        output.write("written\n")
        assert path.read_text().splitlines() == [NOTICE.format(1), "written"]


def test_a_named_pipe_gets_its_reader_later(tmp_path: Path) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    output = file_output(str(path))
    output.write("lost\n")
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    output.write("read\n")
    assert drained(reader).splitlines() == [NOTICE.format(1), "read"]
    os.close(reader)


def test_an_unusable_path_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        file_output(str(tmp_path / "missing" / "log"))
    with pytest.raises(IsADirectoryError):
        file_output(str(tmp_path))
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "socket"))
        with pytest.raises(OSError, match="No such device"):
            file_output(str(tmp_path / "socket"))


def test_invalid_unicode_is_escaped(tmp_path: Path) -> None:
    file_output(str(tmp_path / "log")).write("a\udcff\n")
    assert (tmp_path / "log").read_text() == "a\\udcff\n"
