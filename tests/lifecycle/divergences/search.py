"""Generates histories in which faults and rollouts fall between the comparisons of a divergence."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, Self
from unittest import mock

from consensus.deployment.switch.gate import ProgramGate
from consensus.problems import Code, Problem
from consensus.testing.lifecycle import Setup, Step, Subject
from consensus.testing.lifecycle.registry import Choices
from consensus.testing.lifecycle.search import SEEDS_PER_EXAMPLES, Result, draw_step
from tests.lifecycle.divergences.marks import Marks, Witness
from tests.lifecycle.rollouts.installer import Installer
from tests.lifecycle.rollouts.run import RolloutRun
from tests.lifecycle.rollouts.search import Rollouts, _short_step

MACHINES = ("Till", "Marks")
STEPS = [
    *["stop", "crash", "crash", "lose_power", "start", "start", "partition", "heal", "heal"],
    *["transfer_leadership", "join", "backup", "snapshot", "command", "command", "choose"],
]


class DivergingRun(RolloutRun):
    def __enter__(self) -> Self:
        skip = ProgramGate.skip_snapshot

        def note_and_skip(gate: ProgramGate, state: Any) -> None:
            self.extensions["witness"].note_skipped(gate)
            skip(gate, state)

        super().__enter__()
        self._cleanup.enter_context(mock.patch.object(ProgramGate, "skip_snapshot", note_and_skip))
        return self

    def may_differ(self) -> bool:
        return True

    def expected_problems(self) -> set[Code]:
        """The programs' labels do not cover ``Marks``, which never changes."""
        return {*super().expected_problems(), Code.LABEL_INCOMPLETE}


class PatientInstaller(Installer):
    """Rebuilds no member for a difference that the members are about to confirm."""

    def _differing(self, name: str, problem: Problem) -> list[str]:
        return []


class Divergences(Rollouts):
    """Every second history has a rollout, and every third has a second divergence."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.subjects["Marks"] = Subject(Marks, arguments=dict.fromkeys(["mark", "tell", "look"]))

    def explore(self, seed: int, steps: int) -> Result:
        random = Random(seed)
        size = random.choice([3] * 6 + [2, 4, 5])
        setup = Setup(MACHINES, size, size, random.choice([None, 3, 10]))
        choices = Choices(random, [self.subjects["Till"]], seed // SEEDS_PER_EXAMPLES)
        for examples in self.subjects["Till"].examples.values():
            examples.draw(choices.examples_seed)
        drawn = self._story(choices, has_rollout=seed % 2 == 0, marks=1 + (seed % 3 == 0))
        allowed = (step for step in drawn if step.operation not in self._without)
        return self._run(setup, allowed, self._patience_s)

    def _story(self, choices: Choices, *, has_rollout: bool, marks: int) -> Iterator[Step]:
        random = choices.random
        if has_rollout:
            yield Step("publish", change="constant")
        names = STEPS + ["upgrade"] * 10 * has_rollout
        for _ in range(marks):
            if random.random() < 0.5:
                yield _short_step(random.choice(names), choices)
            yield draw_step("mark", choices, 0)
            for _ in range(3):
                yield draw_step("compare", choices, 0)
                for name in random.choices(names, k=random.randrange(3)):
                    yield _short_step(name, choices)
        yield draw_step("end_rollout", choices, 0)

    def _new_run(self, subjects: Sequence[Subject], setup: Setup, patience_s: float) -> RolloutRun:
        run = DivergingRun(subjects, setup, patience_s, self._options)
        run.extensions["operator"] = PatientInstaller(run)
        run.extensions["witness"] = Witness(run)
        return run
