"""Runs the compatibility check on a snapshot that a member receives in a handover.

The *handover* sends the old program's final state to the members that run the new program. They
checked their own data at startup, but this state is newer.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from consensus.deployment.compatibility import StoredData
from consensus.deployment.verdict import judge
from consensus.errors import IncompatibleProgram
from consensus.machines.router import Router
from consensus.services.descriptions.findings import Findings, first_few
from consensus.services.service import ServiceState
from consensus.storage.program_record import all_programs


class CheckedSnapshot(NamedTuple):
    """Why the program must not load a snapshot, or else the service states already decoded."""

    refusal: str = ""
    sections: Mapping[str, ServiceState] = {}


def check_received(
    router: Router,
    chunks: Iterable[bytes],
    index: int,
    directory: Path | None,
    *,
    refuses_doubts: bool,
) -> CheckedSnapshot:
    """Check whether the program may load the snapshot at ``index``. It blocks.

    Args:
        directory: the member's data directory.
        refuses_doubts: also reject findings that ``raftyard switch --force`` could override. This
            is for automatic switches, in which no operator has accepted them.
    """
    programs = all_programs(directory)
    stored = StoredData(snapshot=chunks, index=index, all_programs=programs, receiver=directory)
    try:
        findings = judge(router, stored)
    except IncompatibleProgram as error:
        return CheckedSnapshot(str(error))
    except ValueError as error:
        return CheckedSnapshot(f"the snapshot cannot be read: {error}")
    reasons = findings.errors() or (findings.blockers() if refuses_doubts else [])
    if reasons:
        return CheckedSnapshot("; ".join(first_few(reasons)))
    keep_states(findings, index)
    return CheckedSnapshot(sections=findings.sections)


def keep_states(findings: Findings, index: int) -> None:
    """Hand the states that the check decoded to the machines, so they are not decoded twice."""
    for adapter, state in findings.states.items():
        adapter.checked_state = index, partial(adapter.state.prepare_load, state)
    findings.states.clear()
