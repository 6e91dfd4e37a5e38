"""Bursts exceed the window, and overlap elections, failure votes and rollouts."""

from __future__ import annotations

from random import Random

import pytest

from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject
from consensus.testing.lifecycle.registry import Choices
from tests.lifecycle.bursts import BURSTS_MAX, with_bursts
from tests.lifecycle.machines import subjects
from tests.lifecycle.rollouts.search import Rollouts
from tests.lifecycle.shop import Shop


def test_bursts_are_inserted_before_the_calls_of_a_fault() -> None:
    steps = [Step(name) for name in ("command", "begin_calls", "crash") * 50]
    found = list(with_bursts(steps, Choices(Random(1), [Subject(Shop)], 0)))
    assert [step for step in found if step.operation != "burst"] == steps
    following = [found[at + 1] for at, step in enumerate(found) if step.operation == "burst"]
    assert [step.operation for step in following] == ["begin_calls"] * BURSTS_MAX


def burst(machine: str, method: str, **arguments: object) -> Step:
    return Step("burst", 500, machine=machine, method=method, calls=300, **arguments)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "steps", "counted"),
    [
        (
            "Shop",
            [burst("Shop", "order", via="sync_client"), Step("crash", member="leader")],
            "pair crash during burst",
        ),
        (
            "Vault",
            [burst("Vault", "transfer"), Step("break_hosts", members=(1,), error="file")],
            "error file in a command",
        ),
        (
            "Till",
            [Step("publish"), burst("Till", "sell", via="sync_client"), Step("roll")],
            "event label changed",
        ),
    ],
    ids=["election", "failure vote", "rollout"],
)
def test_a_burst_overlaps(machine: str, steps: list[Step], counted: str) -> None:
    lifecycle = Rollouts() if machine == "Till" else Lifecycle(*subjects())
    # The first burst has no faults, so its calls can only fail because the window is full.
    alone = next(step for step in steps if step.operation == "burst").arguments
    first = Step("burst", machine=machine, method=alone["method"])
    history = History(Setup((machine,)), [first, Step("settle"), *steps, Step("settle")])
    result = lifecycle.replay(history)
    assert result.violation is None, f"{result.violation}\n{result.history}"
    assert result.counts["operation burst"] == 2
    assert result.counts["outcome rejected in a burst"]
    assert result.counts[counted]
