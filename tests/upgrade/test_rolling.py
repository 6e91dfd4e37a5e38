"""Members of the previous release and of the present one serve together while they are upgraded.

``python -m tests.upgrade`` makes longer upgrades.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.upgrade.releases import Release
from tests.upgrade.rolling import (
    MIXED,
    ROLLED_BACK,
    draw_steps,
    kvstore_native,
    kvstore_pysyncobj,
    served_machine,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(400),
    pytest.mark.xdist_group("chaos-clusters"),
]


async def test_kvstore_on_the_native_engine(tmp_path: Path, previous: Release) -> None:
    assert await kvstore_native(tmp_path, previous, ROLLED_BACK) > 0


async def test_kvstore_on_pysyncobj_and_a_custom_machine(tmp_path: Path, previous: Release) -> None:
    """Both clusters at once: each mostly waits for processes that start."""
    async with asyncio.TaskGroup() as both:
        kvstore = both.create_task(kvstore_pysyncobj(tmp_path / "kvstore", previous, MIXED))
        machine = both.create_task(served_machine(tmp_path / "machine", previous, MIXED))
    assert kvstore.result() > 0
    assert machine.result() > 0


def test_longer_upgrades_end_with_every_member_upgraded() -> None:
    """They go back only while a member still runs the old release."""
    for seed in range(50):
        upgraded = [False] * 3
        steps = draw_steps(Random(seed))
        for step in steps[:-1]:
            upgraded[step.member] = step.upgraded
            assert not all(upgraded)
        assert sum(upgraded) == 2
        assert any(step.catches_up and step.upgraded for step in steps)


def test_a_process_in_the_tree_of_a_release_runs_that_release(previous: Release) -> None:
    """The old tree comes before the installed packages on Python's path."""
    words = [sys.executable, "-c", "import consensus, kvstore; print(kvstore.__file__)"]
    done = subprocess.run(words, cwd=previous.tree, capture_output=True, text=True, timeout=60)
    assert Path(done.stdout.strip()).parent.parent == previous.tree.resolve(), done.stderr
