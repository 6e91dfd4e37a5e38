"""One node from its creation to its destruction: ticks, calls and requests.

The program's methods and callbacks run during ticks. Other threads queue calls and read ``view``.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import pickle
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from consensus.engine import COMMAND_BYTES_LIMIT
from consensus.errors import ConsensusError
from consensus.runtime.logs import get_logger
from consensus.runtime.system import forksafety
from consensus.syncobj.cluster.backend import Backend, Request, View
from consensus.syncobj.cluster.loop import TickLoop
from consensus.syncobj.cluster.member import SyncObjMember
from consensus.syncobj.cluster.reader import ReadOnlyNode
from consensus.syncobj.config import FAIL_REASON, Callback, SyncObjConf
from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.errors import SyncObjException
from consensus.syncobj.net.network import Network
from consensus.syncobj.node import TCPNode
from consensus.syncobj.state.commands import PICKLE_PROTOCOL, Call
from consensus.syncobj.state.machine import SyncObjMachine
from consensus.syncobj.state.pending import PendingCalls, notify

log = get_logger(__name__)

ARGUMENT_BYTES_MAX: Final = COMMAND_BYTES_LIMIT - 1024 * 1024
RESEND_BYTES_PER_S: Final = 1024 * 1024
"""The transfer rate that is assumed before a long command is sent again."""

STOP_WAIT_S: Final = 1.0
"""How long ``destroy`` waits for a tick, whose callback may need a lock that the caller holds."""

REQUESTS_MAX: Final = 1000
"""Changes of members or of the leader that may wait."""


class SyncObjHost:
    """The node behind the ``SyncObj`` ``root``; ``own`` is None for a read-only node."""

    def __init__(
        self,
        root: object,
        consumers: Sequence[SyncObjConsumer],
        own: TCPNode | None,
        others: frozenset[str],
        conf: SyncObjConf,
        network: Network,
    ) -> None:
        self.view = View(others)
        self.failure = ""
        """Why the node has stopped by itself."""
        self.bound = own is None
        self.bind_finished = threading.Event()
        self.may_start = threading.Event()
        """Set when the program has initialized its state, or waits for the node."""
        self.stopped = False
        self.on_view: Callable[[View, View], None] = lambda old, new: None
        self.on_stopped: Callable[[], None] = lambda: None
        self._own = own
        self._conf = conf
        self._network = network
        self._pending = pending = PendingCalls(conf.commandsQueueSize)
        self.machine = SyncObjMachine(root, consumers, conf, pending)
        self._requests: deque[tuple[Request, str, Callback | None]] = deque()
        self._request_task: asyncio.Task[None] | None = None
        self._lock = threading.Lock()
        self._ticking_thread: int | None = None
        self._bind_attempts = 0
        self._next_bind_s = 0.0
        self._started = self._stopping = False
        self._loop = loop = TickLoop()
        self._backend: Backend
        try:
            if own is None:
                self._backend = ReadOnlyNode(others, conf, self.machine, pending, network, loop)
                self.bind_finished.set()
            else:
                self._backend = SyncObjMember(own.id, others, conf, self.machine, network, loop)
        except (ConsensusError, OSError, SyncObjException) as error:
            loop.close(network.close)
            raise SyncObjException(str(error)) from None
        forksafety.notify_in_children(self)
        atexit.register(self.stop, wait=False)

    # -- for any thread ------------------------------------------------------------------------

    def call(
        self,
        owner: object,
        name: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        callback: Callback | None,
    ) -> None:
        """Queue a call of a replicated method; raise an exception for invalid arguments."""
        method = self.machine.methods.select(owner, name, self.machine.code_version)
        method.check_arguments(args, kwargs)
        arguments = pickle.dumps((args, kwargs), PICKLE_PROTOCOL)
        if len(arguments) > ARGUMENT_BYTES_MAX:
            raise ValueError(
                f"the arguments of {name} have {len(arguments)} bytes; "
                f"at most {ARGUMENT_BYTES_MAX} are allowed"
            )
        self.enqueue((method.key, arguments), callback)

    def enqueue(self, call: Call, callback: Callback | None) -> None:
        if self.failure:
            raise SyncObjException(self.failure)
        if self._pending.add(call, callback):
            self._loop.wake(self._send_calls)

    def request(self, request: Request, address: str, callback: Callback | None) -> None:
        """Queue a change of the members or of the leader."""
        if len(self._requests) >= REQUESTS_MAX:
            notify(callback, None, FAIL_REASON.QUEUE_FULL)
            return
        self._requests.append((request, address, callback))
        if self.stopped:
            self._discard_requests()
        else:
            self._loop.wake()

    def prepare_to_wait(self) -> None:
        """Raise ``SyncObjException`` if this thread would wait for itself."""
        if self._ticking_thread == threading.get_ident():
            raise SyncObjException(
                "a callback or replicated method cannot wait for a call: "
                "use callback= instead of sync=True"
            )
        if not self._started:
            self.may_start.set()

    def compact(self) -> None:
        self._backend.compact()

    def stop(self, *, wait: bool) -> None:
        """Stop the node now, or at the end of the current tick; ``wait`` for another thread's."""
        if self.stopped:
            return
        self._stopping = True
        self._loop.wake()
        if self._ticking_thread != threading.get_ident():
            self.tick(0, lambda: None, lock_timeout_s=-1 if wait else STOP_WAIT_S)

    def forked(self) -> None:
        """Disable the copy of this node in a forked child process."""
        self.stopped = True
        self.failure = "this process was forked from the one that runs the SyncObj"

    # -- ticks ---------------------------------------------------------------------------------

    def try_to_bind(self) -> None:
        """Open the member's port, if an attempt is due."""
        if self._own is None or time.monotonic() < self._next_bind_s:
            return
        try:
            self._network.bind(self._own)
        except OSError as error:
            self._bind_attempts += 1
            self._next_bind_s = time.monotonic() + self._conf.bindRetryTime
            if self._bind_attempts == 1:
                log.warning(
                    "cannot listen",
                    address=self._conf.bindAddress or self._own.id,
                    error=str(error),
                )
            if 0 < self._conf.maxBindRetries <= self._bind_attempts:
                self.failure = "BindError"
                self.stop(wait=True)
        else:
            self.bound = True
            self.bind_finished.set()

    def tick(self, wait_s: float, after: Callable[[], None], *, lock_timeout_s: float = -1) -> None:
        """Handle all events, waiting up to ``wait_s`` seconds for one; then call ``after``."""
        if self._ticking_thread == threading.get_ident():
            raise SyncObjException("a callback or replicated method cannot call doTick")
        if self.stopped:
            time.sleep(wait_s)
            return
        if not self._lock.acquire(timeout=lock_timeout_s):
            return
        try:
            self._ticking_thread = threading.get_ident()
            if not self._stopping:
                self._run(wait_s)
                after()
            if (self._stopping or self.failure) and not self.stopped:
                self._shut_down()
        finally:
            self._ticking_thread = None
            self._lock.release()

    def _run(self, wait_s: float) -> None:
        if not self.bound:
            time.sleep(wait_s)
            self.try_to_bind()
            return
        if not self._started and not self._start():
            return
        try:
            self._loop.tick(wait_s)
        except BaseException as error:
            if not self._loop.was_waiting:  # a call or a write may be half done
                self._backend.halt(f"a tick was interrupted by {type(error).__name__}")
            raise
        self.failure = self._backend.failure
        if not self.failure:
            self._set_view(self._backend.view())
            self._send_calls()
            self._start_request()

    def _start(self) -> bool:
        try:
            self._loop.run(self._backend.start())
        except BaseException as error:
            self.failure = f"the node cannot start: {str(error) or type(error).__name__}"
            self._stopping = True
            if not isinstance(error, Exception):
                raise
            log.error("the node cannot start", reason=str(error))
            return False
        self._started = True
        return True

    def _set_view(self, view: View) -> None:
        old, self.view = self.view, view
        self.on_view(old, view)

    def _send_calls(self) -> None:
        view = self.view
        if self._stopping or not self._started:
            return
        if not view.can_submit:
            if not self._conf.commandsWaitLeader and view.leader is None:
                self._pending.fail_all(
                    sent=FAIL_REASON.LEADER_CHANGED, queued=FAIL_REASON.MISSING_LEADER
                )
            elif self._pending.in_flight is not None:
                self._pending.in_flight.resend_at_s = 0
            return
        batch, now_s = self._pending.current_batch(), time.monotonic()
        if batch is not None and (batch.sent_in_term != view.term or now_s >= batch.resend_at_s):
            batch.sent_in_term = view.term
            transfer_s = len(batch.command) / RESEND_BYTES_PER_S
            batch.resend_at_s = now_s + self._conf.raftMaxTimeout + transfer_s
            self._backend.submit(batch.command)

    def _start_request(self) -> None:
        """Start the next request if the previous one has ended."""
        if not self._requests or (self._request_task and not self._request_task.done()):
            return
        if self._requests[0][0] == "transfer" or self.view.can_submit:
            self._request_task = self._loop.spawn(self._run_request(*self._requests.popleft()))
        elif not self._conf.commandsWaitLeader:
            notify(self._requests.popleft()[2], None, FAIL_REASON.MISSING_LEADER)

    async def _run_request(self, request: Request, address: str, callback: Callback | None) -> None:
        reason: int = FAIL_REASON.UNKNOWN_OUTCOME
        try:
            reason = await self._backend.request(request, address)
            if reason == FAIL_REASON.SUCCESS:
                self._set_view(self._backend.view())
        finally:
            notify(callback, None, reason)

    def _discard_requests(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                notify(self._requests.popleft()[2], None, FAIL_REASON.DISCARDED)

    def _shut_down(self) -> None:
        atexit.unregister(self.stop)
        self._stopping = True
        try:
            self._loop.run(self._backend.stop())
            self._loop.close(self._network.close)
        finally:
            self.stopped = True
            self.bind_finished.set()
            self.may_start.set()
            final = View(self.view.others, term=self.view.term)
            if self.failure:
                self._set_view(final)
            self.view = final
            self._pending.close()
            self._discard_requests()
            self.on_stopped()
