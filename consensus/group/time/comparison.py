"""Compares the pending timers of the members, at the indexes at which they hash their states.

A difference is a warning. It can be harmless, it ends with the timers, and a rolling upgrade that
causes it must be able to continue.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial
from typing import Any, Final

from consensus.codec import ValueCodec
from consensus.codec.kinds.records import UNSET, layout_of
from consensus.codec.reading.decoding import class_of_tag
from consensus.group.checks.monitor import TICK_S, Monitor
from consensus.group.reports.differences import hash_equally, layouts_of
from consensus.group.reports.table import REPORTED_HASHES
from consensus.machines.calls.encoding import decode_call
from consensus.machines.router import Router
from consensus.machines.timers.pending import Timer
from consensus.problems import Code, advised

SLICE_TIMERS: Final = 200
_RECORD_TAGS: Final = ("class ", "record ", "object ")

FrozenTimers = tuple[int, Mapping[str, Sequence[Timer]]]
"""An index, and the timers of each machine at that index."""


def timer_hash(timer: Timer, codec: ValueCodec | None = None) -> int:
    """Return a hash without what a refactoring changes: numbers, defaults and names of classes.

    With the machine's ``codec``, a record has the same hash before and after it gains a field.
    """
    call = decode_call(timer.call.encode())
    arguments = call.arguments
    if call.tagged_text and codec is not None:
        hook = partial(_with_new_fields, codec)
        arguments = json.loads(call.tagged_text, object_pairs_hook=hook)["values"]
    fields = timer.key, timer.is_date, timer.due_ms, timer.every_ms, timer.local, arguments
    digest = hashlib.blake2b(json.dumps(fields, sort_keys=True).encode(), digest_size=8).digest()
    return int.from_bytes(digest)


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


class TimerComparison:
    """Reports a hash for the timers of each command, and compares it with the others' reports.

    ``take_frozen`` returns the timers at the index of a new hash of the state, or None.
    """

    def __init__(
        self, monitor: Monitor, router: Router, take_frozen: Callable[[], FrozenTimers | None]
    ) -> None:
        self._monitor = monitor
        self._router = router
        self._table = monitor.exchange.table
        self._take_frozen = take_frozen

    async def run(self) -> None:
        """Hash and report the timers, until cancelled."""
        self._monitor.exchange.listeners.append(self._compare)
        own = self._table.own
        while True:
            await asyncio.sleep(TICK_S)
            if (frozen := self._take_frozen()) is None:
                continue
            hashes = frozen[0], await self._hash(frozen[1])
            earlier = own.get("timers", [])
            if hashes not in earlier:
                own["timers"] = [*earlier, hashes][-REPORTED_HASHES:]
                own["version"] += 1
                if hashes[1] or (earlier and earlier[-1][1]):
                    self._monitor.exchange.request()

    async def _hash(self, machines: Mapping[str, Sequence[Timer]]) -> dict[str, int]:
        sums = Counter[str]()
        for machine, timers in machines.items():
            adapter = self._router.with_methods.get(machine)
            codec = adapter.table.codec if adapter else None
            for first in range(0, len(timers), SLICE_TIMERS):
                began_s = time.thread_time()
                for timer in timers[first : first + SLICE_TIMERS]:
                    sums[f"{machine}.{timer.method}"] += timer_hash(timer, codec)
                # The interval between two hashes grows with this cost.
                self._monitor.hasher.seconds += time.thread_time() - began_s
                await asyncio.sleep(0)
        return dict(sums)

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
