"""An engine and a ``StateMachine`` that were written for 0.10.0 work unchanged."""

import subprocess
import sys
from types import ModuleType

import pytest

from consensus import MemberSettings, Node, Replica
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.interop import unavailable
from tests.upgrade.releases import RELEASE_0_10, ROOT
from tests.waiting import wait_until_sync

WAIT_S = 60
MEMBERS = dict(zip("ab", free_addresses(2), strict=True))
"""The engine shares a file, and connects to no address."""


def released_example(path, monkeypatch):
    command = ["git", "show", f"{RELEASE_0_10}:examples/{path}.py"]
    shown = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=WAIT_S)
    if shown.returncode:
        unavailable("the repository's history does not have release 0.10.0")
    module = ModuleType(path.replace("/", "_"))
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(shown.stdout, vars(module))
    return module


@pytest.fixture
def engine(monkeypatch):
    return released_example("extending/shared_log", monkeypatch).SharedLogEngine


async def test_bare_nodes_replicate_and_restart(engine, tmp_path, monkeypatch):
    store = released_example("raft_alone/store", monkeypatch).Store

    def node(name):
        settings = MemberSettings(name=name, members=MEMBERS, directory=tmp_path / name)
        return Node(store(), engine(settings))

    for previous, value in (None, b"1"), (b"1", b"2"):
        async with node("a") as a, node("b") as b:
            assert (await a.propose(b"set key " + value, WAIT_S)).result == previous
            assert await b.query(b"key") == value
            assert not b.status().problems


@pytest.mark.slow
def test_replicas_report_every_member_as_available(engine, tmp_path):
    a, b = (Replica(it, MEMBERS, tmp_path / it, engine=engine, timeout_s=WAIT_S) for it in "ab")
    first, second = a.replicate(Counter()), b.replicate(Counter())
    with a, b:
        assert (first.add(2), second.add(3)) == (2, 5)
        wait_until_sync(lambda: [it.available for it in a.report().members] == [True] * 2, WAIT_S)
        assert a.health().ready and b.health().ready
