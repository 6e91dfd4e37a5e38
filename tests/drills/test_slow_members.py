"""The drill for a member whose disk hangs."""

import os
import threading
from pathlib import Path

import pytest

from tests.drills.shop import drill as drill

pytestmark = pytest.mark.slow


@pytest.fixture
def hung_disks(monkeypatch):
    """Yield a set of directories in which a sync does not return."""
    directories = set()
    changed = threading.Condition()

    def hanging(sync):
        def wait_and_sync(file):
            path = Path(os.readlink(f"/proc/self/fd/{file}"))
            with changed:
                while directories.intersection(path.parents) and path.suffix == ".wal":
                    changed.wait(0.05)
            sync(file)

        return wait_and_sync

    for name in "fsync", "fdatasync":
        monkeypatch.setattr(os, name, hanging(getattr(os, name)))
    yield directories
    directories.clear()


@pytest.mark.drill("member-slow")
def test_a_hung_disk_is_named_and_the_member_catches_up_after_the_repair(drill, hung_disks):
    drill.found(drill.release())
    leader = drill.group.replicas["a"].report().leader
    healthy, slow = sorted(set(drill.group.names) - {leader})
    hung_disks.add((drill.group.directory / slow).resolve())
    drill.advice("member-slow", f"{slow} is slow", "Check or replace that disk", at=slow)
    drill.advice("redundancy-lost", f"without {slow}", at=healthy)
    status = " ".join(drill.invoke("status").output.split())
    assert "The group tolerates no further failure" in status
    assert "SLOW" in status and f"member-slow on {slow}" in status
    drill.until(
        lambda: not drill.group.replicas[leader].report().members["abc".index(slow)].available
    )
    removal = drill.invoke("member", "remove", healthy, "--timeout", 5, at=leader)
    assert removal.exit_code and f"{slow} has not caught up" in " ".join(removal.output.split())
    drill.add(leader)
    hung_disks.clear()
    drill.ends_well()
