"""The decorators that turn a call of a method into a replicated command."""

from __future__ import annotations

import functools
import sys
import threading
from collections.abc import Callable
from typing import Any, overload

from consensus.syncobj.config import FAIL_REASON
from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.errors import SyncObjException

Method = Callable[..., Any]


class AsyncResult:
    """The outcome of a call whose callback is ``onResult``; ``event`` is set when it is known."""

    def __init__(self) -> None:
        self.result: Any = None
        self.error: int | None = None
        self.event = threading.Event()

    def onResult(self, res: Any, err: int) -> None:
        self.result, self.error = res, err
        self.event.set()

    def wait(self, timeout: float | None) -> Any:
        """Return the result; raise the method's exception, or ``SyncObjException``."""
        if not self.event.wait(timeout):
            raise SyncObjException("Timeout")
        if not self.error:
            return self.result
        if self.error == FAIL_REASON.REQUEST_DENIED and isinstance(self.result, BaseException):
            raise self.result
        raise SyncObjException(self.error)


@overload
def replicated(func: Method, /) -> Method: ...
@overload
def replicated(*, ver: int = 0, **ignored: Any) -> Callable[[Method], Method]: ...
def replicated(func: Method | None = None, /, *, ver: int = 0, **ignored: Any) -> Any:
    """Make a method run on all nodes, in the same order. Calling it returns None immediately.

    Calls accept three more keyword arguments: ``callback(result, fail_reason)``; ``sync=True`` to
    wait for the result; and ``timeout``, the seconds to wait.

    Args:
        ver: the first code version that uses this definition; see ``SyncObj.setCodeVersion``.
    """
    decorate = functools.partial(_decorate, version=int(ver), sync=False, timeout=None)
    return decorate if func is None else decorate(func)


@overload
def replicated_sync(func: Method, /) -> Method: ...
@overload
def replicated_sync(
    *, ver: int = 0, timeout: float | None = None
) -> Callable[[Method], Method]: ...
def replicated_sync(
    func: Method | None = None, /, *, ver: int = 0, timeout: float | None = None
) -> Any:
    """Like ``replicated``, with ``sync=True`` and ``timeout`` as the defaults of each call."""
    decorate = functools.partial(_decorate, version=int(ver), sync=True, timeout=timeout)
    return decorate if func is None else decorate(func)


def _decorate(func: Method, *, version: int, sync: bool, timeout: float | None) -> Method:
    name = func.__name__

    @functools.wraps(func)
    def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        if kwargs.pop("_doApply", False):
            return func(self, *args, **kwargs)
        callback = kwargs.pop("callback", None)
        waits = kwargs.pop("sync", sync) and callback is None
        timeout_s = kwargs.pop("timeout", timeout)
        owner = self._syncObj if isinstance(self, SyncObjConsumer) else self
        replica = getattr(owner, "_SyncObj__replica", None)
        if replica is None:
            raise SyncObjException(
                f"{type(self).__name__} is neither a SyncObj nor a consumer of a running one"
            )
        if not waits:
            return replica.call(self, name, args, kwargs, callback)
        replica.prepare_to_wait()
        outcome = AsyncResult()
        replica.call(self, name, args, kwargs, outcome.onResult)
        return outcome.wait(timeout_s)

    vars(call).update(replicated=True, ver=version, origName=name)
    # A later version replaces this definition in the class body, so it needs a second name there.
    frame = sys._getframe(1)
    while "__qualname__" not in frame.f_locals and frame.f_back is not None:
        frame = frame.f_back
    if "__qualname__" in frame.f_locals:
        frame.f_locals[f"{name}_v{version}"] = call
    return call
