"""Each refactoring, in each place of stored data, followed by each way to deploy it.

A cell passes if the stored values have their meaning afterwards, or if a member refuses to start
and its former release still has everything. The members must also end with equal states after a
switch, and after a rolling restart for which the check of the release has found no obstacle. The
check must find none for a change that the manual calls safe.
"""

import contextlib
import tempfile
from pathlib import Path
from typing import NamedTuple

from consensus import (
    ConsensusError,
    IncompatibleProgram,
    InvalidCommand,
    MachineSet,
    StorageError,
    with_options,
)
from consensus.machines.adapter import adapter_of
from consensus.problems import Code
from consensus.services.time.comparison import timer_hash
from consensus.testing import ReplicaGroup, check_release
from consensus.testing.comparison import state_differences
from statemachines import subscribe, subscriptions
from tests.refactorings.programs import (
    KEY_PLACES,
    REFACTORINGS,
    Refactoring,
    load,
    meaning,
    sources_of,
    with_label,
)
from tests.waiting import wait_until_sync

DEPLOYMENTS = ("restart", "restore", "rolling", "switch")
TIMEOUT_S = 30
DIFFERENCES = (Code.STATE_DIFFERS, Code.TIMERS_DIFFER)
CONSUMER = "billing"


class Cell(NamedTuple):
    refactoring: Refactoring
    place: str
    deployment: str
    records: str = "dataclass"

    def __str__(self):
        return f"{self.refactoring.name} / {self.place} / {self.deployment} / {self.records}"


class Outcome(NamedTuple):
    name: str
    """One of "kept", "refused", "warned" and "split". The check has warned of a split, too."""
    detail: str = ""


CELLS = [
    Cell(refactoring, place, deployment, records)
    for refactoring in REFACTORINGS
    for records in refactoring.records
    for place in refactoring.places
    if records == "dataclass" or place not in KEY_PLACES
    for deployment in DEPLOYMENTS
    if (place, deployment) != ("log", "restore")  # a backup has no log
]


class Trial:
    """A group, the release of each of its members, and the numbers that it has stored."""

    def __init__(self, group, place, former):
        self.group, self.place = group, place
        self.releases = dict.fromkeys(group.names, former)
        self.numbers = []
        self.refusal = ""
        self.stores_during_restarts = False

    def shop(self, member):
        release = self.releases[member]
        return self.group.callers[member][release.MACHINES.index(release.SHOP)]

    def store(self, member):
        """Store a further value, unless the call is refused because the releases differ."""
        shop, number = self.shop(member), len(self.numbers) + 1
        with contextlib.suppress(InvalidCommand):
            if self.place == "log":
                self.releases[member].send(shop, number)
            elif self.place == "keyed result":
                self.keyed_call(member, number)
            else:
                shop.store(self.place, number)
            self.numbers.append(number)

    def keyed_call(self, member, number):
        shop = with_options(self.shop(member), idempotency_key=f"call {number}")
        return shop.store(self.place, number)

    def restart(self, member, release):
        """Restart a member with a release; if it refuses, with its former one."""
        self.group.settle()
        self.group.stop(member, crash=self.place == "log")
        if self.stores_during_restarts:
            self.store(next(name for name in reversed(self.group.names) if name != member))
        try:
            self.group.start(member, machines=release.MACHINES)
            self.releases[member] = release
        except StorageError as error:
            self.refusal = str(error)
            self.group.start(member, machines=self.releases[member].MACHINES)
        return not self.refusal

    def switch(self, later):
        """Switch to a release with another label; if a member refuses it, abort the switch."""
        try:
            self.group.switch(*later.MACHINES)
            self.releases = dict.fromkeys(self.group.names, later)
        except StorageError as error:
            self.refusal = str(error)
            self.group.stop()
            self.group.start(machines=self.releases["a"].MACHINES)
            self.group.replicas["a"].abort_switch()
        self.store("c")

    def obstacles(self, later):
        """Return what the check has against deploying a release: a refusal, or some warnings."""
        machines = MachineSet()
        for kind in later.MACHINES:
            machine = kind()
            machines.add(adapter_of(machine).default_name, machine)
        with tempfile.TemporaryDirectory() as directory:
            backup = Path(directory, "backup")
            self.group.replicas["a"].backup(backup)
            try:
                return [text for text in check_release(machines, backup) if "switch" in text]
            except IncompatibleProgram as error:
                return [str(error)]

    def differences(self):
        """Return the parts of the state that differ between the members now."""
        self.group.settle()
        return state_differences(self.group.replicas, self.group.names)

    def timer_hashes(self):
        """Return the hash of each member's pending timers."""

        async def total(node):
            adapters = node.group.router.with_methods
            return sum(
                timer_hash(timer, adapters[name].table.codec)
                for name, timers in node.group.machine.schedule.timers.items()
                for timer in timers.pending.values()
            )

        self.group.settle()
        return [replica._run(total) for replica in self.group.replicas.values()]

    def exchange_programs(self):
        """End the seconds after a restart in which a follower does not know the new program."""

        async def refresh(node):
            await node.group.monitor.exchange.refresh()
            return node.group.monitor.exchange.table.programs()

        def all_agree():
            tables = [self.group.replicas[member]._run(refresh) for member in self.group.names]
            return all(table == tables[0] for table in tables)

        wait_until_sync(all_agree, timeout_s=TIMEOUT_S)

    def restore(self, release):
        with tempfile.TemporaryDirectory() as directory:
            backup = Path(directory, "backup")
            self.group.replicas["a"].backup(backup)
            try:
                self.group.restore(backup, size=1, machines=release.MACHINES)
                self.releases["a"] = release
            except StorageError as error:
                self.refusal = str(error)
                self.group.restore(backup, size=1, machines=self.releases["a"].MACHINES)

    def upgrade_and_roll_back(self, former, later):
        for member, release in ("a", later), ("b", later), ("b", former), ("a", former):
            if not self.restart(member, release):
                return
            self.store(member)
        for member in self.group.names:
            if not self.restart(member, later):
                return
            self.store("c")

    def verify(self):
        expected = [meaning(each) for each in self.numbers]
        if self.place in ("event", "consumer"):
            found = self.consume()
            assert found == expected, f"the consumer has received {found}, not {expected}"
            return
        for number in self.numbers:
            if self.place == "timer key":
                self.shop("a").replace_timer(number)
            elif self.place == "keyed result":
                self.repeat_call(number)
        if self.place.startswith("timer"):
            self.group.advance(7200)
        for member in self.group.names:
            found = self.shop(member).stored(self.place, self.numbers)
            assert sorted(found, key=str) == sorted(expected, key=str), (
                f"{member} has {found}, not {expected}"
            )

    def repeat_call(self, number):
        """An old result that cannot be decoded is an error for its caller alone."""
        with contextlib.suppress(ConsensusError, AttributeError):
            found = self.releases["a"].view(self.keyed_call("a", number))
            assert found == meaning(number), f"the repeated call has returned {found}"

    def consume(self):
        release, shop, found = self.releases["a"], self.shop("a"), []
        assert len(subscriptions(shop)) == 1, "the consumer is lost"
        kind = int if self.place == "consumer" else type(release.make(0))
        with contextlib.closing(subscribe(shop, kind, name=CONSUMER, idle_s=TIMEOUT_S)) as events:
            for event in events:
                value = event.value
                found.append(meaning(value) if kind is int else release.view(value))
                if len(found) == len(self.numbers):
                    break
        return found


def run(cell):
    """Return the ``Outcome`` of a cell; raise if it fails."""
    refactoring, place, deployment, records = cell
    former_source, later_source = sources_of(place, refactoring, records)
    preparation = refactoring.preparation if deployment == "rolling" else ""
    former = load(former_source + preparation)
    later = load(with_label(later_source) if deployment == "switch" else later_source)
    size = 3 if deployment in ("rolling", "switch") else 1
    options = {"checking": False, "timeout_s": TIMEOUT_S, "size": size}
    if refactoring.adds_machine and deployment == "rolling":
        options["skip_calls"] = ["Other"]
    with ReplicaGroup(*former.MACHINES, **options) as group:
        trial = Trial(group, place, former)
        if place in ("event", "consumer"):
            list(subscribe(trial.shop("a"), name=CONSUMER, idle_s=0.01))
        trial.store("a")
        trial.store("a")
        assert len(trial.numbers) == 2
        obstacles = trial.obstacles(later) if size > 1 else []
        if deployment == "restart":
            trial.restart("a", later)
        elif deployment == "restore":
            trial.restore(later)
        elif deployment == "switch":
            trial.switch(later)
            assert bool(obstacles) == bool(trial.refusal), f"the check has found {obstacles}"
        else:
            is_called_safe = records in refactoring.rolling and place in refactoring.allowed
            assert not (is_called_safe and obstacles), f"the check has found {obstacles}"
            trial.stores_during_restarts = not obstacles
            trial.upgrade_and_roll_back(former, later)
            assert obstacles or not trial.refusal, f"the check has missed: {trial.refusal}"
        assert not (trial.refusal and place in refactoring.allowed), f"refused: {trial.refusal}"
        if deployment == "switch" or not obstacles:
            assert len(set(trial.timer_hashes())) == 1, "the pending timers differ"
        trial.verify()
        problems = group.problems()
        assert all(map(group.is_live, group.names)), f"a member has halted: {problems}"
        differences = trial.differences()
        if deployment == "switch" or not obstacles:
            reported = [problem for problem in problems if problem.code in DIFFERENCES]
            assert not differences + reported, f"the members differ: {differences + reported}"
        group.stop()
        # Members of different releases may report their differences until they stop.
        expected = {Code.CODE_DIFFERS, Code.PROGRAM_CHANGED, *(each.code for each in problems)}
        if deployment != "switch" and obstacles:
            expected.update(DIFFERENCES)
        assert {problem.code for problem in group.problems()} <= expected
    if trial.refusal:
        return Outcome("refused", trial.refusal)
    if obstacles:
        return Outcome("split" if differences else "warned", obstacles[0])
    return Outcome("kept")
