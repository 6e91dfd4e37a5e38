"""Replays the log of a ``SessionMachine``, which releases up to 0.12 provided.

A session applied a command once, even if its client had sent it several times (thesis, section
6.3). The log has all those copies, so the state of the wrapped machine depends on the rules and
limits below. They must never change.

Format of a command: one byte for its kind and three unsigned 64-bit numbers, big-endian, followed
by the wrapped machine's command for ``run`` and ``plain``. The numbers of ``run`` are the session's
id, the sequence number, and the lowest sequence number whose result the client has not received.
A snapshot has a row for each session, followed by the snapshot of the wrapped machine.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final

import attrs

from consensus import Entry, Position, Refused, StateMachine, StateSnapshot
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.errors import without_message
from consensus.machines.outcomes.results import is_failure, refusal_result
from consensus.statemachine import Hashes, MachineIdentity, NodeContext, Step, Steps, run_steps
from statemachines.checks import TTL_MS_MAX, check_integer
from statemachines.rows_format import JoinedSnapshot, Rows, RowsSnapshot, read_rows
from statemachines.timed import Deadlines

SESSIONS_MAX: Final = 10_000
"""Open sessions."""

ANSWERS_MAX: Final = 256
"""Results kept for one session, and so the pending commands of its client."""

SESSION_BYTES_MAX: Final = 1024 * 1024
"""Size of a session's results as JSON; above it no command of the session is applied."""

TOTAL_BYTES_MAX: Final = 64 * 1024 * 1024
"""Size of all results as JSON; above it no command of any session is applied."""

_HEADER: Final = struct.Struct(">BQQQ")
_OPEN, _RUN, _CLOSE, _PLAIN = range(1, 5)


def is_session(command: bytes) -> bool:
    """Return whether a logged command has the format of a ``SessionMachine``."""
    return len(command) >= _HEADER.size and _OPEN <= command[0] <= _PLAIN


@attrs.define(slots=True)
class _Session:
    """A session and the results that its client has not acknowledged, as JSON."""

    ttl_ms: int
    expires_ms: int
    lowest_unanswered: int = 1
    answers: dict[int, str] = attrs.field(factory=dict)
    size: int = 0

    def acknowledge(self, lowest_unanswered: int) -> None:
        """Forget the results of lower sequence numbers."""
        if lowest_unanswered <= self.lowest_unanswered:
            return
        self.lowest_unanswered = lowest_unanswered
        for sequence in [number for number in self.answers if number < lowest_unanswered]:
            self.size -= len(self.answers.pop(sequence))

    def keep(self, sequence: int, answer: str) -> None:
        """Keep a result until it is acknowledged."""
        self.answers[sequence] = answer
        self.size += len(answer)


class SessionReader(StateMachine):
    """Applies the log and loads the snapshots of a ``SessionMachine``.

    Args:
        inner: the wrapped machine.
        wrapper: the recorded name of the ``SessionMachine``, or of its subclass.
        recorded: the recorded name of the wrapped machine's class.
    """

    def __init__(self, inner: StateMachine, wrapper: str, recorded: str) -> None:
        self.inner = inner
        self.omits_sessions = False
        """Whether a snapshot is the one that the wrapped machine would write on its own."""
        self._wrapper = wrapper
        self._recorded = recorded
        self._size = 0
        self._sessions: dict[int, _Session] = {}
        self._deadlines = Deadlines()

    def apply(self, entry: Entry) -> Any:
        """End the sessions that have expired, then apply the command."""
        for key in self._deadlines.pop_due(entry.clock_ms):
            self._end(int(key[0]))
        if len(entry.command) < _HEADER.size:
            return refusal_result("not a session command")
        kind, first, second, third = _HEADER.unpack_from(entry.command)
        try:
            if kind == _OPEN:
                return self._open(entry, first)
            if kind == _RUN:
                return self._run(entry, first, second, third)
            if kind == _CLOSE:
                self._deadlines.cancel(_key(first))
                return {"closed": self._end(first)}
            if kind == _PLAIN:
                return self._apply_inner(entry)
        except Refused as error:
            return refusal_result(str(error))
        return refusal_result(f"not a session command: kind {kind} is none of 1 to 4")

    def query(self, request: Any) -> Any:
        """Return the answer of the wrapped machine."""
        return adapter_of(self.inner).query(request)

    def snapshot(self) -> StateSnapshot:
        """Return a snapshot of the sessions, unless they are omitted, and the wrapped machine."""
        inner = adapter_of(self.inner).snapshot()
        if self.omits_sessions:
            return inner
        table = {
            session: (each.ttl_ms, each.expires_ms, each.lowest_unanswered, dict(each.answers))
            for session, each in self._sessions.items()
        }
        return JoinedSnapshot(RowsSnapshot(self._wrapper, Rows.of(None, table)), inner)

    def restore(self, data: bytes) -> None:
        """Restore the state from a snapshot."""
        run_steps(self.restore_steps([data], Position()))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Load the sessions, then the wrapped machine in its own steps.

        Raises:
            ValueError: it is not a snapshot of a session machine.
        """
        rows: list[Any] = []
        _, rest = yield from read_rows(
            self._wrapper, iter(chunks), lambda head: None, lambda *row: rows.append(row)
        )
        yield from adapter_of(self.inner).restore_steps(rest, position)
        self._load(rows)

    def hash_steps(self) -> Steps[Hashes]:
        """Return the hashes of the wrapped machine."""
        return adapter_of(self.inner).hash_steps()

    def close(self) -> None:
        """Close the wrapped machine."""
        adapter_of(self.inner).close()

    def _raftyard_identity(self) -> MachineIdentity:
        commands = adapter_of(self.inner).identity().commands
        return MachineIdentity(f"{self._wrapper}({self._recorded})", commands=commands)

    def _raftyard_attach(self, context: NodeContext) -> None:
        adapter_of(self.inner).attach(attrs.evolve(context, stores_results=True))

    def _load(self, rows: list[Any]) -> None:
        self._size = 0
        self._sessions.clear()
        self._deadlines = Deadlines()
        for session_id, (ttl_ms, expires_ms, lowest_unanswered, answers) in rows:
            session = _Session(ttl_ms, expires_ms, lowest_unanswered)
            for sequence, answer in answers.items():
                session.keep(int(sequence), answer)
            self._size += session.size
            self._sessions[session_id] = session
            self._deadlines.set(_key(session_id), expires_ms)

    def _open(self, entry: Entry, ttl_ms: int) -> dict[str, int]:
        check_integer("ttl_ms", ttl_ms, 1, TTL_MS_MAX)
        if len(self._sessions) >= SESSIONS_MAX:
            raise Refused(f"{SESSIONS_MAX} sessions are open; close some, or wait for their end")
        self._sessions[entry.index] = _Session(ttl_ms, entry.clock_ms + ttl_ms)
        self._deadlines.set(_key(entry.index), entry.clock_ms + ttl_ms)
        return {"session": entry.index}

    def _end(self, session_id: int) -> bool:
        """Remove a session; return whether it existed."""
        session = self._sessions.pop(session_id, None)
        if session is None:
            return False
        self._size -= session.size
        return True

    def _run(self, entry: Entry, session_id: int, sequence: int, lowest_unanswered: int) -> Any:
        session = self._sessions.get(session_id)
        if session is None:
            return {"session_ended": session_id}
        session.expires_ms = entry.clock_ms + session.ttl_ms
        self._deadlines.set(_key(session_id), session.expires_ms)
        self._size -= session.size
        try:
            session.acknowledge(min(lowest_unanswered, sequence))
            if sequence not in session.answers:
                self._check_limits(session_id, sequence, session)
                answer = self._apply_inner(entry)
                if is_failure(answer):
                    session.keep(sequence, json.dumps(without_message(answer)))
                    return {"answer": answer}
                session.keep(sequence, json.dumps(answer))
        finally:
            self._size += session.size
        return {"answer": json.loads(session.answers[sequence])}

    def _check_limits(self, session_id: int, sequence: int, session: _Session) -> None:
        if sequence < session.lowest_unanswered:
            raise Refused(f"command {sequence} of session {session_id} was acknowledged before")
        if len(session.answers) >= ANSWERS_MAX or session.size >= SESSION_BYTES_MAX:
            raise Refused(
                f"session {session_id} has {len(session.answers)} answers of {session.size} bytes "
                "that its client has not acknowledged; wait for some before sending more"
            )
        if self._size + session.size >= TOTAL_BYTES_MAX:
            raise Refused(f"all sessions together keep {TOTAL_BYTES_MAX} bytes; try again later")

    def _apply_inner(self, entry: Entry) -> Any:
        command = entry.command[_HEADER.size :]
        return adapter_of(self.inner).apply_batch([entry._replace(command=command)])[0]


def _key(session_id: int) -> tuple[str]:
    return (f"{session_id:020d}",)
