"""Checks a state that a running member has received, as a start checks the stored state."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path

from consensus.errors import IncompatibleProgram
from consensus.group.descriptions.findings import Findings, first_few
from consensus.group.program.compatibility import StoredData
from consensus.group.program.verdict import judge
from consensus.machines.router import Router
from consensus.storage.program_record import all_programs


def check_received(
    router: Router,
    chunks: Iterable[bytes],
    index: int,
    directory: Path | None,
    *,
    refuses_doubts: bool,
) -> str:
    """Return why the program must not load the snapshot at ``index``, or "". It blocks.

    Args:
        directory: the member's data directory.
        refuses_doubts: the switch is automatic, so no operator has accepted the blockers.
    """
    programs = all_programs(directory)
    stored = StoredData(snapshot=chunks, index=index, all_programs=programs, receiver=directory)
    try:
        findings = judge(router, stored)
    except IncompatibleProgram as error:
        return str(error)
    except ValueError as error:
        return f"the snapshot cannot be read: {error}"
    reasons = findings.errors() or (findings.blockers() if refuses_doubts else [])
    if not reasons:
        keep_states(findings, index)
    return "; ".join(first_few(reasons))


def keep_states(findings: Findings, index: int) -> None:
    """Let the member load the states that the check has decoded from the snapshot at ``index``."""
    for adapter, state in findings.states.items():
        adapter.checked_state = index, partial(adapter.state.prepare_load, state)
    findings.states.clear()
