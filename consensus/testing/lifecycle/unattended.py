"""What members do by themselves once they are told to: lead by priority, and save backups."""

from __future__ import annotations

import contextlib
import os
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, cast

from consensus.backup.file import open_backup
from consensus.engines.native import NativeEngine
from consensus.engines.native.priority import WAIT_TIMEOUTS
from consensus.errors import StorageError
from consensus.hosting.replica import Replica
from consensus.member.node import Node
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.records import Backup
from consensus.testing.lifecycle.registry import Choices, Work, invariant, operation
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import RETRY_S, TIMEOUT_S, Extension, Run, Skip

INTERVAL_S: Final = 0.3
KEEP: Final = 2


class _Arguments(Extension):
    """The further arguments of each member. The members of a restored group inherit them."""

    def __init__(self, run: Run) -> None:
        self.by_member: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self.directory = run.directory / "scheduled"
        self.of_former_groups: set[Path] = set()
        self._run = run
        self._records = run.records

    def options_of(self, name: str) -> dict[str, Any]:
        if self._records is not self._run.records:  # the first member after a restore
            self._records = self._run.records
            self.of_former_groups |= self.files("*")
        return self.by_member[name]

    def files(self, name: str) -> set[Path]:
        """Return the backups that a member of this group has saved."""
        return set(self.directory.glob(f"*-{name}-*.backup")) - self.of_former_groups


def _arguments(run: Run) -> _Arguments:
    if __name__ not in run.extensions:
        run.extensions[__name__] = _Arguments(run)
    return cast(_Arguments, run.extensions[__name__])


def _restart_with(run: Run, member: int, **arguments: object) -> Replica:
    chosen = run.member(member)
    run.replica(chosen)
    if chosen.is_leaving:
        raise Skip
    _arguments(run).by_member[chosen.name] |= arguments
    run.group.stop(chosen.name)
    run.start(chosen)
    return run.group.replicas[chosen.name]


def _wait_briefly(condition: Callable[[], object], timeout_s: float) -> None:
    ends_s = time.monotonic() + timeout_s
    while time.monotonic() < ends_s and not condition():
        time.sleep(RETRY_S)


@operation(1.2, member=Choices.member, priority=[1, 1, 2, 0])
def set_priority(run: Run, member: int = 0, priority: int = 1) -> None:
    """Restart a member with a leader priority."""
    _restart_with(run, member, leader_priority=priority)


@operation(1, member=Choices.member)
def schedule_backups(run: Run, member: int = 0) -> Work:
    """Restart a member with scheduled backups. ``restore`` can use its next backup."""
    arguments, records, began = _arguments(run), run.records, run.moment()
    schedule = {"backup_interval_s": INTERVAL_S, "backup_keep": KEEP}
    chosen = run.member(member)
    if "backup_directory" in arguments.by_member[chosen.name]:
        raise Skip
    name = _restart_with(run, member, backup_directory=arguments.directory, **schedule).name

    def work() -> None:
        _wait_briefly(partial(arguments.files, name), TIMEOUT_S)
        for path in list(arguments.files(name))[:1]:
            with contextlib.suppress(FileNotFoundError):  # later backups have displaced it
                os.link(path, kept := run.directory / path.name)
                with open_backup(kept) as backup:
                    # A sole founder that loses its disk bootstraps a second group, as documented.
                    if not (chosen.has_lost_disk and [*backup.info.members] == [name]):
                        records.backups.append(Backup(kept, backup.info.index, began))

    return work


@invariant
def the_preferred_member_leads(run: Run, replay: ModelReplay) -> None:
    by_member = _arguments(run).by_member
    priorities = {name: by_member[name].get("leader_priority", 0) for name in run.members}

    async def obstacle(node: Node) -> str:
        driver = cast(NativeEngine, node.engine).member.driver
        core, rules = driver.core, driver._priority
        for name, priority in priorities.items():
            if name not in core.progress or priority <= priorities[core.node_id]:
                continue
            if core.progress[name].priority != priority:
                return f"{name} does not offer its priority"
            # A hold or a long wait would outlast the test.
            is_held = core.now_ticks < rules._held_until
            if not is_held and rules._wait_timeouts.get(name, 0) <= 2 * WAIT_TIMEOUTS:
                return f"{core.node_id} leads instead of {name}"
        return ""

    def ask_leader() -> str:
        return run.group.replicas[run.group.leader()]._run(obstacle)

    if any(priorities.values()):
        run.until(4, "priority is not followed", ask_leader)


@invariant
def scheduled_backups_continue(run: Run, replay: ModelReplay) -> None:
    arguments = _arguments(run)

    def lacks_backup(name: str) -> str:
        for path in arguments.files(name):
            with contextlib.suppress(StorageError), open_backup(path) as backup:
                if backup.info.index >= replay.last_index:
                    return ""
        return f"{name} has no backup of index {replay.last_index}"

    for name in list(run.members):
        if "backup_directory" in arguments.by_member[name]:
            run.until(4, "no scheduled backup", partial(lacks_backup, name))
            # One file is new. In ``lose_power`` a member may save one after its simulated end.
            if len(arguments.files(name)) > KEEP + 1 + run.counts["operation lose_power"]:
                raise Violation(4, "old backups stay", f"{name} has {arguments.files(name)}")
    if lost := [path.name for path in arguments.of_former_groups if not path.exists()]:
        raise Violation(3, "backup of a former group was deleted", ", ".join(lost))
