"""Checks in a test that a new release of a program can use stored data."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from consensus.hosting.program.compatibility import check_against
from consensus.machines.adapter import require_machine
from consensus.statemachine import StateMachine


def check_release(
    machine: StateMachine, against: Path | str, *, skip_calls: Sequence[str] = (), **options: Any
) -> list[str]:
    """Run the check of ``raftyard check``, and return its warnings. It changes nothing.

    The warnings include each change that needs a switch or a version, unless the label is new.

    Example::

        def test_the_release_reads_our_data():
            assert check_release(Shop(), "tests/shop.backup") == []

    Args:
        machine: a new instance of the group's machine, or a ``MachineSet`` of several.
        against: a backup, a member's data directory, or the client addresses of a running group.
        skip_calls: see ``Replica``.
        options: for the ``SyncClient`` of a running group, such as ``secret``.

    Raises:
        IncompatibleProgram: a member would refuse to start.
        ConsensusError: the data cannot be read, or the group does not answer.
    """
    require_machine(machine)
    return check_against(machine, against, skip_calls, **options).all_warnings()
