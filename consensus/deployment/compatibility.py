"""Checks that a program can use everything that is stored for it, without changing the data.

Stored data refer to the program's classes and commands in several *places*: attributes, table rows
and keys, pending timers, events, consumers, the results of calls with an idempotency key, and the
log after the snapshot. An ``Inspector`` decodes the values, and the machine's own table of methods
resolves the calls. A snapshot also has a *description* of the program that wrote it, which lists
its commands, classes and attributes. The check compares that with the new program's description.

Each change has an ``Impact``. A *fatal* change keeps the member from loading its state or applying
its log, and is always rejected. A *harmful* change would halt it later, or alter the meaning of
values. It is rejected if the data have a description and the program is new to the member.
Otherwise it is a warning: data without a description come from an earlier Raftyard release, which
accepted such a program, and a member must be able to restart with the program that it last ran,
whatever other members have sent it since.

Other members keep logging calls while this one is down, before they can know its new program. A
class in the arguments of a command therefore counts as stored, unless the member is alone.
"""

from __future__ import annotations

import contextlib
import json
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple

import attrs

from consensus.codec.corrections import reading_snapshot
from consensus.codec.kinds.levels import TAG, class_names_in
from consensus.codec.pieces import no_garbage_collection
from consensus.deployment.clients import ClientChanges
from consensus.deployment.counting import CountingReader
from consensus.deployment.obstacles import Obstacles
from consensus.deployment.passed_calls import PassedCalls
from consensus.deployment.pending_calls import END_THE_TIMER, PENDING_TIMERS, unresolved_call
from consensus.deployment.recorder import digests_of
from consensus.deployment.stored_keys import ChangedKeys
from consensus.deployment.stored_values import (
    Inspector,
    changed_items,
    changed_type,
    reused_name,
)
from consensus.deployment.switch.entries import SWITCH, LabelledCommand, read_entry, read_section
from consensus.deployment.switch.rules import Action, SwitchStep
from consensus.deployment.unmigrated import old_types_outside
from consensus.deployment.versions.activation import RELEASE, ActiveRelease
from consensus.errors import IncompatibleProgram, InvalidCommand, SnapshotFailed, StorageError
from consensus.machines.commands.migrations import Migration, migrations_of
from consensus.machines.commands.versions import PREFIX, missing_version
from consensus.machines.labels import default_label_of, label_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import PROGRAM, Router, SectionReader, missing_machine_parts
from consensus.machines.signatures.encoding import decode_call
from consensus.machines.state.added_fields import AddedFields
from consensus.machines.state.attributes import renamed_attributes
from consensus.machines.state.frames import read_sections
from consensus.machines.state.progress import with_progress
from consensus.machines.state.row_sample import RowSample
from consensus.machines.state.stored_rows import classes_to_decode, replace_groups
from consensus.runtime.progress import LOADING, WorkProgress
from consensus.runtime.releases import RELEASE_0_3
from consensus.services.deduplication import headers
from consensus.services.deduplication.records import CallRecords
from consensus.services.descriptions.findings import Change, Findings, Impact
from consensus.services.descriptions.programs import (
    MachineDescription,
    Program,
    changed_classes,
    describe_program,
)
from consensus.services.descriptions.severities import FindingKind
from consensus.services.descriptions.shapes import replacement, stored_names_of
from consensus.services.events.consumers import CONSUMERS
from consensus.services.events.history import UNCONSUMED_MAX, EventHistory
from consensus.services.snapshots import CALLS, EVENTS, VERSIONS, read_lines
from consensus.services.time.schedule import TIME, Schedule
from consensus.statemachine import GroupTime, run_steps
from consensus.storage.program_record import Digests, is_same_program
from consensus.types import Entry

SectionListener = Callable[[str, Iterable[bytes]], None]


class UnsavedCommands(NamedTuple):
    """Commands that a member may have applied under another label, without saving the result.

    Only the old program may replay them. ``first_index`` is 0 if there are none.
    """

    first_index: int
    is_running: bool
    has_peers: bool


@attrs.frozen(kw_only=True)
class StoredData:
    """What a member would load and apply.

    Args:
        snapshot: the chunks of its snapshot or checkpoint, if it has one.
        verify: raises ``DataDamaged`` unless these chunks are intact. The check calls it before it
            decodes a state or reports anything, so an intact snapshot may stay unverified.
        entries: the commands after the snapshot that the member would run.
        last_program: the program of the member's last run, as far as it is known.
        last_label: the label of that program; None if only the snapshot tells it.
        last_skipped: the ``skip_calls`` of that run.
        peer_programs: the programs of the other members, as far as that run knew them.
        has_peers: the snapshot stands for a group of several members, which all run its program.
        is_paused: the member stops before some command, so it runs no timer.
        index: the index of the snapshot.
        all_programs: every program that the group has run; empty if some may be unknown.
        may_sample: nobody will load the decoded states, so a sample of unchanged rows is enough.
        directory: the data directory from which the data come, with the machines on disk.
        receiver: the data directory of the member that has received the snapshot in a handover.
        unsaved: None if the source of the data does not show how a member has shut down.
        first_replayed: returns the first command that the member has applied and would run again,
            or 0. It also returns 0 if the member needs a fix, which has to replay the log.
        has_labels: False if the engine ignores labels.
    """

    snapshot: Iterable[bytes] | None = None
    verify: Callable[[], object] = lambda: None
    entries: Sequence[Entry] = ()
    last_program: Program = attrs.Factory(dict)
    last_label: str | None = None
    last_skipped: Collection[str] = ()
    peer_programs: Sequence[Program] = ()
    has_peers: bool = False
    is_paused: bool = False
    index: int = 0
    all_programs: Sequence[Digests] = ()
    may_sample: bool = False
    directory: Path | None = None
    receiver: Path | None = None
    unsaved: UnsavedCommands | None = None
    first_replayed: Callable[[], int] = lambda: 0
    has_labels: bool = True


class CompatibilityCheck:
    """One check of the machines of an open router against stored data.

    Args:
        preview: receives the progress of a check before a deployment; None if a member checks the
            data that it is about to load. A preview decodes each state, even if nothing changed.
    """

    def __init__(
        self, router: Router, stored: StoredData, preview: WorkProgress | None = None
    ) -> None:
        self._preview = preview
        self._router = router
        self._stored = stored
        is_running = all(adapter.is_running for adapter in router.adapters.values())
        # A running member has described its program already, and its commands wait for the check.
        self.program = router.program if is_running else describe_program(router)
        self._adapters = router.with_methods
        self._last = self._by_current_names(stored.last_program)
        self._described: Program = {}
        """The description of the program that wrote the snapshot."""
        self._inspectors: list[tuple[str, Inspector]] = []
        self._is_new = self._last != self.program or not router.skipped >= {*stored.last_skipped}
        self._records = CallRecords(router)
        self._events = EventHistory(router)
        self._schedule = Schedule(router, GroupTime())
        self._own_label = label_of(router.adapters.values())
        self._is_default = bool(default_label_of(router.adapters.values()))
        self._snapshot_label = ""
        self._next_label: str | None = None
        """The label to which a switch had begun when the snapshot was taken, or None."""
        self._versions: dict[str, int] = {}
        """The active versions in the snapshot."""
        self.is_preview = preview is not None
        self.findings = Findings()

    @property
    def label(self) -> str:
        """The program's label for these data. Data without a label do not get the default yet."""
        return "" if self.awaits_label else self._own_label

    @property
    def awaits_label(self) -> bool:
        """Whether the program has the default label, and the data have none."""
        return self._is_default and not self._last_label and self._next_label != self._own_label

    @property
    def _last_label(self) -> str:
        last_label = self._stored.last_label
        return self._snapshot_label if last_label is None else last_label

    @property
    def changes_label(self) -> bool:
        """Whether the program needs a switch, so that it never runs beside the old program."""
        if self.label == self._next_label and not any(map(_is_migrate, self._stored.entries)):
            return True  # even for a member that has kept this label while the group had another
        return self.label != self._last_label

    @property
    def is_deployment(self) -> bool:
        """Whether this is a preview, or a member that starts with a new label.

        It is False for a member that merely restarts, or that has never run a program.
        """
        stored = self._stored
        has_run = stored.last_label is not None or stored.snapshot is not None
        return self.is_preview or (self.changes_label and stored.has_labels and has_run)

    @property
    def has_pending_version(self) -> bool:
        """Whether the program declares a later version than the snapshot has."""
        adapters = self._adapters.items()
        return any(self._versions.get(name, 1) < it.versions.declared for name, it in adapters)

    def running(self, name: str) -> MachineDescription | None:
        """Return a machine's description in the program that the member ran last."""
        return self._last.get(name) or self._described.get(name)

    @cached_property
    def _may_be_rollback(self) -> bool:
        """Whether the new program could be a return to an earlier release.

        Say v2 dropped the field ``mail``, and the new program has it again, so old stored values
        reappear. That is intended in a rollback to v1, and only gets a warning. Otherwise it is a
        harmful change.

        True if the program equals one that the group ran earlier, or if those are not all known. A
        patched v1 equals none of them, so a raised schema version also gives True: that is how its
        author can get it accepted.
        """
        for name, adapter in self._adapters.items():
            previous = self.snapshot_writer(name)
            if previous and previous.get("version", 1) < adapter.versions.declared:
                return True
        present = digests_of(self.program, None)  # a rollback can have a new label
        earlier = self._stored.all_programs
        return not earlier or any(is_same_program(present, program) for program in earlier)

    def run(self, read_store: SectionListener = lambda *_: None) -> Findings:
        """Return the findings; raise ``IncompatibleProgram`` for an unknown version.

        ``read_store`` gets the part of the snapshot for each machine on disk.
        """
        findings = self.findings
        try:
            self._check_all(read_store)
        except Exception:
            self._stored.verify()
            raise
        if findings.count:
            self._stored.verify()
        findings.has_data = True
        if self._stored.receiver is not None:
            # The member continues with these objects, so no check may change them. Only the check
            # of the log does, and a handover has no log.
            findings.sections = {CALLS: self._records, EVENTS: self._events, TIME: self._schedule}
        findings.changes_label = self.changes_label and self.is_deployment
        if findings.changes_label:
            is_same = partial(is_same_program, digests_of(self.program, self.label))
            findings.is_rollback = any(map(is_same, self._stored.all_programs))
        return findings

    def close(self) -> None:
        """Free the decoded data before the member loads its own. This object is in a cycle."""
        del self._stored, self._records, self._events

    def _check_all(self, read_store: SectionListener) -> None:
        if self._stored.snapshot is not None:
            self._check_snapshot(self._stored.snapshot, read_store)
        self._check_log()
        for name in self._adapters:
            self._check_timers(name)
            if not self.changes_label:
                self._check_calls_of_peers(name)
        if self._is_new or self._described != self.program:
            self._check_events()
            self._check_results()
        for name, adapter in self._adapters.items():
            if not adapter.has_json_state and name in self._last:
                for _, change in changed_classes({name: self._last[name]}, self.program):
                    self.findings.add(change, "")
        for text in self._notes_on_lost_fields():
            self.findings.note(text)

    def _notes_on_lost_fields(self) -> Iterator[str]:
        lost: dict[str, bool] = {}
        for _, values in self._inspectors:
            lost |= values.lost_fields
        if lost:
            yield (
                f"this program drops {', '.join(sorted(lost))}. Once it has applied commands, a "
                "rollback may not restore these values, so keep a backup"
            )
        if required := sorted(field for field, was_required in lost.items() if was_required):
            yield (
                f"the previous program has no default for {', '.join(required)}, so it cannot "
                "read new records. Its clients and a rollback need a default there"
            )

    def check_code(self) -> None:
        """Report changes that make it unsafe to run beside the old release under one label.

        Call it after ``run``.
        """
        if self.changes_label:
            return
        for name, adapter in self._adapters.items():
            previous = self.running(name)
            if previous and adapter.takes_only_calls:
                inspectors = [values for machine, values in self._inspectors if machine == name]
                stored = {kind for values in inspectors for kind in values.changed_classes}
                for change in Obstacles(adapter.table, previous, self.program[name], stored):
                    self.findings.add(change, kind=FindingKind.CHANGED_CODE)

    def check_types(self) -> None:
        """Report stored values whose declared type has changed, unless a migration converts them.

        Nothing else would ever convert them. Call it after ``run``.
        """
        changes: list[Change] = []
        for name, adapter in self._adapters.items():
            previous = self.snapshot_writer(name)
            if previous is None or adapter.own.load_state:  # that method can convert the values
                continue
            version, migrations = previous.get("version", 1), migrations_of(type(adapter.machine))
            if pending := {each: it for each, it in migrations.items() if each > version}:
                self._leave_to_migrations(name, previous, pending)
            elif version >= adapter.versions.declared:
                for change in _retyped_attributes(name, previous, self.program[name]):
                    self.findings.add(change, "")
                    changes.append(change)
                changes += self.findings.changes_in(f"the state of {name}")
        for change in changes:
            if change.needs_migration:
                self.findings.escalate(change, FindingKind.OLD_TYPE)

    def _leave_to_migrations(
        self, name: str, previous: MachineDescription, pending: dict[int, Migration]
    ) -> None:
        """Trust a general migration with the whole state, and a row migration with its rows."""
        findings, place = self.findings, f"the state of {name}"
        adapter, present = self._adapters[name], self.program[name]
        text = f" until {' or '.join(f'@migration({it})' for it in sorted(pending))} converts it"
        of_rows = [each for each in pending.values() if isinstance(each, list)]
        unconverted = Counter[Change]()
        if len(of_rows) < len(pending):
            text += ". The check trusts a general migration to do that"
        else:
            for change in _retyped_attributes(name, previous, present):
                findings.add(change)
            state = findings.states.get(adapter)
            if (unconverted := findings.old_types_in(place)) and isinstance(state, dict):
                tables = {each.attribute for migrations in of_rows for each in migrations}
                with contextlib.suppress(SnapshotFailed):  # then no value is excused
                    unconverted = old_types_outside(tables, name, adapter, state, previous, present)
        findings.leave_to_migration(place, text, unconverted)

    def check_clients(self) -> None:
        """Warn of changes for which clients must be updated first. Call it after ``run``."""
        for name, adapter in self._adapters.items():
            previous = self.running(name)
            if previous and adapter.takes_only_calls:
                events = self._events.read(name, 0, UNCONSUMED_MAX)
                emitted = {each for _, text in events for each in class_names_in(text)}
                for change in ClientChanges(adapter.table, previous, self.program[name], emitted):
                    self.findings.add(change, kind=FindingKind.BROKEN_CLIENTS)

    def _by_current_names(self, program: Program) -> Program:
        return {self._router.current_name(name): each for name, each in program.items()}

    def snapshot_writer(self, name: str) -> MachineDescription | None:
        """Return the description of the machine that has written the snapshot."""
        return self._described.get(name) or self._last.get(name)

    def has_all_attributes(self, name: str) -> bool:
        """Return whether the snapshot has a machine, with each attribute of this program."""
        if (saved := self._described.get(name)) is None:
            return False
        return {*saved.get("attributes", ())} >= {*self.program[name].get("attributes", ())}

    def _add(
        self, place: str, is_described: bool, change: Change, impact: Impact = Impact.HARMFUL
    ) -> None:
        """Record a change as an error or a warning, by the rules in the module's docstring.

        ``place`` names the affected data in the message. ``is_described`` says whether those data
        have a description of the program that wrote them.
        """
        if impact is Impact.UNLESS_ROLLBACK and not self._may_be_rollback:
            impact = Impact.HARMFUL
        is_harmful = impact is Impact.HARMFUL and is_described and self._is_new
        is_unusable = is_harmful or impact is Impact.FATAL
        self.findings.add(
            change, place, FindingKind.UNUSABLE_DATA if is_unusable else FindingKind.CHANGED_DATA
        )

    def _inspector(
        self, name: str, place: str, if_undecodable: Impact, *, in_log: bool = False
    ) -> _Place:
        """Return an object that checks the values and calls of the machine ``name`` in one place.

        ``if_undecodable`` is the impact of a value or call that the new program cannot use. The
        object compares the new program with the one that wrote the snapshot or, with ``in_log``,
        with the one that the member ran last.
        """
        previous = (self._last.get(name) if in_log else None) or self.snapshot_writer(name)
        is_described = (
            bool(previous and "release" in previous) if in_log else name in self._described
        )
        add = partial(self._add, place, is_described)
        checked = _Place(self._adapters[name], previous, self.program[name], add, if_undecodable)
        self._inspectors.append((name, checked.values))
        return checked

    def _check_snapshot(self, chunks: Iterable[bytes], read_store: SectionListener) -> None:
        active = ActiveRelease(GroupTime(release=RELEASE_0_3))
        readers: dict[str, SectionReader] = {
            RELEASE: active.load_steps,
            CALLS: self._records.load_steps,
            EVENTS: self._events.load_steps,
            TIME: self._schedule.load_steps,
            VERSIONS: lambda lines: read_lines(lines, self._check_version),
        }
        for section in read_sections(chunks):
            name = self._router.current_name(section.name)
            if name == PROGRAM:
                self._described = self._by_current_names(json.loads(b"".join(section.chunks)))
            elif name == SWITCH:
                switch = read_section(section.chunks)
                self._snapshot_label, self._next_label = switch.label, switch.next_label
            elif name in readers:
                with no_garbage_collection():
                    run_steps(readers[name](section.chunks))
            elif name in self._adapters and self._adapters[name].has_json_state:
                with reading_snapshot(active.time):
                    self._check_state(name, section.chunks)
            elif name in self._adapters and self._adapters[name].is_durable:
                read_store(name, section.chunks)
            elif section.used and name not in {*self._router.adapters, *self._router.skipped}:
                self._add("the snapshot", True, _lacks_machine(name), Impact.FATAL)

    def _check_version(self, stored_name: str, version: int) -> None:
        name = self._router.current_name(stored_name)
        self._versions[name] = version
        if adapter := self._adapters.get(name):
            try:
                adapter.versions.check(version)
            except StorageError as error:
                raise IncompatibleProgram(str(error)) from None

    def _check_state(self, name: str, chunks: Iterable[bytes]) -> None:
        adapter = self._adapters[name]
        previous, present = self.snapshot_writer(name), self.program[name]
        # A stored value of a widened class can be an obstacle to a rolling restart.
        seeks_obstacles = self._preview is not None and not self.changes_label
        described = self._described.get(name)
        classes = classes_to_decode(described, present, widened=seeks_obstacles)
        has_same_attributes = previous is not None and all(
            previous.get(key) == present.get(key) for key in ("attributes", "item_types", "unique")
        )
        is_unchanged = classes == set() and has_same_attributes and not adapter.own.load_state
        if is_unchanged and self._preview is None:
            return
        self._stored.verify()
        place = self._inspector(name, f"the state of {name}", Impact.FATAL)
        codec = place.values.for_state_of(adapter.machine)
        progress, sample = self._preview or WorkProgress(), RowSample()
        added = AddedFields(classes, described, present, adapter.table.codec)
        chunks = with_progress(chunks, name)
        if is_unchanged and self._stored.may_sample:
            chunks = sample.of(chunks)
        chunks = replace_groups(chunks, added.other_classes, added.written_into, progress.add_rows)
        with no_garbage_collection():
            state = run_steps(CountingReader(chunks, codec, self.findings.settle).read())
        progress.seconds[LOADING] += sample.omitted_s
        place.values.changed_classes |= added.found_classes
        self.findings.states[adapter] = state
        if previous and not (adapter.own.dump_state or adapter.own.load_state):
            self._check_attributes(name, previous, state, place)
            if isinstance(state, dict) and not self.findings.errors():
                kind = type(adapter.machine)
                for change in changed_items(
                    name, kind, state, previous, present, adapter.table.codec
                ):
                    place.add(change, Impact.WARNING)

    def _check_attributes(
        self, name: str, previous: MachineDescription, state: Any, place: _Place
    ) -> None:
        """Report attributes that look renamed without a declaration, or reuse a dropped name.

        For example, the state has ``users``, but the new program has ``accounts`` instead. Or the
        state still has ``notes``, which the old program listed in ``__dropped__``, and the new one
        uses that name again. ``state`` is the decoded state of the machine ``name``, and
        ``previous`` describes the old program.
        """
        adapter = self._adapters[name]
        present = self.program[name]
        before = previous.get("attributes") or list(previous.get("initial", ()))
        kind, unused = type(adapter.machine), renamed_attributes(adapter.machine, state)[0]
        # A declared rename may lead to a name that the class has given up since.
        stored_names = stored_names_of(kind)
        unused = [stored_names.get(each, each) for each in unused if each not in present["dropped"]]
        removed = [each for each in unused if each in before and each not in present["dropped"]]
        known = {*before, *previous.get("dropped", ()), *(state or ())}
        added = [each for each in present["attributes"] if each not in known]
        for attribute in present["attributes"]:
            was_dropped = attribute in previous.get("dropped", ()) and attribute not in before
            if was_dropped and attribute in (state or ()):
                place.add(reused_name(f"{kind.__name__}.{attribute}"), Impact.UNLESS_ROLLBACK)
        if removed and added:
            # A new version may delete the attributes that an earlier migration has converted.
            is_same_version = previous.get("version") == present["version"]
            change = replacement(kind.__name__, removed, added, kind, is_machine=True)
            place.add(change, Impact.HARMFUL if is_same_version else Impact.WARNING)

    def _check_log(self) -> None:
        # A machine on disk does not run the commands again that it has stored already.
        places = {
            name: self._inspector(
                name,
                "the log",
                Impact.HARMFUL if adapter.is_durable else Impact.FATAL,
                in_log=True,
            )
            for name, adapter in self._adapters.items()
        }
        for entry, name, command in self._logged_commands():
            if name == CONSUMERS:  # it may pass events of the snapshot
                self._events.apply(entry._replace(command=command), self._schedule.time.group_id)
            elif name in places:
                places[name].check_call(command, self._router.skipped)

    def _logged_commands(self) -> Iterator[tuple[Entry, str, bytes]]:
        for entry in self._stored.entries:
            content = read_entry(entry.command)
            if not (isinstance(content, LabelledCommand) and content.has_label(self.label)):
                continue  # the member runs no command of another label
            try:
                command = headers.split(content.command)[1]
            except InvalidCommand:  # an entry of the framework
                continue
            yield entry, *self._router.route_logged(command)

    def _check_calls_of_peers(self, name: str) -> None:
        """Report each class in command arguments that only this member would read differently.

        Say member a restarts with code in which ``Color.RED`` is 2 instead of 1. Members b and c
        can still log calls of the machine ``name`` with 1, which a would misread. Nothing is
        reported if b or c already has the new value, so that a half-done deployment can finish or
        be undone.
        """
        peers = [self._by_current_names(each) for each in self._stored.peer_programs]
        previous = self._last if peers else self._described
        if not (peers or self._stored.has_peers) or "release" not in previous.get(name, ()):
            return
        present = {name: self.program[name]}
        changes = dict(changed_classes(previous, present))
        misread = set(changes)
        for program in peers:
            misread &= {changed for changed, _ in changed_classes(program, present)}
        if not misread:
            return
        table = self._adapters[name].table
        commands = [method.function for method in table if method.mark.kind == "command"]
        for changed in sorted(misread & table.codec.classes.in_arguments_of(commands)):
            text, remedy, _ = changes[changed]
            reason = f"other members can log calls with {changed} during the upgrade"
            if not self.findings.is_error(changes[changed]):
                self._add("", True, Change(f"{text} ({reason})", remedy))

    def _check_timers(self, name: str) -> None:
        previous, present = self.snapshot_writer(name), self.program[name]
        impact = Impact.WARNING if self._stored.is_paused else Impact.HARMFUL
        place = self._inspector(name, PENDING_TIMERS, impact)
        timers = (
            self._schedule.timers[name].pending.values() if name in self._schedule.timers else ()
        )
        passed = PassedCalls(present["classes"])
        for timer in timers:
            if timer.call not in passed:
                count, repeats = self.findings.count, timer.every_ms > 0
                place.check_call(timer.call.encode(), self._router.skipped, repeats=repeats)
                if self.findings.count == count:
                    passed.add(timer.call)
        periodic_calls = {timer.method: timer.call for timer in timers if timer.every_ms}
        periodic = {decode_call(call.encode()).method for call in periodic_calls.values()}
        for method in sorted(periodic.intersection(present.get("dropped", ()))):
            self.findings.note(f"a periodic timer of {method} never ends. {END_THE_TIMER}")
        if previous:
            keys = ChangedKeys(previous["classes"], present["classes"], present["dropped"])
            if keys:
                for timer in timers:
                    for change in keys.changes_of(timer):
                        self._add("keys of timers", name in self._described, change)

    def _check_events(self) -> None:
        places: dict[tuple[str, ...], _Place] = {}
        for name, consumers, (_, text) in self._events.unhandled():
            if name in self._adapters and TAG.search(text):
                if (key := (name, *consumers)) not in places:
                    place = f"events that wait for {' and '.join(map(repr, consumers))}"
                    places[key] = self._inspector(name, place, Impact.HARMFUL)
                places[key].values.loads(text)

    def _check_results(self) -> None:
        """Check the results that deduplication records keep for calls with an idempotency key.

        A record does not name its machine, so each result is checked against the first machine
        whose old program had all the classes in it.
        """
        place = "results of calls with an idempotency key"
        places = {name: self._inspector(name, place, Impact.WARNING) for name in self._adapters}
        for text in self._records.keyed_results():
            classes = class_names_in(text)
            if not classes or text.startswith("!"):
                continue
            for name in places:
                if (previous := self.snapshot_writer(name)) and classes <= previous[
                    "classes"
                ].keys():
                    places[name].values.loads(text)
                    break


def _is_migrate(entry: Entry) -> bool:
    content = read_entry(entry.command)
    return isinstance(content, SwitchStep) and content.action is Action.MIGRATE


def _retyped_attributes(
    machine: str, previous: MachineDescription, present: MachineDescription
) -> Iterator[Change]:
    """Yield a change for each attribute whose initial value in ``__init__`` has a new type."""
    before = previous.get("initial", {})
    after = present.get("initial", {})
    for name in sorted(before.keys() & after.keys()):
        old = before[name].split()[0]
        new = after[name].split()[0]
        # None says nothing about later values, and a class may only have been renamed.
        is_unknown = "NoneType" in (old, new) or "alias_of" in present["classes"].get(old, {})
        if old != new and not is_unknown and (old, new) != ("int", "float"):
            yield Change(
                f"{machine}.{name} begins as a {new} now, but the stored value stays a {old}",
                "Declare a version, and convert the value in its @migration",
                needs_migration=True,
            )


def _lacks_machine(name: str) -> Change:
    return Change(*missing_machine_parts(name))


class _Place:
    """Checks the values and calls of one machine in one place, such as the log or the timers.

    Args:
        add: receives each change with its impact.
        if_unusable: the impact of a value or call that the program cannot use.
    """

    def __init__(
        self,
        adapter: MethodAdapter,
        previous: MachineDescription | None,
        present: MachineDescription,
        add: Callable[[Change, Impact], None],
        if_unusable: Impact,
    ) -> None:
        self._adapter = adapter
        self._previous_commands = (previous and previous["commands"]) or {}
        self._commands = present["commands"] or {}
        self._add = add
        self._if_unusable = if_unusable
        self.values = Inspector(adapter.table.codec.classes, previous, present, self.add)

    def add(self, change: Change, impact: Impact) -> None:
        self._add(change, self._if_unusable if impact is Impact.FATAL else impact)

    def check_call(
        self, command: bytes, skipped: Collection[str], *, repeats: bool = False
    ) -> None:
        """Check that the program can run a serialized call. ``repeats`` marks a periodic timer."""
        table, call = self._adapter.table, None
        with contextlib.suppress(InvalidCommand):
            call = decode_call(command)
        if not (call and call.checked and self._adapter.takes_only_calls):
            return
        if call.method.startswith(PREFIX) and not table.get(call.method):
            version = call.method.removeprefix(PREFIX)
            raise IncompatibleProgram(missing_version(table.machine.__name__, version))
        change = unresolved_call(self._adapter, call, skipped, repeats=repeats)
        if not change and (call.method in skipped or call.method in table.dropped):
            return
        failures, arguments = self.values.failures, call.arguments
        if call.tagged_text:
            arguments = self.values.loads(call.tagged_text)["values"]
        if self.values.failures > failures:  # which explains the change better
            return
        if change:
            self.add(change, Impact.FATAL)
        elif previous := self._previous_commands.get(call.method):
            before, after = (
                previous.get("annotations", {}),
                self._commands[call.method]["annotations"],
            )
            if before != after:
                for name, value in arguments.items():
                    subject = f"the argument {name!r} of {call.method}"
                    if change := changed_type(subject, value, before.get(name), after.get(name)):
                        self.add(change, Impact.WARNING)
