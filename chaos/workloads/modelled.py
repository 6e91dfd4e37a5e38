"""The base class of workloads on a user's state machine that are checked against a model."""

from __future__ import annotations

import abc
from collections.abc import Sequence
from typing import Any, ClassVar

import attrs

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.durability import check_convergence
from chaos.checkers.modelled import SequentialModel, check_against
from chaos.checkers.verdict import CheckResult
from chaos.history.format import History
from chaos.workloads.base import Check, Workload, WorkloadFailed
from chaos.workloads.machine import MachineProcess, MachineWorkload
from chaos.workloads.recording import Call as Call
from chaos.workloads.registry import load


class ModelWorkload(MachineWorkload):
    """A workload whose clients make the calls that your ``draw`` method returns.

    The results must match the model for some order of the calls that is consistent with real time,
    and all members must end with the same state. See docs/chaos/CHAOS.md for an example.
    """

    floor = LoadFloor(ok_per_s=1.0, reads=0)  # the model checks the results of commands, too

    model: ClassVar[str] = ""
    """The model, "module:Model"; ``--model`` overrides it."""

    @abc.abstractmethod
    def draw(self, process: MachineProcess) -> Call:
        """Return the next call of a client; use ``process.rng`` for random choices."""

    def last_calls(self) -> Sequence[Call]:
        """Return the queries to run on every member once the cluster has recovered."""
        return ()

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (ModelCheck(cls), check_convergence)

    async def step(self, process: MachineProcess) -> None:
        await self._make(process, self.draw(process))

    async def final_read(self, process: MachineProcess) -> None:
        for call in self.last_calls():
            await self._make(process, call)

    async def _make(self, process: MachineProcess, call: Call) -> None:
        if not isinstance(call, Call):
            raise WorkloadFailed(
                f"draw and last_calls of {type(self).__name__} must give Call objects, not {call!r}"
            )
        await self.make_call(process, call)


@attrs.frozen
class ModelCheck:
    """The check against the model that a run names, or else its workload."""

    workload: type[Workload[Any]]
    __name__: ClassVar[str] = "check_model"  # A report names each check after its function.

    def load(self, name: str) -> SequentialModel:
        """Return the model; raise ``WorkloadFailed`` if there is none."""
        return _load_model(name or getattr(self.workload, "model", ""))

    def __call__(self, history: History) -> CheckResult:
        model = self.load(history.header.get("model", ""))
        return check_against(history, model, self.workload.machine)


def _load_model(name: str) -> SequentialModel:
    if not name:
        raise WorkloadFailed(
            "the workload needs a model: --model module:Model, or model= in pytest"
        )
    found = load(name)
    model: Any = found() if isinstance(found, type) else found
    missing = [part for part in ("initial", "step") if not hasattr(model, part)]
    if missing:
        raise WorkloadFailed(f"{name} is not a model: it lacks {', '.join(missing)}")
    return model  # type: ignore[no-any-return]
