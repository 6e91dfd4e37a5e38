"""Records of a history, and the format of its file.

A history file has one JSON object per line. ``e`` is the type of the line, ``i`` its number, ``t``
monotonic time in nanoseconds:

============== =====================================================================================
``header``     first line: seed, options, versions
``invoke``     an operation starts; its id is this line's number
``ok``         the operation succeeded
``fail``       the operation certainly had no effect
``info``       the outcome of the operation is unknown
``fault``      a fault starts, has an effect, or ends (``phase``)
``available``  how soon members served during or after a fault
``status``     the role or term of a member changed
``watcher``    a client starts a watch; its id is this line's number
``notice``     a response of a watch
``watch``      all events of one revision, as one member returned them after the run
``state``      hash of one member's state after the run
``compaction`` the administrator requests a compaction; ``compacted``: it succeeded
``footer``     last line
============== =====================================================================================

Operations on registers use their own fields (``value``, ``seen`` ...). All other workloads store
the request in ``input`` and the answer in ``output``, as JSON values. Version 2 has the types of
these values (``chaos.history.values``), and distinguishes refusals from other failures.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any, Final

import attrs

FORMAT_VERSION: Final = 2

INTERRUPTED: Final = "the run was interrupted"
"""The error of an operation whose answer the harness did not wait for."""

REFERENCE: Final = "reference"
"""Name in ``watch`` lines of the events that were watched during the run, without proxies."""

READS: Final = frozenset({"get", "read"})
"""Names of the operations that never write."""

PLAIN_JSON: Final = "plain_json"
"""A key in the ``input`` of a call that was sent as JSON to a plain state machine."""

HEAL: Final = "heal"
"""Kind of the fault event that says whether the cluster served again after the faults."""

REMOVED: Final = "member.removed"
"""Kind of the fault event that says whether a removed member stayed out of the group."""

LISTED: Final = "member.listed"
"""Kind of the fault event that says whether a member lists the expected members."""

LOST_ANSWERS: Final = "calls.lost_answers"
"""Kind of the fault in which a member gets writes, and receives nothing from the other members.
It has the number of the planned isolation that it precedes or follows."""

UNANSWERED: Final = "calls.unanswered"
"""Kind of the fault event that names a method whose error path or recovery was not tested."""

UNRECOVERED: Final = "calls.unrecovered"
"""Kind of the fault event that names a method that a member no longer answers after a fault."""

RELEASE_RESTART: Final = "release.restart"
"""Kind of the fault events of one restart in a rollout. It does not count as an injected fault."""

DEPLOYED: Final = "release.deployed"
"""Kind of the fault event that says whether the rollout has deployed the next release."""


class Outcome(enum.Enum):
    """The outcome of an operation.

    In a history file, the value is the type of the operation's last line.
    """

    OK = "ok"
    """The system answered. The answer can be negative, such as a refused compare-and-set."""
    FAIL = "fail"
    """The operation definitely had no effect. A read without an answer also has this outcome."""
    UNKNOWN = "info"
    """The client did not learn what happened.

    The operation may take effect at any later time, or never.
    """


@attrs.define(slots=True)
class Operation:
    """One operation of one client process.

    Args:
        id: the line number of the invocation in the history file.
        process: the client process. A process runs one operation at a time, and ends after an
            unknown outcome.
        f: the name of the operation. Any operation that is not listed in ``READS`` may write.
        key: key that the operation uses; empty if it has none.
        start: when the request was sent (ns).
        value: the value that a put or a cas (compare-and-set) writes. It is unique in the history.
        expected: modification revision that a cas compares with (0: key absent).
        expected_value: value that a cas compares with, for stores without revisions.
        end: when the answer arrived; None if the outcome is unknown.
        outcome: ``UNKNOWN`` until the operation is completed.
        revision: the store's revision in the answer; for a write, its own revision.
        seen: value that a get or a refused cas returned; None if the key was absent.
        seen_revision: modification revision of ``seen``; 0 if the key was absent.
        applied: whether a cas wrote.
        node: member that the request was sent to.
        error: text of the error that the client got; empty if there was none.
        input: request, as a JSON value.
        output: answer, as a JSON value.
        encoded_output: the answer encoded with Raftyard's codec, if plain JSON would lose its
            types.
        refused: whether a failed operation was examined and refused by the system.
        traceback: where the called method raised an exception on the member.
    """

    id: int
    process: int
    f: str
    key: str
    start: int
    value: str | None = None
    expected: int | None = None
    expected_value: str | None = None
    end: int | None = None
    outcome: Outcome = Outcome.UNKNOWN
    revision: int = 0
    seen: str | None = None
    seen_revision: int = 0
    applied: bool = False
    node: str = ""
    error: str = ""
    input: Any = None
    output: Any = None
    encoded_output: str = ""
    refused: bool = False
    traceback: str = ""

    @property
    def is_call(self) -> bool:
        """Whether ``input`` has the ``method`` and the ``args`` of a method call."""
        return isinstance(self.input, dict) and self.input.keys() >= {"method", "args"}

    @property
    def method(self) -> str:
        """The name of the called method, or else ``f``."""
        return str(self.input["method"]) if self.is_call else self.f

    @property
    def wrote(self) -> bool:
        """Whether the operation definitely wrote: it is a successful put or an applied cas."""
        return self.outcome is Outcome.OK and (self.f == "put" or self.applied)

    @property
    def may_write(self) -> bool:
        """Whether operations of this name can write."""
        return self.f not in READS

    @property
    def last_time(self) -> int:
        """When the operation ended (ns), or when it started if its outcome is unknown."""
        return self.start if self.end is None else self.end


@attrs.frozen(slots=True)
class WatchEvent:
    """At ``revision``, ``key`` was set to ``value``, or deleted if it is None."""

    revision: int
    key: str
    value: str | None


@attrs.frozen(slots=True)
class FaultEvent:
    """A fault started, had an effect (or not), or ended.

    Args:
        kind: type of the fault, such as ``proc.kill``.
        phase: ``start``, ``effect`` or ``end``.
        target: names of the affected members.
        evidence: observation that shows the effect.
        effective: False if no effect was observed.
        number: position of the fault in the plan, from 1; 0 if it is not from a plan.
    """

    t: int
    kind: str
    phase: str
    target: tuple[str, ...]
    evidence: str = ""
    effective: bool = True
    number: int = 0


class Service(enum.StrEnum):
    """What clients need from a member."""

    READ = "read"
    WRITE = "write"
    LEASE = "lease"
    WATCH = "watch"
    FAILOVER = "failover"
    """The connections of a hung member fail, so that its clients use another one."""


@attrs.frozen(slots=True)
class AvailabilityEvent:
    """The result of waiting for members to serve.

    Args:
        when: "during" or "after", and the fault.
        missing: by member, the service that it still lacked at the limit, and the last error.
    """

    when: str
    served: tuple[str, ...]
    seconds: float
    limit_s: float
    missing: dict[str, tuple[Service, str]] = attrs.field(factory=dict, hash=False)


@attrs.define(slots=True)
class Compaction:
    """A requested compaction.

    Args:
        id: line number, or id of the client's operation.
        revision: oldest revision to keep.
        start: when it was requested (ns).
        end: when it succeeded (ns); None if that is unknown.
    """

    id: int
    revision: int
    start: int
    end: int | None = None


@attrs.frozen(slots=True)
class StatusEvent:
    """The role or term of a member changed.

    Args:
        role: ``leader``, ``follower``, ``no leader`` (it knows none) or ``silent`` (no answer).
        term: Raft term; 0 while it does not answer.
    """

    t: int
    member: str
    role: str
    term: int = 0


@attrs.frozen(slots=True)
class SeenEvent:
    """An event in a watch response.

    Args:
        value: new value; None for a deletion.
        create: creation revision; 0 for a deletion.
        version: version of the key; 0 for a deletion.
        previous: (value, modification revision) before the event, if the watch asked for it.
    """

    key: str
    value: str | None
    revision: int
    create: int = 0
    version: int = 0
    previous: tuple[str, int] | None = None


@attrs.frozen(slots=True)
class Notice:
    """A watch response, or the end of a watch.

    Args:
        kind: ``created``, ``events``, ``progress`` or ``canceled``; ``left`` if the client ended
            the watch.
        revision: the store's revision in the response; for ``left``, the revision that the client
            waited for, or 0 if it did not wait.
        compact_revision: for ``canceled``, the oldest revision that can still be watched.
    """

    t: int
    kind: str
    revision: int
    events: tuple[SeenEvent, ...] = ()
    compact_revision: int = 0


@attrs.define(slots=True)
class Watcher:
    """One watch of one client; a resumed watch is a new watcher.

    Args:
        start: first revision; 0 for the current one.
        skip: event types that it excluded: ``put`` or ``delete``.
    """

    id: int
    node: str
    key: str
    prefix: bool = False
    start: int = 0
    prev_kv: bool = False
    skip: tuple[str, ...] = ()
    resumes: int | None = None
    notices: list[Notice] = attrs.field(factory=list)

    def matches(self, key: str, value: str | None) -> bool:
        """Whether it asked for an event that sets ``key`` to ``value``."""
        in_range = key.startswith(self.key) if self.prefix else key == self.key
        return in_range and ("delete" if value is None else "put") not in self.skip


@attrs.frozen(slots=True)
class MemberState:
    """Hash of one member's state after the run.

    Args:
        position: revision or index of the state.
        compact_revision: oldest revision that the hash covers.
        parts: values of the parts that differ between the members, by path.
        problems: those in the member's status.
    """

    member: str
    position: int
    hash: str
    compact_revision: int = 0
    parts: dict[str, str] = attrs.field(factory=dict, hash=False)
    problems: tuple[str, ...] = ()


@attrs.define(slots=True)
class History:
    """All records of one run.

    ``watches`` holds the events that each member returned after the run, and the reference log
    under the key ``REFERENCE``. ``administered`` holds the compactions that no client requested.

    Args:
        header: the first line of the file, with the run's target, workload, seed and plan.
        operations: the operations of all clients, in the order in which they started.
        faults: the start, effect and end of each fault, in the order of the file.
        statuses: the observed changes of each member's role or term.
        watchers: the clients' watches with their responses, by ``Watcher.id``.
        states: the hash of each member's state after the run.
        footer: the last line, with the number of operations by outcome; empty if the run was
            interrupted.
        availability: how quickly members served requests during and after faults. It is empty if
            availability was not checked.
    """

    header: dict[str, Any] = attrs.field(factory=dict)
    operations: list[Operation] = attrs.field(factory=list)
    watches: dict[str, list[WatchEvent]] = attrs.field(factory=dict)
    faults: list[FaultEvent] = attrs.field(factory=list)
    statuses: list[StatusEvent] = attrs.field(factory=list)
    watchers: dict[int, Watcher] = attrs.field(factory=dict)
    states: list[MemberState] = attrs.field(factory=list)
    administered: list[Compaction] = attrs.field(factory=list)
    footer: dict[str, Any] = attrs.field(factory=dict)
    availability: list[AvailabilityEvent] = attrs.field(factory=list)

    @property
    def base_revision(self) -> int:
        """The store's revision before the first operation."""
        return int(self.header.get("base_revision", 1))

    @property
    def compactions(self) -> list[Compaction]:
        """Compactions that succeeded, or may have succeeded."""
        requested = [
            Compaction(
                op.id,
                op.input["revision"],
                op.start,
                op.end if op.outcome is Outcome.OK and not (op.output or {}).get("error") else None,
            )
            for op in self.operations
            if op.f == "compact" and op.outcome is not Outcome.FAIL
        ]
        return requested + self.administered

    @property
    def log(self) -> list[WatchEvent] | None:
        """The events of all revisions.

        They come from the reference log or, without one, from the longest complete member log.
        """
        if REFERENCE in self.watches:
            return self.watches[REFERENCE]
        compacted = {
            state.member for state in self.states if state.compact_revision > self.base_revision
        }
        complete = [log for member, log in self.watches.items() if member not in compacted]
        return max(complete, key=len, default=None)

    @property
    def member_logs(self) -> dict[str, list[WatchEvent]]:
        """The events that each member returned after the run."""
        return {name: log for name, log in self.watches.items() if name != REFERENCE}


def is_other_system(history: History) -> bool:
    """Return whether the target was neither a program of this project nor etcd."""
    return history.header.get("engine") == ""


class HistoryError(ValueError):
    """A history file cannot be read; the text names the line and the error."""


def next_release_of(header: Mapping[str, Any]) -> str:
    """Return the directory of the release that a run deploys, or an empty string."""
    return str(header.get("target_settings", {}).get("next_release", ""))
