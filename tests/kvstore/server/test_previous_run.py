"""A fatal error of the process is recorded, and the next start checks the store."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from consensus.errors import DataDamaged
from kvstore.apply.machine import DATABASE_NAME, KVStateMachine
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.server.opening import open_machine
from kvstore.server.previous_run import CHECKING, SERVING, PreviousRun
from tests.kvstore.damage.flips import Content
from tests.kvstore.server.configuration import settings

DIES = """
import os, signal, sys
from pathlib import Path
from kvstore.server.previous_run import PreviousRun
PreviousRun(Path(sys.argv[1])).record(sys.argv[2].encode())
os.kill(os.getpid(), getattr(signal, sys.argv[3]))
"""


def die(path: Path, stage: bytes, how: str) -> None:
    """Start a process that ends by a signal in a given stage."""
    done = subprocess.run(
        [sys.executable, "-c", DIES, str(path), stage.decode(), how],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode < 0, done.stderr.decode()


@pytest.fixture
def filled(tmp_path: Path) -> Path:
    machine = KVStateMachine(tmp_path)
    Content(60, seed=1).write(machine)
    machine.close()
    return tmp_path


def damage(directory: Path) -> None:
    """Change one bit in every copy of a value."""
    data = (directory / DATABASE_NAME).read_bytes()
    assert b"written at 000030" in data
    changed = data.replace(b"written at 000030", b"written at 000031")
    (directory / DATABASE_NAME).write_bytes(changed)


@pytest.mark.slow
@pytest.mark.parametrize(("how", "cause"), [("SIGBUS", "Bus error"), ("SIGSEGV", "Segmentation")])
def test_the_fatal_error_is_recorded(tmp_path: Path, how: str, cause: str) -> None:
    path = tmp_path / "last-life"
    die(path, SERVING, how)
    last = PreviousRun(path)
    assert last.fatal_error.startswith(cause) and not last.was_checking
    die(path, CHECKING, how)
    assert PreviousRun(path).was_checking


@pytest.mark.parametrize("how", ["SIGKILL", "SIGTERM"])
def test_signals_from_outside_are_not_recorded(tmp_path: Path, how: str) -> None:
    die(tmp_path / "last-life", CHECKING, how)
    last = PreviousRun(tmp_path / "last-life")
    assert (last.fatal_error, last.was_checking) == ("", False)


async def test_an_intact_store_is_kept(filled: Path) -> None:
    die(filled / "last-life", SERVING, "SIGSEGV")
    last = PreviousRun(filled / "last-life")
    machine = await open_machine(settings(filled), filled, last)
    assert machine.position().index == 121
    machine.close()
    last.close()
    assert PreviousRun(filled / "last-life").fatal_error == ""


async def test_the_check_finds_damage_before_serving(filled: Path) -> None:
    damage(filled)
    die(filled / "last-life", SERVING, "SIGBUS")
    last = PreviousRun(filled / "last-life")
    machine = await open_machine(settings(filled), filled, last)
    assert machine.position().index == 0, "it is to be rebuilt"
    assert (filled / f"{DATABASE_NAME}.damaged").exists()
    machine.close()
    last.close()


@pytest.mark.slow
async def test_a_store_whose_check_failed_is_replaced(filled: Path) -> None:
    die(filled / "last-life", CHECKING, "SIGBUS")
    last = PreviousRun(filled / "last-life")
    machine = await open_machine(settings(filled), filled, last)
    assert machine.query(pb.RangeRequest(key=b"\0", range_end=b"\0")).count == 0
    machine.close()
    last.close()


@pytest.mark.parametrize("stage", [SERVING, CHECKING])
async def test_the_store_of_the_only_member_is_not_replaced(filled: Path, stage: bytes) -> None:
    damage(filled)
    before = (filled / DATABASE_NAME).read_bytes()
    die(filled / "last-life", stage, "SIGBUS")
    last = PreviousRun(filled / "last-life")
    with pytest.raises(DataDamaged):
        await open_machine(settings(filled, "a"), filled, last)
    last.close()
    assert (filled / DATABASE_NAME).read_bytes() == before
