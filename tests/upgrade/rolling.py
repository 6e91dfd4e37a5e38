"""Rolling upgrades under load: forward, back to the old release, and forward again.

All members begin with the old release. A member that ``catches_up`` is away until only a snapshot
can bring it up to date, while all others run the other release: so both releases send snapshots to
each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Final

import attrs

from tests.upgrade import users
from tests.upgrade.cluster import MixedCluster, MixedKvstore, MixedMachine
from tests.upgrade.load import KV, Load
from tests.upgrade.releases import PRESENT, Release


@attrs.frozen(slots=True)
class Step:
    """One member is stopped and started again.

    Args:
        member: which one, from 0.
        upgraded: whether it runs the present release afterwards.
        catches_up: whether it needs a snapshot then.
        killed: whether it ends by SIGKILL instead of SIGTERM.
    """

    member: int
    upgraded: bool
    catches_up: bool = False
    killed: bool = False


SHORT: Final = (
    Step(0, upgraded=True, catches_up=True),
    Step(1, upgraded=True),
    Step(2, upgraded=False, catches_up=True),
    Step(1, upgraded=False),
    Step(1, upgraded=True),
    Step(2, upgraded=True),
)
"""Each member is upgraded, the second one goes back once."""

MIXED: Final = SHORT[:4]
"""The same without its end: at last the members' states are compared between the releases."""

ROLLED_BACK: Final = (
    *SHORT,
    Step(0, upgraded=False, catches_up=True),
    Step(1, upgraded=False),
    Step(2, upgraded=False),
)
"""After the complete upgrade, each member goes back. Only kvstore can, as it has no activation."""


def draw_steps(rng: Random, size: int = 3) -> tuple[Step, ...]:
    """Return a longer upgrade: some members forward and back, then all back, then all forward."""
    steps: list[Step] = []
    upgraded = [False] * size

    def move(member: int, up: bool) -> None:
        others = {upgraded[other] for other in range(size) if other != member}
        catches_up = others == {not up}
        steps.append(Step(member, up, catches_up, killed=rng.random() < 0.5))
        upgraded[member] = up

    for _ in range(6):
        member = rng.randrange(size)
        up = rng.random() < 0.6
        if sum(upgraded) - upgraded[member] + up < size:  # the last one is not upgraded yet
            move(member, up)
    for up in (False, True):
        for member in rng.sample(range(size), size):
            move(member, up)
    return tuple(steps)


async def kvstore_native(
    directory: Path, old: Release, steps: Sequence[Step] = SHORT, seed: int = 0
) -> int:
    """Upgrade kvstore on the native engine; authentication is on from the first step to the last.

    Returns:
        How many operations of clients were answered.

    Raises:
        AssertionError: something acknowledged was lost, or another promise was broken.
    """
    cluster = MixedCluster(MixedKvstore(old, "native"), directory, old)
    load = Load(cluster, KV, seed)
    async with cluster:
        addresses = cluster.direct_addresses
        async with load.running():
            await _take(cluster, old, steps[0])
            await users.switch_on(addresses["n1"])
            for step in steps[1:]:
                await users.check_enforced(addresses)
                await _take(cluster, old, step)
            await users.check_enforced(addresses)
            await users.switch_off(addresses["n2"])
    load.check()
    return load.answered


async def kvstore_pysyncobj(
    directory: Path, old: Release, steps: Sequence[Step] = SHORT, seed: int = 0
) -> int:
    """Upgrade kvstore on PySyncObj; see ``kvstore_native``."""
    cluster = MixedCluster(MixedKvstore(old, "pysyncobj"), directory, old)
    return await _upgrade(cluster, old, steps, Load(cluster, ("Registers",), seed))


async def served_machine(
    directory: Path, old: Release, steps: Sequence[Step] = SHORT, seed: int = 0
) -> int:
    """Upgrade ``raftyard serve`` with a machine of a user's own; see ``kvstore_native``."""
    cluster = MixedCluster(MixedMachine(old, "warehouse:Warehouse"), directory, old)
    return await _upgrade(cluster, old, steps, Load(cluster, ("Sales",), seed))


async def _upgrade(cluster: MixedCluster, old: Release, steps: Sequence[Step], load: Load) -> int:
    async with cluster, load.running():
        for step in steps:
            await _take(cluster, old, step)
    load.check()
    return load.answered


async def _take(cluster: MixedCluster, old: Release, step: Step) -> None:
    release = PRESENT if step.upgraded else old
    member = cluster.members[step.member]
    await cluster.move(member, release, catches_up=step.catches_up, killed=step.killed)
