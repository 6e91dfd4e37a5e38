"""The lifecycle test finds defects that are planted in a machine or in the library."""

from __future__ import annotations

import itertools
import random
from typing import Any

import attrs
import pytest
from hypothesis import strategies as st

from consensus import ConfigError, Health, MethodMachine, Node, Replica, Stream, command, query
from consensus.errors import Halted
from consensus.services.deduplication import headers
from consensus.storage.files import RealFile
from consensus.testing import disks
from consensus.testing.lifecycle import History, Setup, Step, Subject, check_lifecycle
from consensus.testing.lifecycle.registry import OPERATIONS, Operation
from consensus.testing.lifecycle.run import Run
from statemachines import Counter
from tests.lifecycle.machines import Documents, orders, subjects
from tests.lifecycle.verdicts import verdict

pytestmark = pytest.mark.slow

ADD = {"machine": "Counter", "method": "add", "arguments": {"amount": 1}}
READ = {"machine": "Counter", "method": "read", "arguments": {}}


@pytest.fixture(autouse=True)
def _calls_outlast_a_busy_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.testing.lifecycle.calls.TIMEOUT_S", 30)


@pytest.fixture
def short_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the waits that a planted defect never lets end, but not those for a recovery."""
    until = Run.until

    def shortened(run: Run, guarantee: int, kind: str, obstacle: Any) -> None:
        run.patience_s = 60 if guarantee == 4 else 0.5
        try:
            until(run, guarantee, kind, obstacle)
        finally:
            run.patience_s = 60

    monkeypatch.setattr(Run, "until", shortened)


class Forgetful(MethodMachine):
    def __init__(self) -> None:
        self.count = 0

    def dump_state(self) -> Any:
        return None

    def load_state(self, state: Any) -> None:
        self.count = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

    @query
    def read(self) -> int:
        return self.count


@pytest.mark.timeout(600)
def test_a_failure_shrinks_to_a_few_steps_that_can_be_replayed() -> None:
    without = OPERATIONS.keys() - {"query", "stop", "start", "snapshot", "advance_clock"}
    with pytest.raises(AssertionError, match="the model returns") as found:
        check_lifecycle(Forgetful, seeds=range(100), steps=15, without=without, shrink_s=400)
    printed = str(found.value).partition("replay=")[2]
    history = eval(printed, {"History": History, "Setup": Setup, "Step": Step})
    assert {"command", "stop"} <= {step.operation for step in history.steps}
    assert len(history.steps) <= 6
    with pytest.raises(AssertionError, match="the model returns"):
        for _ in range(20):  # overlapping steps can interleave in another way
            check_lifecycle(Forgetful, replay=history)


def test_an_extreme_argument_that_halts_the_group_is_found() -> None:
    class Inverse(MethodMachine, halt_on_error=True):
        @command
        def of(self, number: int) -> float:
            return 1 / float(number or 1)

    without = OPERATIONS.keys()
    with pytest.raises(AssertionError, match=r"(?s)halted member.*'number': -?10\*\*5000"):
        check_lifecycle(Inverse, seeds=range(100), without=without, shrink_s=0)
    given = {"of": {"number": st.integers(1, 9)}}
    check_lifecycle(Inverse, arguments=given, seeds=[0], without=without)


def test_a_command_that_is_not_deterministic_is_found() -> None:
    class Dice(MethodMachine):
        @command
        def roll(self) -> None:
            self.last = random.random()  # raftyard: allow

    step = Step("command", machine="Dice", method="roll", arguments={}, timeout_s=30)
    assert verdict(Subject(Dice), step) == "wrong state"


def test_a_release_that_cannot_read_the_earlier_snapshot_is_found() -> None:
    class Orders(orders(2)):  # type: ignore[misc]
        def load_state(self, state: Any) -> None:
            self.prices = state["renamed"]

    place = Step("command", machine="Orders", method="place", arguments={}, timeout_s=30)
    subject = Subject(Orders, earlier=orders(1), rolling=False)
    found = verdict(subject, place, Step("upgrade_group"), setup=Setup(earlier=True))
    assert found in ("failed start", "halted member")


@pytest.mark.skipif(not disks.IS_SUPPORTED, reason="needs Linux")
@pytest.mark.parametrize("fault", ["crash", "lose_power"])
def test_a_missing_sync_is_found_by_power_loss(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    def stop_syncing(run: Run) -> None:
        monkeypatch.setattr(RealFile, "sync", lambda file: None)

    monkeypatch.setitem(OPERATIONS, "plant", Operation(stop_syncing, 0, lambda choices: {}))
    steps = Step("plant"), Step("command", **ADD, timeout_s=30), Step(fault, member="all")
    found = verdict(Subject(Counter), *steps, Step("command", **ADD, timeout_s=30))
    assert found == ("correct" if fault == "crash" else "two entries at one index")


def test_an_ignored_idempotency_key_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    keyed = headers.keyed
    monkeypatch.setattr(headers, "keyed", lambda key, data: keyed(str(random.random()), data))
    steps = Step("keyed_command", **ADD), Step("repeat_key")
    assert verdict(Subject(Counter), *steps) == "wrong result"


def test_a_discarded_state_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def rebuild_unasked(run: Run) -> None:
        run.group.replicas["b"].rebuild(60)

    monkeypatch.setitem(OPERATIONS, "plant", Operation(rebuild_unasked, 0, lambda choices: {}))
    steps = Step("command", **ADD, timeout_s=30), Step("plant")
    assert verdict(Subject(Counter), *steps) == "discarded state"


def lose_removals(run: Run) -> None:
    """The removals of two of three members have timed out, and neither was made."""
    run.members["a"].removals = run.members["b"].removals = 1


def test_a_member_whose_removal_was_lost_restarts_for_its_rebuild(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def plant(run: Run) -> None:
        run.members["b"].was_rebuilt = True
        with pytest.raises(Halted, match="At the next start it is rebuilt"):
            run.group.replicas["b"].rebuild(60)
        lose_removals(run)

    monkeypatch.setitem(OPERATIONS, "plant", Operation(plant, 0, lambda choices: {}))
    journal = next(subject for subject in subjects() if subject.is_plain)
    assert verdict(journal, Step("plant")) == "correct"


def test_a_halt_of_a_member_whose_removal_was_lost_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def halt(node: Node) -> None:
        node.halt("planted")

    def plant(run: Run) -> None:
        lose_removals(run)
        run.group.replicas["a"]._run(halt)

    monkeypatch.setitem(OPERATIONS, "plant", Operation(plant, 0, lambda choices: {}))
    assert verdict(Subject(Counter), Step("plant")) == "halted member"


@pytest.mark.usefixtures("short_patience")
def test_a_member_that_is_ready_without_data_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Replica, "health", lambda *arguments: Health(True, True))
    assert verdict(Subject(Counter), Step("lose_disk")) == "ready without data"


def test_a_watch_that_goes_back_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is the second of two equal watches."""
    numbers = itertools.count()

    def second_goes_back(stream: Stream[int]) -> Any:
        is_second = next(numbers) == 1
        while True:
            value = stream.get()
            yield from [value, 0] if value and is_second else [value]

    monkeypatch.setattr(Stream, "__iter__", second_goes_back)
    steps = Step("watch", **READ), Step("command", **ADD, timeout_s=30)
    assert verdict(Subject(Counter), *steps) == "watch goes back"


def test_a_missing_event_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def without_a(stream: Stream[Any]) -> Any:
        return (event for event in iter(stream.__next__, None) if event.value != "a")

    monkeypatch.setattr(Stream, "__iter__", without_a)
    store = {"machine": "Documents", "method": "store", "timeout_s": 30}
    steps = [Step("command", **store, arguments={"name": name, "value": 1}) for name in "ab"]
    subscribe = Step("subscribe", machine="Documents")
    assert verdict(Subject(Documents), subscribe, *steps) == "wrong events"


@pytest.mark.usefixtures("short_patience")
@pytest.mark.parametrize(
    ("problems", "expected"), [(("they differ",), "false alarm"), ((), "unreported difference")]
)
def test_wrong_reports_are_found(
    monkeypatch: pytest.MonkeyPatch, problems: tuple[str, ...], expected: str
) -> None:
    status = Node.status
    monkeypatch.setattr(Node, "status", lambda node: attrs.evolve(status(node), problems=problems))
    steps = Step("command", **ADD, timeout_s=30), Step("diverge")
    assert verdict(Subject(Counter), *steps) == expected


def test_wrong_use_is_explained() -> None:
    class Untyped(MethodMachine):
        @command
        def put(self, key):  # type: ignore[no-untyped-def]
            pass

    with pytest.raises(ConfigError, match=r"annotate it, or pass arguments=\{'put': \{'key'"):
        check_lifecycle(Untyped)
    with pytest.raises(ConfigError, match="has no method 'ad'"):
        check_lifecycle(Counter, arguments={"ad": {}})
    with pytest.raises(ConfigError, match="'reboot' is not one of"):
        check_lifecycle(Counter, without=["reboot"])
    with pytest.raises(TypeError, match="pass the class"):
        check_lifecycle(Counter())  # type: ignore[arg-type]
