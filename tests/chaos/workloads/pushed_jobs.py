"""A workload whose commands push jobs, from memory and from SQLite, and its checker.

The ``input`` of ``place`` is ``[machine, token, fails]``. The ``output`` of the final ``read`` has
the tokens that each machine has ``kept``, in their order, and the ``jobs`` in the queue, each as
``[machine, token]``.
"""

import asyncio
import contextlib
import time
from collections import Counter

from chaos.checkers.durability import check_convergence
from chaos.checkers.verdict import Findings, Kind
from chaos.history.format import Outcome
from chaos.workloads.base import WorkloadOptions
from chaos.workloads.machine import MachineWorkload
from consensus import MachineSet, MethodMachine, Refused, command, context, proxy, query
from statemachines import Queue, SqliteMachine

CHECKER = "pushed-jobs"
DELIVERY_S = 20


class Placing:
    @command
    def place(self, machine: str, token: str, fails: bool) -> None:
        self.store(token)
        context.push("jobs", [machine, token])
        if fails:
            raise Refused("undone")
        with contextlib.suppress(Refused):
            self.place(machine, f"inside {token}", fails=True)


class InMemory(Placing, MethodMachine):
    def __init__(self):
        self.tokens = []

    def store(self, token):
        self.tokens.append(token)

    @query
    def kept(self) -> list[str]:
        return self.tokens


class OnDisk(Placing, SqliteMachine):
    migrations = ("CREATE TABLE tokens (token)",)

    def store(self, token):
        self.db.execute("INSERT INTO tokens VALUES (?)", [token])

    @query
    def kept(self) -> list[str]:
        return [token for (token,) in self.db.execute("SELECT token FROM tokens ORDER BY rowid")]


SOURCES = {"memory": InMemory, "disk": OnDisk}


def machines():
    return MachineSet(memory=InMemory(), disk=OnDisk(), jobs=Queue())


def check_pushed_jobs(history):
    """Each kept command has one job, in the order of the commands, and no other command has one."""
    findings = Findings()
    reads = [op for op in history.operations if op.f == "read" and op.outcome is Outcome.OK]
    for read in reads:
        jobs = [*map(tuple, read.output["jobs"])]
        kept = [(name, token) for name, tokens in read.output["kept"].items() for token in tokens]
        for job in Counter(kept) - Counter(jobs):
            findings.add(Kind.LOST_ITEM, f"the kept command {job} has no job", (read.id,))
        for job in Counter(jobs) - Counter(kept):
            kind = Kind.RECEIVED_TWICE if job in kept else Kind.FAILED_WRITE_APPLIED
            findings.add(kind, f"the job {job} has no command of its own", (read.id,))
        for name, tokens in read.output["kept"].items():
            pushed = [token for machine, token in jobs if machine == name]
            if pushed != tokens and sorted(pushed) == sorted(tokens):
                findings.add(Kind.OUT_OF_ORDER, f"the jobs of {name} are reordered", (read.id,))
        for call in (op for op in history.operations if op.f == "place"):
            machine, token, fails = call.input
            count = kept.count((machine, token))
            if count > (not fails and call.outcome is not Outcome.FAIL):
                findings.add(Kind.FAILED_WRITE_APPLIED, f"{token} was kept", (call.id,))
            if not count and not fails and call.outcome is Outcome.OK:
                findings.add(Kind.LOST_WRITE, f"{token} was not kept", (call.id,))
    has_jobs = any(all(read.output["kept"].values()) for read in reads)
    return findings.decided_if(CHECKER, has_jobs, "no read has found commands of each machine")


class PushingJobs(MachineWorkload):
    name = "pushed-jobs"
    machine = f"{__name__}:machines"
    defaults = WorkloadOptions(clients=4, rate=100.0, timeout_s=2.0)

    @classmethod
    def checks(cls):
        return check_pushed_jobs, check_convergence

    def connect(self, address, timeout_s):
        return self.connect_all(address)

    async def step(self, process):
        name, fails = process.rng.choice([*SOURCES]), process.rng.random() < 0.3
        source = proxy(process.client, SOURCES[name], name, timeout_s=process.timeout_s)

        async def send(operation):
            with contextlib.suppress(*[Refused] * fails):
                await source.place.aio(*operation.input)

        await process.attempt("place", "", send, input=[name, process.unique(), fails])

    async def final_read(self, process):
        def machine(kind, name):
            return proxy(process.client, kind, name, timeout_s=process.timeout_s)

        async def kept():
            return {name: await machine(kind, name).kept.aio() for name, kind in SOURCES.items()}

        async def send(operation):
            deadline_s = time.monotonic() + DELIVERY_S
            while True:
                before, items = await kept(), []
                listing = machine(Queue, "jobs").list_items
                while page := await listing.aio("free", items[-1]["id"] if items else 0):
                    items += page
                operation.output = {"kept": await kept(), "jobs": [it["item"] for it in items]}
                is_complete = len(items) >= sum(map(len, before.values()))
                if is_complete and before == operation.output["kept"]:
                    return
                if time.monotonic() > deadline_s:
                    return
                await asyncio.sleep(0.1)

        await process.attempt("read", "", send)
