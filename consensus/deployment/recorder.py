"""Records on disk which program applied which part of a member's log.

Replaying entries with a different program can give different results, so tools that replay the log
use this record to avoid crossing a change of program. A program is identified by its ``Digests``:
one hash for each *aspect*, such as its label, its code or a default value. A *period* is the range
of the log that one program applied.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

import attrs

from consensus.codec.errors import InvalidValue
from consensus.deployment import initial_states
from consensus.deployment.initial_states import InitialStates
from consensus.deployment.switch.entries import digest_of
from consensus.deployment.switch.gate import ProgramGate
from consensus.engine import Engine
from consensus.machines.labels import default_label_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.machines.source.fingerprints import fingerprint
from consensus.machines.source.loaded_code import loaded_code_digest
from consensus.machines.source.sources import source_files
from consensus.runtime.logs import get_logger
from consensus.services.checks.monitor import Monitor
from consensus.services.descriptions.programs import Program
from consensus.services.service import AppliedState, Service
from consensus.storage.program_record import (
    FILE,
    ITEMS_MAX,
    Digests,
    PreparationNote,
    ProgramRecord,
)

log = get_logger("consensus.member.recorder")

REPORTED_LABELS: Final = 20
_ADDED_COMMANDS: Final = frozenset({"discard_item"})
"""Commands that built-in machines have gained since release 0.10.0. They do not count, so that an
unchanged program keeps its recorded digests when Raftyard is upgraded."""
_NOT_CODE: Final = frozenset(
    {"queries", "query_classes", "mistakes", "release", "environment", "capabilities"}
)
"""The keys of a machine's description on which a replay does not depend."""


def digests_of(program: Program, label: str | None) -> Digests:
    """Return the hashes of a program's label, if it is known, and of its code.

    The names of machines and modules do not count, because a replay may use other names.
    """
    names = []
    fingerprints = []
    parts: list[str] = []
    further_parts: list[str] = []
    without_own_code = fingerprint(object, "")
    for machine in program.values():
        fingerprints.append(machine["code"])
        parts += machine.get("parts", {}).values()
        further_parts += machine.get("further_parts", {}).values()
        for name, command in (machine["commands"] or {}).items():
            if name in _ADDED_COMMANDS and command["code"] == without_own_code:
                continue
            names.append(name)
            fingerprints.append(f"{command['code']}:{name}")
    # Fingerprints of source code and of bytecode cannot be compared with each other.
    kinds = sorted({each.partition(":")[0] for each in fingerprints} - {""})
    digests = {"commands": _digest(names), " ".join(["code", *kinds]): _digest(fingerprints)}
    if parts:
        digests["parts"] = _digest(parts)
    if further_parts:  # a separate aspect, because release 0.6.0 did not record it
        digests["further parts"] = _digest(further_parts)
    if label is not None:
        digests["label"] = digest_of(label).hex()
    return digests | _value_digests(program)


def code_digest(program: Program, adapters: Iterable[MethodAdapter], label: str) -> str:
    """Return a hash of all that commands can depend on, or ``label`` if that is not known.

    An edit of a comment, a query or other code in the same file changes the default label, but not
    this hash. It only allows the replay after a crash. Two programs with different labels never
    apply new commands side by side.
    """
    loaded = [loaded_code_digest(adapter.table) for adapter in adapters]
    machines = {
        name: {key: value for key, value in machine.items() if key not in _NOT_CODE}
        for name, machine in program.items()
    }
    return _digest([json.dumps(machines, sort_keys=True), *loaded]) if all(loaded) else label


def initial_layout(program: Program) -> str:
    """Return the ``layout`` of a program's ``InitialStates``."""
    return _digest(json.dumps([it.get("attributes"), it["code"]]) for it in program.values())


def _value_digests(program: Program) -> Digests:
    """Return a hash for each initial attribute value, field default and enum value.

    Changing ``self.limit = 10`` to 20 in ``__init__`` changes no command's code, but can change
    results, so it must count as a different program. Adding an attribute does not count: each value
    is its own aspect, and programs are compared only in the aspects that both have.
    """
    values: defaultdict[str, set[str]] = defaultdict(set)
    for machine in program.values():
        for attribute, value in machine.get("initial", {}).items():
            values[f"self.{attribute}"].add(value)
        for name, shape in machine["classes"].items():
            defaults = shape.get("defaults", {}) | shape.get("private", {})
            for field, constant in [*defaults.items(), *shape.get("members", {}).items()]:
                values[f"{name}.{field}"].add(str(constant))
    return {aspect: _digest(texts) for aspect, texts in values.items()}


def _digest(texts: Iterable[str]) -> str:
    return hashlib.sha256(ascii(sorted(texts)).encode()).hexdigest()[:16]


class ProgramRecorder(Service):
    """Writes the member's ``ProgramRecord`` and ``InitialStates``.

    A program runs no command until its label is the group's. Its period therefore begins at the
    last state that the member has loaded by then: its own state, or a snapshot of the leader.
    """

    def __init__(
        self,
        engine: Engine,
        router: Router,
        gate: ProgramGate,
        monitor: Monitor,
        applied: Callable[[], AppliedState],
    ) -> None:
        self._engine = engine
        self._router = router
        self._gate = gate
        self._monitor = monitor
        self._applied = applied
        self._record = ProgramRecord()
        self._digests: Digests = {}
        """The program's digests without its label, which can change while the member runs."""
        self._code = ""
        self.replayable_labels: tuple[str, ...] = ()
        """The hashes of the labels under which the member has last run its current code."""
        self._initial: InitialStates | None = None
        self._is_closed = False

    @property
    def _program(self) -> Digests:
        return self._digests | {"label": digest_of(self._gate.label).hex()}

    def open(self) -> None:
        if label := self._gate.default_label:
            program = self._monitor.exchange.table.own["program"]
            self._code = code_digest(program, self._router.with_methods.values(), label)
            record = ProgramRecord.read(self._engine.data_directory)
            self.replayable_labels = record.labels_with_code(self._code, digest_of(label).hex())

    def restore_initial_states(self) -> None:
        """Give the attached machines the states in which this program began to apply the log."""
        stored = self._initial = InitialStates.read(self._engine.data_directory)
        label = default_label_of(self._router.adapters.values())
        if stored is None or not stored.are_valid_for(label, self._code, self._layout):
            return
        for name, adapter in self._router.in_memory.items():
            if name not in stored.snapshots:
                continue
            try:
                adapter.storage.replace_initial_state(stored.snapshots[name])
            except InvalidValue as error:  # see ``replayed_states`` for a log that needs it
                log.warning(f"ignored {name} in {initial_states.FILE.name}", error=str(error))

    @property
    def _layout(self) -> str:
        return initial_layout(self._monitor.exchange.table.own["program"])

    def _record_initial_states(self) -> None:
        """Call it only while the member is current. Until then, the old program may return."""
        snapshots = {
            name: chunks
            for name, adapter in self._router.in_memory.items()
            if (chunks := adapter.storage.recorded_state) is not None
        }
        states = InitialStates(self._gate.label, self._code, self._layout, snapshots)
        if self._gate.default_label and states.label and snapshots and states != self._initial:
            try:
                states.write(self._engine.data_directory)
            except OSError as error:
                log.warning(f"cannot write {initial_states.FILE.name}", error=repr(error))
            else:
                self._initial = states

    def start(self) -> None:
        if self._engine.data_directory is None:
            return
        self._record = ProgramRecord.read(self._engine.data_directory)
        self._digests = digests_of(self._monitor.exchange.table.own["program"], None)
        self._gate.listeners.append(self._update_soon)
        self._update()
        self._check_origin_of_label()
        self._record_release_name()
        self._monitor.exchange.listeners.append(self._learn_release_names)

    def _record_release_name(self) -> None:
        gate = self._gate
        label = gate.label or gate.default_label
        names = [item for item in self._record.release_names.items() if item[0] != label]
        if gate.release_name:
            names.append((label, gate.release_name))
        self._write(attrs.evolve(self._record, release_names=dict(names[-REPORTED_LABELS:])))
        self._monitor.exchange.table.own["release_names"] = self._record.release_names
        self._learn_release_names()

    def _learn_release_names(self) -> None:
        table = self._monitor.exchange.table
        for report in (*table.others.values(), table.own):
            RELEASE_NAMES.update(report.get("release_names", {}))

    def _report_group_labels(self) -> None:
        states = filter(None, reversed(self._record.switches.values()))
        labels = [*dict.fromkeys(state[0] for state in states if state[0])][:REPORTED_LABELS]
        own = self._monitor.exchange.table.own
        if labels != own.get("group_labels", []):
            own["group_labels"] = labels
            own["version"] += 1

    def _check_origin_of_label(self) -> None:
        """Record a label that is a hash of the source, and warn if it later appears hand-written.

        With such a label, every edit gives a new label and a switch. To deploy a fix without a
        switch, a developer can paste the current label into the code. If it is left there, the next
        release also gets no switch, and the members may diverge.
        """
        label, computed = self._gate.label or self._gate.default_label, self._record.computed_labels
        is_computed = bool(source_files(label))
        if is_computed and label not in computed:
            computed = (*computed, label)[-ITEMS_MAX:]
            self._write(attrs.evolve(self._record, computed_labels=computed))
        elif label in computed and not is_computed:
            log.warning(
                f"the label {label!r} is hand-written, but was computed for an earlier release. "
                "Only a fix should do that. Remove the hand-written label in the next release, or "
                "its changes can make the members diverge"
            )

    def close(self) -> None:
        self._is_closed = True

    @property
    def program_digest(self) -> str:
        """A hash of the member's program. It is valid only after ``start``."""
        return _digest(f"{aspect}: {digest}" for aspect, digest in self._program.items())

    def keep_preparation(self, note: PreparationNote | None) -> None:
        """Store the note that lets a rollout's preparation survive a restart; None removes it."""
        self._write(attrs.evolve(self._record, preparation=note))

    def _update_soon(self) -> None:
        # The gate receives the state of a snapshot before the machine has the snapshot's index.
        if not self._is_closed:
            asyncio.get_running_loop().call_soon(self._update)

    def _update(self) -> None:
        if self._is_closed:
            return
        state = self._gate.state.value
        record = self._record.with_switch(state[:4], state.step_index)
        if self._gate.is_blocked:
            record = record.with_switch(None, self._applied().applied_index + 1)
        elif self._gate.is_current:
            record = self._with_own_program(record)
            self._record_initial_states()
        self._write(record)
        self._report_group_labels()

    def _write(self, record: ProgramRecord) -> None:
        if record == self._record:
            return
        self._record = record
        try:
            # This rare write blocks, so that it precedes the next removal of snapshots.
            record.write(self._engine.data_directory)
        except OSError as error:
            log.warning(f"cannot write {FILE.name}", error=repr(error))

    def _with_own_program(self, record: ProgramRecord) -> ProgramRecord:
        index = self._applied().restored_index
        if not (index or self._engine.has_state):  # the leader's state will cover its former log
            index = int(self._monitor.replay.log_index)
        is_named = self._gate.default_label and record.last_label == digest_of("").hex()
        if is_named or self._gate.has_replayed:  # it has applied earlier commands of another label
            index = max(index, self._gate.state.value.step_index)
        if self._monitor.previous and not record.periods:  # the last run has left no record
            record = record.with_program(digests_of(self._monitor.previous, None), 0)
            record = attrs.evolve(record, complete_after=index)
        record = attrs.evolve(record, had_auto_switch=self._gate.has_auto_switch)
        labels = record.code_labels if record.code == self._code else self.replayable_labels
        record = record.with_code(self._code, [*labels, self._program["label"]])
        return record.with_program(self._program, index)
