"""The stored state after a failed command opens."""

import contextlib
import shutil

from consensus import Entry
from consensus.machines.adapter import adapter_of
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.services.failures.states import FailedStates
from consensus.statemachine import run_steps
from tests.consensus.services.failures.machines import Shelf
from tests.upgrade.make_samples import STORED


def test_a_replay_loads_the_stored_state():
    shelf = Shelf()
    with contextlib.closing(ThreadPool("files", 1)) as files:
        steps = FailedStates(STORED, files).load_steps(
            Entry(1, 5, 0, b""), "first", adapter_of(shelf)
        )
        assert run_steps(steps)
    assert shelf.items == ["first"]


def test_the_stored_marker_applies_only_to_its_machine(tmp_path):
    for path in STORED.glob("failed-5-*"):
        shutil.copy(path, tmp_path)
    with contextlib.closing(ThreadPool("files", 1)) as files:
        states = FailedStates(tmp_path, files)
        assert states.remove_if_outdated(5, "first", "orders")
        assert not states.remove_if_outdated(5, "first", "stock")
