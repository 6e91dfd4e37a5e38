"""Checks a state that a running member has received, as a start checks the stored state."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import cast

from consensus.errors import IncompatibleProgram
from consensus.group.descriptions.findings import Findings, first_few
from consensus.group.program.compatibility import CompatibilityCheck, StoredData
from consensus.machines.adapter import adapter_of
from consensus.machines.method_adapter import MethodAdapter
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
        refuses_doubts: also refuse what a deployment would accept only with ``--force``.
    """
    stored = StoredData(snapshot=chunks, index=index, all_programs=all_programs(directory))
    check = CompatibilityCheck(router, stored)
    try:
        findings = check.run()
        refusals = findings.refusals()
        if refuses_doubts and not refusals:
            check.check_types()
            refusals = findings.doubts()
        if not refusals:
            try_loading(findings)
    except IncompatibleProgram as error:
        return str(error)
    except ValueError as error:
        return f"the snapshot cannot be read: {error}"
    if not refusals:
        keep_states(findings, index)
    return "; ".join(first_few(refusals))


def try_loading(findings: Findings) -> None:
    """Run each class's own ``load_state``, on another instance than the caller's.

    That method may change its argument, so ``findings`` no longer has these states afterwards.
    """
    for adapter in list(findings.states):
        if adapter.own.load_state:
            state = findings.states.pop(adapter)
            try:
                cast(MethodAdapter, adapter_of(adapter.create())).state.load(state)
            except Exception as error:
                raise IncompatibleProgram(
                    f"{type(adapter.machine).__name__}.load_state raised {type(error).__name__} "
                    "for the stored state. Let it accept what the former dump_state returned"
                ) from error


def keep_states(findings: Findings, index: int) -> None:
    """Let the member load the states that the check has decoded from the snapshot at ``index``."""
    for adapter, state in findings.states.items():
        adapter.checked_state = index, partial(adapter.state.prepare_load, state)
    findings.states.clear()
