"""Only old entries have old rules: a new command ends them, and a new group never loads them."""

import contextlib
import importlib
import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from consensus import Entry, MachineSet, Node, Replay, Replica
from consensus.deployment.versions.activation import Activation, split_header
from consensus.engines.local import LocalEngine
from consensus.runtime.releases import release_name
from consensus.runtime.system import shortage
from consensus.statemachine import GroupTime, run_steps
from tests.consensus.hosting.no_descriptors import no_descriptors
from tests.ports import reserved_addresses
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, RELEASE_0_11, RELEASE_0_12, ROOT, released
from tests.upgrade.replays import probes
from tests.upgrade.replays.member import Journal

pytestmark = pytest.mark.filterwarnings("ignore:the argument 'labels'")  # wrong on purpose


def replicate(replica):
    machines = importlib.reload(probes).new_machines()
    return {name: replica.replicate(each) for name, each in machines.items()}


def states(proxies):
    return probes.states(lambda name, query, *args: getattr(proxies[name], query)(*args))


@pytest.mark.slow
@pytest.mark.parametrize("release", [(0, 3), (0, 8)], ids=release_name)
def test_a_crashed_log_keeps_its_rules_and_a_new_command_does_not(sample, release, tmp_path):
    directory, seen = sample(release)
    replica = Replica(
        "a", {"a": reserved_addresses(1)[0]}, shutil.copytree(directory, tmp_path / "a")
    )
    proxies = replicate(replica)
    with replica:
        assert states(proxies) == seen["states"]
        assert proxies["Probes"].item_of_tuple() == "[1]"


@pytest.mark.slow
def test_a_member_that_joins_replays_the_old_log_by_its_rules(sample, tmp_path):
    directory, seen = sample((0, 8))
    first, second = reserved_addresses(2)
    old = Replica("a", {"a": first}, shutil.copytree(directory, tmp_path / "a"))
    new = Replica("b", {"b": second}, tmp_path / "b", join=first)
    _, proxies = replicate(old), replicate(new)
    with old:
        old.add_member("b", second, learner=True)
        with new:
            assert states(proxies) == seen["states"]
            assert proxies["Probes"].item_of_tuple() == "[1]"


@pytest.mark.slow
def test_a_restored_old_backup_gets_the_current_rules(sample, tmp_path):
    directory, seen = sample((0, 7))
    machines = MachineSet(**importlib.reload(probes).new_machines())
    with Replay(machines, directory, uncommitted=True) as replay:
        replay.save(tmp_path / "backup")
    addresses = {"a": reserved_addresses(1)[0]}
    replica = Replica("a", addresses, tmp_path / "a", restore=tmp_path / "backup")
    proxies = replicate(replica)
    with replica:
        assert states(proxies) == seen["states"]
        assert proxies["Probes"].item_of_tuple() == "[1]"


@pytest.mark.parametrize(
    ("members", "connected", "reported", "expected"),
    [
        ("ab", {}, "", (0, 12)),
        ("ab", {"b": "0.12.0"}, "", (0, 12)),
        ("ab", {"b": "0.13.0"}, "", (0, 13)),
        ("ab", None, "0.11.0", (0, 12)),
        ("b", {"b": "0.13.0"}, "", (0, 12)),
    ],
    ids=["absent peer", "previous release", "upgraded", "outdated report", "still joining"],
)
def test_a_new_command_activates_at_least_0_12(members, connected, reported, expected):
    status = SimpleNamespace(members=[SimpleNamespace(id=name) for name in members])
    engine = SimpleNamespace(
        node_id="a", data_directory="a", status=lambda: status, peer_releases=lambda: connected
    )
    reports = SimpleNamespace(own={}, others={"b": {"release": reported}})
    activation = Activation(engine, reports, GroupTime(release=(0, 7)))
    activation.open()
    assert split_header(activation.header()) == (expected, b"")


@pytest.mark.slow
def test_members_of_0_12_and_0_13_continue_a_group_of_0_11(tmp_path):
    addresses = reserved_addresses(3)

    @contextlib.contextmanager
    def member(name, release):
        command = [sys.executable, "-m", "tests.upgrade.replays.member", name, tmp_path / name]
        with subprocess.Popen(
            [*command, *addresses],
            cwd=release.tree,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:

            def write():
                print(file=process.stdin, flush=True)
                return json.loads(process.stdout.readline())

            try:
                yield write
            finally:
                process.kill()

    old, previous = released(RELEASE_0_11), released(RELEASE_0_12)
    with member("a", old) as a, member("b", old) as b, member("c", old) as c:
        while (minors := [a(), b(), c()][-1])[-1] != 11:
            pass
    with member("a", PRESENT) as a, member("b", previous) as b:
        assert a() == [*minors, 12]
        assert b() == [*minors, 12, 12]
        with member("c", PRESENT) as c:
            assert c() == [*minors, 12, 12, 12]


@pytest.mark.slow
def test_a_new_group_never_loads_the_legacy_package(tmp_path):
    assert output_of(PRESENT, "-m", "tests.upgrade.replays.new_group", tmp_path) == "[]\n"


async def test_an_old_command_waits_for_a_descriptor_to_load_its_rules(monkeypatch):
    monkeypatch.setattr(shortage, "_seen_s", shortage._seen_s)
    monkeypatch.delitem(sys.modules, "consensus.legacy.commands", raising=False)
    async with Node(journal := Journal(), LocalEngine()) as node:
        entry = Entry(1, 1, 0, node.prepare_command(Journal.encode("write")))
        steps = node.group.machine.apply_steps([entry])
        with no_descriptors():
            assert isinstance(next(steps), Future)
        assert not journal.minors
        monkeypatch.setattr(shortage, "REMEMBERED_S", 0)
        run_steps(steps)
        assert journal.minors == [3]
    assert "consensus.legacy.commands" in sys.modules
