"""The programs of the oracle, and the verdict that each must get."""

import asyncio
from pathlib import Path

import attrs

from chaos.api import (
    CellFailed,
    CellOptions,
    LoadFloor,
    MachineTarget,
    ReplicaTarget,
    Report,
    Verdict,
    WorkloadOptions,
    check_cell,
    run_cell,
)
from examples.faults import test_visits as guide
from tests.chaos.oracle import services

MACHINES = "tests.chaos.oracle.machines"
DEFECTS = "tests.chaos.oracle.defects"
WORKLOADS = "tests.chaos.oracle.workloads"
INVENTORY = "examples.faults.inventory"
COUNTING = f"{WORKLOADS}:Counting"
CUSTOMERS = f"{INVENTORY}:Customers"
FAULTS = ("kill", "partition", "pause")


@attrs.frozen
class Program:
    machine: str
    workload: str
    verdict: Verdict = Verdict.OK
    needs_restart: bool = False

    async def run(self, seed: int, directory: Path, seconds: float = 0.0) -> Report:
        """Run one short cell. Odd seeds use a ``Replica``, and even seeds ``raftyard serve``.

        A defect gets no fault unless it needs one, because a run begins with such a cell.
        With ``seconds``, all faults alternate for that time.
        """
        faults = ("kill",) if self.needs_restart else ()
        if self.verdict is Verdict.OK:
            faults = (FAULTS[seed % len(FAULTS)],)
        options = CellOptions(
            ReplicaTarget(self.machine) if seed % 2 else MachineTarget(self.machine),
            FAULTS if seconds else faults,
            seconds=seconds or 2.0,
            seed=seed,
            workload=self.workload,
            load=WorkloadOptions(clients=3, rate=40.0, timeout_s=2.0),
            floor=LoadFloor(ok_per_s=0.0, writes=5, reads=0),
            available_within_s=60.0,
        )
        return (await run_cell(options, directory, lambda step: None)).report


@attrs.frozen
class Service:
    """A program with its own API, which is tested with the defaults of ``check_cell``."""

    command: str
    verdict: Verdict = Verdict.OK
    workload: str | type = f"{WORKLOADS}:Adding"
    model: str | type = ""

    async def run(self, seed: int, directory: Path, seconds: float = 0.0, **options) -> Report:
        if seconds:
            options["seconds"] = seconds
        arguments = (self.command, self.workload, self.model)
        try:
            result = await asyncio.to_thread(
                check_cell, *arguments, seed=seed, out=directory, **options
            )
        except CellFailed as failure:
            result = failure.result
        return result.report


def service(handlers: type, verdict: Verdict) -> Service:
    arguments = "{address} {members} {directory} {port}"
    return Service(f"python -m {services.__name__} {handlers.__name__} {arguments}", verdict)


def faulty(machine: str, workload: str, *, needs_restart: bool = False) -> Program:
    return Program(machine, workload, Verdict.VIOLATED, needs_restart)


PROGRAMS = {
    "guide": Service(guide.COMMAND, Verdict.OK, guide.Visitors, guide.Model),
    "inventory": Program(f"{INVENTORY}:Inventory", CUSTOMERS),
    "counter": Program("examples.counter:Counter", COUNTING),
    "bank": Program("examples.bank:Bank", f"{WORKLOADS}:Banking"),
    "tickets": Program("examples.tickets.tickets:machines", f"{WORKLOADS}:Booking"),
    "shop": Program("examples.shop.shop:Shop", f"{WORKLOADS}:Shopping"),
    "market": Program("examples.market:Market", f"{WORKLOADS}:Ordering"),
    "visits": Program("examples.web.visits:Visits", f"{WORKLOADS}:Visiting"),
    "names": Program(f"{MACHINES}:Store", f"{WORKLOADS}:Storing"),
    "sets": Program(f"{MACHINES}:Room", f"{WORKLOADS}:Entering"),
    "sets-as-text": Program(f"{MACHINES}:Room", f"{WORKLOADS}:EnteringWithTexts"),
    "decimals": Program(f"{MACHINES}:Fund", f"{WORKLOADS}:Giving"),
    "machine-set": Program(f"{MACHINES}:two_funds", f"{WORKLOADS}:GivingToBoth"),
    "types": Program(f"{MACHINES}:Box", f"{WORKLOADS}:Swapping"),
    "timers": Program(f"{MACHINES}:Plant", COUNTING),
    "tables": Program(f"{MACHINES}:TableInventory", CUSTOMERS),
    "own-snapshots": Program(f"{MACHINES}:Tally", COUNTING),
    "plain-machine": Program(f"{MACHINES}:PlainCounter", COUNTING),
    "events": Program("chaos.workloads.ledgers:Ledger", "calls"),
    "lossy": faulty(f"{INVENTORY}:LossyInventory", CUSTOMERS),
    "drifting": faulty(f"{INVENTORY}:DriftingInventory", CUSTOMERS),
    "forgetful": faulty(f"{INVENTORY}:ForgetfulInventory", CUSTOMERS, needs_restart=True),
    "misspelt-query": faulty(f"{DEFECTS}:MisspeltQuery", COUNTING),
    "misspelt-plain-query": faulty(f"{DEFECTS}:MisspeltPlainQuery", COUNTING),
    "renamed-parameter": Program(f"{DEFECTS}:RenamedParameter", CUSTOMERS, Verdict.INVALID),
    "global-state": faulty(f"{DEFECTS}:GlobalState", COUNTING, needs_restart=True),
    "keys-as-text": faulty(f"{DEFECTS}:KeysRestoredAsText", COUNTING, needs_restart=True),
    "cache-not-restored": faulty(f"{DEFECTS}:CacheNotRestored", COUNTING, needs_restart=True),
    "query-changes-state": faulty(f"{DEFECTS}:QueryChangesState", COUNTING),
    "float-money": faulty(f"{DEFECTS}:FloatFund", f"{WORKLOADS}:Giving"),
    "values-as-text": faulty(f"{DEFECTS}:ValuesAsText", f"{WORKLOADS}:Swapping"),
    "order-of-set": faulty(f"{DEFECTS}:OrderOfSet", f"{WORKLOADS}:Entering"),
    "timer-reads-clock": faulty(f"{DEFECTS}:TimerReadsClock", COUNTING),
    "timer-unit": faulty(f"{DEFECTS}:timer_in_wrong_unit", f"{WORKLOADS}:Booking"),
    "double-booking": faulty(f"{DEFECTS}:double_booking", f"{WORKLOADS}:Booking"),
    "random-rows": faulty(f"{DEFECTS}:RandomRows", CUSTOMERS),
    "early-event": faulty(f"{DEFECTS}:EventBeforeChange", "calls"),
    "global-event-numbers": faulty(f"{DEFECTS}:GlobalEventNumbers", "calls", needs_restart=True),
    "missing-constraint": faulty(f"{DEFECTS}:MissingConstraint", f"{WORKLOADS}:Banking"),
    "replaced-account": faulty(f"{DEFECTS}:ReplacedAccount", f"{WORKLOADS}:Banking"),
}
for name, handlers in services.DEFECTS.items():
    PROGRAMS[name] = service(handlers, Verdict.VIOLATED)
    PROGRAMS[f"{name}-twin"] = service(handlers.__base__, Verdict.OK)
