"""Divides a batch of logged commands into runs for one machine each, and sets retries aside.

A group has one log for all its machines and services. Applying it entry by entry would be correct,
but an on-disk machine would then commit a transaction for each command. So commands are collected
into *runs*, and a machine applies a run in one step. An in-memory machine's run ends at the next
command for anything else. An on-disk machine's run stays open across the commands of other
machines, so that two machines which are called alternately still need only one transaction.

The hazard is that members receive the same log in different batches, and thus form different runs.
The invariant is that *no result depends on where a batch ends*. Moving a command ahead of another
machine's commands keeps it, because machines cannot read each other's state. But timers and
services do see several machines: a command can cancel a timer that a later entry would run, and a
consumer's command counts the events so far. Their entries therefore end all open runs. Any new way
in which one machine's command can observe another machine must end the open runs too.

Retries are recognized here, in the order of the log and before any run is applied. If each run did
that for itself, the order of the deduplication records, and so the moment at which one expires,
would depend on the batches.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from typing import Any, Final

from consensus.codec import ValueCodec
from consensus.errors import ConsensusError, InvalidCommand
from consensus.machines.outcomes.results import ErrorResult
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import decode_call
from consensus.services.deduplication import headers
from consensus.services.deduplication.service import CallService
from consensus.services.time.schedule import TIME
from consensus.types import Entry

_new: Final = tuple.__new__
PLAIN_CODEC: Final = ValueCodec()

Run = tuple[str, list[Entry]]
"""The name of a machine, and commands that it applies in one step."""


class RunBuilder:
    """Removes the headers of commands, and admits each call in the deduplication records.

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
        original: int | ErrorResult | ConsensusError
        current, route, records = None, self._router.route_logged, self._calls.state
        for term, index, clock_ms, logged in entries:
            if logged.startswith(headers.NUMBERED_KIND):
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
        return runs, repetitions

    def decoder(self, name: str, command: bytes) -> ValueCodec | None:
        """Return the codec for the result of a repeated call; None if its caller wants text."""
        with contextlib.suppress(InvalidCommand):
            if name in self.codecs and decode_call(command).encode_result:
                return None
        return self.codecs.get(name, PLAIN_CODEC)
