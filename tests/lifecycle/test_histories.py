"""Each kind of machine passes a history. ``python -m tests.lifecycle`` runs many more."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from consensus.testing.lifecycle import History, Lifecycle, Setup, Step
from consensus.testing.lifecycle.registry import OPERATIONS
from tests.lifecycle import bursts, refactorings  # noqa: F401  (the runner reports bursts)
from tests.lifecycle.machines import subjects
from tests.lifecycle.switches import operations  # noqa: F401  (the runner reports them too)

pytestmark = pytest.mark.slow

SUBJECTS = {subject.name: subject for subject in subjects()}


def check(history: History) -> None:
    violation = Lifecycle(*SUBJECTS.values()).replay(history).violation
    assert violation is None, f"{violation}\n{history}"


def call(machine: str, method: str, **arguments: object) -> Step:
    return Step("command", machine=machine, method=method, arguments=arguments)


@pytest.mark.parametrize("name", ["Account", "CountingQueue", "Visits", "Notes", "Journal"])
def test_a_random_history(name: str) -> None:
    subject = SUBJECTS[name]
    result = Lifecycle(subject).explore(list(SUBJECTS).index(name), 50)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert len(result.history.steps) >= 50


@pytest.mark.parametrize(
    "history",
    [
        History(Setup(("Counter",)), [call("Counter", "add", amount=10**5000)]),
        History(Setup(("Documents",)), [call("Documents", "parse", name="", text="[" * 50_000)]),
        History(Setup(("CountingQueue",)), [call("CountingQueue", "note"), Step("stop")]),
        History(Setup(("Counter",), founders=1), [call("Counter", "add"), Step("lose_disk")]),
        History(
            Setup(("Counter",), size=2, founders=2),
            [call("Counter", "add"), *map(Step, ("add_absent", "start_absent", "lose_disk"))],
        ),
        History(
            Setup(("Counter",), founders=1),
            [
                call("Counter", "add"),
                Step("partition", member=1, size=2),
                Step("lose_disk"),
                Step("join", through=1),
                call("Counter", "add"),
            ],
        ),
        History(
            Setup(("Orders",), earlier=True),
            [
                call("Orders", "place"),
                Step("upgrade_group"),
                Step("rebuild"),
                Step("join", through=1),
            ],
        ),
        *(
            History(
                Setup(machines, earlier=True),
                [call("Orders", "place"), Step("upgrade_group"), Step("damage_state")],
            )
            for machines in [("Orders",), ("Orders", "Database")]
        ),
        History(
            Setup(("Ledger",), earlier=True),
            [call("Ledger", "apply", data=b"a"), Step("upgrade_group")],
        ),
        History(
            Setup(("Documents",), snapshot_entries=3),
            [
                Step("stop", member=2, stay_down=True),
                *(call("Documents", "store", name="a", value=number) for number in range(20)),
                call("Documents", "parse", name="", text="[" * 50_000),
            ],
        ),
    ],
    ids=[
        "huge integer",
        "deep nesting",
        "subclass",
        "lost founder",
        "a learner is no third voter",
        "join beside a lost founder",
        "new code on empty members",
        "new code and a damaged snapshot",
        "new code and a damaged checkpoint",
        "new code of a plain machine",
        "vote without a member that needs a snapshot",
    ],
)
def test_a_shrunk_history(history: History) -> None:
    check(history)


def test_a_history_with_a_release_from_the_matrix() -> None:
    steps: list[str] = []
    refactorings.explore(9, steps)
    assert "upgrade all" in steps[refactorings.STEPS :]


def test_the_runner_reports_every_operation() -> None:
    command = [sys.executable, "-m", "tests.lifecycle", "--seeds=0..1", "--steps=10"]
    ended = subprocess.run(
        [*command, "--machines=Counter"],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    rows = [line.split(" | ") for line in ended.stdout.splitlines()]
    counts = [int(row[1]) for row in rows if row[0].removeprefix("| ") in OPERATIONS]
    # pytest has also imported the steps that only fixed histories use.
    modules = "defects.histories", "divergences.histories", "test_hosts", "test_unattended"
    fixed = [f"tests.lifecycle.{name}" for name in modules]
    assert len(counts) == sum(each.function.__module__ not in fixed for each in OPERATIONS.values())
    assert f"2 histories with {sum(counts)} steps" in ended.stdout
