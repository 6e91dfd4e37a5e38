"""Locks that expire when their holder stops renewing them."""

from __future__ import annotations

import os
import socket
import time
import uuid
import weakref
from typing import Any, Final

from consensus.syncobj.config import FAIL_REASON, Callback
from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.decorators import replicated

RENEWALS: Final = 4
"""Renewals within ``autoUnlockTime``."""


class _ReplLockManagerImpl(SyncObjConsumer):
    """The holder of each lock, and the holder's wall-clock time at the last renewal."""

    def __init__(self, autoUnlockTime: float, manager: ReplLockManager) -> None:
        self.__manager = weakref.ref(manager)
        super().__init__()
        self.__autoUnlockTime = autoUnlockTime
        self.__locks: dict[Any, tuple[str, float]] = {}

    def _raftyard_attach(self, syncObj: Any) -> None:
        super()._raftyard_attach(syncObj)
        syncObj.addOnTickCallback(self.__renew)

    def __renew(self) -> None:
        if (manager := self.__manager()) is not None:
            manager._renewIfDue()

    def holder(self, lockID: Any, currentTime: float) -> str | None:
        """Return who holds a lock; None if it is free or has expired."""
        holder, renewed = self.__locks.get(lockID, (None, 0.0))
        return holder if currentTime - renewed <= self.__autoUnlockTime else None

    def holdsAny(self, clientID: str) -> bool:
        return any(holder == clientID for holder, _ in self.__locks.values())

    @replicated
    def acquire(self, lockID: Any, clientID: str, currentTime: float) -> bool:
        available = self.holder(lockID, currentTime) in (None, clientID)
        if available:
            self.__locks[lockID] = (clientID, currentTime)
        return available

    @replicated
    def prolongate(self, clientID: str, currentTime: float) -> None:
        """Renew the locks of a client, and forget all that have expired."""
        self.__locks = {
            lockID: (holder, currentTime if holder == clientID else renewed)
            for lockID, (holder, renewed) in self.__locks.items()
            if self.holder(lockID, currentTime) is not None
        }

    @replicated
    def release(self, lockID: Any, clientID: str) -> None:
        if lockID in self.__locks and self.__locks[lockID][0] == clientID:
            del self.__locks[lockID]


class ReplLockManager:
    """Named locks, for the ``consumers`` of a ``SyncObj``. The nodes' clocks must agree.

    Args:
        autoUnlockTime: a lock is released if its holder has not renewed it for this many seconds.
        selfID: identifies this holder. By default, a unique ID is generated.
    """

    def __init__(self, autoUnlockTime: float, selfID: str | None = None) -> None:
        self.__lockImpl = _ReplLockManagerImpl(autoUnlockTime, self)
        unique = f"{socket.gethostname()}:{os.getpid()}:{uuid.uuid4().hex}"
        self.__selfID = unique if selfID is None else selfID
        self.__autoUnlockTime = autoUnlockTime
        self.__renew_at_s = 0.0
        self.__destroyed = False

    def tryAcquire(
        self,
        lockID: Any,
        callback: Callback | None = None,
        sync: bool = False,
        timeout: float | None = None,
    ) -> bool | None:
        """Take a lock if it is free. The result says whether this manager holds it."""
        began_s = time.time()

        def confirm(acquired: bool) -> bool:
            if acquired and time.time() - began_s > self.__autoUnlockTime / 2:
                self.release(lockID)  # it could expire before its first renewal
                return False
            return acquired

        def report(acquired: bool, reason: int) -> None:
            result = confirm(acquired) if reason == FAIL_REASON.SUCCESS else None
            if callback is not None:
                callback(result, reason)

        acquire = self.__lockImpl.acquire
        if sync and callback is None:
            return confirm(acquire(lockID, self.__selfID, began_s, sync=True, timeout=timeout))
        acquire(lockID, self.__selfID, began_s, callback=report)
        return None

    def isAcquired(self, lockID: Any) -> bool:
        """Whether this manager holds a lock."""
        return self.__lockImpl.holder(lockID, time.time()) == self.__selfID

    def release(
        self,
        lockID: Any,
        callback: Callback | None = None,
        sync: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Free a lock if this manager holds it."""
        self.__lockImpl.release(
            lockID, self.__selfID, callback=callback, sync=sync, timeout=timeout
        )

    def destroy(self) -> None:
        """Stop renewing locks."""
        self.__destroyed = True

    def _consumer(self) -> SyncObjConsumer:
        return self.__lockImpl

    def _renewIfDue(self) -> None:
        locks, now_s = self.__lockImpl, time.monotonic()
        if self.__destroyed or now_s < self.__renew_at_s or locks._syncObj._getLeader() is None:
            return
        self.__renew_at_s = now_s + self.__autoUnlockTime / RENEWALS
        if locks.holdsAny(self.__selfID):
            locks.prolongate(self.__selfID, time.time())
