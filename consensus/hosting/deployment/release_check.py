"""Checks that a program can use stored data, for an installer or a test."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from consensus.hosting.deployment.compatibility import check_against
from consensus.machines.adapter import adapter_of, require_machine
from consensus.machines.machine_set import MachineSet
from consensus.services.descriptions.findings import Finding
from consensus.statemachine import StateMachine


def check_release(
    machine: StateMachine | Sequence[StateMachine],
    against: Path | str,
    *,
    skip_calls: Sequence[str] = (),
    **options: Any,
) -> list[Finding]:
    """Check a release of your application against existing data, and return the warnings.

    This is the compatibility check that ``raftyard check`` runs, and it changes nothing. The
    warnings include blockers, which would stop a rollout: for example, a missing SQL script, or
    code that has changed while the label has not. Each is a ``Finding``: a string that also has a
    ``severity`` and a ``code``. Informational notes are not returned.

    Example::

        def test_the_release_reads_our_data():
            assert check_release([Shop(), Locks()], "tests/shop.backup") == []

    Args:
        machine: a new instance of the group's state machine. If the group has several, pass a list
            if they have the default names from ``Replica.replicate``, and a ``MachineSet``
            otherwise.
        against: a backup, a member's data directory, or the client addresses of a running group.
        skip_calls: see ``Replica``.
        options: passed to the ``SyncClient`` that connects to a running group, for example
            ``secret``.

    Raises:
        IncompatibleProgram: the release cannot start, or cannot serve calls with this data.
        ConsensusError: the data cannot be read, or the group does not answer.
    """
    if isinstance(machine, Sequence) and not isinstance(machine, StateMachine):
        machine = _with_default_names(machine)
    require_machine(machine)
    return check_against(machine, against, skip_calls, **options).warnings()


def _with_default_names(machines: Sequence[StateMachine]) -> MachineSet:
    named = MachineSet()
    for machine in machines:
        require_machine(machine)
        named.add(adapter_of(machine).default_name, machine)
    return named
