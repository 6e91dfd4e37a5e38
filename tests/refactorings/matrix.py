"""Each refactoring, in each place of stored data, followed by each way to deploy it.

A cell passes if the stored values have their meaning afterwards, or if a member refuses to start
and its former release still has everything. It uses only the API of release 0.3.0.
"""

import contextlib
import tempfile
from pathlib import Path
from typing import NamedTuple

from consensus import ConsensusError, InvalidCommand, StorageError, with_options
from consensus.testing import ReplicaGroup
from statemachines import subscribe, subscriptions
from tests.refactorings.programs import REFACTORINGS, Refactoring, load, meaning, source_of
from tests.waiting import wait_until_sync

DEPLOYMENTS = ("restart", "restore", "rolling")
TIMEOUT_S = 30
CONSUMER = "billing"


class Cell(NamedTuple):
    refactoring: Refactoring
    place: str
    deployment: str

    def __str__(self):
        return f"{self.refactoring.name} / {self.place} / {self.deployment}"


CELLS = [
    Cell(refactoring, place, deployment)
    for refactoring in REFACTORINGS
    for place in refactoring.places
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

    def switch(self, member, release):
        """Restart a member with a release; if it refuses, with its former one."""
        self.group.settle()
        self.group.stop(member, crash=self.place == "log")
        try:
            self.group.start(member, machines=release.MACHINES)
            self.releases[member] = release
        except StorageError as error:
            self.refusal = str(error)
            self.group.start(member, machines=self.releases[member].MACHINES)
        return not self.refusal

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
            if not self.switch(member, release):
                return
            self.store(member)
        for member in self.group.names:
            if not self.switch(member, later):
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
    """Return the refusal of a member, or ""; raise if the cell fails."""
    refactoring, place, deployment = cell
    preparation = refactoring.preparation if deployment == "rolling" else ""
    former, later = load(source_of(place) + preparation), load(source_of(place, refactoring))
    size = 3 if deployment == "rolling" else 1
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
        if deployment == "restart":
            trial.switch("a", later)
        elif deployment == "restore":
            trial.restore(later)
        else:
            trial.upgrade_and_roll_back(former, later)
        assert not (trial.refusal and place in refactoring.allowed), f"refused: {trial.refusal}"
        trial.verify()
        problems = group.problems()
        assert all(map(group.is_live, group.names)), f"a member has halted: {problems}"
        group.stop()
        group.problems()  # members of different releases may report that until they stop
    return trial.refusal
