"""Deploys one release after the other to a group of three members."""

from __future__ import annotations

import enum
import itertools
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import attrs
import click
import httpx

from benchmarks.library.soak.usage import usage_of
from benchmarks.library.switch.callers import Call, Callers
from benchmarks.library.switch.shop import Shop, ShopRelease
from benchmarks.library.switch.states import TIMEOUT_S, program_of, version_of
from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, MemberProcess, healthy, tail

POLL_S: Final = 0.25
"""Between requests for readiness. The guide's script waits for a second."""
SETTLE_S: Final = 0.5
"""Commands run for so long before the first restart, and after the last one."""


class Case(enum.StrEnum):
    """What a deployment changes."""

    CODE = "code"
    FIELD = "field"
    ROWS = "rows"
    """A new field and a row migration, as in the guide. Raftyard 0.8 runs the equivalent loop."""
    MIGRATION = "migration"
    """The same change with a general migration."""
    FAILING = "failing"
    """The early trial fails at the first member, which then gets the old release again."""
    RESTART = "restart"
    """The first member restarts with the same release."""


class Deployment:
    """A running group, and the release that its members have."""

    def __init__(self, cluster: Cluster, tree: Path, release: ShopRelease) -> None:
        self._cluster = cluster
        self._tree = tree
        self._release = release
        self._numbers = itertools.count(release.number + 1)
        self._callers = Callers(cluster.endpoints)

    def measure(self, case: Case, leader_place: int) -> Call:
        """Return the slowest command of one deployment. ``leader_place`` counts from 1."""
        members = self._in_order(leader_place)
        release = self._changed(case)
        environment = release.write(self._cluster.directory / f"release-{release.number}")
        is_switch = case not in (Case.FAILING, Case.RESTART)
        first_call = len(self._callers.calls)
        with self._callers.running():
            time.sleep(SETTLE_S)
            if is_switch:
                self._release = release
                self._cluster.program = program_of(self._tree, environment)
            elif case is Case.FAILING:
                self._fail(members[0], environment)
            for member in members if is_switch else members[:1]:
                self._restart(member, _is_ready)
            time.sleep(SETTLE_S)
        self._verify()
        return max(self._callers.calls[first_call:])

    def peak_memory_mib(self) -> float:
        """Return the most memory that any member has used since its last restart."""
        return max(usage_of(member, 0).peak_memory_mib for member in self._cluster.members)

    def _changed(self, case: Case) -> ShopRelease:
        previous = self._release
        migrates = case in (Case.ROWS, Case.MIGRATION, Case.FAILING)
        row_versions = previous.row_versions
        if case is Case.ROWS and not version_of(self._tree).startswith("0.8."):
            row_versions += (previous.version + 1,)
        return attrs.evolve(
            previous,
            number=next(self._numbers),
            further_fields=previous.further_fields + (migrates or case is Case.FIELD),
            version=previous.version + migrates,
            row_versions=row_versions,
            is_broken=case is Case.FAILING,
        )

    def _in_order(self, leader_place: int) -> list[MemberProcess]:
        self._cluster.wait_ready(TIMEOUT_S)
        members = self._cluster.members.copy()
        leader = self._cluster.named(_get(members[0], "/status").json()["leader"])
        members.remove(leader)
        members.insert(leader_place - 1, leader)
        return members

    def _fail(self, member: MemberProcess, environment: dict[str, str]) -> None:
        previous = self._cluster.program
        self._cluster.program = program_of(self._tree, environment)
        self._restart(member, _has_failed)
        self._cluster.program = previous

    def _restart(self, member: MemberProcess, is_done: Callable[[MemberProcess], bool]) -> None:
        assert member.process is not None
        member.process.terminate()
        member.process.wait(TIMEOUT_S)
        self._cluster.launch(member)
        deadline_s = time.monotonic() + TIMEOUT_S
        while not is_done(member):
            if not member.running or time.monotonic() > deadline_s:
                raise click.ClickException(f"the restart of {member.name} failed:\n{tail(member)}")
            time.sleep(POLL_S)

    def _verify(self) -> None:
        with SyncClient(self._cluster.endpoints) as client:
            shop = proxy(client, Shop, timeout_s=TIMEOUT_S)
            check_bookings(shop.bookings(), self._callers.calls)
            if shop.fill(0, 0) != self._release.number:
                raise click.ClickException("the group runs another release than its members have")
            if shop.is_migrated() != (self._release.version % 2 == 0):
                raise click.ClickException("the group has not migrated the orders")


def check_bookings(applied: list[int], acknowledged: list[Call]) -> None:
    """Raise ``ClickException`` unless the group has applied each acknowledged command once."""
    if sorted(applied) != sorted(call.number for call in acknowledged):
        raise click.ClickException(
            f"commands were lost or repeated: {len(acknowledged):,} were acknowledged, and the "
            f"group has {len(applied):,}"
        )


def _get(member: MemberProcess, path: str) -> httpx.Response:
    url = f"http://{member.client}{path}"  # without TLS, so no authorities need to be loaded
    return httpx.get(url, timeout=TIMEOUT_S, verify=False, trust_env=False)


def _is_ready(member: MemberProcess) -> bool:
    return healthy(member.client, path="/readyz")


def _has_failed(member: MemberProcess) -> bool:
    try:
        return "ZeroDivisionError" in _get(member, "/readyz").text
    except httpx.TransportError:
        return False


@contextmanager
def deployed(
    directory: Path, tree: Path, release: ShopRelease, backup: Path
) -> Iterator[Deployment]:
    """Run a group that begins with a backup. Its logs stay in the new ``directory``."""
    directory.mkdir()
    cluster = Cluster(program_of(tree, release.write(directory / "release-0")), directory)
    with ExitStack() as running:
        for member in cluster.members:
            running.callback(shutil.rmtree, member.data, ignore_errors=True)
            running.callback(cluster.kill, member)
        cluster.flags = ("--restore", str(backup))
        for member in cluster.members:
            cluster.launch(member)
        cluster.flags = ()
        yield Deployment(cluster, tree, release)
