"""An engine whose members share one log: a table in an SQLite file on their host.

    raftyard serve statemachines:Counter --engine examples.extending.shared_log:SharedLogEngine

The database orders the commands, so the engine needs no elections and no network. The log is the
file ``shared-log.db`` next to the data directories, and it is never compacted.
"""

import asyncio
import sqlite3
import time
from collections.abc import AsyncIterator, Sequence

from consensus import (
    Capabilities,
    Committed,
    Engine,
    EngineHost,
    EngineStatus,
    Fault,
    Member,
    MemberSettings,
    NotLeader,
    Proposal,
    ProposalId,
    ReadFailed,
    Role,
    StorageError,
)

POLL_S = 0.01
HEARTBEAT_S = 0.5
ALIVE_S = 3.0

SCHEMA = """
CREATE TABLE IF NOT EXISTS log (i INTEGER PRIMARY KEY, term, proposal, clock_ms, command);
CREATE TABLE IF NOT EXISTS running (term INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE, seen_s);
CREATE TABLE IF NOT EXISTS questions (i INTEGER PRIMARY KEY AUTOINCREMENT, request, answer);
"""


class SharedLogEngine(Engine):
    """The longest-running member is the leader, and its number in ``running`` is the term."""

    capabilities = Capabilities(
        survives=Fault.PROCESS_CRASH_MINORITY | Fault.PROCESS_CRASH_ALL | Fault.POWER_LOSS,
        replicated=False,
        read_index=True,
        notes=("All members share one file; the group is lost with it.",),
    )

    def __init__(self, settings: MemberSettings) -> None:
        self._settings = settings
        self.data_directory = settings.directory  # on-disk state machines keep their files there
        self._task: asyncio.Task[None] | None = None
        self._answering: dict[int, asyncio.Task[None]] = {}
        self._term, self._leader, self._delivered = 0, None, 0

    @property
    def node_id(self) -> str:
        return self._settings.name

    async def start(self, host: EngineHost) -> None:
        path = self._settings.directory.parent / "shared-log.db"
        try:
            self._settings.directory.mkdir(0o700, parents=True, exist_ok=True)
            path.touch(0o600)
            self._db = sqlite3.connect(path)
            self._db.executescript(SCHEMA)
        except (OSError, sqlite3.Error) as error:
            raise StorageError(f"{path} cannot be used: {error}") from None
        position = host.position()
        found = self._db.execute("SELECT term FROM log WHERE i = ?", [position.index]).fetchone()
        if found == (position.term,) and not position.group_id:
            self._delivered = position.index
        elif position.index:
            host.discard(f"{path} has no entry {position.index} of term {position.term}")
        self._host = host
        self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            tasks = [task, *self._answering.values()]
            for running in tasks:
                running.cancel()
            await asyncio.wait(tasks)
            self._leader = None
            try:
                self._write("DELETE FROM running WHERE name = ?", self.node_id)
            finally:
                self._db.close()

    def propose(self, proposals: Sequence[Proposal]) -> None:
        rows = [(self._term, " ".join(map(str, id)), ms, command) for id, ms, command in proposals]
        try:
            with self._db:  # all proposals share one transaction, and therefore one sync
                self._db.executemany("INSERT INTO log VALUES (NULL, max(?, 1), ?, ?, ?)", rows)
        except sqlite3.Error as error:
            self._host.halt(f"the log cannot be written: {error}")

    async def read_index(self, timeout_s: float) -> int:
        return self._db.execute("SELECT coalesce(max(i), 0) FROM log").fetchone()[0]

    async def ask_leader(self, request: bytes, timeout_s: float) -> bytes:
        if self._leader is None:
            raise NotLeader(None)
        number = self._write("INSERT INTO questions (request) VALUES (?)", request)
        ends_s = time.monotonic() + timeout_s
        while self._task is not None:
            found = self._db.execute("SELECT answer FROM questions WHERE i = ?", [number])
            if (answer := found.fetchone()[0]) is not None or time.monotonic() > ends_s:
                self._write("DELETE FROM questions WHERE i = ?", number)
                if isinstance(answer, bytes):
                    return answer
                raise ReadFailed(answer or f"the leader did not answer in {timeout_s:g} s")
            await asyncio.sleep(POLL_S)
        raise ReadFailed("the engine was stopped")

    def status(self) -> EngineStatus:
        return EngineStatus(
            node_id=self.node_id,
            role=Role.LEADER if self._leader == self.node_id else Role.FOLLOWER,
            term=self._term,
            leader=self._leader,
            commit_index=self._delivered,
            log_index=self._delivered,
            members=tuple(Member(*each) for each in self._settings.members.items()),
            has_quorum=self._leader is not None,
        )

    async def watch_status(self) -> AsyncIterator[EngineStatus]:
        seen = None
        while True:
            if seen != (seen := (self._term, self._leader)):
                yield self.status()
            await asyncio.sleep(POLL_S)

    async def _run(self) -> None:
        heartbeat_s = 0.0
        try:
            while not self._host.is_halted():
                if time.monotonic() > heartbeat_s:
                    heartbeat_s = time.monotonic() + HEARTBEAT_S
                    self._send_heartbeat()
                first = self._db.execute("SELECT term, name FROM running ORDER BY term").fetchall()
                self._term, self._leader = first[0] if first else (self._term, None)
                self._deliver()
                if self._leader == self.node_id:
                    self._answer_questions()
                await asyncio.sleep(POLL_S)
        except sqlite3.Error as error:
            self._host.halt(f"the log cannot be used: {error}")

    def _send_heartbeat(self) -> None:
        with self._db as db:
            now_s, name = time.time(), self.node_id
            db.execute("DELETE FROM running WHERE abs(? - seen_s) > ?", [now_s, ALIVE_S])
            if not db.execute(
                "UPDATE running SET seen_s = ? WHERE name = ?", [now_s, name]
            ).rowcount:
                db.execute("INSERT INTO running VALUES (NULL, ?, ?)", [name, now_s])

    def _deliver(self) -> None:
        rows = self._db.execute("SELECT * FROM log WHERE i > ? LIMIT 1000", [self._delivered])
        batch = [
            Committed.of(term, index, [Proposal(ProposalId(*map(int, id.split())), ms, command)])
            for index, term, id, ms, command in rows
        ]
        if batch:
            self._delivered = batch[-1].index
            self._host.committed(batch)

    def _answer_questions(self) -> None:
        """Handle each new request in a task, because it may wait for commands to be delivered."""
        rows = self._db.execute("SELECT i, request FROM questions WHERE answer IS NULL").fetchall()
        for number, request in rows:
            if number not in self._answering:
                self._answering[number] = asyncio.create_task(self._answer(number, request))

    async def _answer(self, number: int, request: bytes) -> None:
        try:
            answer: bytes | str = await self._host.answer(request)
        except Exception as error:
            answer = str(error)
        finally:
            del self._answering[number]
        try:
            self._write("UPDATE questions SET answer = ? WHERE i = ?", answer, number)
        except sqlite3.Error as error:
            self._host.halt(f"the log cannot be written: {error}")

    def _write(self, statement: str, *values: object) -> int | None:
        with self._db:
            return self._db.execute(statement, values).lastrowid
