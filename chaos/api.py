"""Fault testing for your own state machine, program or system. See docs/chaos/CHAOS.md.

::

    cd examples/faults
    chaos run --machine inventory:Inventory --model inventory:InventoryModel \\
        --workload inventory:Customers

- The *machine* is any ``consensus.StateMachine``, specified as for ``raftyard serve``.
- The *model* defines its expected behaviour (``SequentialModel``).
- The *workload* defines the clients' calls (``ModelWorkload``). Workloads with their own checks use
  ``MachineWorkload``, or ``KvWorkload`` for etcd's API.
- The *target* can also be a whole program (``ProgramTarget``) or any system (``Target``). A
  ``ProgramWorkload`` calls the target's own API.

In pytest, ``check_cell`` runs such a test, and the fixture ``chaos_cluster`` gives a ``Scenario``.
"""

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.modelled import SequentialModel, check_against
from chaos.checkers.verdict import CheckResult, Finding, Findings, Kind, Verdict
from chaos.cluster.cluster import ClusterFailed
from chaos.cluster.control import Control, MemberStatus
from chaos.cluster.targets.base import (
    Api,
    Launch,
    Layout,
    MemberAddresses,
    Target,
    TargetUnavailable,
)
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget, ReplicaTarget
from chaos.cluster.targets.program import ProgramTarget
from chaos.history.counts import MethodCounts
from chaos.history.format import History, Operation, Outcome
from chaos.history.reader import read_history
from chaos.report.checks import Report, check_history
from chaos.runner.cell import CellOptions, CellResult, run_cell
from chaos.testing.cell import CellFailed, check_cell
from chaos.testing.scenario import Scenario, start_cluster
from chaos.workloads.base import (
    Check,
    NotApplied,
    Process,
    Workload,
    WorkloadFailed,
    WorkloadOptions,
)
from chaos.workloads.kv import KvProcess, KvWorkload
from chaos.workloads.machine import MachineProcess, MachineWorkload
from chaos.workloads.modelled import Call, ModelWorkload
from chaos.workloads.program import ElementsWorkload, OwnApiWorkload, ProgramWorkload

__all__ = [
    "Api",
    "Call",
    "CellFailed",
    "CellOptions",
    "CellResult",
    "Check",
    "CheckResult",
    "ClusterFailed",
    "Control",
    "ElementsWorkload",
    "Finding",
    "Findings",
    "History",
    "Kind",
    "KvProcess",
    "KvWorkload",
    "KvstoreTarget",
    "Launch",
    "Layout",
    "LoadFloor",
    "MachineProcess",
    "MachineTarget",
    "MachineWorkload",
    "MemberAddresses",
    "MemberStatus",
    "MethodCounts",
    "ModelWorkload",
    "NotApplied",
    "Operation",
    "Outcome",
    "OwnApiWorkload",
    "Process",
    "ProgramTarget",
    "ProgramWorkload",
    "ReplicaTarget",
    "Report",
    "Scenario",
    "SequentialModel",
    "Target",
    "TargetUnavailable",
    "Verdict",
    "Workload",
    "WorkloadFailed",
    "WorkloadOptions",
    "check_against",
    "check_cell",
    "check_convergence",
    "check_history",
    "read_history",
    "run_cell",
    "start_cluster",
]
