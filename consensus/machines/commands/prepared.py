"""Runs the migration of a large state in another thread, on a copy of the state machine.

On the event loop, a long migration would stop heartbeats and cause an election. So the command is
*prepared* in advance, and applying it then only installs the result. Meanwhile, queries see the
state from before the command, and no other command runs, because the batch waits. Copying a table
is cheap, because the copy shares the serialized rows.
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
    """The result of running the command at ``index`` in advance."""

    index: int
    outcome: Callable[[Any], None] | BaseException
    """The exception that the command raised, or a function that applies its changes to the
    machine."""
    events: list[str]

    def complete(self, machine: Any) -> None:
        """Raise the prepared exception, or apply the prepared changes and emit their events."""
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        self.outcome(machine)
        running_command("a migration").events.extend(self.events)


def needs_thread(machine: Any) -> bool:
    """Return whether a state is large enough to need another thread, and is safe to copy.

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
