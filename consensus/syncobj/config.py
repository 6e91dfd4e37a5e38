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
    QUEUE_FULL: Final = 1
    """Not applied: ``commandsQueueSize`` calls are waiting."""
    MISSING_LEADER: Final = 2
    """Not applied: there is no leader."""
    DISCARDED: Final = 3
    """Not applied: the node has stopped."""
    NOT_LEADER: Final = 4
    """Only the leader accepts this request."""
    LEADER_CHANGED: Final = 5
    """The leader was lost after the call was sent. It may be applied."""
    REQUEST_DENIED: Final = 6
    """The request was refused, or the method raised an exception, which is then the result."""
    UNKNOWN_OUTCOME: Final = 7
    """The call may be applied; its result is not available."""


class SERIALIZER_STATE:
    """Results of ``SyncObjConf.serializeChecker``."""

    NOT_SERIALIZING: Final = 0
    SERIALIZING: Final = 1
    SUCCESS: Final = 2
    FAILED: Final = 3


class _RAFT_STATE:
    """Roles, as ``getStatus`` and ``onStateChanged`` report them."""

    FOLLOWER: Final = 0
    CANDIDATE: Final = 1
    LEADER: Final = 2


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
    """Settings of a ``SyncObj``, with times in seconds. docs/PYSYNCOBJ.md describes each."""

    password: str | bytes | None = None
    tlsServerContext: ssl.SSLContext | None = None
    tlsClientContext: ssl.SSLContext | None = None

    autoTick: bool = True
    autoTickPeriod: float = 0.05
    commandsQueueSize: int = 100_000
    commandsWaitLeader: bool = True
    dynamicMembershipChange: bool = False

    raftMinTimeout: float = 0.4
    raftMaxTimeout: float = 1.4
    appendEntriesPeriod: float = 0.1
    leaderFallbackTimeout: float = 30.0

    bindAddress: str | None = None
    bindRetryTime: float = 1.0
    maxBindRetries: int = 0
    connectionTimeout: float = 3.5
    tcp_keepalive: tuple[int, int, int] | None = (16, 3, 5)
    preferredAddrType: str | None = "ipv4"
    dnsCacheTime: float = 600.0
    dnsFailCacheTime: float = 30.0

    journalFile: str | os.PathLike[str] | None = None
    fullDumpFile: str | os.PathLike[str] | None = None
    logCompactionMinEntries: int = 5000
    logCompactionMinTime: float = 300
    logCompactionSplit: bool = False
    useFork: bool = True
    serializer: Callable[[str, Any], object] | None = None
    serializeChecker: Callable[[], int] | None = None
    deserializer: Callable[[str], Any] | None = None

    onReady: Callable[[], object] | None = None
    onStateChanged: Callable[[int, int], object] | None = None
    onCodeVersionChanged: Callable[[int, int], object] | None = None

    # Accepted, and not needed by the native engine.
    appendEntriesUseBatch: bool = True
    appendEntriesBatchSizeBytes: int = 2**16
    logCompactionBatchSize: int = 2**16
    connectionRetryTime: float = 5.0
    sendBufferSize: int = 2**16
    recvBufferSize: int = 2**16
    pollerType: str = "auto"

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
