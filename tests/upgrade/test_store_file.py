"""A database file and a snapshot open after a downgrade to the first release has changed them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.mvcc.reader import run_to_end
from tests.kvstore.apply.driver import Driver
from tests.upgrade.releases import first_release

OLD_PROGRAM = """
import sys
from pathlib import Path
from consensus import Entry
from kvstore.machine import KVStateMachine
from kvstore.pb.command_pb2 import Command

directory = Path(sys.argv[1])
opened, restored = KVStateMachine(directory / "store"), KVStateMachine(directory / "restored")
restored.restore((directory / "snapshot").read_bytes())
delete = Command(delete_range={"key": b"key-002500", "range_end": b"key-002600"})
for machine in (opened, restored):
    machine.apply(Entry(1, machine.position().index + 1, 0, delete.SerializeToString()))
    list(machine.scrub_steps())
(directory / "snapshot").write_bytes(b"".join(restored.snapshot().chunks()))
opened.close()
"""


@pytest.mark.slow
def test_counts_are_right_after_the_first_release_has_written(tmp_path: Path) -> None:
    driver = Driver(tmp_path / "store")
    driver.fill(3000)
    driver.delete(b"key-", b"key-002000")
    snapshot = driver.machine.snapshot()
    (tmp_path / "snapshot").write_bytes(b"".join(snapshot.chunks()))
    snapshot.release()
    driver.machine.close()
    command = [sys.executable, "-c", OLD_PROGRAM, str(tmp_path)]
    subprocess.run(command, cwd=first_release().tree, check=True, timeout=100)
    opened, restored = Driver(tmp_path / "store"), Driver(tmp_path / "new")
    restored.machine.restore((tmp_path / "snapshot").read_bytes())
    assert opened.machine.state_hash() == restored.machine.state_hash()
    for each in (opened, restored):
        assert each.range(b"\0", b"\0", limit=1).count == 900
        run_to_end(each.machine.scrub_steps())
        each.machine.close()
