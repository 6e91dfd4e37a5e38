"""Each change goes through every entry point of the check, forwards and as a rollback.

The verdicts must agree. A rollout that passes must then serve the stored values, and a rejected
rollout must leave the previous release serving.
"""

import contextlib
import importlib
import itertools
import re
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from click.testing import CliRunner

from consensus import IncompatibleProgram, MachineSet, ReadFailed, check_release
from consensus.backup.file import open_backup
from consensus.cli.app import main
from consensus.deployment.received import check_received
from consensus.errors import StorageError
from consensus.machines.adapter import adapter_of
from consensus.machines.state.machine_record import MachineRecord
from consensus.testing import ReplicaGroup
from statemachines import subscribe
from tests.refactorings.matrix import CONSUMER, TIMEOUT_S, Outcome, Trial
from tests.refactorings.programs import REFACTORINGS, sources_of
from tests.refactorings.releases import BLOCKER, BROKEN, DEPLOYABLE, ERROR, PASSES, Release

DIRECTIONS = ("forwards", "rollback")
_STORE_NOTHING = ("remove a machine", "remove a command")
"""The new release cannot store the value, so there is nothing to roll back."""
_STORED_KEYS = {
    "[self.rows.get(make(each)) for each in numbers]": "sorted(map(self.rows.get, self.rows))"
}
_ROLLBACK_EDITS = {
    "remove a field": _STORED_KEYS,
    "remove a member": {**_STORED_KEYS, "color.name": 'color.name.replace("RED", "GREEN")'},
}
"""The new release stores no remark, or RED in place of GREEN. After a rollback, ``make`` therefore
builds other values than those that are stored."""
_numbers = itertools.count()


class Cell(NamedTuple):
    release: Release
    place: str
    direction: str

    def __str__(self):
        return f"{self.release.name} / {self.place} / verdict / {self.direction}"


def _release_of(refactoring, place, direction):
    sources = sources_of(place, refactoring)
    edits = _ROLLBACK_EDITS.get(refactoring.name, {}) if direction == "rollback" else {}
    for before, after in edits.items():
        sources = [source.replace(before, after) for source in sources]
    return Release(refactoring.name, *sources, PASSES if place in refactoring.allowed else None)


CELLS = [
    *(Cell(release, "attribute", way) for release in DEPLOYABLE for way in DIRECTIONS),
    *(Cell(release, "attribute", "forwards") for release in BROKEN),
    *(
        Cell(_release_of(refactoring, place, direction), place, direction)
        for refactoring in REFACTORINGS
        for place in refactoring.places
        if place != "log"  # no release applies the log of another label
        for direction in DIRECTIONS
        if direction == "forwards" or refactoring.name not in _STORE_NOTHING
    ),
]


def _install(source, directory):
    """Import a release with the class arguments of the guides."""
    options = "label=source_label(__name__), auto_switch=True"
    source = re.sub(r"\((Method|Sqlite)Machine", rf"\g<0>, {options}", source)
    name = f"judged_{next(_numbers)}"
    (directory / f"{name}.py").write_text(f"from consensus import source_label\n{source}")
    importlib.invalidate_caches()
    return importlib.import_module(name)


def _machines(release):
    machines = [kind() for kind in release.MACHINES]
    return MachineSet(**{adapter_of(machine).default_name: machine for machine in machines})


def _arguments(release):
    machines = _machines(release).machines.items()
    return [f"{name}={release.__name__}:{type(machine).__name__}" for name, machine in machines]


def _warnings(release, against):
    """Return None for an error."""
    try:
        return sorted(check_release(_machines(release), against))
    except IncompatibleProgram:
        return None


def _by_check(release, backup):
    """Return the verdict of ``raftyard check``, and what ``_warnings`` must return."""
    result = CliRunner().invoke(main, ["check", *_arguments(release), f"--against={backup}"])
    assert "verdict: " in result.stdout, result.output
    if result.exit_code:
        return ERROR, None
    warnings = sorted(re.findall(r"^warning: (.*)", result.output, re.MULTILINE))
    return PASSES if "verdict: no obstacle" in result.stdout else BLOCKER, warnings


def _by_switch(release, group):
    machines = [f"--machine={argument}" for argument in _arguments(release)]
    endpoints = ",".join(map(group.client_address, group.names))
    options = f"--endpoints={endpoints}", f"--timeout={TIMEOUT_S}"
    result = CliRunner().invoke(main, ["switch", *machines, *options])
    if result.exit_code:
        assert "not checked" not in result.output, result.output
        return BLOCKER if "--force deploys" in result.output else ERROR
    group.replicas["a"].abort_switch()
    group.settle()
    return PASSES


def _by_handover(release, path, directory):
    """A rollout gets this far only if the startup has passed, so the test calls it directly."""
    for verdict, is_automatic in (ERROR, False), (BLOCKER, True):
        with open_backup(path) as backup:
            router = _machines(release).router
            try:
                router.open(MachineRecord(None, backup.info.machine), frozenset())
            except StorageError:
                return ERROR
            chunks, index = backup.chunks(), backup.info.index
            if check_received(
                router, chunks, index, directory, refuses_doubts=is_automatic
            ).refusal:
                return verdict
    return PASSES


def _by_rollout(release, trial):
    """Restart the members with a release, or undo the first restart if that member rejects it."""
    group, verdict = trial.group, PASSES
    try:
        group.restart("c", machines=release.MACHINES)
    except IncompatibleProgram, TypeError:  # the latter from ``Replica.replicate``
        verdict = ERROR
    except ReadFailed:
        assert "rollout-failed" in [it.code for it in group.replicas["c"].status().problems]
        verdict = BLOCKER
    trial.store("a")
    if verdict == PASSES:
        for member in "ba":
            group.restart(member, machines=release.MACHINES)
        trial.releases = dict.fromkeys(group.names, release)
    else:
        group.restart("c", machines=trial.releases["c"].MACHINES)
    trial.store("c")
    return verdict


@contextlib.contextmanager
def _serving(release, place):
    with ReplicaGroup(*release.MACHINES, ports=True, checking=False, timeout_s=TIMEOUT_S) as group:
        trial = Trial(group, place, release)
        if place in ("event", "consumer"):
            list(subscribe(trial.shop("a"), name=CONSUMER, idle_s=0.01))
        trial.store("a")
        group.settle()  # the first member to restart must have the value
        yield trial
        group.stop()
        group.problems()  # a member that rejects a release reports that


def _judge(cell, release, trial, backup):
    group = trial.group
    group.replicas["a"].backup(backup)
    verdict, warnings = _by_check(release, backup)
    assert getattr(cell.release, cell.direction) in (None, verdict), f"{verdict}: {warnings}"
    verdicts = {"switch": _by_switch(release, group)}
    group.settle()
    group.stop("c")
    for against in backup, group.client_address("a"), group.directory / "c":
        found = _warnings(release, against)
        assert found == warnings, f"{against} gives {found}, not {warnings}"
    verdicts["handover"] = _by_handover(release, backup, group.directory / "c")
    count = len(trial.numbers)
    verdicts["rollout"] = _by_rollout(release, trial)
    expected = dict.fromkeys(verdicts, verdict)
    if cell.release.needs_trial:  # which follows the startup and the handover
        expected |= {"handover": PASSES, "rollout": BLOCKER}
    assert verdicts == expected, f"{verdicts}, but raftyard check says {verdict}"
    assert len(trial.numbers) == count + 2, "the group has rejected a command"
    trial.verify()
    assert not trial.differences()
    if verdict == PASSES:
        return Outcome("warned", warnings[0]) if warnings else Outcome("kept")
    return Outcome("refused", verdict)


def run(cell):
    """Return the ``Outcome`` of a cell; raise if it fails."""
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch.object(sys, "path", [directory, *sys.path]),
    ):
        old = _install(cell.release.old, Path(directory))
        new = _install(cell.release.new, Path(directory))
        backup = Path(directory, "backup")
        with _serving(old, cell.place) as trial:
            if cell.direction == "forwards":
                return _judge(cell, new, trial, backup)
            if _by_rollout(new, trial) == PASSES:
                return _judge(cell, old, trial, backup)
        # Only a group that was installed with the new release can need this rollback.
        with _serving(new, cell.place) as trial:
            return _judge(cell, old, trial, backup)
