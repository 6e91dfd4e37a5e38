"""The servers that can be tested."""

from __future__ import annotations

from collections.abc import Mapping

from chaos.cluster.targets.base import Target, TargetUnavailable
from chaos.cluster.targets.etcd import EtcdTarget
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget, ReplicaTarget
from chaos.cluster.targets.program import ProgramTarget

TARGETS: Mapping[str, type[Target]] = {"kvstore": KvstoreTarget, "etcd": EtcdTarget}
"""Targets by their ``chaos run --target`` value."""


def target_of(
    name: str,
    engine: str,
    machine: str = "",
    *,
    workers: int = 0,
    program: str = "",
    replica: bool = False,
    checking: bool = True,
    command: str = "",
    next_release: str = "",
) -> Target:
    """Return the target that the options of ``chaos run`` select.

    Args:
        engine: replication engine; etcd ignores it.
        machine: "module:Machine" to serve instead of ``name``.
        workers, program: see ``KvstoreTarget``.
        replica, checking: see ``ReplicaTarget``.
        command: see ``ProgramTarget``.
        next_release: see ``MachineTarget``.

    Raises:
        TargetUnavailable: no target has this name, or an option does not apply to it.
    """
    if (workers or program) and (machine or command or name != KvstoreTarget.name):
        raise TargetUnavailable("--workers and --program apply only to kvstore")
    if next_release and not machine:
        raise TargetUnavailable("--next-release needs --machine")
    if command:
        return ProgramTarget(command, engine, checking)
    if replica:
        if not machine:
            raise TargetUnavailable("--replica needs a workload on a machine: --workload calls")
        return ReplicaTarget(machine, engine, checking, next_release=next_release)
    if machine:
        return MachineTarget(machine, engine, next_release=next_release)
    if name not in TARGETS:
        raise TargetUnavailable(
            f"{name!r} is not a target; there are {', '.join(TARGETS)}, and module:Target"
        )
    return (
        KvstoreTarget(engine, workers, program) if name == KvstoreTarget.name else TARGETS[name]()
    )
