"""The checks of one member: states that differ or cannot be stored, and code that has changed."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Final

from consensus.errors import InvalidCommand, SnapshotFailed
from consensus.machines.adapter import Adapter
from consensus.machines.durable import durable_adapters
from consensus.machines.fixes import how_to_deploy_fix
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import decode_call
from consensus.node.parts import NodeParts
from consensus.problems import Code, Problem, advised
from consensus.problems.codes import NEEDS_LOG_CODES
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.services.checks.fixes import FixRecord
from consensus.services.checks.hashing import StateHasher
from consensus.services.checks.observer import (
    UNSTORABLE,
    MachineObserver,
    new_observer,
    unstorable_problem,
)
from consensus.services.checks.problems import Problems
from consensus.services.checks.replay import ReplayCheck
from consensus.services.descriptions.programs import (
    Program,
    changed_attributes,
    changed_classes,
    changed_commands,
    describe_program,
    unreadable_attributes,
)
from consensus.services.gate import Gate
from consensus.services.reports import table as reports
from consensus.services.reports.differences import (
    StateDifferences,
    code_differences,
    diverging_calls,
    environment_differences,
)
from consensus.services.reports.exchange import Exchange
from consensus.services.reports.table import REPORTED_HASHES, MemberReport, ReportTable, StateHashes
from consensus.services.service import AppliedState, Service
from consensus.statemachine import Hashes, Steps
from consensus.types import Entry

log = get_logger(__name__)

TICK_S: Final = 0.25
IDLE_HASH_DELAY_MS: Final = 250
"""An idle member hashes this long after the agreed time, because commands may still arrive."""
TRACED_COMMANDS: Final = 2000


class Monitor(Service):
    """Observes the machines of one member. With ``checking``, each call is checked."""

    request = reports.REQUEST

    def __init__(
        self,
        parts: NodeParts,
        router: Router,
        table: ReportTable,
        gate: Gate,
        *,
        applied: Callable[[], AppliedState],
        tasks: TaskSupervisor,
        files: ThreadPool,
        reported: Problems,
        checking: bool,
    ) -> None:
        self._parts = parts
        self._router = router
        self._gate = gate
        self._applied = applied
        self._tasks = tasks
        self._files = files
        self._adapters = router.adapters
        self._engine = engine = parts.engine
        self._checking = checking
        self.reported = reported
        self._observers: dict[Adapter, MachineObserver] = {}
        self._table = table
        self.exchange = Exchange(engine, self._table)
        self.exchange.listeners += [self._compare, self._save_table]
        self.hasher = StateHasher(
            self._router, self._parts.clock.now_ms, self._hash_steps, self._set_storable
        )
        self.differences = StateDifferences()
        self.replay = ReplayCheck(self.reported)
        self._fix = FixRecord()
        self.changed_commands: set[tuple[str, str]] = set()
        """The commands, with their machines, whose code has changed since the member's last run."""
        self.previous: Program = {}
        """The program of the member's last run."""
        self._traced: deque[tuple[int, str, int, int]] = deque(maxlen=TRACED_COMMANDS)
        self._has_new_trace = False
        self._saved_table: object = None
        self._is_closed = False

    def open(self) -> None:
        """Describe this member's program, and compare it with the program of its last run."""
        program = self._table.own["program"] = describe_program(self._router)
        if (directory := self._engine.data_directory) is not None:
            self.previous = self._table.load(directory)
            self.replay.load(directory, program)
            self._fix.load(directory, self._table.needed_fix)
        if self._table.has_new_label:  # this run applies no command that the last run has applied
            self.replay.cancel()
        else:
            self.changed_commands = set(changed_commands(self.previous, program))
            self._table.own["has_changed"] = bool(self.previous) and self.previous != program
            self.replay.has_changed_program = self._table.own["has_changed"]
        self.replay.has_peers = bool(self._table.others)
        for name, adapter in self._adapters.items():
            adapter.description = program[name]
        changes = changed_classes(self.previous, program)
        self.reported.warn("class", {change: change.text for _, change in changes})
        for warning in (
            *changed_attributes(self.previous, program),
            *unreadable_attributes(self.previous, self._router.with_methods),
        ):
            log.warning(warning)

    def observe(self, machine: str, adapter: MethodAdapter) -> MachineObserver:
        """Return the observer for a method machine in memory; see ``NodeContext.observe``."""
        report, trace = partial(self._report, machine), self._trace if self._checking else None
        self._observers[adapter] = new_observer(adapter, report, trace)
        return self._observers[adapter]

    def start(self) -> None:
        self.replay.started(self._engine.status().log_index)
        self.exchange.update()
        self._tasks.run_once("exchange reports", self.exchange.run)
        self._tasks.run_once("report to new leaders", self.exchange.follow_leader)
        self._tasks.run_once("hash the state", self._hash)

    async def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """Take the reports that a member knows, and return those that the leader knows."""
        self._table.receive(request)
        self.exchange.update()
        return self._table.message(request.get("ranks"), request.get("digests"))

    def close(self) -> None:
        """Write no further files, and end all waits for an exchange."""
        self._is_closed = True
        self.exchange.close()

    def state_replaced(self) -> None:
        """Forget the hashes of the former state, so that they are compared with no later ones."""
        if self._applied().restored_index >= self.replay.index:
            self.replay.cancel()
        self.hasher.is_stale = True
        self._table.own["hashes"] = []
        self._table.own["version"] += 1
        self.reported.replace("change", {})
        # The new state is not the result of this member's replay.
        self.replay.forget_difference()
        if self.replayed_changes:
            self._table.original = None
            self.changed_commands.update(
                changed_commands(self.previous, self._table.own["program"])
            )

    def log_replaced(self) -> None:
        """Note that a snapshot replaces the log, so that no other program can apply it again."""
        self.check_outside_variables()  # an inner observer sees no snapshot
        self.replay.end_way_back()
        if self.replayed_changes:
            self._table.original = None
            self._save_table()

    def check_outside_variables(self) -> None:
        """Look for changes that snapshots would lose. Only a sample of commands does this."""
        for observer in self._observers.values():
            observer.check_outside_variables()

    def needs_log(self, applied_index: int) -> bool:
        """Return whether a snapshot would lose data, or would keep a state that may be wrong."""
        return self.replay.can_be_undone(applied_index) or any(
            observer.needs_log for observer in self._observers.values()
        )

    @property
    def replayed_changes(self) -> bool:
        """Whether ``check_replay`` has found a command."""
        return self._table.original is not None

    def _report(self, machine: str, topic: str, problem: str) -> None:
        topic = f"{topic} of {machine}"
        if isinstance(problem, Problem) and problem.code in NEEDS_LOG_CODES:
            fix = how_to_deploy_fix(self._gate.label, is_automatic=self._gate.has_auto_switch)
            remedy = f"{problem.remedy} {fix}"
            self.reported.report(topic, advised(problem.code, problem.cause, remedy=remedy))
            self._save_table()
        else:
            self.reported.report(topic, problem)

    def _fix_fields(self) -> dict[str, int]:
        is_unstorable = any(each.code in NEEDS_LOG_CODES for each in self.reported.texts())
        return self._fix.fields(self._applied().applied_index, is_unstorable=is_unstorable)

    def _former_index(self) -> float:
        """Return the highest index whose result an earlier run may have given to a caller."""
        return min(self.replay.log_index, self._table.stopped_at)

    def stopped_cleanly(self, applied_index: int) -> None:
        """Tell the next run that this member has acknowledged no command after that index."""
        if (directory := self._engine.data_directory) is not None:
            stopped_at = max(applied_index, self._former_index())
            content = self._table.file_content(stopped_at=stopped_at, needed_fix=self._fix_fields())
            self._files.submit(reports.FILE.write, directory, content)

    def check_replay(self, machine: str, entries: Sequence[Entry]) -> None:
        """Report commands that an earlier run may have applied with other code."""
        for entry in entries:
            if entry.index > self._former_index():
                return
            with contextlib.suppress(InvalidCommand):
                method = decode_call(entry.command).method
                if (machine, method) in self.changed_commands:
                    self.changed_commands.remove((machine, method))
                    self._report_replay(machine, method, entry.index)

    def _report_replay(self, machine: str, method: str, index: int) -> None:
        code = Code.REPLAYED_WITH_NEW_CODE
        cause = (
            f"the code of {machine}.{method} has changed, and its calls from index {index} on were "
            "applied again with the new code"
        )
        if self._fix.is_expected:
            log.warning(f"{cause}. That is expected of a fix", code=code.value)
            return
        self._table.original = self.previous
        self._save_table()
        self.replay.report_changed_code(f"{method} of {machine}", cause)

    def _trace(self, index: int, call: str, before: int, after: int) -> None:
        self._traced.append((index, call, before, after))
        self._has_new_trace = True

    async def _hash(self) -> None:
        """Finish hashes and report them, until cancelled. An idle member also begins them here."""
        hasher = self.hasher
        hasher.schedule()
        saving: Future[None] | None = None
        unsaved: Callable[[], None] | None = None
        while True:
            await asyncio.sleep(TICK_S)
            if self._parts.clock.now_ms() >= hasher.due_ms + IDLE_HASH_DELAY_MS:
                with contextlib.suppress(SnapshotFailed):
                    await self._parts.applier.run_between_batches(self._applied().begin_hashing())
            finished = await hasher.finish()
            self.replay.note_applied(self._applied().applied_index)
            if self._update_report(finished):
                self.exchange.request()
                if finished and self._engine.data_directory:
                    index, hashes = finished
                    if kept := {k: hashes[k] for k in self._router.in_memory if k in hashes}:
                        unsaved = partial(self.replay.save, index, hasher.hashed_clock_ms, kept)
            if unsaved is not None and (saving is None or saving.done()):
                saving = self._files.submit(unsaved)
                unsaved = None

    def hash_soon(self) -> None:
        """Hash the state again without the usual delay, unless its hash is confirmed already."""
        indexes = [index for index, _ in self._table.own["hashes"]]
        if indexes.count(self._applied().applied_index) < 2:
            self.hasher.hurry()

    def _hash_steps(self, machine: str) -> Steps[Hashes]:
        adapter = self._adapters[machine]
        return self._observers.get(adapter, adapter).hash_steps()

    def _update_report(self, hashes: tuple[int, StateHashes] | None) -> bool:
        """Add new hashes and traced commands to this member's report; return whether it changed."""
        own = self._table.own
        is_known = hashes in own["hashes"][-1:] and not self.hasher.was_hurried
        if not self._has_new_trace and (hashes is None or is_known):
            return False
        if hashes is not None:
            if own["hashes"] and own["hashes"][-1][0] == hashes[0]:
                self._report_changes(own["hashes"][-1][1], hashes[1])
            own["hashes"] = [*own["hashes"], hashes][-REPORTED_HASHES:]
        own["unused"] = self._unused()
        own["trace"] = [(index, before, after) for index, _, before, after in self._traced]
        own["version"] += 1
        self._has_new_trace = False
        return True

    def _unused(self) -> dict[str, list[str]]:
        return {
            name: self._observers[each].unused
            for name, each in self._adapters.items()
            if each in self._observers
        }

    def report_steps(self, index: int) -> Steps[MemberReport]:
        """Return a report with only the hashes of the current state, which is that of ``index``."""
        hashes = yield from self.hasher.current_steps(self._adapters)
        return {**self._table.own, "hashes": [(index, hashes)], "unused": self._unused()}

    def _compare(self) -> None:
        table, problems = self._table, self.reported
        problems.replace("state", self.differences.update(table))
        problems.replace("code", code_differences(table))
        problems.replace("environment", environment_differences(table))
        calls = {index: call for index, call, _, _ in self._traced}
        for topic, problem in diverging_calls(table, calls).items():
            problems.report(topic, problem)

    def _save_table(self) -> None:
        if not self._gate.is_current:  # the old program may return
            return
        table = self._table
        fix = self._fix_fields()
        peers = sorted(table.with_own_label())
        content = table.programs(), table.original, self._gate.label, peers, fix
        directory = self._engine.data_directory
        if content != self._saved_table and directory is not None and not self._is_closed:
            self._saved_table = content  # if the write fails, the members report again later
            self._files.submit(reports.FILE.write, directory, table.file_content(needed_fix=fix))

    def ask_machines(self) -> None:
        """Update the problems that the machines report themselves."""
        stores = [each.store for each in durable_adapters(self._adapters).values()]
        self.reported.replace(
            "machine", {text: text for each in stores for text in each.problems()}
        )

    def _report_changes(self, before: StateHashes, after: StateHashes) -> None:
        """Report the differences between two hashes at the same index."""
        for machine in before.keys() & after.keys() & self._router.in_memory.keys():
            for part in {part for part, _ in before[machine].items() ^ after[machine].items()}:
                problem = advised(
                    Code.STATE_CHANGED_OUTSIDE,
                    f"{machine}{part and '.'}{part} has changed without a command, so the change "
                    "is not replicated and a crash loses it. A query or the program has changed "
                    "it",
                )
                self._report(machine, f"change: {part}", problem)

    def _set_storable(self, machine: str, reason: str) -> None:
        observer = self._observers.get(self._adapters[machine])
        if observer and observer.snapshot_has_failed and not reason:
            return  # the hash began before that snapshot
        self._report(machine, UNSTORABLE, reason and unstorable_problem(machine, reason))
