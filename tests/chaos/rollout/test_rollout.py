"""``chaos run --next-release``: what it finds, and which input it rejects."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from chaos.api import (
    CellFailed,
    CellOptions,
    Kind,
    MachineTarget,
    ReplicaTarget,
    TargetUnavailable,
    Verdict,
    check_cell,
    read_history,
    start_cluster,
)
from chaos.cli import main
from chaos.cluster.targets import target_of
from chaos.nemesis.rollout import restarts_before
from chaos.runner.cell import run_command

pytestmark = pytest.mark.timeout(400)

ROOT = Path(__file__).parents[3]
MACHINE = "released:Ledger"
V1 = """
from chaos.workloads import ledgers
from consensus import migration

print("a module may print")

class Ledger(ledgers.Ledger, label="v1", auto_switch=True):
    pass
"""
V2 = V1.replace("v1", "v2")
FAILING_MIGRATION = """
    @migration(2)
    def convert(self) -> None:
        self.count //= 0
"""
NEW_COLUMN = """
    migrations = (*ledgers.SqliteLedger.migrations, "ALTER TABLE calls ADD COLUMN note TEXT")
"""


@pytest.fixture
def releases(tmp_path, enter_project, monkeypatch):
    """Return a function that writes two releases, and returns their target."""

    def write(old, new):
        (tmp_path / "released.py").write_text(old)
        (tmp_path / "next").mkdir()
        if new is not None:
            (tmp_path / "next/released.py").write_text(new)
        enter_project(tmp_path)
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        return MachineTarget(MACHINE, next_release="next")

    return write


def failure_of(target):
    with pytest.raises(CellFailed) as failure:
        check_cell(target, "calls", faults="", seconds=2)
    return failure.value


def failed_checks(failure):
    results = failure.result.report.results
    return {result.checker for result in results if result.verdict is not Verdict.OK}


@pytest.mark.slow
def test_a_command_that_is_dropped_at_begin_is_found(releases):
    defect = "import tests.chaos.rollout.dropped_command\n"
    failure = failure_of(releases(defect + V1, defect + V2))
    assert failure.result.verdict is Verdict.VIOLATED
    assert failure.result.report.lost_writes > 0
    assert failed_checks(failure) == {"exactly-once", "events"}


@pytest.mark.slow
def test_a_release_whose_migration_fails_is_reported_and_rolled_back(releases):
    failure = failure_of(releases(V1, V2.replace("True", "True, version=2") + FAILING_MIGRATION))
    assert failure.result.report.violations == {Kind.NOT_DEPLOYED: 1}
    assert failed_checks(failure) == {"rollout"}
    assert "ZeroDivisionError" in str(failure)


@pytest.mark.slow
def test_restarts_that_keep_the_label_do_not_pass(releases):
    only_in_the_check = """'v1' if 'serve' in __import__('sys').argv else 'v2'"""
    failure = failure_of(releases(V1, V1.replace('"v1"', only_in_the_check)))
    assert failure.result.report.violations == {Kind.NOT_DEPLOYED: 1}
    assert "the label is still 'v1'" in str(failure)


@pytest.mark.slow
def test_a_database_is_migrated_although_all_members_are_killed(releases):
    old, new = (text.replace("Ledger", "SqliteLedger") for text in (V1, V2))
    releases(old, new + NEW_COLUMN)
    target = MachineTarget("released:SqliteLedger", next_release="next")
    result = check_cell(target, "sqlite", faults="kill-all", seconds=2, seed=1)
    evidence = [event.evidence for event in read_history(result.history_path).faults]
    assert "the group has switched from the label 'v1' to 'v2'" in evidence


@pytest.mark.slow
@pytest.mark.parametrize(
    ("new", "text"),
    [
        pytest.param(None, "both releases would run", id="missing"),
        pytest.param(V1, "both releases have the label 'v1'", id="same-label"),
        pytest.param(V2.replace("True", "False"), "auto_switch=True", id="manual"),
        pytest.param("def", "SyntaxError", id="broken"),
    ],
)
def test_a_release_that_cannot_begin_a_rollout_is_rejected(releases, new, text):
    with pytest.raises(TargetUnavailable, match=text):
        releases(V1, new).check()


@pytest.mark.slow
def test_the_advice_for_a_failed_import_loads_the_next_release(releases, monkeypatch):
    with pytest.raises(TargetUnavailable, match="ValueError: first second") as raised:
        releases(V1, r"raise ValueError('first\nsecond')").check()
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    command = str(raised.value).split("`")[1]
    done = subprocess.run(["sh", "-c", command], capture_output=True, timeout=60, check=False)
    assert b'next/released.py", line 1' in done.stderr


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("", "--next-release needs --machine"),
        ("--command program", "remove --next-release"),
        ("--target module:Target", "remove --next-release"),
        ("--workload calls", "nowhere is not a directory"),
        ("--workload calls --engine pysyncobj", "ignores labels"),
    ],
)
def test_wrong_options_are_rejected(options, text):
    result = CliRunner().invoke(main, ["run", "--next-release", "nowhere", *options.split()])
    assert result.exit_code == 2
    assert text in result.output


@pytest.mark.slow
def test_scripted_faults_do_not_ignore_the_next_release(releases):
    target = releases(V1, V2)
    with pytest.raises(TargetUnavailable, match="next_release"):
        check_cell(target, "calls", faults=lambda cluster: None)
    with pytest.raises(TargetUnavailable, match="next_release"), start_cluster(target, "run"):
        pass


@pytest.mark.parametrize("kind", [MachineTarget, ReplicaTarget])
def test_a_repeated_run_deploys_the_same_release(kind):
    target = kind(MACHINE, next_release=Path("/next release"))
    assert "--next-release '/next release'" in run_command(CellOptions(target, (), 2, 0), "")
    assert vars(target_of(target.name, target.engine, MACHINE, **target.settings)) == vars(target)


@pytest.mark.parametrize("members", range(2, 10))
def test_a_fault_follows_the_restart_that_begins_the_switch(members):
    for faults in range(1, 30):
        counts = [restarts_before(fault, faults, members) for fault in range(1, faults + 1)]
        assert members // 2 + 1 in counts
        assert counts == sorted(counts)
        assert set(counts) <= set(range(1, members + 1))
