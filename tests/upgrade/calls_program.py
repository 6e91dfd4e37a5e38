"""Prints what seeded calls become: logged bytes, deduplication records, timers and errors.

Usage: ``python -m tests.upgrade.calls_program FIRST END``, in the directory of a release.
"""

import random
import sys
from contextvars import copy_context
from datetime import date, timedelta
from uuid import UUID

from consensus import command, context, register_type
from consensus.codec.corrections import as_release
from consensus.machines.running import RunningCommand
from consensus.machines.timers.pending import Timers
from consensus.types import Entry
from tests.upgrade import texts_program as values
from tests.upgrade.internals import Call, CallRecords, headers


class Countdown:
    """Changes whenever it is read, until it is unreadable. So the number of readings shows."""

    def __init__(self, left):
        self.left = left


register_type(Countdown, lambda it: it.left, lambda left: Countdown(range(left)[-1]))


class Calls(values.Machine):
    @command
    def anything(self, value, other): ...

    @command(atomic=True)
    def typed(self, value: float, other: str = "x"): ...

    @command(renamed_from="old", renamed_arguments={"former": "value"})
    def renamed(self, value: UUID, other=(1, 2)): ...

    @command
    def variadic(self, **named): ...

    @command
    def list(self, value: "list[int]", other=None):
        """Its name hides the type of its argument."""


class JsonCalls(Calls):
    _raftyard_json_only = True


SIMPLE = [
    *(*values.SCALARS, UUID(int=7), UUID(int=2**127), 10**5000, float("nan"), 1e16),
    *("\ud83d\ude00", ',"checked":true', "x" * 70_000, Countdown(1), Countdown(2), Countdown(9)),
]
KEYS = [
    *(None, None, 1, True, "é", "k" * 300, b"k", UUID(int=5), date.min, 1.5, values.Number.zero),
    *(values.Color.pair, (1, (values.Color.one, values.Color.text))),
]
DURATIONS = [0, 1, 900, 0.0001, 1.1, timedelta(days=1)] * 3 + [True, 1e20, "1"]
NAMES = [("value", "other"), ("other", "value"), ("value",)] * 3 + [
    *((), ("former",), ("former", "value"), ("value", "$"), (values.Word.z,)),
]
SPELLINGS = [
    *[lambda text: text] * 6,
    lambda text: f" {text}\n",
    lambda text: f"{text} \n",
    lambda text: f"{text}\f",
    lambda text: text.replace(":", ": "),
    lambda text: text[:-1],
    lambda text: text.replace("null", ""),
    lambda text: text[:-1] + ',"values":{"value":{"$":"type Countdown","$":1},"other":1}}',
]


def draw_argument(prng):
    return prng.choice(SIMPLE) if prng.random() < 0.6 else values.draw_value(prng, 2, [])


def as_command(prng, machine, call):
    table, records = machine._raftyard_methods, CallRecords()
    logged = table.prepare(prng.choice(SPELLINGS)(call.encode(table.codec).decode()).encode())
    records.admit(headers.keyed("key", b""), 1, 0, "Calls", logged)
    return logged, b"".join(records.snapshot().chunks())


def as_text(prng, machine, call):
    codec = machine._raftyard_methods.codec
    return codec.dumps(codec.loads(prng.choice(SPELLINGS)(codec.dumps(call.arguments))))


def used_fields(timer):
    """Omit the defaults, because a release can add fields."""
    return dict(it for it in timer._asdict().items() if it not in timer._field_defaults.items())


def as_timer(prng, machine, call):
    def set_timers():
        method, timers = getattr(machine, call.method), Timers()
        for _ in range(2):
            when = {"after": prng.choice(DURATIONS), "key": prng.choice(KEYS)}
            context.schedule(method, **when, **call.arguments)
        context.cancel(prng.choice(KEYS[2:]))
        timers.apply_changes(7, running.events)
        return running.events, {number: used_fields(it) for number, it in timers.pending.items()}

    running = RunningCommand(machine, Entry(1, 7, 1000, b""), machine._raftyard_adapter.time)
    return copy_context().run(running.run, set_timers)


def main(first, end):
    for seed in range(int(first), int(end)):
        prng = random.Random(seed)
        machine = JsonCalls() if prng.random() < 0.1 else Calls()
        method = prng.choice(["anything", "typed", "renamed", "variadic", "list"])
        arguments = {name: draw_argument(prng) for name in prng.choice(NAMES)}
        call = Call(method, arguments, encode_result=prng.random() < 0.5)
        short_names = machine._raftyard_methods.codec.classes.short_names
        short_names.clear()
        if seed % 5 == 0:  # as if the member had read a value of an earlier Python
            short_names["Short"] = values.Color
        for use in as_command, as_text, as_timer:
            # Before 0.9, a large timer depended on the names that a member had read, and so its
            # call was not determined by the log.
            releases = [(0, 9)] if short_names and use is as_timer else [(0, 7), (0, 8)]
            with as_release(prng.choice(releases)):
                try:
                    outcome = use(prng, machine, call)
                except Exception as error:
                    outcome = error
            text = ascii(outcome)
            print(seed, use.__name__, text.replace("x" * 1000, "X"))


if __name__ == "__main__":
    main(*sys.argv[1:])
