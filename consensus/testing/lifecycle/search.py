"""Generates histories from seeds, runs them, and shrinks those that fail."""

from __future__ import annotations

import inspect
import itertools
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from random import Random
from typing import Any, Final

import attrs

from consensus.errors import ConfigError
from consensus.testing.lifecycle import (
    administration,
    calls,
    divergence,
    faults,
    numbers,
    reading,
    unattended,
    under_way,
)
from consensus.testing.lifecycle.classes import search_again
from consensus.testing.lifecycle.history import History, Setup, Step, Violation
from consensus.testing.lifecycle.invariants import check_invariants, check_pending_timers
from consensus.testing.lifecycle.registry import OPERATIONS, Choices
from consensus.testing.lifecycle.run import TIMEOUT_S, Run, Skip
from consensus.testing.lifecycle.subject import Subject

SECRET_EVERY: Final = 6
"""The members have a secret in one of so many histories."""
OPERATION_MODULES: Final = (
    calls,
    under_way,
    reading,
    faults,
    administration,
    unattended,
    divergence,
    numbers,
)
"""Importing them fills ``OPERATIONS`` and ``INVARIANTS``."""

PATIENCE_S: Final = 60.0
SHRINKING_PATIENCE_S: Final = 4.0
SEEDS_PER_EXAMPLES: Final = 1000
"""So many consecutive seeds share their examples of arguments, which are slow to generate."""
MACHINES_MAX: Final = 3
BLOCKED_S: Final = 0.01
"""How long a step waits for its operation while no majority can answer."""
WAIT_S: Final = TIMEOUT_S / 2
FAVOURED: Final = (
    (),
    (),
    (),
    ("join", "remove", "rebuild"),
    ("rebuild", "remove", "transfer_leadership"),
    ("snapshot", "lose_power", "crash"),
    ("backup", "schedule_backups", "restore", "snapshot"),
    ("upgrade_member", "roll_back", "watch", "subscribe"),
)
"""Operations that are four times as frequent in some histories."""
FAULTS: Final = (
    *("stop", "crash", "lose_power", "lose_disk", "damage_state", "partition", "silence"),
    *("slow_link", "transfer_leadership", "rebuild", "remove", "snapshot"),
)
"""Most of these steps follow ``begin_calls``."""
BUSY_SHARE: Final = 0.75
_LAST: Final = "diverge"


@attrs.frozen
class Result:
    """The outcome of one history.

    Args:
        history: the steps that have run. ``Lifecycle.replay`` runs them again.
        counts: how often each operation, outcome and overlap has occurred, with keys such as
            "operation command".
        violation: the first guarantee that did not hold; None if all held.
    """

    history: History
    counts: Counter[str]
    violation: Violation | None


class Lifecycle:
    """A lifecycle test. Each history uses up to three of the machines.

    Args:
        without: operations that histories must not contain.
        patience_s: how long a group without faults may take to recover.
        options: additional arguments of each ``Replica``.

    Attributes:
        subjects: the machines to test, by ``Subject.name``.
    """

    def __init__(
        self,
        *subjects: Subject,
        without: Collection[str] = (),
        patience_s: float = PATIENCE_S,
        **options: Any,
    ) -> None:
        if unknown := set(without) - OPERATIONS.keys():
            raise ConfigError(f"without: {min(unknown)!r} is not one of {', '.join(OPERATIONS)}")
        self.subjects = {subject.name: subject for subject in subjects}
        self._without = {*without} - {"command"}
        if "advance_clock" in without:
            self._without |= {"let_time_flow", "reach_timer"}
        self._patience_s = patience_s
        self._options = options
        search_again()

    def explore(self, seed: int, steps: int) -> Result:
        """Generate and run the history for a seed, until ``steps`` steps have been carried out."""
        random = Random(seed)
        count = min(len(self.subjects), random.randint(1, MACHINES_MAX))
        subjects = random.sample(list(self.subjects.values()), count)
        size, founders = random.choice([(3, 3)] * 5 + [(3, 1)] * 3 + [(1, 1), (4, 4)])
        setup = Setup(
            tuple(subject.name for subject in subjects) if len(self.subjects) > 1 else (),
            size,
            founders,
            snapshot_entries=random.choice([None, None, 3, 10]),
            earlier=any(subject.earlier for subject in subjects) and random.random() < 0.8,
            secret=seed % SECRET_EVERY == 1,
        )
        choices = Choices(random, subjects, seed // SEEDS_PER_EXAMPLES)
        for examples in (each for subject in subjects for each in subject.examples.values()):
            examples.draw(choices.examples_seed)  # Hypothesis changes settings of the whole process
        last = [step for step in self._ending(choices) if step.operation not in self._without]
        if random.random() < 0.1 and _LAST not in self._without:
            last.append(Step(_LAST, **OPERATIONS[_LAST].draw(choices)))
        return self._run(setup, self._generate(choices), self._patience_s, steps, last)

    def replay(self, history: History, patience_s: float | None = None) -> Result:
        """Run a history again. Threads and timeouts may interleave differently this time."""
        return self._run(history.setup, history.steps, patience_s or self._patience_s)

    def _generate(self, choices: Choices) -> Iterator[Step]:
        random = choices.random
        # Each history favours some operations and omits others, so that rare ones meet.
        weights = {
            name: operation.weight
            * (1 if operation.weight >= 10 else random.choice([0, 0.5, 1, 1, 2]))
            for name, operation in OPERATIONS.items()
            if name not in self._without and (operation.weight or name == _LAST)
        }
        if favoured := set(random.choice(FAVOURED)) & weights.keys():
            weights.update({name: 4 * OPERATIONS[name].weight for name in favoured})
        overlap_share = random.choice([0.1, 0.4, 0.8])
        while True:
            (name,) = random.choices(list(weights), list(weights.values()))
            yield from self._with_calls(draw_step(name, choices, overlap_share), choices)

    def _with_calls(self, step: Step, choices: Choices) -> Iterator[Step]:
        """Yield a step. Most faults follow calls, which often go to the member that is hit."""
        random = choices.random
        is_busy = step.operation in FAULTS and random.random() < BUSY_SHARE
        if is_busy and "begin_calls" not in self._without:
            calls = draw_step("begin_calls", choices, 0)
            target = step.arguments.get("member", 0)
            if target != "all" and random.random() < 0.6:
                calls.arguments["member"] = target
            yield from self._with_calls(calls, choices)
        if "silence" in self._without:
            step.arguments.pop("withhold", None)
        yield step

    def _ending(self, choices: Choices) -> list[Step]:
        """Return the last steps, so that no history leaves two common kinds of defects to chance.

        One member crashes before it can answer commands that were applied. Then the snapshot of
        another member must hold all that the history has left.
        """
        crashing = choices.member()
        stopping = crashing + 1
        call = choices.call("command")
        return [
            Step("settle"),
            Step("begin_calls", **call, member=crashing, withhold="silence" not in self._without),
            Step("crash", member=crashing),
            Step("settle"),
            Step("stop", member=stopping),
            Step("subscribe", machine=call["machine"], member=stopping),
            Step("repeat_key", member=stopping),
        ]

    def _new_run(self, subjects: Sequence[Subject], setup: Setup, patience_s: float) -> Run:
        return Run(subjects, setup, patience_s, self._options)

    def _run(
        self,
        setup: Setup,
        steps: Iterable[Step],
        patience_s: float,
        count: int | None = None,
        last: Sequence[Step] = (),
    ) -> Result:
        subjects = [self.subjects[name] for name in setup.machines or self.subjects]
        for examples in (each for subject in subjects for each in subject.examples.values()):
            examples.drawn()  # a replay must not draw them while the members run
        run = self._new_run(subjects, setup, patience_s)
        done: list[Step] = []
        violation = None
        try:
            with run:
                wanted = itertools.takewhile(lambda _: count is None or len(done) < count, steps)
                for step in itertools.chain(wanted, last):
                    done.append(step)
                    if not _perform(run, step):
                        done.pop()
                    if step.operation == _LAST:
                        break
                else:
                    replay = check_invariants(run)
                    if "advance_clock" not in self._without:
                        check_pending_timers(run, replay)
        except Violation as error:
            violation = error
        run.counts.update(f"machine {subject.name}" for subject in subjects)
        run.counts.update([f"setup snapshot_entries={setup.snapshot_entries}"])
        run.counts.update([f"setup size={setup.size} founders={setup.founders}"])
        run.count_outcomes()
        return Result(History(setup, done), run.counts, violation)

    def shrink(self, failure: Result, time_limit_s: float) -> Result:
        """Search for a simpler history that causes the same kind of violation.

        Returns ``failure`` itself if none is found.
        """
        ends_s = time.monotonic() + time_limit_s
        patience_s = min(self._patience_s, SHRINKING_PATIENCE_S)
        best = failure

        def improves(history: History) -> bool:
            nonlocal best
            if time.monotonic() >= ends_s:
                return False
            result = self.replay(history, patience_s)
            if result.violation and best.violation and result.violation.kind == best.violation.kind:
                best = result
            return best is result

        previous = None
        while previous is not best:
            previous = best
            for kind, _ in Counter(map(_kind_of, best.history.steps)).most_common():
                rest = [step for step in best.history.steps if _kind_of(step) != kind]
                if len(rest) < len(best.history.steps):
                    improves(History(best.history.setup, rest))
            size = max(1, len(best.history.steps) // 2)
            while size:
                end = len(best.history.steps)
                while end > 0:
                    setup, steps = best.history.setup, best.history.steps
                    start = max(0, end - size)
                    improves(History(setup, steps[:start] + steps[end:]))
                    end = min(start, len(best.history.steps))
                size = min(size // 2, max(1, len(best.history.steps) // 2))
            for place in itertools.count():
                simpler = _simplifications(best.history)
                while place < len(simpler) and improves(simpler[place]):
                    simpler = _simplifications(best.history)
                if place >= len(simpler):
                    break
        return best


def draw_step(name: str, choices: Choices, overlap_share: float) -> Step:
    """Return a step with random arguments, which overlaps the next with this probability."""
    random = choices.random
    operation = OPERATIONS[name]
    overlap_ms = random.choice([0, 0, 2, 10]) if random.random() < overlap_share else None
    parameters = inspect.signature(operation.function).parameters
    drawn = operation.draw(choices)
    given = {key: value for key, value in drawn.items() if value != parameters[key].default}
    return Step(name, overlap_ms, **given)


def _perform(run: Run, step: Step) -> bool:
    """Begin a step and wait for it; return False if it is not possible now."""
    try:
        return _begin_and_wait(run, step)
    finally:
        if step.operation != "begin_calls":
            run.end_withholding()


def _begin_and_wait(run: Run, step: Step) -> bool:
    run.forget_removed()
    run.check_members()
    run.overlapping = run.in_progress()
    try:
        work = OPERATIONS[step.operation].function(run, **step.arguments)
    except Skip:
        return False
    run.counts.update([f"operation {step.operation}"])
    run.counts.update(f"pair {step.operation} during {other}" for other in run.overlapping)
    if work is None:
        step.overlap_ms = None
        return True
    thread = run.begin(step.operation, work)
    if step.overlap_ms is not None:
        thread.join(step.overlap_ms / 1000)
    else:
        place = step.arguments.get("member", 0)
        majority = run.majority()
        is_served = run.member(place).name in majority if isinstance(place, int) else majority
        thread.join(WAIT_S if is_served else BLOCKED_S)
    return True


def _kind_of(step: Step) -> tuple[str, object]:
    return step.operation, step.arguments.get("machine")


def _simplifications(history: History) -> list[History]:
    """Return the histories in which one setting or argument has its default."""
    setup, steps = history.setup, history.steps
    used = {step.arguments.get("machine") for step in steps}
    machines = tuple(name for name in setup.machines if name in used) or setup.machines[:1]
    setups = [
        attrs.evolve(setup, machines=machines),
        attrs.evolve(setup, size=3, founders=3),
        attrs.evolve(setup, snapshot_entries=None),
        attrs.evolve(setup, earlier=False),
    ]
    found = [History(each, steps) for each in setups if each != setup]
    for place, step in enumerate(steps):
        parameters = inspect.signature(OPERATIONS[step.operation].function).parameters
        given = step.arguments
        required = {k: v for k, v in given.items() if parameters[k].default is parameters[k].empty}
        optional = [name for name in given if name not in required]
        simpler = []
        if len(optional) + (step.overlap_ms is not None) > 1:
            simpler.append(Step(step.operation, **required))
        if step.overlap_ms is not None:
            simpler.append(Step(step.operation, **given))
        for name in optional:
            rest = {key: each for key, each in given.items() if key != name}
            simpler.append(Step(step.operation, step.overlap_ms, **rest))
        found += [History(setup, [*steps[:place], it, *steps[place + 1 :]]) for it in simpler]
    return found
