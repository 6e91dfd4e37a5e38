"""Generates histories that each have one story of a rollout, with calls and faults in between."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any
from unittest import mock

from hypothesis import strategies as st

from consensus.services.time import timers as timer_runner
from consensus.testing.lifecycle import Lifecycle, Setup, Step, Subject
from consensus.testing.lifecycle.registry import Choices
from consensus.testing.lifecycle.search import SEEDS_PER_EXAMPLES, Result, draw_step
from tests.lifecycle.rollouts import operations
from tests.lifecycle.rollouts.installer import Installer
from tests.lifecycle.rollouts.run import CHANGES_TYPE, RolloutRun
from tests.lifecycle.switches import holders
from tests.lifecycle.switches.descriptions import remembered_descriptions
from tests.lifecycle.switches.programs import Defect, Program, machine_class

STORIES = (
    "good roll",
    "good interrupt",
    "good pause fault roll",
    "good stop_all",
    "good pause abandon",
    "good interrupt",
    "constant roll former roll",
    "good deploy_all",
    "early roll",
    "good interrupt",
    "good pause outlast fault roll",
    "good pause good upgrade upgrade",
    "late roll",
    "good interrupt",
    "good clean_pause stop_all",
    "constant majority downgrade good upgrade upgrade",
    "flaw roll",
    "early interrupt",
    "good pause outlast interrupt",
    "good upgrade fault upgrade fault upgrade",
    "good pause outage upgrade upgrade",
    "late interrupt",
    "good pause destroy deploy_all",
    "unstored roll constant upgrade outlast",
    "unstored roll constant save deploy_all",
)
"""Consecutive seeds take them in turn. A word is a key of ``RELEASES``, or stands for a step."""
ADOPTION = "mishap end_upgrade mishap mishap await_label"
"""It precedes every ``ADOPTIONS_EVERY``-th story, whose group begins without a label."""
ADOPTIONS_EVERY = 7
RELEASES = {
    "good": ["constant", "migration", "migration"],
    "constant": ["constant"],
    "former": ["former"],
    "early": [*operations.EARLY_DEFECTS, CHANGES_TYPE],
    "late": [Defect.LATE, Defect.LATE_KILL, Defect.HOST, Defect.LATE_HOST],
    "unstored": [Defect.CLASS_ATTRIBUTE],
    "flaw": [Defect.HALTS, Defect.HALTS, Defect.UNSTORABLE, Defect.CLASS_ATTRIBUTE],
}
CALLS = ["command"] * 4 + ["keyed_command", "repeat_key", "query", "watch", "subscribe"]
FAULTS = [
    *["stop", "crash", "crash", "lose_power", "partition", "silence", "snapshot"],
    *["transfer_leadership", "transfer_leadership", "destroy"],
]
COMMAND_TIMEOUT_S = 0.2
MACHINES = {("Till",): 10, ("Receipts",): 3, ("Till", "Receipts"): 2, ("Till", "Locks"): 1}
TIMER_WAITS = {"AFTER_SWITCH_S": 0.1, "SLEEP_MAX_S": 0.1}
"""They pass in real time, while the clock of the timers jumps."""
SIZES = {3: 20, 1: 1, 2: 1, 4: 1, 5: 1}


class Rollouts(Lifecycle):
    """A history has as many steps as its story needs."""

    def __init__(self, **options: Any) -> None:
        items = st.fixed_dictionaries({"item": st.integers(0, 99)})
        arguments = {"sell": items, "order": items, "order_regularly": items, "deliver": None}
        first = Program(pinned="", auto_switch=True)
        super().__init__(
            Subject(machine_class("Till", first), arguments=arguments),
            Subject(machine_class("Receipts", first), arguments={"sell": items}),
            holders.subject(),
            **options,
        )
        self._without.add("advance_clock")  # the load makes the timers due, so one check suffices

    def explore(self, seed: int, steps: int) -> Result:
        random = Random(seed)
        story = STORIES[seed % len(STORIES)]
        if adopts := seed % ADOPTIONS_EVERY == ADOPTIONS_EVERY - 1:
            story = f"{ADOPTION} {story}"
        (size,) = random.choices([*SIZES], [*SIZES.values()])
        (machines,) = random.choices([*MACHINES], [*MACHINES.values()])
        snapshot_entries = random.choice([3] if "outlast" in story else [None, None, 3, 10])
        setup = Setup(machines, size, size, snapshot_entries, earlier=adopts)
        subjects = [self.subjects[name] for name in machines]
        choices = Choices(random, subjects, seed // SEEDS_PER_EXAMPLES)
        for subject in subjects:
            for examples in subject.examples.values():
                examples.draw(choices.examples_seed)
        allowed = (it for it in self._steps(story, choices) if it.operation not in self._without)
        return self._run(setup, allowed, self._patience_s)

    def _steps(self, story: str, choices: Choices) -> Iterator[Step]:
        random = choices.random
        places = iter(random.sample(range(3), 3) * 2)
        for word in story.split():
            if word in RELEASES:
                release = draw_step("publish", choices, 0)
                shapes = "rows" if "rows" in release.arguments.get("shapes", "") else ""
                release.arguments.update(change=str(random.choice(RELEASES[word])), shapes=shapes)
                yield release
                continue
            for name in random.choices(CALLS, k=random.randrange(3)):
                yield _short_step(name, choices)
            if word in ("fault", "mishap"):  # a mishap destroys no disk
                name = random.choice([it for it in FAULTS if word == "fault" or it != "destroy"])
                yield from self._with_calls(_short_step(name, choices), choices)
            elif word == "save":
                yield from (Step("snapshot", member=place) for place in range(max(SIZES)))
            else:
                yield _planned_step(word, choices, places)
        yield draw_step("end_rollout", choices, 0)

    def _run(self, *arguments: Any) -> Result:
        with remembered_descriptions(), mock.patch.multiple(timer_runner, **TIMER_WAITS):
            return super()._run(*arguments)

    def _new_run(self, subjects: Sequence[Subject], setup: Setup, patience_s: float) -> RolloutRun:
        run = RolloutRun(subjects, setup, patience_s, self._options)
        run.extensions["operator"] = Installer(run)
        return run


def _short_step(name: str, choices: Choices) -> Step:
    step = draw_step(name, choices, 1)
    if name == "command":
        step.arguments.setdefault("timeout_s", COMMAND_TIMEOUT_S)
    return step


def _planned_step(word: str, choices: Choices, places: Iterator[int]) -> Step:
    """``places`` has the members for the restarts that wait for no other member."""
    how = choices.random.choice(operations.STOPS)
    match word:
        case "pause":
            return Step("roll", order=(next(places),), how=how, count=1)
        case "clean_pause":
            return Step("roll", order=(next(places),), count=1)
        case "majority":
            return Step("roll", order=(next(places), next(places)), count=2)
        case "upgrade":
            return Step("upgrade", member=next(places), how=how)
        case "downgrade":
            next(places)  # the stale member
            return Step("upgrade", member=next(places), release=-2)
        case "outage":
            return Step(how, member=choices.member(), stay_down=True)
        case "deploy_all":
            return Step("deploy", how=how)
    return draw_step(word, choices, 0)
