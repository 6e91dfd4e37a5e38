"""Copies of a user's program that are clients of a cluster, and their faults."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

import attrs

from chaos.cluster.cluster import Cluster, ClusterFailed
from chaos.cluster.links import peer_link
from chaos.cluster.process import ManagedProcess
from chaos.cluster.targets.base import TargetUnavailable
from chaos.cluster.targets.commandline import CommandLine
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.plan import PlannedFault
from chaos.toxid.registry import LinkState

PLACEHOLDERS: Final = ("name", "endpoints", "directory")


def client_process(cluster: Cluster, name: str, command: CommandLine) -> ManagedProcess:
    """Create the links and the directory of a client, and return its process, not yet started."""
    endpoints = ",".join(cluster.add_client_links(name))
    directory = cluster.data_directory(name)
    directory.mkdir(parents=True)
    values = {"name": name, "endpoints": endpoints, "directory": str(directory)}
    # An inherited value of the variable could lead the program to a real group.
    launch = command.launch(values, {"RAFTYARD_ENDPOINTS": endpoints})
    log_path = cluster.directory / "logs" / f"{name}.log"
    return ManagedProcess(name, launch.command, log_path, launch.environment)


def check_client_fault(fault: PlannedFault, processes: Sequence[ManagedProcess]) -> None:
    """Raise an error unless a fault can affect these clients."""
    if not fault.isolates and fault.kind not in ("proc.kill", "proc.pause"):
        raise TargetUnavailable(
            "a client can be isolated, paused and killed; for other faults, add a toxic to its "
            "links at proxy_address"
        )
    for process in processes:
        if not process.running:
            raise ClusterFailed(
                f"{process.name} ended with exit code {process.exit_code}:\n{process.log_tail()}"
            )


@attrs.define(eq=False, kw_only=True)
class ClientFault(Injector):
    """Isolates, pauses or kills clients.

    Args:
        reachable: the members on the clients' side of a partition.
    """

    processes: Sequence[ManagedProcess]
    reachable: Sequence[str]

    async def start(self) -> None:
        if self.fault.isolates:
            state = LinkState.CLOSED if self.option("mode", str) == "close" else LinkState.STALLED
            await self.cluster.cut(dict.fromkeys(self._links(), state), self)
            return
        for process in self.processes:
            send_signal = process.kill if self.fault.kind == "proc.kill" else process.pause
            await asyncio.to_thread(send_signal)

    async def evidence(self) -> str:
        """``start`` has waited for the effect. A client has no port that could be probed."""
        if self.fault.isolates:
            return f"the proxy server has cut {', '.join(self._links())}"
        return "the processes have ended" if self.fault.kind == "proc.kill" else "they are stopped"

    async def stop(self) -> None:
        await self.cluster.heal(self)
        for process in self.processes:
            if self.fault.kind == "proc.kill":
                await asyncio.to_thread(process.start)
            elif self.fault.kind == "proc.pause":
                process.resume()

    def _links(self) -> list[str]:
        members = [member for member in self.cluster.members if member not in self.reachable]
        return [peer_link(client, member) for client in self.targets for member in members]
