"""The product's diagnosis keeps the messages about hosts, and has nothing of the customer's data.

The route runs in this process, on a member of a group whose shop has faults with marked data.
"""

import asyncio
import errno
import importlib.util
import json
import sys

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
from consensus.launcher.ports import free_addresses
from consensus.problems import Code, Problem
from tests.docs.manual import ROOT
from tests.drills.shop import ON_DISK, SECRET, WAIT_S, adding
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

MARKER = "marked-data"
FAULTS = """
    @command
    def fail(self, item: str): raise ValueError(item)
    @command
    def plan(self, item: str): context.schedule(self.fail, item, every=0.1, key=item)
"""


@pytest.fixture
def diagnosis_of(tmp_path, monkeypatch):
    """Returns the file of a member, as the example's route creates it."""
    Replica.create(tmp_path / "unused/data", "127.0.0.1:1")
    settings = {"HOME": str(tmp_path / "unused"), "SECRET": SECRET, "PASSWORD": SECRET}
    for name, value in settings.items():
        monkeypatch.setenv(f"SHOP_{name}", value)
    for function in "logging.basicConfig", "resource.setrlimit":  # they would outlast the test
        monkeypatch.setattr(function, lambda *_, **__: None)
    for name in "shop/shop", "product/shop_upgrade", "product/shop_admin", "product/shop_server":
        path = ROOT / f"examples/{name}.py"
        spec = importlib.util.spec_from_file_location(path.stem, path)
        server = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, path.stem, server)
        spec.loader.exec_module(server)
    server.version = lambda package: "1"  # the shop is not installed

    def diagnosis_of(replica):
        server.replica = replica
        return json.dumps(asyncio.run(server.diagnosis()))

    return diagnosis_of


def assert_no_marker(drill, diagnosis_of, code):
    """The full report has the marker, and no member's file has it."""
    replicas = drill.group.replicas.values()
    drill.until(lambda: all(f'"code": "{code}"' in diagnosis_of(each) for each in replicas))
    assert all(MARKER in json.dumps(each.report().to_json()) for each in replicas)
    assert [each.name for each in replicas if MARKER in diagnosis_of(each)] == []


def test_a_failed_command_and_timer_leave_no_marker(drill, diagnosis_of):
    drill.found(drill.release(adding(FAULTS)))
    with pytest.raises(CommandFailed, match=MARKER):
        drill.shop().fail(MARKER)
    drill.shop().plan(MARKER)
    assert_no_marker(drill, diagnosis_of, "timer-failing")


def test_a_halted_member_leaves_no_marker(drill, diagnosis_of):
    halting = "(MethodMachine,", "(MethodMachine, halt_on_error=True,"
    drill.found(drill.release(adding(FAULTS), halting), size=1)
    drill.stop_load()
    with pytest.raises(Exception, match=r"halted|failed|stopped"):
        with_options(drill.shop(), timeout_s=2).fail(MARKER)
    assert_no_marker(drill, diagnosis_of, "member-halted")


def test_a_failed_migration_leaves_no_marker_in_other_problems(drill, diagnosis_of, tmp_path):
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
    assert_no_marker(drill, diagnosis_of, "backup-failed")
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
def test_a_failed_backup_leaves_no_marker(error, shown, diagnosis_of, drill, tmp_path):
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


def test_the_cause_of_a_problem_of_the_host_is_kept(drill, diagnosis_of, tmp_path):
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
