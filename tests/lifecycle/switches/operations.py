"""The steps that change the program. They have no weight, because ``Switches`` draws them."""

from __future__ import annotations

import contextlib
import re
import shutil
import time
from collections.abc import Collection
from typing import Any

from consensus import ConfigError, ConsensusError, MachineSet
from consensus.backup.file import open_backup
from consensus.backup.replay import Replay
from consensus.testing import disks
from consensus.testing.lifecycle import calls, faults
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.invariants import check_invariants
from consensus.testing.lifecycle.registry import Choices, Work, operation
from consensus.testing.lifecycle.run import RETRY_S, TIMEOUT_S, Skip
from tests.lifecycle.switches.deployment import switch_command
from tests.lifecycle.switches.programs import (
    FLAWS,
    HOST_DEFECTS,
    LATE_DEFECTS,
    PROGRAMS,
    SHOPS,
    Defect,
    Program,
)
from tests.lifecycle.switches.run import SwitchRun

DEFECTS = [defect.value for defect in Defect if defect]
UNNOTICED = [defect.value for defect in (*FLAWS, *HOST_DEFECTS)]
"""The defects that pass the check."""
CHANGES = [
    *["constant", "constant", "migration", "migration", "migration", "former"] * 2,
    *DEFECTS,
    *(defect for defect in DEFECTS if defect not in UNNOTICED),
]
SHAPES = [
    f"{it} {form}".strip()
    for it in ("", "field", "class", "field and class")
    for form in ("", "rows")
]
BEGIN_ELECTIONS = 6
"""The default timeout of Begin, in election timeouts. These grow with the load of the host."""
WAY_BACK = re.compile(r"without loss, copy (\S+) from \w+, and restore all members")
STOPS = ["stop", "crash", "lose_power" if disks.IS_SUPPORTED else "crash"]

Hosts = Collection[int] | str


def _members(choices: Choices) -> int | str:
    return "all" if choices.random.random() < 0.3 else choices.member_or_leader()


def _hosts(choices: Choices) -> Hosts:
    some = tuple(choices.random.sample(range(4), choices.random.choice([1, 1, 2, 2, 3])))
    return choices.random.choice([some, some, "leader", "followers"])


def _unnoticed(choices: Choices) -> str:
    has_till = any(subject.name == "Till" for subject in choices.subjects)
    return choices.random.choice([each for each in UNNOTICED if has_till or each not in FLAWS])


def _publish(run: SwitchRun, change: str, shapes: str, hosts: Hosts) -> Program:
    # After Migrate only a restore returns the former shapes; see ``restore_kept_backup``.
    return run.publish(change, "" if change in LATE_DEFECTS else shapes, hosts)


@operation(0, change=_unnoticed, hosts=_hosts)
def check_and_begin(run: SwitchRun, change: str = "constant", hosts: Hosts = (0,)) -> None:
    """Run ``raftyard switch --machine`` in a healthy group. It must accept the release."""
    end_switch(run, run.extensions["operator"].goes_back)
    program = _publish(run, change, "", hosts)
    run.until(4, "release is refused", lambda: switch_command(run, program))


@operation(0, how=STOPS)
def deploy_and_lose_leader(run: SwitchRun, how: str = "stop") -> None:
    """Restart all members, and lose the leader's disk just after the first acknowledged command."""
    program = run.programs[-1]
    if len(run.members) < 3 or program.defect not in HOST_DEFECTS or run.is_changing:
        raise Skip
    shop = min(run.subjects.keys() & SHOPS.keys())
    run.install(list(run.members.values()), program, how)

    def unanswered() -> str:
        with contextlib.suppress(Skip):
            member = list(run.members).index(run.member("leader").name)
            if calls.command(run, shop, "sell", {"item": 1}, member=member)():
                return ""
        return run.describe()

    run.until(4, "switch does not end", unanswered)
    run.check_majority_has_migrated(program)
    run.is_changing = False  # the members know each other, and have kept their data
    with contextlib.suppress(Skip):
        faults.lose_disk(run, "leader")
        run.note_outcome(program, "leader's disk lost")


@operation(0, member=Choices.member, change=CHANGES, shapes=SHAPES, hosts=_hosts)
def begin_switch(
    run: SwitchRun,
    member: int = 0,
    change: str = "constant",
    shapes: str = "",
    hosts: Hosts = (0,),
    timeout_s: float = 0,
) -> Work:
    """Begin a switch to a new program, or without a ``change`` to the last published program."""
    replica = run.replica(run.member(member))
    if "begin_switch" in run.overlapping:
        raise Skip  # the earlier program might win, and be unable to read the later program's data
    program = _publish(run, change, shapes, hosts) if change else run.programs[-1]
    run.requested.add(program.label)

    def work() -> None:
        with contextlib.suppress(ConsensusError):
            replica.begin_switch(program.label, timeout_s or BEGIN_ELECTIONS * run.election_s)
            run.counts["event switch begun"] += 1

    return work


@operation(0, member=Choices.member)
def abort_switch(run: SwitchRun, member: int = 0) -> Work:
    """Abort a switch. Members keep the program that they have."""
    replica = run.replica(run.member(member))

    def work() -> None:
        with contextlib.suppress(ConsensusError):
            label = replica.abort_switch(TIMEOUT_S)
            run.counts["event former label kept"] += label != run.programs[-1].label

    return work


@operation(0, member=_members, how=STOPS)
def deploy(run: SwitchRun, member: int | str = "all", how: str = "stop") -> None:
    """Restart members with the last published program. A member that is down misses that."""
    program = run.programs[-1]
    chosen = list(run.members.values()) if member == "all" else [run.member(member)]
    outdated = [state for state in chosen if run.installed[state.name] != program]
    running = [state for state in outdated if run.group.is_live(state.name)]
    if not running:
        raise Skip
    run.counts["event deployment missed"] += len(outdated) - len(running)
    run.counts["event deployment without a switch"] += program.label not in run.requested
    run.install(running, program, how)


@operation(0, change=CHANGES, shapes=SHAPES, hosts=_hosts)
def publish(
    run: SwitchRun, change: str = "constant", shapes: str = "", hosts: Hosts = (0,)
) -> None:
    """Give later deployments a new program, without a switch."""
    if "begin_switch" in run.overlapping:
        raise Skip
    _publish(run, change, shapes, hosts)


@operation(0)
def await_begin(run: SwitchRun) -> None:
    """Wait for the outcome of Begin, as a deployment should."""
    while "begin_switch" in run.in_progress():
        time.sleep(RETRY_S)


@operation(0, elections=[0.5, 1, 2])
def await_trial(run: SwitchRun, elections: float = 1) -> None:
    """Let the members elect a leader, so that the next faults meet trials and migrations."""
    time.sleep(elections * run.election_s)


@operation(0, goes_back=[True, False])
def end_switch(run: SwitchRun, goes_back: bool = True) -> None:
    """End all faults, and do what the members need to take commands again."""
    run.extensions["operator"].goes_back = goes_back
    run.settle()
    for extension in run.extensions.values():
        extension.conclude()


@operation(0, shapes=SHAPES, how=STOPS)
def restore_kept_backup(run: SwitchRun, shapes: str = "", how: str = "stop") -> None:
    """Deploy a release that fails after Migrate, and take the way back that the status names."""

    def way_back() -> re.Match[str] | None:
        return WAY_BACK.search(run.describe())

    check_invariants(run)
    operator = run.extensions.pop("operator")  # it would take the other remedy
    program = run.publish(Defect.LATE, shapes)
    run.replica(run.member(0)).begin_switch(program.label, run.patience_s)
    run.install(list(run.members.values()), program, how)
    run.until(4, "no way back", lambda: "" if way_back() else run.describe())
    copy = shutil.copyfile(way_back()[1], run.directory / f"before-{program.label}.backup")
    with open_backup(copy) as backup:
        index = backup.info.index
    for later, classes in run.records.classes.items():
        if later > index and PROGRAMS.get(classes[0]) != program:
            raise Violation(1, "incomplete backup", f"it ends at {index}, and lacks index {later}")
    run.publish_correction(program)
    run.restore(copy, index, len(run.members))
    run.extensions["operator"] = operator


@operation(0, member=Choices.member, sale=[0, 0, 1, 3])
def repair(run: SwitchRun, member: int = 0, sale: int = 0) -> None:
    """Replay a member's data without one sale; 0 is the latest. All other effects must stay."""
    log = sorted(run.records.log.copy().items(), reverse=True)
    sales = [index for index, (_, entry) in log if b'"method":"sell"' in entry.command]
    if not sales:
        raise Skip
    skipped = sales[sale % len(sales)]
    check_invariants(run)
    chosen = run.member(member)
    directory = run.replica(chosen).directory
    run.group.stop(chosen.name)
    machines = {name: run.release_of(subject, chosen)() for name, subject in run.subjects.items()}
    program = MachineSet(**machines) if len(machines) > 1 else next(iter(machines.values()))
    try:
        replay = Replay(program, directory, skip=[skipped])
    except ConfigError:
        run.counts["event repair refused"] += 1
    else:
        with replay:
            for name in machines.keys() & SHOPS.keys():
                expected = _sales_without(run, name, skipped, replay.index)
                if (found := machines[name].read()) != expected:
                    details = f"without index {skipped}, {name} has {found} and not {expected}"
                    raise Violation(1, "repair changes other effects", details)
        run.counts["event repair made"] += 1
    run.start(chosen)


def _sales_without(run: SwitchRun, name: str, skipped: int, last_index: int) -> Any:
    with contextlib.closing(run.new_model(run.subjects[name])) as model:
        for index, (machine, entry) in sorted(run.records.log.copy().items()):
            if machine == name and index != skipped and index <= last_index:
                model.apply(entry, run.records.releases[index])
        return model.machine.read()
