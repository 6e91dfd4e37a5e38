"""Starts three new servers of each system, and connects one client to the leader or primary."""

from __future__ import annotations

import asyncio
import enum
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.common.machine import ROOT, first_line
from benchmarks.common.peers import etcd_path
from benchmarks.kvstore.rounds import fresh_cluster
from benchmarks.library.clients.modes import Mode
from benchmarks.library.clients.servers import Postgres
from benchmarks.overload.machine import Sleeper
from consensus import Client, OutcomeUnknown, ProposalDropped, __version__, proxy
from consensus.launcher.cluster import Cluster
from kvstore import client as etcd
from kvstore.client.txn import Put, mod_revision
from kvstore.launcher import Program

PAIRS: Final = (("library", "PostgreSQL"), ("kvstore", "etcd"))
ETCD_RELEASE: Final = "3.7"
STATUS_TIMEOUT_S: Final = 2.0
FILL_PUTS: Final = 100
POOL_SIZE: Final = 4
"""Enough to keep the row locked. Further connections would only compete for the lock."""
STATEMENT_SHARE: Final = 0.25
"""The part of the timeout that is reserved for the statement. The rest is for the pool."""


class Outcome(enum.Enum):
    SUCCESS = enum.auto()
    NOT_APPLIED = enum.auto()
    UNKNOWN = enum.auto()


class Work(NamedTuple):
    """The cost of a call, and how long its caller waits."""

    sleep_s: float
    keys: int
    timeout_s: float


class Connection(NamedTuple):
    """Running servers. ``term`` returns the Raft term, or None if no server reports one."""

    call: Callable[[], Awaitable[Outcome]]
    term: Callable[[], Awaitable[int | None]]
    pids: Sequence[int]


class System(NamedTuple):
    name: str
    release: str
    start: Callable[[Work], AbstractAsyncContextManager[Connection]]


def installed_systems() -> dict[str, System]:
    """Return the systems by name, in the order of ``PAIRS``."""
    ours = f"Raftyard {__version__}"
    systems = [System("library", ours, _library)]
    if Postgres.is_installed():
        systems.append(System("PostgreSQL", Postgres.release(), _postgres))
    systems.append(System("kvstore", ours, partial(_store, Program.kvstore())))
    if path := etcd_path(ETCD_RELEASE):
        release = first_line(path, "--version").replace(" Version:", "")
        systems.append(System("etcd", release, partial(_store, Program("etcd", (path,)))))
    return {system.name: system for system in systems}


@asynccontextmanager
async def _library(work: Work) -> AsyncIterator[Connection]:
    async def call() -> Outcome:
        try:
            await sleeper.work.aio(work.sleep_s)
        except ProposalDropped:
            return Outcome.NOT_APPLIED
        except OutcomeUnknown:
            return Outcome.UNKNOWN
        return Outcome.SUCCESS

    async def term() -> int | None:
        statuses = (await client.status(STATUS_TIMEOUT_S)).values()
        return max((status["term"] for status in statuses if "term" in status), default=None)

    program = Program.serve("benchmarks.overload.machine:Sleeper", ROOT)
    with fresh_cluster(program, 3, Path(tempfile.gettempdir())) as cluster:
        async with Client(cluster.endpoints) as admin:
            await admin.transfer_leadership(cluster.members[0].name)
        async with Client(cluster.endpoints) as client:
            sleeper = proxy(client, Sleeper, timeout_s=work.timeout_s)
            yield Connection(call, term, _pids(cluster))


@asynccontextmanager
async def _postgres(work: Work) -> AsyncIterator[Connection]:
    import asyncpg  # type: ignore[import-untyped]

    statement_s = STATEMENT_SHARE * work.timeout_s

    async def call() -> Outcome:
        try:
            async with pool.acquire(timeout=work.timeout_s - statement_s) as connection:
                # RETURNING is evaluated while the row is locked.
                update = "UPDATE counter SET calls = calls + 1 RETURNING pg_sleep($1)"
                await connection.execute(update, work.sleep_s)
        except TimeoutError, asyncpg.QueryCanceledError:  # never sent, or rolled back
            return Outcome.NOT_APPLIED
        return Outcome.SUCCESS

    async def term() -> None:
        """PostgreSQL has no elections."""

    async def keep_session(_: object) -> None:
        """Replace the pool's reset of a connection, which would cost a second round trip."""

    with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
        servers = Postgres(Path(directory), Mode())
        try:
            servers.start()
            pool = await asyncpg.create_pool(
                f"postgresql://bench@{servers.host}:{servers.ports[0]}/postgres?sslmode=disable",
                min_size=POOL_SIZE,
                max_size=POOL_SIZE,
                reset=keep_session,
                server_settings={"statement_timeout": f"{1000 * statement_s:.0f}"},
            )
            try:
                await pool.execute("CREATE TABLE counter AS SELECT 0 AS calls")
                yield Connection(call, term, servers.pids)
            finally:
                pool.terminate()
        finally:
            servers.stop()


@asynccontextmanager
async def _store(program: Program, work: Work) -> AsyncIterator[Connection]:
    condition = [mod_revision("pods/", prefix=True) > 0]

    async def call() -> Outcome:
        try:
            await client.txn(condition, [Put("seen", "x")], timeout_s=work.timeout_s)
        except etcd.OutcomeUnknown:
            return Outcome.UNKNOWN
        except etcd.EtcdError:
            return Outcome.NOT_APPLIED
        return Outcome.SUCCESS

    async def term() -> int | None:
        requests = (admin.status(each, timeout_s=STATUS_TIMEOUT_S) for each in cluster.endpoints)
        answers = await asyncio.gather(*requests, return_exceptions=True)
        terms = (each.raft_term for each in answers if not isinstance(each, BaseException))
        return max(terms, default=None)

    with fresh_cluster(program, 3, Path(tempfile.gettempdir())) as cluster:
        async with etcd.AsyncClient(cluster.endpoints, timeout_s=60) as admin:
            for first in range(0, work.keys, FILL_PUTS):
                numbers = range(first, min(first + FILL_PUTS, work.keys))
                await admin.txn(then=[Put(f"pods/{number}", "x") for number in numbers])
            statuses = {each: await admin.status(each) for each in cluster.endpoints}
            leader_first = sorted(
                statuses, key=lambda each: statuses[each].leader != statuses[each].header.member_id
            )
            async with etcd.AsyncClient(leader_first) as client:
                yield Connection(call, term, _pids(cluster))


def _pids(cluster: Cluster) -> list[int]:
    return [member.process.pid for member in cluster.members if member.process is not None]
