"""Compares the pending timers of the members, at the indexes at which they hash their states.

A difference is a warning. It can be harmless, it ends with the timers, and a rolling upgrade that
causes it must be able to continue.

The hash of a command's timers is a sum, so only the timers that have changed are hashed. A longer
interval would hardly save any of that work, which therefore does not count as the cost of a hash.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import re
from collections import Counter
from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple

from consensus.codec import ValueCodec
from consensus.codec.kinds.records import UNSET, layout_of
from consensus.codec.plain import acyclic_dumper
from consensus.codec.reading.decoding import class_of_tag
from consensus.machines.router import Router
from consensus.machines.timers.pending import Timer, TimerChanges
from consensus.problems import Code, advised
from consensus.runtime.concurrency.steps import wait_steps
from consensus.services.checks.monitor import TICK_S, Monitor
from consensus.services.reports.differences import hash_equally, layouts_of
from consensus.services.reports.table import REPORTED_HASHES
from consensus.statemachine import Steps

SLICE_TIMERS: Final = 200
_RECORD_TAGS: Final = ("class ", "record ", "object ")
_RECORD: Final = re.compile(f'"(?:{"|".join(_RECORD_TAGS)})')
_DECODER: Final = json.JSONDecoder()
_dumps_sorted: Final = acyclic_dumper(json.JSONEncoder(sort_keys=True))


class FrozenTimers(NamedTuple):
    """The changes of each machine's timers, from the previous such index to this one."""

    applied_index: int
    changes: Mapping[str, TimerChanges]


def timer_hash(timer: Timer, codec: ValueCodec | None = None) -> int:
    """Return a hash without what a refactoring changes: numbers, defaults and names of classes.

    With the machine's ``codec``, a record has the same hash before and after it gains a field.
    """
    has_records = codec is not None and _RECORD.search(timer.call)
    call, _ = (_record_decoder(codec) if has_records else _DECODER).raw_decode(timer.call)
    arguments = call["args"] if "args" in call else call["values"]
    fields = timer.key, timer.is_date, timer.due_ms, timer.every_ms, timer.local, arguments
    digest = hashlib.blake2b(_dumps_sorted(fields).encode(), digest_size=8).digest()
    return int.from_bytes(digest) + timer.is_kept + 2 * timer.needs_operator


@lru_cache(maxsize=64)
def _record_decoder(codec: ValueCodec) -> json.JSONDecoder:
    return json.JSONDecoder(object_pairs_hook=partial(_with_new_fields, codec))


def _with_new_fields(codec: ValueCodec, pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return a JSON object. A record gets the defaults that it will get when its timer runs."""
    match pairs:
        case [("$", tag), ("$", dict(content))] if tag.startswith(_RECORD_TAGS):
            return {"$": content if UNSET in content else _defaults(codec, tag) | content}
    return dict(pairs)


@lru_cache(maxsize=256)
def _defaults(codec: ValueCodec, tag: str) -> dict[str, Any]:
    """Return the constant defaults of a record class as JSON, by their stored names."""
    defaults = {}
    with contextlib.suppress(TypeError):  # the check of pending calls reports an unknown class
        layout = layout_of(class_of_tag(codec, tag))
        for field, default in layout.fields.items():
            with contextlib.suppress(TypeError):  # no stored record can have such a default
                if default is not None:
                    name = layout.stored_names.get(field, field)
                    defaults[name] = json.loads(codec.dumps(default()))
    return defaults


class TimerSums:
    """The sums of the hashes of one machine's timers."""

    def __init__(self, codec: ValueCodec | None) -> None:
        self._codec = codec
        self._hashes: dict[int, int] = {}
        """By the number of the timer."""
        self._sums = Counter[str]()

    def by_command(self) -> dict[str, int]:
        """Return the sum for each command that has timers."""
        return +self._sums

    def update_steps(self, changes: TimerChanges) -> Steps[None]:
        """Apply the changes since the previous call."""
        if changes.is_complete:
            self._hashes.clear()
            self._sums.clear()
        for count, (number, timer) in enumerate(changes.removed.items(), 1):
            self._sums[timer.method] -= self._hashes.pop(number)
            if count % SLICE_TIMERS == 0:
                yield None
        for count, (number, timer) in enumerate(changes.added.items(), 1):
            self._hashes[number] = timer_hash(timer, self._codec)
            self._sums[timer.method] += self._hashes[number]
            if count % SLICE_TIMERS == 0:
                yield None


class TimerComparison:
    """Reports a hash for the timers of each command, and compares it with the others' reports.

    ``take_frozen`` returns the changes up to the index of a new hash of the state, or None.
    """

    def __init__(
        self, monitor: Monitor, router: Router, take_frozen: Callable[[], FrozenTimers | None]
    ) -> None:
        self._monitor = monitor
        self._router = router
        self._table = monitor.exchange.table
        self._take_frozen = take_frozen
        self._sums: dict[str, TimerSums] = {}

    async def run(self) -> None:
        """Hash and report the timers, until cancelled."""
        self._monitor.exchange.listeners.append(self._compare)
        own = self._table.own
        while True:
            await asyncio.sleep(TICK_S)
            if (frozen := self._take_frozen()) is None:
                continue
            hashes = frozen.applied_index, await self._hash(frozen.changes)
            earlier = own.get("timers", [])
            if hashes not in earlier:
                own["timers"] = [*earlier, hashes][-REPORTED_HASHES:]
                own["version"] += 1
                if hashes[1] or (earlier and earlier[-1][1]):
                    self._monitor.exchange.request()

    async def _hash(self, machines: Mapping[str, TimerChanges]) -> dict[str, int]:
        self._sums = {name: self._sums.get(name) or self._new_sums(name) for name in machines}
        hashes: dict[str, int] = {}
        for machine, sums in self._sums.items():
            await wait_steps(sums.update_steps(machines[machine]))
            hashes |= {f"{machine}.{name}": each for name, each in sums.by_command().items()}
        return hashes

    def _new_sums(self, machine: str) -> TimerSums:
        adapter = self._router.with_methods.get(machine)
        return TimerSums(adapter.table.codec if adapter else None)

    def _compare(self) -> None:
        table, problems = self._table, {}
        own = dict(table.own.get("timers", ()))
        for member, report in sorted(table.others.items()):
            theirs = dict(report.get("timers", ()))
            if not (index := max(own.keys() & theirs.keys(), default=0)):
                continue
            for command, _ in own[index].items() ^ theirs[index].items():
                machine = command.rpartition(".")[0]
                programs = table.own["program"], report["program"]
                is_common = all(machine in program for program in programs)
                if is_common and hash_equally(*(layouts_of(one, machine) for one in programs)):
                    problems[command] = advised(
                        Code.TIMERS_DIFFER,
                        f"the pending timers of {command} differ from those of member "
                        f"{member} at index {index}, so the states may differ when they run",
                        [command],
                    )
        self._monitor.reported.replace("pending timers", problems)
