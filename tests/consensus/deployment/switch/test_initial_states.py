"""The log is replayed from the state in which it began, whatever ``__init__`` creates now."""

import pytest

from consensus import IncompatibleProgram, Replay, check_release
from tests.consensus.deployment.switch.editions import COMMENTED, COUNTER

OWN_STORAGE = """
    def dump_state(self):
        return self.value

    def load_state(self, state):
        self.value = state
"""
WITH_TABLE = COUNTER.replace("query\n\n", "query, Table\n\n", 1).replace(
    "-> None:\n", "-> None:\n        self.rows = Table({1: 'a'})\n"
)
WITH_OBJECT = COUNTER.replace("-> None:\n", "-> None:\n        self.mode = settings.MODE\n")
JOBS = """
from consensus import command
from statemachines import Queue

class Jobs(Queue):
    def __init__(self):
        super().__init__()
        self.names = []

    def dump_state(self):
        return {"names": self.names}

    def load_state(self, state):
        self.names[:] = state["names"]

    @command
    def note(self, name: str) -> None:
        self.names.append(name)
"""
MODE = "import enum\nclass Mode(enum.Enum):\n    ON = 1\nMODE = Mode.ON"


@pytest.fixture
def counter(load):
    def install(start, source=COUNTER):
        source = source.replace("self.value = 0", "self.value = settings.START")
        return load(f"import settings\n{source}", settings=f"{MODE}\nSTART = {start}").Counter

    return install


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("source", "size"),
    [(COUNTER, 1), (COUNTER, 3), (COUNTER + OWN_STORAGE, 1), (WITH_TABLE, 1), (WITH_OBJECT, 1)],
    ids=["alone", "three members", "own storage", "table", "class of the settings"],
)
def test_a_constant_outside_the_label_changes_no_result(replica_group, counter, source, size):
    old = counter(0, source)
    group = replica_group(old, size=size)
    assert group.proxy(old).add(5) == 5
    group.settle()
    new = counter(45, source)
    group.restart(crash=True, machines=[new])
    assert group.proxy(new).add(1) == 6
    group.settle()
    group.stop(crash=True)
    with Replay(new(), group.directory / "a", uncommitted=True) as replay:
        assert replay.machine.value == 6


def test_a_constructor_argument_changes_no_result(replica_group, load):
    source = COUNTER.replace("(self) -> None", "(self, start)").replace("= 0", "= start")
    kind = load(source).Counter
    group = replica_group(lambda: kind(0), size=1)
    group.proxy(kind).add(5)
    group.restart(crash=True, machines=[lambda: kind(45)])
    assert group.proxy(kind).read() == 5


@pytest.mark.slow
def test_an_edit_that_may_replay_the_log_keeps_the_initial_state(replica_group, counter):
    group = replica_group(old := counter(0), size=1)
    group.proxy(old).add(5)
    for source in COUNTER, COMMENTED:
        group.restart(crash=True, machines=[new := counter(45, source)])
        assert group.proxy(new).read() == 5


@pytest.mark.slow
def test_an_attribute_that_no_snapshot_has_keeps_its_first_value(replica_group, load, counter):
    group = replica_group(first := load(COUNTER.replace("value", "total")).Counter, size=1)
    group.proxy(first).add(1)
    source = COUNTER.replace("-> None:\n", "-> None:\n        self.total = 0\n")
    group.restart(machines=[old := counter(0, source)])
    assert group.proxy(old).add(5) == 5
    group.restart(crash=True, machines=[new := counter(45, source)])
    assert group.proxy(new).read() == 5


def test_an_initial_value_that_no_longer_exists_does_not_lock_the_member_out(replica_group, load):
    source = "import settings\n" + COUNTER.replace("= 0", "= settings.START").replace("+=", "=")
    settings = "import enum\nclass Mode(enum.Enum):\n    {0} = '{0}'\nSTART = Mode.{0}"
    group = replica_group(old := load(source, settings=settings.format("OLD")).Counter, size=1)
    group.proxy(old).add(5)
    assert (group.directory / "a" / "initial.json").exists()
    group.stop()
    group.start(machines=[new := load(source, settings=settings.format("NEW")).Counter])
    assert group.proxy(new).read() == 5


def test_a_snapshot_with_all_attributes_needs_no_initial_state(replica_group, load):
    source = "import settings\n" + COUNTER.replace("= 0", "= settings.MODE").replace("+=", "=")
    group = replica_group(old := load(source, settings=MODE).Counter, size=1)
    group.proxy(old).add(4)
    group.replicas["a"].save_snapshot()
    group.proxy(old).add(5)
    new = load(source, settings=MODE.replace("= 1", "= 2")).Counter
    group.restart(crash=True, machines=[new])
    assert group.proxy(new).read() == 5


@pytest.mark.slow_variants
@pytest.mark.parametrize("has_snapshot", [False, True], ids=["no snapshot", "new attributes"])
def test_a_log_is_not_replayed_without_its_initial_state(replica_group, load, has_snapshot):
    def install(mode, start):
        settings = f"{MODE.replace('= 1', f'= {mode}')}\nSTART = {start}"
        source = WITH_OBJECT.replace("= 0", "= settings.START\n        self.total = 0")
        return load(f"import settings\n{source}", settings=settings).Counter

    if has_snapshot:
        group = replica_group(first := load(COUNTER.replace("value", "total")).Counter, size=1)
        group.proxy(first).add(1)
        group.restart(machines=[old := install(1, 0)])
    else:
        group = replica_group(old := install(1, 0), size=1)
    assert group.proxy(old).add(5) == 5
    group.stop(crash=True)
    with pytest.raises(IncompatibleProgram, match="initial state of Counter"):
        group.start(machines=[install(2, 45)])
    group.start(machines=[undone := install(1, 0)])
    assert group.proxy(undone).read() == 5


@pytest.mark.parametrize("source", [COUNTER, WITH_OBJECT], ids=["plain", "class of the settings"])
def test_a_reused_machine_applies_no_command_twice(replica_group, counter, source):
    kind = counter(0, source)
    machine = kind()
    group = replica_group(lambda: machine, size=1)
    group.proxy(kind).add(5)
    group.restart(crash=True)
    assert group.proxy(kind).read() == 5


def test_a_check_of_a_crashed_member_changes_no_running_machine(replica_group, load):
    kind = load(JOBS).Jobs
    running = kind()
    crashed = replica_group(kind, size=1)
    for group in crashed, replica_group(lambda: running, size=1):
        group.proxy(kind).note("x")
    crashed.stop(crash=True)
    check_release(running, crashed.directory / "a")
    assert running.names == ["x"]
