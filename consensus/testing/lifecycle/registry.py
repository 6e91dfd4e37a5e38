"""The lists of operations and invariants. A new feature adds one function to either."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final, NamedTuple

from consensus.testing.lifecycle.arguments import Arguments
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run
from consensus.testing.lifecycle.subject import Subject

Work = Callable[[], object]
Invariant = Callable[[Run, ModelReplay], None]

EXTREME_SHARE: Final = 0.12
REUSE_SHARE: Final = 0.5


class Choices(NamedTuple):
    """The source of a history's random choices; ``examples_seed`` is that of Hypothesis."""

    random: Random
    subjects: Sequence[Subject]
    examples_seed: int

    def member(self) -> int:
        return self.random.randrange(5)

    def member_or_leader(self) -> int | str:
        return "leader" if self.random.random() < 0.4 else self.member()

    def call(self, kind: str) -> Arguments:
        """Return the machine, the method and the arguments of a command or query."""
        subject = self.random.choice(self.subjects)
        if not (methods := subject.methods(kind)):
            return {"machine": subject.name, "method": "", "arguments": {}}
        examples = subject.examples[method := self.random.choice(methods)]
        arguments = dict(self.random.choice(examples.draw(self.examples_seed)))
        if examples.extremes and self.random.random() < EXTREME_SHARE:
            arguments.update([self.random.choice(examples.extremes)])
        return {"machine": subject.name, "method": method, "arguments": arguments}

    def call_with_results(self, kind: str) -> Arguments:
        """Return the same as ``call``, and which arguments reuse a result of an earlier command."""
        call = self.call(kind)
        subject = next(each for each in self.subjects if each.name == call["machine"])
        examples = subject.examples.get(call["method"])
        reuse = {
            name: self.random.choice([0, 0, 0, 1, 1, 2, 3, 5])
            for name in (examples.reusable if examples else ())
            if self.random.random() < REUSE_SHARE
        }
        return {**call, "reuse": reuse or None}


class Operation(NamedTuple):
    """See ``operation``."""

    function: Callable[..., Work | None]
    weight: float
    draw: Callable[[Choices], Arguments]


OPERATIONS: Final[dict[str, Operation]] = {}
INVARIANTS: Final[list[Invariant]] = []


def operation[Function: Callable[..., Work | None]](
    weight: float, draw: Callable[[Choices], Arguments] = lambda choices: {}, **values: Any
) -> Callable[[Function], Function]:
    """Let histories contain a function as a step.

    The function receives the ``Run`` and the step's arguments. It raises ``Skip`` if it is not
    possible now. It may return a function with the rest of its work, which runs in a thread while
    later steps begin. Shrinking prefers the defaults of its arguments.

    Args:
        weight: its relative frequency.
        draw: returns random arguments.
        values: for further arguments, a list of values or a method of ``Choices``.
    """

    def draw_all(choices: Choices) -> Arguments:
        drawn = draw(choices)
        for name, each in values.items():
            drawn[name] = each(choices) if callable(each) else choices.random.choice(each)
        return drawn

    def register(function: Function) -> Function:
        OPERATIONS[function.__name__] = Operation(function, weight, draw_all)
        return function

    return register


def describe_operations() -> str:
    """Return a list of the registered operations, with the first line of each docstring."""
    lines = (f"- ``{name}``: {each.function.__doc__}" for name, each in OPERATIONS.items())
    return "\n".join(line.splitlines()[0] for line in lines)


def invariant(function: Invariant) -> Invariant:
    """Check a function when all faults have ended: after the last step, and before a restore."""
    INVARIANTS.append(function)
    return function
