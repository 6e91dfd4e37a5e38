"""Generates administrative operations for a real group whose members have a queue of commands."""

import asyncio
import contextlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from consensus import ConsensusError, MethodMachine, command, query, with_options
from statemachines import SqliteMachine
from tests.consensus.deployment.rollout.groups import wait_for_label
from tests.waiting import wait_until_sync

PATIENT_S = 60, 120
IMPATIENT_S = 0.02, 0.1, 0.4
"""These calls may fail. Their short timeouts make the member divide its batches often."""
CALLERS = 50
COSTS_S = 0, 0.002, 0.005, 0.025


def program(label, price_file, on_disk):
    """Return the machines of a release. A replay of ``buy`` would read another price."""

    class Ledger(MethodMachine, label=label, auto_switch=True):
        def __init__(self):
            self.price = self.count = 0

        @command
        def buy(self) -> None:
            self.price = int(price_file.read_text())

        @command
        def work(self, seconds: float, counts: bool) -> None:
            time.sleep(seconds)
            self.count += counts

        @query
        def read(self) -> list[int]:
            return [self.price, self.count]

    return (Ledger, Rows) if on_disk else (Ledger,)


class Rows(SqliteMachine):
    migrations = ("CREATE TABLE rows (number INTEGER)",)

    @command
    def add(self, number: int) -> None:
        self.db.execute("INSERT INTO rows VALUES (?)", (number,))


class Maintenance:
    """One history. With an on-disk machine, ``snapshot`` writes checkpoints."""

    def __init__(self, seed, replica_group, folder):
        self.rng, self.folder, self.on_disk = random.Random(seed), folder, seed % 2 == 1
        self.price_file = folder / "price"
        self.price_file.write_text("7")
        self.release, self.acknowledged, self.hashes, self.backups = 1, 0, {}, []
        self.group = replica_group(
            *self.machines(), size=2, ports=True, checking=False, timeout_s=60
        )
        self.ledger = self.group.proxy(self.machines()[0])
        self.ledger.buy()
        self.group.settle()
        self.price_file.write_text("19")

    def machines(self):
        return program(f"v{self.release}", self.price_file, self.on_disk)

    def run(self):
        """Do each operation at least once. A join is first, while the log is still complete."""
        operations = [self.snapshot, self.backup, self.state_hash] * 3 + [self.join, self.switch]
        self.rng.shuffle(operations)
        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(asyncio.run, self.load(random.Random(self.rng.random()), done))
            try:
                for operation in self.join, *operations:
                    wait_until_sync(lambda: load.done() or self.has_queue(), 60)
                    time.sleep(self.rng.uniform(0, 0.2))
                    operation()
            finally:
                done.set()
            load.result()

    def has_queue(self):
        return any(each.status().waiting_commands for each in self.group.replicas.values())

    async def load(self, rng, done):
        rows = self.group.proxy(Rows) if self.on_disk else None

        async def patient(timeout_s):
            ledger = with_options(self.ledger, timeout_s=timeout_s)
            while not done.is_set():
                await asyncio.sleep(rng.uniform(0, 0.1))
                if rows is not None and rng.random() < 0.2:
                    await rows.add.aio(rng.randrange(100))
                await ledger.work.aio(rng.choice(COSTS_S), True)
                self.acknowledged += 1

        async def impatient(timeout_s):
            while not done.is_set():
                await asyncio.sleep(rng.uniform(0, 0.05))
                with contextlib.suppress(ConsensusError):
                    await with_options(self.ledger, timeout_s=timeout_s).work.aio(0, False)

        callers = [patient(rng.choice(PATIENT_S)) for _ in range(CALLERS)]
        await asyncio.gather(*callers, *map(impatient, IMPATIENT_S))

    def on_all(self, operation):
        with ThreadPoolExecutor() as pool:
            return [*pool.map(operation, self.group.replicas.values())]

    def snapshot(self):
        self.on_all(lambda replica: replica.save_snapshot())

    def backup(self):
        def save(replica):
            at_least = self.acknowledged
            replica.backup(path := self.folder / f"{replica.name}-{len(self.backups)}.backup")
            return path, self.release, at_least

        self.backups += self.on_all(save)

    def state_hash(self):
        for index, found in self.on_all(lambda it: it._run(lambda node: node.compute_state_hash())):
            assert self.hashes.setdefault(index, found) == found

    def join(self):
        self.group.join(name := f"new{len(self.group.names)}")
        replica = self.group.replicas[name]
        wait_until_sync(lambda: not any(each.learner for each in replica.list_members()), 60)
        assert self.group.callers[name][0].read()[0] == 7, "the new member has replayed the log"

    def switch(self):
        self.release += 1
        for name in self.group.names:
            self.group.stop(name)
            self.group.start(name, machines=self.machines(), wait=False)
            wait_until_sync(lambda at=name: self.group.replicas[at].health().ready, 60)
        for name in self.group.names:
            wait_for_label(self.group, name, f"v{self.release}")
        self.group.settle()

    def check(self):
        """Compare the members with the acknowledged calls, and restore one of the backups."""
        for name, callers in self.group.callers.items():
            assert callers[0].read() == [7, self.acknowledged], name
        assert self.group.problems() == []
        path, self.release, at_least = self.rng.choice(self.backups)
        self.group.restore(path, size=1, machines=self.machines())
        price, count = self.ledger.read()
        assert price == 7
        assert at_least <= count <= self.acknowledged
