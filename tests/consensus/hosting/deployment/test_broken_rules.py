"""A broken rule keeps a program out of a group, but never keeps a group from its data."""

import importlib
import itertools
import os
import subprocess
import sys

import pytest

from consensus import IncompatibleProgram, Replica, check_release
from consensus.deployment import broken_rules
from consensus.services.descriptions import programs
from consensus.testing import ReplicaGroup
from tests.ports import reserved_addresses

SOURCE = """
import time
from consensus import MethodMachine, command, context, query

class Shop(MethodMachine, label={label!r}):
    def __init__(self):
        self.times = []

    @query
    def read(self):
        {query}
        return len(self.times)

    @command
    def add(self):
        {command}
"""
RIGHT, WRONG = "self.times.append(context.time())", "self.times.append(time.time() * 0)"
NUMBERS = itertools.count()


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Return a function that creates a release."""

    def shop(command, label="one", query="pass"):
        (path := tmp_path / f"shop{next(NUMBERS)}.py").write_text(SOURCE.format(**locals()))
        importlib.invalidate_caches()
        return importlib.import_module(path.stem).Shop

    monkeypatch.syspath_prepend(tmp_path)
    return shop


@pytest.fixture
def group(shop, monkeypatch):
    """A group that a release without the check has bootstrapped with a mistake."""
    with ReplicaGroup(shop(WRONG), size=1, start=False, ports=True) as group:
        with monkeypatch.context() as patch:
            patch.setattr(programs, "mistakes_of", lambda _: None)
            patch.setattr(broken_rules, "mistakes_of", lambda *_: None)
            group.start()
            group.callers["a"][0].add()
            group.stop()
        yield group
        group.problems()


def broken(replica):
    return [each for each in replica.status().problems if each.code == "rule-broken"]


def test_a_mistake_prevents_the_bootstrap_and_leaves_no_group(shop):
    with ReplicaGroup(shop(WRONG), size=1, start=False) as group:
        expected = r"shop\d+.py:16: Shop.add calls time\(\).* Use context.now\(\)"
        with pytest.raises(IncompatibleProgram, match=expected):
            group.start()
        group.start(machines=(shop(f"{WRONG}  # raftyard: allow"),))


def test_a_group_without_a_record_accepts_any_mistake_and_the_check_names_it(group, shop):
    findings = check_release(shop(WRONG, "two")(), group.directory / "a")
    assert [(each.severity, each.code) for each in findings] == [("warning", "broken-rule")]
    group.start()
    (problem,) = broken(group.replicas["a"])
    assert "Shop.add calls time()" in problem and group.replicas["a"].health().healthy


def test_a_release_may_move_a_mistake_but_not_add_one(group, shop):
    group.start()
    moved = "self.stamp()\n\n    def stamp(self):\n        " + WRONG
    group.switch(shop(moved, "two"))
    group.stop()
    twice = f"{WRONG}\n        {WRONG}"
    for release in shop(twice, "three"), shop(moved, "three", "self.times.sort()"):
        with pytest.raises(IncompatibleProgram, match="raftyard: allow"):
            check_release(release(), group.directory / "a")
        with pytest.raises(IncompatibleProgram, match="raftyard: allow"):
            group.start(machines=(release,))
    group.start(machines=(shop(twice, "two"),))  # a fix under the group's label
    assert len(broken(group.replicas["a"])) == 2


@pytest.mark.parametrize("label", ["one", "three"])
def test_a_rollback_may_bring_a_mistake_back(group, shop, label):
    group.start()
    group.switch(shop(RIGHT, "two"))
    assert not broken(group.replicas["a"])
    group.switch(shop(WRONG, label))
    assert group.callers["a"][0].read() == 1 and broken(group.replicas["a"])


def test_a_program_without_a_label_cannot_gain_a_mistake(shop):
    with ReplicaGroup(shop(RIGHT, ""), size=1) as group:
        group.stop()
        with pytest.raises(IncompatibleProgram, match="calls time"):
            group.start(machines=(shop(WRONG, ""),))


def test_a_join_and_a_restore_only_report(group, shop, tmp_path):
    group.start()
    group.join("b")
    assert broken(group.replicas["b"])
    group.replicas["a"].backup(backup := tmp_path / "backup")
    replica = Replica("x", {"x": reserved_addresses(1)[0]}, tmp_path / "x", restore=backup)
    restored = replica.replicate(shop(f"{WRONG}\n        {WRONG}")())
    with replica:
        assert restored.read() == 1 and len(broken(replica)) == 2


TESTS = """
import itertools, time
from consensus import MethodMachine, command

class Direct(MethodMachine):
    @command
    def add(self):
        return time.time()

class Hidden(MethodMachine):
    @command
    def add(self):
        return getattr(time, "perf_counter_ns")()

def test_direct(replica_group):
    replica_group(Direct)

def test_hidden(replica_group):
    replica_group(Hidden, size=1).proxy(Hidden).add()
"""


@pytest.mark.slow
def test_the_fixture_reports_each_mistake_once_and_without_our_frames(tmp_path):
    (tmp_path / "test_shop.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "consensus.pytest_plugin", "-rN"]
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    done = subprocess.run(command, cwd=tmp_path, env=variables, text=True, capture_output=True)
    errors = [line for line in done.stdout.splitlines() if line.startswith("E ")]
    assert " 2 failed in " in done.stdout and "consensus/" not in done.stdout, done.stdout
    assert sum("test_shop.py:8" in it or "not deterministic" in it for it in errors) == 2
