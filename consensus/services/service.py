"""The interface of a group's services, and the way in which a service asks the leader.

A service is a feature of the framework around the user's machines, with a folder of its own:
``deduplication``, ``events``, ``time``, ``failures`` and ``checks`` here, and ``versions``,
``switch`` and ``rollout`` in ``consensus.deployment``.
``GroupMember`` and ``GroupMachine`` loop over the services that ``attachment`` lists. A
folder has several ``Service`` classes if a member can run one without the other (``time``), if
snapshots have two sections for it (``versions``), or if it has separate jobs (``switch``,
``rollout``).

A service names what it needs in its arguments, and does not know its ``GroupMember``.

| a service that has | declares |
|---|---|
| replicated state | ``section``, ``state`` and ``new_state`` |
| commands in the log | ``commands`` and ``apply`` |
| a background task | ``start``, which passes it to ``GroupMember.tasks`` |
| requests to the leader | ``request`` and ``answer``; it asks with ``LeaderRequest.ask`` |
| a file | a ``JsonFile``, which ``open`` reads and the member's thread ``files`` writes |
| problems | ``problems``; or it gives them to ``GroupMember.reported``, which logs them |
| durations in its state | ``depends_on_clock`` and ``postpone`` |
| references to the user's program | a check of its state in ``CompatibilityCheck`` |
"""

from __future__ import annotations

import asyncio
import json
import zlib
from collections.abc import Iterable
from typing import Any, Final, NamedTuple, Protocol

from consensus.engine import Engine
from consensus.errors import ReadFailed, Unsupported
from consensus.node.layer import NO_HANDLER
from consensus.problems import Problem
from consensus.runtime.reasons import NOT_HANDLED, reason_of
from consensus.statemachine import StateSnapshot, Steps
from consensus.types import Entry


class ServiceState(Protocol):
    """The replicated state of a service. It depends only on the log."""

    def __bool__(self) -> bool:
        """Return whether the state differs from that of a new group."""

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy for ``load_steps``."""

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill a new state from its section of a snapshot."""


class AppliedState(Protocol):
    """What a service may use of the member's ``GroupMachine``, which documents these names.

    That machine is built from the services, so a service receives a function that returns it.
    """

    applied_index: int
    restored_index: int
    due_changed: asyncio.Event

    def begin_hashing(self) -> Steps[None]: ...

    def depends_on_clock(self) -> bool: ...

    def note_restore(self, index: int, time_ms: int, saved_index: int) -> None: ...

    def postpone(self, by_ms: int) -> None: ...


_ZLIB_MARK: Final = b"x"
"""The first byte of a zlib stream. No JSON begins with it."""
_ZLIB_LEVEL: Final = 3
EXPANDED_BYTES_MAX: Final = 16 << 20
"""The most JSON that a compressed message may contain. Longer JSON is sent uncompressed."""


class LeaderRequest(NamedTuple):
    """A kind of request to the leader. A request and its answer are JSON between two marks.

    With ``is_compressed``, the JSON is compressed with zlib. The answer then uses the request's
    JSON as its dictionary, because it repeats much of it.
    """

    prefix: bytes
    suffix: bytes = b""
    is_compressed: bool = False

    def encode(self, content: Any, request: bytes = b"") -> bytes:
        """Return a message. The answer to a ``request`` is compressed if the request was."""
        if request.startswith(self.prefix + _ZLIB_MARK):
            return self._compress(content, self._json(request))
        return self.prefix + json.dumps(content).encode() + self.suffix

    def decode(self, message: bytes, request: bytes = b"") -> Any:
        """Return the content of a request, or of the answer to ``request``."""
        return json.loads(self._json(message, self._json(request)))

    def _compress(self, content: Any, dictionary: bytes = b"") -> bytes:
        data = json.dumps(content).encode()
        if len(data) <= EXPANDED_BYTES_MAX:
            stream = zlib.compressobj(_ZLIB_LEVEL, zdict=dictionary)
            data = stream.compress(data) + stream.flush()
        return self.prefix + data + self.suffix

    def _json(self, message: bytes, dictionary: bytes = b"") -> bytes:
        data = message.removeprefix(self.prefix).removesuffix(self.suffix)
        if data.startswith(_ZLIB_MARK):
            data = zlib.decompressobj(zdict=dictionary).decompress(data, EXPANDED_BYTES_MAX + 1)
            if len(data) > EXPANDED_BYTES_MAX:
                raise ReadFailed(f"a compressed message has more than {EXPANDED_BYTES_MAX} bytes")
        return data

    async def ask(self, engine: Engine, content: Any, timeout_s: float) -> Any:
        """Return the content of the leader's answer.

        Raises:
            Unsupported: the leader does not run the service, because its machine is a plain one.
            NotLeader, ReadFailed: there was no answer in time.
        """
        request = self._compress(content) if self.is_compressed else self.encode(content)
        try:
            answer = await engine.ask_leader(request, timeout_s)
        except ReadFailed as error:
            if reason_of(error) != NOT_HANDLED:
                raise
            answer = b""
        if not answer.startswith(self.prefix):
            raise Unsupported("the leader has a plain StateMachine, and no answer to this request")
        return self.decode(answer, request)


CLOCK_REQUEST: Final = LeaderRequest(b'\xffRYm{"reports":{},"upgraded":true,"clock":', b"}")
"""The request of the ``Timekeeper``. A leader without that service refuses it."""


class Service:
    """One member's part of a service. A subclass overrides only what it has.

    The member calls ``open``, ``start`` and ``close`` in this order, on its event loop. It omits
    ``start`` if it halts first, and it may call ``close`` more than once.
    """

    section = ""
    """The name of ``state`` in snapshots, which begins with ``$``."""
    state: ServiceState
    omits_empty_section = True
    """Whether a snapshot with sections leaves this one out while ``state`` is false."""
    commands = ""
    """The name of a machine, which begins with ``$``: ``apply`` receives its logged commands."""
    request: LeaderRequest | None = None
    """The requests that ``answer`` receives while this member leads."""

    def open(self) -> None:
        """Read the service's file, before the engine starts and the machines are attached."""

    def start(self) -> None:
        """Begin the background tasks, after the engine has started."""

    def close(self) -> None:
        """End all waits, because the member stops or halts. The member cancels the tasks."""

    def problems(self) -> Iterable[Problem]:
        """Return what is wrong now, for the member's status."""
        return ()

    async def answer(self, request: Any) -> Any:
        """Return the content of the leader's answer to the content of a request."""

    def apply(self, entry: Entry) -> Any:
        """Apply one of the service's commands to ``state``, and return its result."""

    def new_state(self) -> ServiceState:
        """Return the state of a new group, into which a snapshot can be loaded."""
        raise NotImplementedError

    def replace_state(self, state: Any) -> None:
        """Continue with a result of ``new_state``, when the machines' states are replaced."""
        self.state = state

    def state_replaced(self) -> None:
        """React to a restore or a discard, after all machines and services have their new state."""

    def depends_on_clock(self) -> bool:
        """Return whether ``state`` needs ``postpone`` after a jump of ``Entry.clock_ms``."""
        return False

    def postpone(self, by_ms: int) -> None:
        """Move the ends of the durations in ``state``, because ``Entry.clock_ms`` has jumped."""


async def answer_request(services: Iterable[Service], request: bytes) -> bytes | None:
    """Return the answer of the first service that knows a request; None if it is the program's."""
    for service in services:
        if (kind := service.request) and request.startswith(kind.prefix):
            return kind.encode(await service.answer(kind.decode(request)), request)
    if request.startswith(CLOCK_REQUEST.prefix):  # the program's handler must not see it
        raise ReadFailed(NO_HANDLER)
    return None
