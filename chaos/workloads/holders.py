"""Locks of ``statemachines``: nobody gets a lock while its holder may still rely on it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome
from chaos.workloads.base import Check, WorkloadOptions
from chaos.workloads.machine import MachineProcess, MachineWorkload
from statemachines.recipes.leases import VALID_SHARE

TTL_MS: Final = 5000
HOLD_S: Final = 2.0


def check_holders(history: History) -> CheckResult:
    """Check that each grant came after the release or the time to live of the earlier ones.

    The time to live counts from the holder's request, on the monotonic clock of the history.
    """
    findings = Findings()
    released: dict[str, int] = {}
    grants: list[Operation] = []
    for each in history.operations:
        if each.f == "release":
            released.setdefault(f"{each.key} {each.input['args']['token']}", each.start)
        elif each.f == "acquire" and each.outcome is Outcome.OK and each.output.get("held"):
            grants.append(each)
    held: dict[str, tuple[float, Operation]] = {}
    for grant in sorted(grants, key=lambda each: each.revision):
        owner, ttl_ms = grant.input["args"]["owner"], grant.input["args"]["ttl_ms"]
        valid_until, earlier = held.get(grant.key, (0, grant))
        if grant.end is not None and grant.end < valid_until:
            text = (
                f"{owner} got {grant.key} while {earlier.input['args']['owner']} could rely on it "
                f"for another {(valid_until - grant.end) / 1e9:.1f} s"
            )
            findings.add(Kind.TWO_HOLDERS, text, [earlier.id, grant.id])
        ends = grant.start + ttl_ms * VALID_SHARE * 1e6
        ends = min(ends, released.get(f"{grant.key} {grant.output['token']}", ends))
        if ends > valid_until:
            held[grant.key] = ends, grant
    if not grants:
        return findings.undecided("holders", "no lock was granted")
    return findings.result("holders")


class HoldersWorkload(MachineWorkload):
    """Clients ask for locks all the time. A holder releases its lock, or lets it expire."""

    name = "holders"
    machine = "statemachines:Locks"
    defaults = WorkloadOptions(keys=2, rate=40.0, hop=0.5)
    floor = LoadFloor(ok_per_s=1.0, reads=0)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_holders, check_convergence)

    async def step(self, process: MachineProcess) -> None:
        name, owner = f"lock-{process.rng.randrange(self.options.keys)}", process.unique()
        asked = await self.propose(process, "acquire", name, name=name, owner=owner, ttl_ms=TTL_MS)
        if asked.outcome is Outcome.OK and asked.output["held"] and process.rng.random() < 0.7:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.stopping.wait(), process.rng.random() * HOLD_S)
            await self.propose(process, "release", name, name=name, token=asked.output["token"])
