"""Decides which runs of commands get an OpenTelemetry span on a member."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import attrs

from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.outcomes.results import error_name
from consensus.machines.running import RunningCommand
from consensus.machines.signatures.metadata import metadata_of
from consensus.machines.signatures.signatures import Method
from consensus.machines.signatures.tracing import API, note_error, open_span, parent_in


@attrs.define
class CommandSpans:
    """The spans of one machine's commands on one member.

    A replay must not add spans to traces that ended long ago. So a command gets a span only if it
    was proposed after the member started, and only for its first run.

    Args:
        machine, member: their names.
        started_ms: the wall clock at the member's start. A member that joins or catches up receives
            earlier commands.
        index: the last command in the log at that time, and then the last one with a span. A
            command runs again after a failure, or if its transaction was rolled back.
    """

    machine: str
    member: str
    started_ms: int
    index: int

    def run(
        self, run: Callable[..., Any], running: RunningCommand, method: Method, *args: Any
    ) -> Any:
        """Return ``run(running, method, *args)``, in a span if the command belongs to a trace."""
        entry = running.entry
        is_new = entry.index > self.index and running.date_ms() >= self.started_ms
        parent = is_new and API in sys.modules and parent_in(metadata_of(entry.command))
        if not parent:
            return run(running, method, *args)
        self.index = entry.index
        name = f"{self.machine}.{method.name}"
        attributes = {"raftyard.member": self.member, "raftyard.index": entry.index}
        with open_span(f"apply {name}", parent, {"rpc.method": name, **attributes}) as span:
            try:
                result = run(running, method, *args)
            except Exception as error:
                raised = error.error if isinstance(error, UncertainFailure) else error
                note_error(span, type(raised).__name__)
                raise
            if failure := error_name(result):
                note_error(span, failure)
            return result
