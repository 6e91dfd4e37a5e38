"""The last operation of some histories: one member gets another state, which must be reported."""

from __future__ import annotations

import contextlib

from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.services.checks.divergence import record
from consensus.testing.lifecycle.invariants import (
    check_invariants,
    member_hashes,
    problems,
    read_machine,
)
from consensus.testing.lifecycle.model import state_hashes
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import Run, Skip


@operation(0, member=Choices.member)
def diverge(run: Run, member: int = 0) -> None:
    """Check the group, make one member apply commands twice, and expect a divergence report."""
    check_invariants(run)
    run.close_streams()
    chosen = run.member(member)
    if len(run.members) < 2 or len({each.earlier for each in run.members.values()}) > 1:
        raise Skip

    async def repeat(node: object) -> str:
        for name, entry in entries:
            adapter = adapter_of(chosen.machines[name])
            if not adapter.is_durable and run.subjects[name].methods("query"):
                before = state_hashes(chosen.machines[name])
                with contextlib.suppress(UncertainFailure):  # a partial effect differs too
                    adapter.apply_batch([entry])
                if state_hashes(chosen.machines[name]) != before:
                    return name
        return ""

    entries = list(run.records.log.copy().values())[:-6:-1]
    if not (name := run.replica(chosen)._run(repeat)):
        raise Skip

    def unreported() -> str:
        hashes = [member_hashes(run, each)[name] for each in run.members.values()]
        # An expiry may undo the difference. A rebuild does too, but must leave a warning.
        has_stopped = (run.replica(chosen).directory / record.FILE.name).exists()
        if problems(run) or (all(each == hashes[0] for each in hashes) and not has_stopped):
            return ""
        for each in run.members.values():  # a member hashes only a state that was used
            read_machine(run, each, run.subjects[name])
        run.group.clock.advance(3600)
        return f"{name} of {chosen.name} differs from the others"

    run.until(9, "unreported difference", unreported)
