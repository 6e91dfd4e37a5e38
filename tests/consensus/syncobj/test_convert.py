"""Conversion of the files of a real PySyncObj cluster."""

from __future__ import annotations

import subprocess
import sys
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from pysyncobj.journal import FileJournal

from consensus.syncobj import (
    SyncObjException,
    convert,
)
from consensus.syncobj.state import legacy
from tests.consensus.syncobj import program
from tests.consensus.syncobj.nodes import (
    Nodes,
)


@pytest.mark.slow
@pytest.mark.parametrize("custom", [False, True])
@pytest.mark.drill("PYSYNCOBJ.md#migration-steps")
def test_converted_cluster_continues(
    nodes: Nodes, tmp_path: Path, custom: bool, request: pytest.FixtureRequest
) -> None:
    addresses = nodes.addresses[:3]
    command = [sys.executable, "-m", program.__name__, str(tmp_path), str(custom), *addresses]
    state = subprocess.check_output(command, text=True, timeout=100, cwd=request.config.rootpath)
    files = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert tmp_path / "dump1" in files
    start = partial(program.start, "consensus.syncobj", tmp_path, addresses, custom=custom)
    with pytest.raises(SyncObjException, match=r"consensus\.syncobj\.convert"):
        start(0)

    words = ["--custom-serializer"] if custom else []
    for number, address in enumerate(addresses):
        words += ["--member", address, f"{tmp_path}/journal{number}", f"{tmp_path}/dump{number}"]
    assert convert.main(words[-4:]) == 1, "members are missing, or the dump has another format"
    assert convert.main(words) == 0
    assert convert.main(words) == 1, "converted data are not overwritten"
    assert files == {path: path.read_bytes() for path in files}

    members = [start(number) for number in range(3)]
    for member in members:
        request.addfinalizer(member.destroy)
    program.tick_until(members, lambda: all(member.isReady() for member in members))
    assert [member.state() for member in members] == [state] * 3
    members[0].record("new")
    program.tick_until(members, lambda: members[2].calls[-1][1:] == ("new", "version 1"))
    assert members[2].calls[-1][0] > members[2].calls[-2][0]

    members[2].destroy()
    with mock.patch.object(legacy, "decode_call", side_effect=AssertionError("an old snapshot")):
        restarted = start(2)
        restarted.doTick()
        restarted.destroy()
    assert restarted.state() == members[2].state()


def test_unusable_files_are_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "journal"

    def refusal(*words: str) -> str:
        assert convert.main(["--member", "localhost:1", str(path), *words]) == 1
        assert not list(tmp_path.glob("*.raft*"))
        return capsys.readouterr().err

    assert "No such file" in refusal()
    journal = FileJournal(str(path))
    journal.add(b"\1", 5, 1)
    assert "stop all members" in refusal()
    journal._destroy()
    assert "entries 2 to 4" in refusal()
    assert "majority" in refusal("--member", "localhost:2")
    assert "dump cannot be read" in refusal(str(path))
    path.write_bytes(path.read_bytes()[:50])
    assert "damaged at byte 40" in refusal()
    path.write_text("text")
    assert "not a journal" in refusal()
