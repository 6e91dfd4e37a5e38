"""Reports states that differ or cannot be stored, and commands whose code has changed."""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from consensus.errors import InvalidCommand
from consensus.group.differences import (
    StateDifferences,
    code_differences,
    diverging_calls,
    environment_differences,
)
from consensus.group.hashing import Hasher
from consensus.group.members import MemberTable, StateHashes
from consensus.group.problems import Problems
from consensus.group.programs import Program, changed_classes, changed_commands
from consensus.group.replay import ReplayCheck
from consensus.machines.calls import decode_call
from consensus.machines.method_adapter import UNSTORABLE, MethodAdapter, unstorable_problem
from consensus.machines.router import Router
from consensus.types import Entry, NodeId

REPORTED_HASHES: Final = 8
TRACED_COMMANDS: Final = 2000


class Monitor:
    """The checks of one member; ``previous`` is its program before this start."""

    def __init__(
        self,
        router: Router,
        table: MemberTable,
        previous: Program,
        problems: Problems,
        replay: ReplayCheck,
        clock_ms: Callable[[], int],
    ) -> None:
        self._router = router
        self._table = table
        self._problems = problems
        self.hasher = Hasher(router.adapters, clock_ms, self._set_storable)
        self.differences = StateDifferences()
        self.changed_commands = set(changed_commands(previous, table.own["program"]))
        self._previous = previous
        self.replay = replay
        self._traced: deque[tuple[int, str, int, int]] = deque(maxlen=TRACED_COMMANDS)
        self._has_new_trace = False
        problems.replace("class", dict(changed_classes(previous, table.own["program"])))

    @property
    def replayed_changes(self) -> bool:
        """Whether ``check_replay`` has found a command."""
        return self._table.original is not None

    def report(self, machine: str, topic: str, problem: str) -> None:
        self._problems.report(f"{topic} of {machine}", problem)

    def check_replay(self, machine: str, entries: Sequence[Entry]) -> None:
        """Report applied commands that were logged before their code changed."""
        for entry in entries:
            if entry.index > self.replay.log_index:
                return
            with contextlib.suppress(InvalidCommand):
                method = decode_call(entry.command).method
                if (machine, method) in self.changed_commands:
                    self.changed_commands.remove((machine, method))
                    self._table.original = self._previous
                    self.report(
                        machine,
                        f"replay of {method}",
                        f"the code of {machine}.{method} has changed, and its calls from index "
                        f"{entry.index} on were applied again with the new code. If its effect has "
                        "changed, this member's state is wrong: start it with the former code and "
                        "stop it cleanly, or rebuild it from the others",
                    )

    def trace(self, index: int, call: str, before: int, after: int) -> None:
        self._traced.append((index, call, before, after))
        self._has_new_trace = True

    def update_report(self, hashes: tuple[int, StateHashes] | None) -> bool:
        """Add new hashes and traced commands to this member's report; return whether it changed."""
        own = self._table.own
        if not self._has_new_trace and (hashes is None or hashes in own["hashes"][-1:]):
            return False
        if hashes is not None:
            if own["hashes"] and own["hashes"][-1][0] == hashes[0]:
                self._report_changes(own["hashes"][-1][1], hashes[1])
            own["hashes"] = [*own["hashes"], hashes][-REPORTED_HASHES:]
        own["trace"] = [(index, before, after) for index, _, before, after in self._traced]
        own["version"] += 1
        self._has_new_trace = False
        return True

    def compare(self, outdated: Sequence[NodeId]) -> None:
        """Compare the members' reports; the ``outdated`` ones run a release before 0.2.0."""
        table, problems = self._table, self._problems
        problems.replace("state", self.differences.update(table))
        problems.replace("code", code_differences(table))
        problems.replace("environment", environment_differences(table))
        calls = {index: call for index, call, _, _ in self._traced}
        for topic, problem in diverging_calls(table, calls).items():
            problems.report(topic, problem)
        too_old = {
            member: f"member {member} runs a release before 0.2.0 and cannot apply this group's "
            "log: upgrade it, then rebuild it"
            for member in (outdated if table.upgraded else ())
        }
        problems.replace("release", too_old)

    def ask_machines(self) -> None:
        """Update the problems that the machines report themselves."""
        adapters = self._router.adapters.values()
        self._problems.replace(
            "machine", {text: text for each in adapters for text in each.problems()}
        )

    def _report_changes(self, before: StateHashes, after: StateHashes) -> None:
        """Report the differences between two hashes at the same index."""
        for machine in before.keys() & after.keys():
            if self._router.adapters[machine].is_durable:
                continue
            for part in {part for part, _ in before[machine].items() ^ after[machine].items()}:
                self.report(
                    machine,
                    f"change of {part}",
                    f"{machine}{part and '.'}{part} has changed without a command, so the change "
                    "is not replicated and a crash loses it. A query or the program has changed "
                    "it: use a method with @command. checking=True names such a query",
                )

    def _set_storable(self, machine: str, reason: str) -> None:
        adapter = self._router.adapters[machine]
        if isinstance(adapter, MethodAdapter):
            adapter.state_is_unstorable(reason)
        self.report(machine, UNSTORABLE, reason and unstorable_problem(machine, reason))
