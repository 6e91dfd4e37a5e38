"""The programs of the oracle, and the verdict that each must get."""

from pathlib import Path

import attrs

from chaos.api import (
    CellOptions,
    LoadFloor,
    MachineTarget,
    ReplicaTarget,
    Report,
    Verdict,
    WorkloadOptions,
    run_cell,
)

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

    async def run(self, seed: int, directory: Path) -> Report:
        """Run one short cell. Odd seeds use a ``Replica``, and even seeds ``raftyard serve``.

        A defect gets no fault unless it needs one, because a run begins with such a cell.
        """
        faults = ("kill",) if self.needs_restart else ()
        if self.verdict is Verdict.OK:
            faults = (FAULTS[seed % len(FAULTS)],)
        options = CellOptions(
            ReplicaTarget(self.machine) if seed % 2 else MachineTarget(self.machine),
            faults,
            seconds=2.0,
            seed=seed,
            workload=self.workload,
            load=WorkloadOptions(clients=3, rate=40.0, timeout_s=2.0),
            floor=LoadFloor(ok_per_s=0.0, writes=5, reads=0),
            available_within_s=60.0,
        )
        return (await run_cell(options, directory, lambda step: None)).report


def faulty(machine: str, workload: str, *, needs_restart: bool = False) -> Program:
    return Program(machine, workload, Verdict.VIOLATED, needs_restart)


PROGRAMS = {
    "inventory": Program(f"{INVENTORY}:Inventory", CUSTOMERS),
    "counter": Program("examples.counter:Counter", COUNTING),
    "bank": Program("examples.bank:Bank", f"{WORKLOADS}:Banking"),
    "tickets": Program("examples.tickets.tickets:Tickets", f"{WORKLOADS}:Booking"),
    "shop": Program("examples.shop.machine:Shop", f"{WORKLOADS}:Shopping"),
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
    "timer-unit": faulty(f"{DEFECTS}:TimerInWrongUnit", f"{WORKLOADS}:Booking"),
    "double-booking": faulty(f"{DEFECTS}:DoubleBooking", f"{WORKLOADS}:Booking"),
    "random-rows": faulty(f"{DEFECTS}:RandomRows", CUSTOMERS),
    "early-event": faulty(f"{DEFECTS}:EventBeforeChange", "calls"),
    "global-event-numbers": faulty(f"{DEFECTS}:GlobalEventNumbers", "calls", needs_restart=True),
    "missing-constraint": faulty(f"{DEFECTS}:MissingConstraint", f"{WORKLOADS}:Banking"),
    "replaced-account": faulty(f"{DEFECTS}:ReplacedAccount", f"{WORKLOADS}:Banking"),
}
