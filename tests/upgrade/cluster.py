"""Clusters whose members run different releases."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import attrs
import grpc

from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.rpc import PROBE_KEY, CallFailed, MemberClient, MemberStatus
from chaos.cluster.targets.base import Control, Launch, Layout, Target
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget
from kvstore.client import AsyncClient, EtcdError
from tests.upgrade.contents import PASSWORD, USER
from tests.upgrade.releases import Release

TREE_VARIABLE: Final = "RAFTYARD_TEST_TREE"
"""The directory in which a member's process starts, and so the release that it runs."""

ENTER_TREE: Final = f'cd "${TREE_VARIABLE}" && exec "$@"'
MACHINES: Final = Path(__file__).resolve().parent / "machines"
"""Modules of state machines; both releases import them from here."""

SERVING_TIMEOUT_S: Final = 60.0
SNAPSHOT_COUNT: Final = 10
BEHIND: Final = 4 * SNAPSHOT_COUNT
"""Commands after which the log no longer holds what a stopped member needs: a snapshot is written
after ``SNAPSHOT_COUNT`` commands, and as many are kept in the log."""

POLL_S: Final = 0.05


class _SignedIn(MemberClient):
    """A control client that also works with authentication on."""

    def __init__(self, address: str, timeout_s: float) -> None:
        super().__init__(address, timeout_s)
        self._client = AsyncClient(address, timeout_s=timeout_s, user=USER, password=PASSWORD)

    async def status(self) -> MemberStatus:
        """See ``Control``."""
        try:
            found = await self._client.status()
        except EtcdError as error:
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, str(error)) from error
        header = found.header
        return MemberStatus(header.member_id, found.leader, found.raft_term, header.revision)

    async def probe(self, timeout_s: float | None = None) -> None:
        """See ``Control``."""
        try:
            await self._client.get(PROBE_KEY, timeout_s=timeout_s)
        except EtcdError as error:
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, str(error)) from error

    async def close(self) -> None:
        """See ``Control``."""
        await self._client.close()
        await super().close()


def _in_tree(launch: Launch, release: Release) -> Launch:
    """Start the command in the tree of the release; members reach each other without proxies."""
    environment = {"PYTHONPATH": str(MACHINES), TREE_VARIABLE: str(release.tree)}
    return Launch(("sh", "-c", ENTER_TREE, "sh", *launch.command), environment)


class MixedKvstore(KvstoreTarget):
    """kvstore whose members first run ``release``."""

    def __init__(self, release: Release, engine: str) -> None:
        super().__init__(engine)
        self.release = release

    def control(self, address: str, timeout_s: float) -> Control:
        """See ``Target``."""
        return _SignedIn(address, timeout_s)

    def launch(self, member: str, layout: Layout) -> Launch:
        """See ``Target``; passwords are hashed at the least cost."""
        launch = super().launch(member, layout)
        command = (*launch.command, "--bcrypt-cost", "4")
        return _in_tree(attrs.evolve(launch, command=command), self.release)


class MixedMachine(MachineTarget):
    """``raftyard serve`` whose members first run ``release``."""

    def __init__(self, release: Release, machine: str) -> None:
        super().__init__(machine)
        self.release = release

    def launch(self, member: str, layout: Layout) -> Launch:
        """See ``Target``."""
        return _in_tree(super().launch(member, layout), self.release)


class MixedCluster(Cluster):
    """Three members, each of which can be moved to another release while clients work.

    Args:
        target: ``MixedKvstore`` or ``MixedMachine``.
        directory: for data and logs.
        release: what all members run at first.
    """

    def __init__(self, target: Target, directory: Path, release: Release) -> None:
        super().__init__(target, directory, ClusterOptions(snapshot_count=SNAPSHOT_COUNT))
        self.releases = dict.fromkeys(self.members, release)

    async def move(
        self, member: str, release: Release, *, catches_up: bool = False, killed: bool = False
    ) -> None:
        """Stop a member, start it with another release on its data, and wait until it serves.

        Args:
            member: its name.
            release: what it runs from now on.
            catches_up: start it only when a snapshot must bring it up to date. All other members
                run another release.
            killed: end it by SIGKILL.

        Raises:
            ClusterFailed: it does not serve.
            AssertionError: no snapshot was sent to it.
        """
        if killed:
            await self.kill([member])
        else:
            await self.end(member)
        others = [other for other in self.members if other != member]
        sizes = {name: self._log(name).stat().st_size for name in self.members}
        if catches_up:
            assert release not in {self.releases[other] for other in others}
            await self._advance(others[0])
        self.releases[member] = release
        await self.restart([member], environment={TREE_VARIABLE: str(release.tree)})
        await self.wait_serving(SERVING_TIMEOUT_S, [member])

        async def told() -> bool:
            return any(_tells_snapshot(self._log(name), size) for name, size in sizes.items())

        if catches_up:
            await _until(told, f"a log tells of a snapshot for {member}")

    async def _advance(self, member: str) -> None:
        """Wait until clients have written more than the log keeps."""
        wanted = 0

        async def advanced() -> bool:
            nonlocal wanted
            status = await self.status(member)
            if status is None:
                return False
            wanted = wanted or status.revision + BEHIND
            return status.revision >= wanted

        await _until(advanced, f"clients write {BEHIND} times")

    def _log(self, member: str) -> Path:
        return self.directory / "logs" / f"{member}.log"


def _tells_snapshot(log: Path, since: int) -> bool:
    """Whether a log has a line about a snapshot that a member sent or received."""
    with log.open("rb") as file:
        file.seek(since)
        text = file.read().decode(errors="replace")
    return re.search(r"sending a snapshot|snapshot received", text, re.IGNORECASE) is not None


async def _until(condition: Callable[[], Awaitable[bool]], what: str) -> None:
    deadline = time.monotonic() + SERVING_TIMEOUT_S
    while not await condition():
        assert time.monotonic() < deadline, f"not within {SERVING_TIMEOUT_S:g} s: {what}"
        await asyncio.sleep(POLL_S)
