"""The histories with switches reject wrong groups. ``python -m tests.lifecycle`` runs many."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History, Setup, Step
from tests.lifecycle.switches.search import Switches

pytestmark = pytest.mark.slow

SETTLE = Step("settle")


def call(machine: str, method: str, **arguments: object) -> list[Step]:
    step = Step("command", machine=machine, method=method, arguments=arguments, timeout_s=30)
    return [step, SETTLE]


def verdict(machines: tuple[str, ...], steps: list[Step], *, has_labels: bool = True) -> str:
    violation = Switches(has_labels=has_labels).replay(History(Setup(machines), steps)).violation
    return str(violation or "correct")


@pytest.mark.parametrize("machine", ["Till", "Receipts"])
def test_a_changed_constant_in_a_rolling_restart_is_found(machine: str) -> None:
    sale = call(machine, "sell", item=1)
    steps = [*sale, Step("publish"), Step("deploy", member=1), *sale, Step("deploy"), SETTLE]
    assert verdict((machine,), steps, has_labels=False).startswith("wrong ")


def test_a_lock_that_ends_before_its_holder_expects_is_found() -> None:
    first, second = (
        call("Locks", "acquire", name="lock", owner=owner, ttl_ms=1) for owner in ("one", "two")
    )
    steps = [*first, Step("advance_clock"), *second]
    assert verdict(("Till", "Locks"), steps).startswith("two holders")


@pytest.mark.parametrize("machine", ["Till", "Receipts"])
def test_a_repair_after_a_change_keeps_the_earlier_effects_or_refuses(machine: str) -> None:
    sale = call(machine, "sell", item=1)
    change = [Step("publish", change="command"), Step("deploy"), SETTLE]
    steps = [*sale, *sale, *change, *sale, Step("repair"), Step("repair", sale=1)]
    assert verdict((machine,), steps, has_labels=False) == "correct"


@pytest.mark.drill("migration-failed")
@pytest.mark.parametrize(
    ("machine", "defect", "shapes", "goes_back"),
    [
        ("Till", "raises", "field", True),
        ("Till", "raises", "class", True),
        ("Till", "kills", "field and class", False),
        ("Till", "no start", "", True),
        ("Till", "late kill", "", False),
        ("Receipts", "hangs", "", True),
        ("Receipts", "late", "", False),
    ],
)
def test_a_failed_release_changes_nothing(machine, defect, shapes, goes_back) -> None:
    begin = Step("begin_switch", change=defect, shapes=shapes, timeout_s=30)
    history = History(Setup((machine,)), [begin, Step("end_switch", goes_back=goes_back)])
    result = Switches().replay(history)
    assert result.violation is None
    assert any(event.startswith("event failed") for event in result.counts)


@pytest.mark.parametrize(
    ("defect", "outcome"),
    [
        ("not deterministic", "corrected"),
        ("unstorable", "corrected under its label"),
        ("halts", "corrected under its label"),
        ("class attribute", "corrected under its label"),
    ],
)
def test_a_release_that_has_started_is_corrected(defect: str, outcome: str) -> None:
    steps = [Step("check_and_begin", change=defect), Step("deploy"), Step("end_switch")]
    result = Switches().replay(History(Setup(("Till",)), steps))
    assert result.violation is None
    assert result.counts[f"release {defect}: {outcome}"]


@pytest.mark.parametrize(
    ("machine", "defect", "hosts"),
    [
        ("Till", "host", (1,)),
        ("Receipts", "late host", "leader"),
        ("Till", "late host", "followers"),
    ],
)
def test_a_migration_that_fails_on_some_hosts_loses_nothing(machine, defect, hosts) -> None:
    steps = [Step("check_and_begin", change=defect, hosts=hosts), Step("deploy_and_lose_leader")]
    result = Switches().replay(History(Setup((machine,)), steps))
    assert result.violation is None
    assert result.counts["operation deploy_and_lose_leader"]


def test_the_advice_for_a_lone_member_whose_replay_differs_works() -> None:
    sales = {"machine": "Till", "method": "sell", "arguments": {"item": 35}}
    steps = [
        Step("check_and_begin", change="host", hosts="leader"),
        Step("join", through=4, overlap_ms=2),
        Step("keep_reading"),
        Step("repair", member=4),
        Step("check_and_begin", change="class attribute", hosts="followers"),
        Step("begin_calls", **sales, member=3, query=2, withhold=True, lead_ms=2),
        Step("remove", member=3, through=4, overlap_ms=2),
    ]
    setup = Setup(("Till",), size=1, founders=1, snapshot_entries=10, earlier=True)
    assert Switches().replay(History(setup, steps)).violation is None


def test_a_hanging_trial_ends_on_members_with_further_arguments() -> None:
    begin = Step("begin_switch", change="hangs", timeout_s=30)
    steps = [Step("set_priority", priority=0), SETTLE, begin, Step("end_switch")]
    assert verdict(("Till",), steps) == "correct"


@pytest.mark.drill("migration-failed")
def test_the_kept_backup_undoes_a_failure_after_migrate() -> None:
    steps = [Step("restore_kept_backup", shapes="field and class")]
    assert verdict(("Till", "Receipts"), steps) == "correct"
