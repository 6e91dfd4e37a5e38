"""The status for support keeps the messages about hosts, and has nothing of the customer's data.

It is made in this process, for a member of a group whose shop has faults with marked data.
"""

import errno
import json
from types import SimpleNamespace

import pytest

from consensus import (
    CommandFailed,
    ReadFailed,
    Replica,
    StateMachine,
    StateSnapshot,
    StorageError,
    with_options,
)
from consensus.cli.diagnosis import diagnosis
from consensus.launcher.ports import free_addresses
from consensus.problems import Code, Problem
from tests.drills.shop import ON_DISK, WAIT_S, adding
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

MARKER = "marked-data"
FAULTS = """
    @command
    def fail(self, item: str): raise ValueError(item)
    @command
    def plan(self, item: str): context.schedule(self.fail, item, every=0.1, key=item)
"""


def diagnosis_of(replica):
    """These members have no client port, so each answers in place of a client."""
    client = SimpleNamespace(report=replica.report, health=lambda _: {"here": replica.health()})
    return diagnosis(client, None)


def assert_no_marker(drill, code):
    """The full report has the marker, and no member's file has it."""
    replicas = drill.group.replicas.values()
    drill.until(lambda: all(f'"code": "{code}"' in diagnosis_of(each) for each in replicas))
    assert all(MARKER in json.dumps(each.report().to_json()) for each in replicas)
    assert [each.name for each in replicas if MARKER in diagnosis_of(each)] == []


def test_a_failed_command_and_timer_leave_no_marker(drill):
    drill.found(drill.release(adding(FAULTS)))
    with pytest.raises(CommandFailed, match=MARKER):
        drill.shop().fail(MARKER)
    drill.shop().plan(MARKER)
    assert_no_marker(drill, "timer-failing")


def test_a_halted_member_leaves_no_marker(drill):
    halting = "(MethodMachine", "(MethodMachine, halt_on_error=True"
    drill.found(drill.release(adding(FAULTS), halting), size=1)
    drill.stop_load()
    with pytest.raises(Exception, match=r"halted|failed|stopped"):
        with_options(drill.shop(), timeout_s=2).fail(MARKER)
    assert_no_marker(drill, "member-halted")


def test_a_failed_migration_leaves_no_marker_in_other_problems(drill, tmp_path):
    """SQLite's message quotes a value, and a member that cannot save a backup says why not."""
    rolling = "source_label(__name__)", "source_label(__name__), auto_switch=True"
    script = '(name)"', """(name)", "UPDATE items SET name = json_extract('{}', name)\""""
    drill.found(drill.release(rolling, source=ON_DISK))
    drill.shop().execute("UPDATE items SET name = ?", [MARKER])
    failing = drill.release(rolling, script, source=ON_DISK)
    backups = {"backup_directory": tmp_path / "saved", "backup_interval_s": 0.2}
    drill.group.stop("a")
    drill.group.start("a", machines=[failing.Shop], wait=False, **backups)
    drill.advice("rollout-failed", MARKER)
    wait_until_sync(lambda: drill.group.replicas["a"].status().paused_index > 0, WAIT_S)
    failures = drill.group.replicas["a"].report().details["a"].backup.failures
    drill.until(lambda: drill.group.replicas["a"].report().details["a"].backup.failures > failures)
    assert_no_marker(drill, "backup-failed")
    drill.stop_load()
    drill.group.stop("b", "c")
    drill.until(lambda: '"code": "no-leader"' in diagnosis_of(drill.group.replicas["a"]))
    assert MARKER not in diagnosis_of(drill.group.replicas["a"])


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (ValueError(MARKER), "ValueError"),
        (OSError(MARKER), "OSError"),
        (OSError(errno.EIO, MARKER, MARKER), "Input/output error"),
        (StorageError(MARKER), "StorageError"),
        (ReadFailed(MARKER), "ReadFailed"),
    ],
    ids=["value", "text", "number", "storage", "read"],
)
def test_a_failed_backup_leaves_no_marker(error, shown, drill, tmp_path):
    class Unreadable(StateSnapshot):
        def chunks(self):
            raise error

    class Files(StateMachine):
        def apply(self, entry):
            pass

        def query(self, request):
            pass

        def snapshot(self):
            return Unreadable()

        def restore(self, data):
            pass

    replica = Replica(*free_addresses(1), (), tmp_path / "a", backup_directory=tmp_path / "saved")
    replica.replicate(Files())
    with replica:
        drill.until(lambda: '"code": "backup-failed"' in diagnosis_of(replica))
        assert shown in diagnosis_of(replica) and MARKER not in diagnosis_of(replica)


def test_the_cause_of_a_problem_of_the_host_is_kept(drill, tmp_path):
    (tmp_path / "saved").write_text("a file in place of the directory")
    drill.found(drill.release(), options_of_a={"backup_directory": tmp_path / "saved"})
    problem = drill.advice("backup-failed", str(tmp_path / "saved"))
    drill.until(
        lambda: all(problem.text in diagnosis_of(it) for it in drill.group.replicas.values())
    )


def test_an_unknown_code_is_not_data_free():
    fields = Problem(Code.DISK_LOW, MARKER).to_json()
    assert Problem.from_json(fields).code.is_data_free
    assert not Problem.from_json(fields | {"code": "of-a-later-release"}).code.is_data_free
