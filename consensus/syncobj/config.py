"""Settings and constants."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable
from typing import Any, Final

from consensus.runtime.logs import get_logger
from consensus.syncobj.errors import InvalidSetting

log = get_logger(__name__)

Callback = Callable[[Any, Any], object]
"""Receives the result of a call and its ``FAIL_REASON``."""


class FAIL_REASON:
    """Outcomes of a call."""

    SUCCESS: Final = 0
    """The call was applied, or the request was carried out."""
    QUEUE_FULL: Final = 1
    """Not applied: ``commandsQueueSize`` calls are waiting."""
    MISSING_LEADER: Final = 2
    """Not applied: there is no leader."""
    DISCARDED: Final = 3
    """Not applied: the node has stopped."""
    NOT_LEADER: Final = 4
    """Only the leader accepts this request."""
    LEADER_CHANGED: Final = 5
    """The leader was lost after the call was sent. The call may or may not be applied."""
    REQUEST_DENIED: Final = 6
    """The request was rejected, or the method raised an exception, which becomes the result."""
    UNKNOWN_OUTCOME: Final = 7
    """The call may or may not be applied, and its result is not available."""


class SERIALIZER_STATE:
    """Results of ``SyncObjConf.serializeChecker``."""

    NOT_SERIALIZING: Final = 0
    """No snapshot is being written.

    If ``serializer`` has been called, this is treated as ``FAILED``.
    """
    SERIALIZING: Final = 1
    """The file is not complete yet. The node asks again."""
    SUCCESS: Final = 2
    """The file is complete. The node reads it as its snapshot."""
    FAILED: Final = 3
    """The file could not be written. The node does not use it."""


class _RAFT_STATE:
    """Roles, as ``getStatus`` and ``onStateChanged`` report them."""

    FOLLOWER: Final = 0
    """The node is neither the leader nor a candidate. A read-only node always has this role."""
    CANDIDATE: Final = 1
    """The member is requesting votes, or is checking in a pre-vote whether it would get them."""
    LEADER: Final = 2
    """The member has won an election, and decides the order of calls."""


_POSITIVE: Final = (
    "autoTickPeriod",
    "appendEntriesPeriod",
    "raftMinTimeout",
    "raftMaxTimeout",
    "leaderFallbackTimeout",
    "connectionTimeout",
    "bindRetryTime",
    "logCompactionMinEntries",
    "logCompactionMinTime",
)
_NOT_NEGATIVE: Final = ("commandsQueueSize", "dnsCacheTime", "dnsFailCacheTime")


class SyncObjConf:
    """Settings of a ``SyncObj``, with times in seconds. PYSYNCOBJ.md describes each."""

    password: str | bytes | None = None
    """The secret with which nodes authenticate each other and encrypt their traffic.

    Use the same long random password on all nodes. Without a password or TLS contexts, only
    loopback addresses are allowed, and only nodes of the same user are accepted.
    """
    tlsServerContext: ssl.SSLContext | None = None
    """The TLS context for incoming connections, instead of ``password``.

    It needs a certificate and ``CERT_REQUIRED``. A read-only node does not need this context.
    """
    tlsClientContext: ssl.SSLContext | None = None
    """The TLS context for outgoing connections, with a certificate and ``CERT_REQUIRED``."""

    autoTick: bool = True
    """Whether the node runs in its own thread. If False, call ``SyncObj.doTick`` regularly."""
    autoTickPeriod: float = 0.05
    """The longest time that the node's thread waits in one ``doTick``.

    A replicated call wakes it early.
    """
    commandsQueueSize: int = 100_000
    """How many calls may wait to be sent; 0 for no limit. More calls fail with ``QUEUE_FULL``."""
    commandsWaitLeader: bool = True
    """Whether calls wait while no leader is known.

    If False, calls fail with ``MISSING_LEADER``, or with ``LEADER_CHANGED`` if they have already
    been sent.
    """
    dynamicMembershipChange: bool = False
    """Whether members can be added and removed while the cluster runs.

    If True, a restarted member reads the membership from its log. If False, it uses the arguments
    of ``SyncObj``.
    """

    raftMinTimeout: float = 0.4
    """Sets how long a member waits for a message from the leader before it starts an election.

    The member waits for T to 2T, where T is a third of ``raftMinTimeout + raftMaxTimeout`` and at
    least ``raftMinTimeout``. It does not wait that long if the leader's connection ends. The value
    must be above ``3 * appendEntriesPeriod``.
    """
    raftMaxTimeout: float = 1.4
    """Sets the election timeout together with ``raftMinTimeout``, and must be above it.

    It is also the minimum time before an unanswered call is resent to the same leader.
    """
    appendEntriesPeriod: float = 0.1
    """The time between the leader's heartbeats. Calls do not wait for a heartbeat.

    The interval is capped at a fifth of the election timeout.
    """
    leaderFallbackTimeout: float = 30.0
    """How long a leader waits for responses from a quorum before it steps down.

    The leader always waits for at least two election timeouts.
    """

    bindAddress: str | None = None
    """The "host:port" to listen on.

    With None, a member listens on its own address if that is a loopback address, and otherwise on
    its own port on all IPv4 interfaces.
    """
    bindRetryTime: float = 1.0
    """The time between attempts to open the port."""
    maxBindRetries: int = 0
    """The number of failed attempts to open the port after which the node stops; 0 for no limit."""
    connectionTimeout: float = 3.5
    """How long sent data may stay unacknowledged before the connection is closed.

    A value below 2 s also serves as the timeout for connecting. The value must be at least
    ``raftMaxTimeout``.
    """
    tcp_keepalive: tuple[int, int, int] | None = (16, 3, 5)
    """TCP keepalive: idle seconds, seconds between probes, number of probes. None turns it off."""
    preferredAddrType: str | None = "ipv4"
    """"ipv4" or "ipv6", for a host name that has both kinds of address; None for no preference.

    All nodes of a process share one resolver. The node that was created last sets this value,
    ``dnsCacheTime`` and ``dnsFailCacheTime`` for all of them.
    """
    dnsCacheTime: float = 600.0
    """How long a host name is cached. It is looked up sooner if connecting to the host fails."""
    dnsFailCacheTime: float = 30.0
    """How long a failed DNS lookup is cached."""

    journalFile: str | os.PathLike[str] | None = None
    """Where the member keeps its log and snapshots: in a directory named this path plus ".raft".

    If neither this setting nor ``fullDumpFile`` is set, the member starts with no data every time.
    """
    fullDumpFile: str | os.PathLike[str] | None = None
    """The file that ``serializer`` and ``deserializer`` use. It is not written unless they are set.

    If ``journalFile`` is None, this path plus ".raft" is the member's directory.
    """
    logCompactionMinEntries: int = 5000
    """The number of calls after which a member writes a snapshot and compacts its log.

    Between snapshots, the member waits at least ten times as long as the last snapshot took.
    """
    logCompactionMinTime: float = 300
    """The time after which a member writes a new snapshot, if it has applied any calls since."""
    logCompactionSplit: bool = False
    """Whether members take turns to write snapshots.

    If True, each ``logCompactionMinTime`` period is divided into wall-clock time slots, and a
    member starts a snapshot only during its own slot.
    """
    useFork: bool = True
    """Whether to pickle a state of about 2 MiB or more in a child process.

    The node keeps running in the meantime.
    """
    serializer: Callable[[str, Any], object] | None = None
    """``serializer(path, data)`` writes the state to a file, instead of the node pickling it.

    The file must exist when the function returns. ``data`` is a tuple to store with the state. The
    setting needs ``deserializer`` and ``fullDumpFile``.
    """
    serializeChecker: Callable[[], int] | None = None
    """Returns the ``SERIALIZER_STATE`` of a ``serializer`` that writes in the background.

    With None, the file must be complete when ``serializer`` returns.
    """
    deserializer: Callable[[str], Any] | None = None
    """``deserializer(path)`` loads the state from a file that ``serializer`` wrote.

    It returns the ``data`` that was stored with the state.
    """

    onReady: Callable[[], object] | None = None
    """Called by ``SyncObj.doTick`` when ``SyncObj.isReady`` becomes true."""
    onStateChanged: Callable[[int, int], object] | None = None
    """Called with the old and the new role of this node, as values of ``_RAFT_STATE``."""
    onCodeVersionChanged: Callable[[int, int], object] | None = None
    """Called with the old and new code versions, including when a restart restores the version."""

    # Accepted, and not needed by the native engine.
    appendEntriesUseBatch: bool = True
    """No effect. A call is sent immediately, and calls made meanwhile form the next batch."""
    appendEntriesBatchSizeBytes: int = 2**16
    """No effect. The node chooses the size of batches."""
    logCompactionBatchSize: int = 2**16
    """No effect. The node chooses the size of the parts in which it sends a snapshot."""
    connectionRetryTime: float = 5.0
    """No effect. A node tries to connect again within a second."""
    sendBufferSize: int = 2**16
    """No effect. The kernel sizes the send buffers."""
    recvBufferSize: int = 2**16
    """No effect. The kernel sizes the receive buffers."""
    pollerType: str = "auto"
    """No effect. Nodes use epoll."""

    def __init__(self, **kwargs: Any) -> None:
        for name in SyncObjConf.__annotations__:
            setattr(self, name, kwargs.pop(name, getattr(self, name)))
        if kwargs:
            log.warning("unknown settings of SyncObjConf are ignored", names=sorted(kwargs))

    def validate(self) -> None:
        """Raise ``InvalidSetting`` if a value is invalid."""
        for name in (*_POSITIVE, *_NOT_NEGATIVE):
            self._require(name, isinstance(getattr(self, name), int | float), "a number")
        for name in _POSITIVE:
            self._require(name, getattr(self, name) > 0, "positive")
        for name in _NOT_NEGATIVE:
            self._require(name, getattr(self, name) >= 0, "at least 0")
        period, least, most = self.appendEntriesPeriod, self.raftMinTimeout, self.raftMaxTimeout
        self._require("raftMinTimeout", least > 3 * period, "above 3 * appendEntriesPeriod")
        self._require("raftMaxTimeout", most > least, "above raftMinTimeout")
        self._require(
            "connectionTimeout", self.connectionTimeout >= most, "at least raftMaxTimeout"
        )
        self._require(
            "leaderFallbackTimeout",
            self.leaderFallbackTimeout > period,
            "above appendEntriesPeriod",
        )
        self._require(
            "preferredAddrType",
            self.preferredAddrType in ("ipv4", "ipv6", None),
            "'ipv4', 'ipv6' or None",
        )
        paired = (self.serializer is None) == (self.deserializer is None)
        self._require("deserializer", paired, "set together with serializer")
        if self.serializer is not None:
            self._require("fullDumpFile", bool(self.fullDumpFile), "set together with serializer")
        if (keepalive := self.tcp_keepalive) is not None:
            valid = isinstance(keepalive, tuple | list) and len(keepalive) == 3
            valid = valid and all(isinstance(value, int) and value > 0 for value in keepalive)
            self._require("tcp_keepalive", valid, "three positive integers or None")

    def _require(self, name: str, valid: bool, expected: str) -> None:
        if not valid:
            raise InvalidSetting(f"{name} is {getattr(self, name)!r}; it must be {expected}")


def election_timeout_s(conf: SyncObjConf) -> float:
    """Return the engine's election timeout.

    The engine waits one to two times this; the mean is then that of the configured range.
    """
    return max(conf.raftMinTimeout, (conf.raftMinTimeout + conf.raftMaxTimeout) / 3)
