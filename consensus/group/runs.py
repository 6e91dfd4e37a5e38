"""Divides a batch of logged commands into runs for one machine each, and repeated calls."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from itertools import takewhile
from operator import itemgetter
from typing import Any, Final

from consensus.codec import ValueCodec
from consensus.errors import InvalidCommand
from consensus.group.calls import headers
from consensus.group.calls.service import CallService
from consensus.group.time.schedule import TIME
from consensus.machines.calls.encoding import decode_call
from consensus.machines.router import Router
from consensus.types import Entry

SUCCESSORS_MIN: Final = 4
"""Consecutive calls of one caller are admitted together if there are at least this many."""

_new: Final = tuple.__new__
_command_of: Final = itemgetter(3)
PLAIN_CODEC: Final = ValueCodec()

Run = tuple[str, list[Entry]]
"""The name of a machine, and commands that it applies in one step."""


class RunBuilder:
    """Removes the headers of commands, and admits each call in the records of ``calls``.

    Args:
        services: the names under which services have commands.
    """

    def __init__(self, router: Router, calls: CallService, services: Collection[str]) -> None:
        self._router = router
        self._calls = calls
        self._services = services
        self._durable = set(router.on_disk)
        self.codecs = {name: each.table.codec for name, each in router.with_methods.items()}

    def divide(self, entries: Sequence[Entry]) -> tuple[list[Run], list[Any]]:
        """Return the commands to apply, and the others with the result of ``CallRecords.admit``.

        All commands of a durable machine form one run, which is one transaction.
        """
        runs: list[Run] = []
        repetitions = []
        durable_runs: dict[str, list[Entry]] = {}
        run: list[Entry] = []
        current, route, records = None, self._router.route_logged, self._calls.state
        place = 0
        while place < len(entries):
            term, index, clock_ms, logged = entries[place]
            place += 1
            if is_numbered := logged.startswith(headers.NUMBERED_KIND):
                name, command = route(logged[headers.NUMBERED.size :])
                original = records.admit_numbered(logged, index, clock_ms)
            else:
                header, logged = headers.split(logged)
                name, command = route(logged)
                original = (
                    records.admit(header, index, clock_ms, name, command) if header else index
                )
            if original != index:
                repetitions.append((index, name, command, original))
                continue
            if name == TIME:  # it sees the effect of all earlier commands, and of no later one
                current = None
                durable_runs.clear()
                runs.append((name, [_new(Entry, (term, index, clock_ms, command))]))
                continue
            if name != current:
                current = name
                if name in self._services:  # the events before it must not depend on the batch
                    durable_runs.clear()
                run = durable_runs.setdefault(name, []) if name in self._durable else []
                if not run:
                    runs.append((name, run))
            run.append(_new(Entry, (term, index, clock_ms, command)))
            if is_numbered and place + SUCCESSORS_MIN <= len(entries):
                successors = self._admit_successors(entries, place, name, command)
                run += successors
                place += len(successors)
        return runs, repetitions

    def _admit_successors(
        self, entries: Sequence[Entry], start: int, name: str, previous: bytes
    ) -> list[Entry]:
        """Admit the calls from ``start`` on that continue the sequence of the call before them.

        Their headers differ only in the sequence number. Returns the calls without headers.
        """
        logged = entries[start - 1].command
        size = len(logged) - len(previous)
        router = self._router
        if (
            not entries[start + SUCCESSORS_MIN - 1].command.startswith(logged[: headers.CALLER_END])
            or not previous.startswith(b"{")
            or not (name in router.adapters if size > headers.NUMBERED.size else router.default())
        ):
            return []
        # Counts the matching headers without a loop in Python: this runs for most calls under load.
        commands = map(_command_of, map(entries.__getitem__, range(start, len(entries))))
        matches = map(bytes.startswith, commands, headers.successors(logged[: size + 1]))
        found = entries[start : start + sum(takewhile(bool, matches))]
        if not found or not self._calls.state.admit_successors(
            logged, range(found[0].index, found[-1].index + 1), found[-1].clock_ms
        ):
            return []
        return [_new(Entry, (term, index, ms, data[size:])) for term, index, ms, data in found]

    def decoder(self, name: str, command: bytes) -> ValueCodec | None:
        """Return the codec for the result of a repeated call; None if its caller wants text."""
        with contextlib.suppress(InvalidCommand):
            if name in self.codecs and decode_call(command).encode_result:
                return None
        return self.codecs.get(name, PLAIN_CODEC)
