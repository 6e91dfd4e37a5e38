"""The interface for testing your own state machine; docs/chaos/CHAOS.md is the guide.

::

    chaos run --machine shop:Shop --model shop:ShopModel --workload shop:Buyers

- The *machine* is any ``consensus.StateMachine``, as ``raftyard serve`` takes it.
- The *model* defines its expected behaviour (``SequentialModel``).
- The *workload* defines the clients' calls (``ModelWorkload``). Workloads with their own checks use
  ``MachineWorkload``, or ``KvWorkload`` for etcd's API.
"""

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.modelled import SequentialModel, check_against
from chaos.checkers.verdict import CheckResult, Finding, Findings, Kind, Verdict
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget, ReplicaTarget
from chaos.history.format import History, Operation, Outcome
from chaos.history.reader import read_history
from chaos.report.checks import Report, check_history
from chaos.runner.cell import CellOptions, CellResult, run_cell
from chaos.workloads.base import Check, NotApplied, Process, Workload, WorkloadOptions
from chaos.workloads.kv import KvProcess, KvWorkload
from chaos.workloads.machine import MachineProcess, MachineWorkload
from chaos.workloads.modelled import Call, ModelWorkload

__all__ = [
    "Call",
    "CellOptions",
    "CellResult",
    "Check",
    "CheckResult",
    "Finding",
    "Findings",
    "History",
    "Kind",
    "KvProcess",
    "KvWorkload",
    "KvstoreTarget",
    "LoadFloor",
    "MachineProcess",
    "MachineTarget",
    "MachineWorkload",
    "ModelWorkload",
    "NotApplied",
    "Operation",
    "Outcome",
    "Process",
    "ReplicaTarget",
    "Report",
    "SequentialModel",
    "Verdict",
    "Workload",
    "WorkloadOptions",
    "check_against",
    "check_convergence",
    "check_history",
    "read_history",
    "run_cell",
]
