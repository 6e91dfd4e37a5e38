"""Runs a long command in another thread, on a copy of its machine.

The event loop sends heartbeats meanwhile, and all readers see the state before the command. No
other command runs, because the batch waits. The copy of a table shares its rows with the original.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any

import attrs

from consensus.machines.outcomes.large import is_large, thread_steps
from consensus.machines.running import RunningCommand, running_command
from consensus.machines.state.attribute_state import AttributeState
from consensus.machines.state.attributes import (
    StateCopy,
    attributes_of,
    copy_state,
    put_back,
    shared_class_attributes,
)
from consensus.statemachine import Steps
from consensus.types import Entry


@attrs.frozen
class PreparedCommand:
    """The outcome of the command at ``index``: an exception, or what changes the machine."""

    index: int
    outcome: Callable[[Any], None] | BaseException
    events: list[str]

    def complete(self, machine: Any) -> None:
        """Let the running command have this outcome."""
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        self.outcome(machine)
        running_command("a migration").events.extend(self.events)


def needs_thread(machine: Any) -> bool:
    """Return whether a state is large, and a copy of its attributes is independent and complete.

    The answer may differ between members, so it must decide only where a command runs.
    """
    adapter = machine._raftyard_adapter
    if type(adapter.state) is not AttributeState:  # it may end expired items before each command
        return False
    if not adapter.has_json_state or adapter.own.dump_state or adapter.own.load_state:
        return False
    # A query may add a key to a defaultdict while the other thread copies it.
    if adapter.table.codec.classes.has_defaults or shared_class_attributes(machine):
        return False
    return is_large(attributes_of(machine))


def prepare_steps(
    machine: Any, entry: Entry, command: Callable[[Any], None]
) -> Steps[PreparedCommand | None]:
    """Call ``command`` with a copy of the machine; return None if the state cannot be copied."""
    return thread_steps(Context().run, _prepare, machine, entry, command)


def _prepare(machine: Any, entry: Entry, command: Callable[[Any], None]) -> PreparedCommand | None:
    original = machine._raftyard_adapter
    copy = object.__new__(type(machine))
    adapter = original.for_copy(copy)
    adapter.context, adapter.time = original.context, original.time
    running = RunningCommand(copy, entry, original.time)

    def run() -> StateCopy | None:
        try:
            put_back(copy, copy_state(machine, copy, strict=True))
        except Exception:  # the command then runs on the event loop, on the machine itself
            return None
        try:
            command(copy)
        except BaseException:
            if running.tables:
                running.tables.undo()  # so that no row is encoded
            raise
        return copy_state(copy, machine)  # the state may refer to its machine

    try:
        state = running.run(run)
    except BaseException as error:
        return PreparedCommand(entry.index, error, [])
    return state and PreparedCommand(entry.index, partial(put_back, saved=state), running.events)
