"""Client sessions: a command that its client repeats is applied once (thesis, section 6.3).

A client that receives no result does not know whether its command was applied. With a session it
can send the command again: the machine keeps each result until the client acknowledges it, and
returns it for a repeated sequence number instead of applying the command again.

``SessionMachine`` wraps a machine in memory; ``statemachines.session_client.Session`` is the
client.

Format of a command: one byte for its kind and three unsigned 64-bit numbers, big-endian, followed
by the wrapped machine's command for ``run`` and ``plain``. The numbers of ``run`` are the session's
id, the sequence number, and the lowest sequence number whose result the client has not received.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final

import attrs

from consensus import Entry, InvalidCommand, Position, Refused, StateMachine, StateSnapshot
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

SESSION_TTL_MS: Final = 10 * 60 * 1000
"""Default time to live of a session after its last command."""

_HEADER: Final = struct.Struct(">BQQQ")
_OPEN, _RUN, _CLOSE, _PLAIN = range(1, 5)


def encode_open(ttl_ms: int = SESSION_TTL_MS) -> bytes:
    """Return the command that opens a session; its result is ``{"session": id}``."""
    return _HEADER.pack(_OPEN, ttl_ms, 0, 0)


def encode_run(session: int, sequence: int, lowest_unanswered: int, command: bytes) -> bytes:
    """Return the command that applies ``command`` once in a session.

    Its result is ``{"answer": result}``. If the session has ended it is ``{"session_ended": id}``,
    and if a limit is reached a refusal; then another copy of the command may still be applied.

    Args:
        session: id of the session.
        sequence: 1, 2, 3, ...; a repeated command has the same number.
        lowest_unanswered: the machine may forget the results of lower sequence numbers.
        command: a command of the wrapped machine.
    """
    return _HEADER.pack(_RUN, session, sequence, lowest_unanswered) + command


def encode_close(session: int) -> bytes:
    """Return the command that closes a session."""
    return _HEADER.pack(_CLOSE, session, 0, 0)


def encode_plain(command: bytes) -> bytes:
    """Return the command that applies ``command`` without a session, each time it is committed."""
    return _HEADER.pack(_PLAIN, 0, 0, 0) + command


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


class SessionMachine(StateMachine):
    """Wraps an in-memory state machine, and deduplicates its commands with client sessions.

    This class is kept for groups whose log already contains sessions. New code does not need
    sessions, because the proxies of a ``Replica`` or a client already deduplicate calls.

    Guarantees: a command sent through a session is applied at most once. Every retry returns the
    same result until the client acknowledges that result or the session ends. A session ends when
    it has sent no command for its TTL, and its commands are rejected from then on.

    The wrapped state machine must return JSON values (a tuple becomes a list). If a command raised
    an exception, retries return only the exception's type, because the message may differ between
    members.

    Args:
        inner: the wrapped machine.

    Raises:
        TypeError: ``inner`` is a durable machine.
    """

    def __init__(self, inner: StateMachine) -> None:
        if adapter_of(inner).is_durable:
            raise TypeError(
                f"{type(inner).__name__} keeps its state on disk; "
                "SessionMachine wraps machines in memory only"
            )
        self.inner = inner
        self._size = 0
        self._sessions: dict[int, _Session] = {}
        self._deadlines = Deadlines()

    def prepare_command(self, command: bytes) -> bytes:
        """Let the wrapped machine check its command.

        Raises:
            InvalidCommand: it is not a session command, or the wrapped machine does not accept it.
        """
        if len(command) < _HEADER.size or not _OPEN <= command[0] <= _PLAIN:
            raise InvalidCommand("not a session command: see statemachines.sessions.encode_run")
        if command[0] not in (_RUN, _PLAIN):
            return command
        return command[: _HEADER.size] + adapter_of(self.inner).prepare_command(
            command[_HEADER.size :]
        )

    def apply(self, entry: Entry) -> Any:
        """End the sessions that have expired, then apply the command."""
        for key in self._deadlines.pop_due(entry.clock_ms):
            self._end(int(key[0]))
        if len(entry.command) < _HEADER.size:
            return refusal_result("not a session command: see statemachines.sessions.encode_run")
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
        """Return a snapshot of the sessions and the wrapped machine."""
        table = {
            session: (each.ttl_ms, each.expires_ms, each.lowest_unanswered, dict(each.answers))
            for session, each in self._sessions.items()
        }
        sessions = RowsSnapshot(type(self).__name__, Rows.of(None, table))
        return JoinedSnapshot(sessions, adapter_of(self.inner).snapshot())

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
            type(self).__name__, iter(chunks), lambda head: None, lambda *row: rows.append(row)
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
        inner, name = adapter_of(self.inner).identity(), type(self).__name__
        former = tuple(f"{name}({each})" for each in inner.former_names)
        return MachineIdentity(f"{name}({inner.name})", former, inner.commands)

    def _raftyard_attach(self, context: NodeContext) -> None:
        adapter_of(self.inner).attach(attrs.evolve(context, stores_results=True))

    def _raftyard_due_commands(self, now_ms: int) -> list[bytes]:
        return [encode_plain(each) for each in adapter_of(self.inner).due_commands(now_ms)]

    def _raftyard_never_waits(self, command: bytes) -> bool:
        is_wrapped = len(command) >= _HEADER.size and command[0] in (_RUN, _PLAIN)
        return is_wrapped and self.inner._raftyard_never_waits(command[_HEADER.size :])

    def _raftyard_is_never_shed(self, command: bytes) -> bool:
        return self.inner._raftyard_is_never_shed(command)

    def _raftyard_next_due_ms(self) -> int | None:
        return adapter_of(self.inner).next_due_ms()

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
