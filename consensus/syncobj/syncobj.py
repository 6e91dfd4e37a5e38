"""``SyncObj``: an object whose state is replicated to all nodes of a cluster."""

from __future__ import annotations

import contextlib
import functools
import pickle
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any, Final

from consensus.quorum import is_quorum
from consensus.runtime.logs import get_logger
from consensus.runtime.system import require_unix
from consensus.syncobj.cluster.admin import serve_command
from consensus.syncobj.cluster.backend import Request, View
from consensus.syncobj.cluster.replica import SyncObjHost
from consensus.syncobj.config import (
    _RAFT_STATE,
    FAIL_REASON,
    SERIALIZER_STATE,
    Callback,
    SyncObjConf,
)
from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.decorators import AsyncResult, replicated, replicated_sync
from consensus.syncobj.deletions import RecordsDeletions
from consensus.syncobj.dns_resolver import globalDnsResolver
from consensus.syncobj.errors import SyncObjException, SyncObjExceptionWrongVer
from consensus.syncobj.net.network import Network, Purpose
from consensus.syncobj.node import Node, TCPNode
from consensus.syncobj.state.commands import SET_VERSION
from consensus.syncobj.state.pending import notify
from consensus.syncobj.transport import (
    CONNECTION_STATE,
    TCPTransport,
    Transport,
    TransportNotReadyError,
)
from consensus.syncobj.version import VERSION

__all__ = [
    "FAIL_REASON",
    "SERIALIZER_STATE",
    "AsyncResult",
    "SyncObj",
    "SyncObjConf",
    "SyncObjConsumer",
    "SyncObjException",
    "SyncObjExceptionWrongVer",
    "replicated",
    "replicated_sync",
]

log = get_logger(__name__)

FIRST_TICK_DELAY_S: Final = 0.1
"""As in PySyncObj; programs rely on it to assign the object before its callbacks run."""

CONSTRUCTOR_WAIT_S: Final = 5.0
"""How long the first tick waits for the constructor of a subclass, which may wait for onReady."""


class SyncObj(RecordsDeletions):
    """A node of a cluster. Subclass it and mark the methods that change state as ``replicated``.

    Attributes that are set after ``super().__init__()`` are the replicated state.

    Args:
        selfNode: this node's "host:port"; None for a read-only node, which does not vote.
        otherNodes: the other members.
        consumers: additional replicated objects, in the same order on all nodes.
        nodeClass: the class used to create node objects from addresses.
        transport, transportClass: a ``TCPTransport``, or the class to make one.

    Raises:
        SyncObjException: a setting is invalid, an address needs a ``password``, or the data
            directory cannot be used.
    """

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Delay ticks until a constructor has returned: it would overwrite restored state."""
        super().__init_subclass__(**kwargs)
        constructor = vars(cls).get("__init__")
        if constructor is None:
            return

        @functools.wraps(constructor)
        def construct(self: SyncObj, /, *args: Any, **kwargs: Any) -> None:
            constructor(self, *args, **kwargs)
            if type(self).__init__ is construct and "_SyncObj__replica" in vars(self):
                self.__replica.may_start.set()

        construct.starts_ticks = True  # type: ignore[attr-defined]
        cls.__init__ = construct  # type: ignore[method-assign,assignment]

    def __init__(
        self,
        selfNode: TCPNode | str | None,
        otherNodes: Iterable[TCPNode | str],
        conf: SyncObjConf | None = None,
        consumers: Iterable[Any] | None = None,
        nodeClass: Callable[[str], TCPNode] = TCPNode,
        transport: Transport | None = None,
        transportClass: Callable[..., Transport] = TCPTransport,
    ) -> None:
        require_unix("consensus.syncobj")
        self.__conf = conf = conf or SyncObjConf()
        conf.validate()
        globalDnsResolver().setTimeouts(conf.dnsCacheTime, conf.dnsFailCacheTime)
        globalDnsResolver().setPreferredAddrFamily(conf.preferredAddrType)
        if isinstance(otherNodes, str):
            raise SyncObjException("otherNodes must be a list of addresses, not a string")
        self.__consumers = [_consumer_of(consumer) for consumer in consumers or ()]
        self.__nodeClass = nodeClass
        self.__nodes: dict[str, TCPNode] = {}
        self.__selfNode = own = None if selfNode is None else self.__node(selfNode)
        others = {node for node in map(self.__node, otherNodes) if node != own}
        self.__tickCallbacks: list[Callable[[], object]] = []
        self.__created_s = time.monotonic()
        self.__thread: threading.Thread | None = None

        self.__network = network = Network(conf, listens=own is not None, node_of=self.__node)
        for node in self.__nodes.values():
            network.credentials.check(node)
        if own is not None and conf.bindAddress:
            network.credentials.check(TCPNode(conf.bindAddress))
        self.__transport = transport or transportClass(self, own, others)
        self.__attachTransport()

        addresses = frozenset(node.id for node in others)
        self.__replica = replica = SyncObjHost(
            self, self.__consumers, own, addresses, conf, network
        )
        replica.on_view, replica.on_stopped = self.__reportChanges, self.__onStopped
        replica.machine.local_attributes = set(vars(self))
        for consumer in self.__consumers:
            consumer._raftyard_attach(self)
        self.__start()

    def __node(self, node: TCPNode | str) -> TCPNode:
        if not isinstance(node, Node):
            node = self.__nodes.get(node) or self.__nodeClass(node)
        if not isinstance(node, TCPNode):
            raise SyncObjException(f"{node!r} is not a TCPNode: nodes are connected by TCP")
        return self.__nodes.setdefault(node.id, node)

    def __attachTransport(self) -> None:
        transport = self.__transport
        if not isinstance(transport, TCPTransport):
            raise SyncObjException(
                "the transport must be a TCPTransport: nodes are connected by TCP"
            )
        handlers = transport._onUtilityMessageCallbacks
        handlers.update(
            status=self._getStatus,
            add=self._addNodeToCluster,
            remove=self._removeNodeFromCluster,
            set_version=self._setCodeVersion,
            transfer=self._transferLeadership,
        )
        self.__network.handlers[Purpose.UTILITY] = functools.partial(serve_command, handlers)
        self.__network.may_connect = transport._connectIfNecessarySingle

    # -- start, ticks and stop -----------------------------------------------------------------

    def __start(self) -> None:
        replica = self.__replica
        replica.try_to_bind()
        if self.__conf.autoTick:
            if not hasattr(type(self).__init__, "starts_ticks"):
                replica.may_start.set()
            self.__thread = threading.Thread(
                target=self.__tickUntilStopped,
                args=(threading.current_thread(),),
                name=f"SyncObj {self.__selfNode}",
            )
            self.__thread.start()
            return
        while not replica.bind_finished.wait(self.__conf.bindRetryTime):
            replica.try_to_bind()
        self.waitBinded()

    def __tickUntilStopped(self, creator: threading.Thread) -> None:
        replica = self.__replica
        time.sleep(FIRST_TICK_DELAY_S)
        replica.may_start.wait(CONSTRUCTOR_WAIT_S)
        try:
            while not replica.stopped and (
                creator.is_alive() or threading.main_thread().is_alive()
            ):
                try:
                    self._onTick(self.__conf.autoTickPeriod)
                except Exception:
                    log.exception("a tick failed")
                    time.sleep(self.__conf.autoTickPeriod)
        finally:
            replica.stop(wait=True)

    def doTick(self, timeToWait: float = 0.0) -> None:
        """Process pending events, waiting up to ``timeToWait`` seconds for one to arrive.

        Call this method regularly if you set ``autoTick=False``.
        """
        if self.__conf.autoTick:
            raise SyncObjException("doTick needs SyncObjConf(autoTick=False)")
        self._onTick(timeToWait)

    def _onTick(self, timeToWait: float = 0.0) -> None:
        """Run one tick. Subclasses may extend it."""
        self.__replica.tick(timeToWait, self.__runTickCallbacks)

    def __runTickCallbacks(self) -> None:
        for callback in tuple(self.__tickCallbacks):
            notify(callback)

    def addOnTickCallback(self, callback: Callable[[], object]) -> None:
        """Register a function to be called on every tick."""
        self.__tickCallbacks.append(callback)

    def removeOnTickCallback(self, callback: Callable[[], object]) -> None:
        """Undo one ``addOnTickCallback``. Does nothing if the function was not added."""
        with contextlib.suppress(ValueError):
            self.__tickCallbacks.remove(callback)

    def __reportChanges(self, old: View, new: View) -> None:
        transport = self.__transport
        for before, after, node_of, added, removed in (
            (old.others, new.others, self.__node, transport.addNode, transport.dropNode),
            (
                old.connected,
                new.connected,
                self.__node,
                transport._onNodeConnected,
                transport._onNodeDisconnected,
            ),
            (
                old.readers,
                new.readers,
                Node,
                transport._onReadonlyNodeConnected,
                transport._onReadonlyNodeDisconnected,
            ),
        ):
            for name in before ^ after:
                notify(added if name in after else removed, node_of(name))
        if new.state != old.state:
            notify(self.__conf.onStateChanged, old.state, new.state)
        if new.ready and not old.ready:
            notify(self.__conf.onReady)

    def waitReady(self) -> None:
        """Wait until the node's port is open.

        To check whether its data is up to date, use ``isReady``.

        Raises:
            TransportNotReadyError: ``maxBindRetries`` attempts have failed.
        """
        self.__replica.bind_finished.wait()
        if not self.__replica.bound:
            raise TransportNotReadyError(
                f"cannot listen on {self.__conf.bindAddress or self.__selfNode}"
            )

    def waitBinded(self) -> None:
        """Like ``waitReady``, but raise ``SyncObjException("BindError")``."""
        try:
            self.waitReady()
        except TransportNotReadyError as error:
            raise SyncObjException("BindError") from error

    def destroy(self) -> None:
        """Stop the node, and close its connections and files. Waiting calls fail."""
        self.__replica.stop(wait=False)

    def destroy_synchronous(self) -> None:
        """Like ``destroy``, and wait until the node and its thread have ended."""
        self.destroy()
        self.__replica.stop(wait=True)
        if self.__thread is not None and self.__thread is not threading.current_thread():
            self.__thread.join()

    def tick_thread_alive(self) -> bool:
        """Whether the node's own thread is running; always False with ``autoTick=False``."""
        return self.__thread is not None and self.__thread.is_alive()

    def __onStopped(self) -> None:
        notify(self.__transport.destroy)
        if not self.__replica.failure:  # otherwise their calls report the failure
            for consumer in self.__consumers:
                notify(consumer._destroy)

    # -- administration ------------------------------------------------------------------------

    def getCodeVersion(self) -> int:
        """Return the code version that the cluster uses."""
        return self.__replica.machine.code_version

    def setCodeVersion(self, newVersion: int, callback: Callback | None = None) -> None:
        """Switch all nodes to a new code version.

        The request is denied if a member is known not to have that version.
        """
        current, newest = self.getCodeVersion(), self.__replica.machine.methods.newest_version
        if not isinstance(newVersion, int) or not current <= newVersion <= newest:
            raise SyncObjException(
                f"wrong version {newVersion!r}: the cluster uses version {current}, "
                f"and the newest of this program is {newest}"
            )
        common = self.__replica.view.code_version_max
        if common is not None and newVersion > common:
            log.warning("a member lacks the code version; upgrade it first", version=newVersion)
            notify(callback, None, FAIL_REASON.REQUEST_DENIED)
        else:
            self.__replica.enqueue((SET_VERSION, pickle.dumps(newVersion)), callback)

    def addNodeToCluster(self, node: TCPNode | str, callback: Callback | None = None) -> None:
        """Add a member. Needs ``dynamicMembershipChange``."""
        self.__network.credentials.check(self.__node(node))
        self.__changeMembers("add", node, callback)

    def removeNodeFromCluster(self, node: TCPNode | str, callback: Callback | None = None) -> None:
        """Remove a member. Needs ``dynamicMembershipChange``."""
        self.__changeMembers("remove", node, callback)

    def __changeMembers(
        self, request: Request, node: TCPNode | str, callback: Callback | None
    ) -> None:
        if not self.__conf.dynamicMembershipChange:
            raise SyncObjException("dynamicMembershipChange is disabled")
        self.__replica.request(request, self.__node(node).id, callback)

    def transferLeadership(
        self, node: TCPNode | str | None = None, callback: Callback | None = None
    ) -> None:
        """Transfer leadership to ``node``, by default to the member with the longest log.

        Call this method on the leader.
        """
        if self._isLeader():
            self.__replica.request("transfer", self.__node(node).id if node else "", callback)
        else:
            notify(callback, None, FAIL_REASON.NOT_LEADER)

    def forceLogCompaction(self) -> None:
        """Write a snapshot and compact the log soon."""
        self.__replica.compact()

    def _getStatus(self, args: list[Any], callback: Callback) -> None:
        callback(self.getStatus(), None)

    def _addNodeToCluster(self, args: list[Any], callback: Callback) -> None:
        self.addNodeToCluster(args[0], callback)

    def _removeNodeFromCluster(self, args: list[Any], callback: Callback) -> None:
        if self.__node(args[0]) == self.__selfNode:
            callback(None, FAIL_REASON.REQUEST_DENIED)
        else:
            self.removeNodeFromCluster(args[0], callback)

    def _setCodeVersion(self, args: list[Any], callback: Callback) -> None:
        self.setCodeVersion(args[0], callback)

    def _transferLeadership(self, args: list[Any], callback: Callback) -> None:
        self.transferLeadership(args[0] if args else None, callback)

    # -- status --------------------------------------------------------------------------------

    @property
    def conf(self) -> SyncObjConf:
        """The settings that the node was created with."""
        return self.__conf

    @property
    def selfNode(self) -> TCPNode | None:
        """This node; None if it is read-only."""
        return self.__selfNode

    @property
    def otherNodes(self) -> set[TCPNode]:
        """The other members, as this node currently knows them."""
        return set(map(self.__node, self.__replica.view.others))

    @property
    def readonlyNodes(self) -> set[Node]:
        """The read-only nodes that are connected to this member."""
        return set(map(Node, self.__replica.view.readers))

    @property
    def raftLastApplied(self) -> int:
        """The index of the last applied call.

        Inside a replicated method, it is the same on every node.
        """
        return self.__replica.machine.calls_applied

    @property
    def raftCommitIndex(self) -> int:
        """Equal to ``raftLastApplied``: a call gets its index when it is applied."""
        return self.raftLastApplied

    @property
    def raftCurrentTerm(self) -> int:
        """The latest Raft term that this node knows. Each election starts a higher term."""
        return self.__replica.view.term

    @property
    def hasQuorum(self) -> bool:
        """Whether this node is connected to a majority of the members."""
        view, own = self.__replica.view, self.__selfNode is not None
        return is_quorum(len(view.connected) + own, len(view.others) + own)

    def isNodeConnected(self, node: Node | str) -> bool:
        """Whether this node has an open connection to a member or to a read-only node."""
        view = self.__replica.view
        return str(node) in view.connected or str(node) in view.readers

    def isReady(self) -> bool:
        """Whether this node has applied all calls that were acknowledged before it started."""
        self.__replica.may_start.set()
        return self.__replica.view.ready

    def _isLeader(self) -> bool:
        """Whether this node leads. Another leader may have been elected meanwhile."""
        return self.__replica.view.state == _RAFT_STATE.LEADER

    def _getLeader(self) -> TCPNode | None:
        """Return the last known leader."""
        leader = self.__replica.view.leader
        return None if leader is None else self.__node(leader)

    def _getRaftLogSize(self) -> int:
        return self.__replica.view.log_calls + 1

    def getStatus(self) -> dict[str, Any]:
        """Return the status of this node. It has the key ``failure`` if the node has failed."""
        replica, view = self.__replica, self.__replica.view
        status = {
            "version": VERSION,
            "revision": "deprecated",
            "self": self.__selfNode,
            "state": view.state,
            "leader": self._getLeader(),
            "has_quorum": self.hasQuorum,
            "partner_nodes_count": len(view.others),
            "readonly_nodes_count": len(view.readers),
            "log_len": self._getRaftLogSize(),
            "last_applied": self.raftLastApplied,
            "commit_idx": self.raftCommitIndex,
            "raft_term": view.term,
            "next_node_idx_count": len(view.progress),
            "match_idx_count": len(view.progress),
            "leader_commit_idx": self.raftCommitIndex if view.ready else None,
            "uptime": int(time.monotonic() - self.__created_s),
            "self_code_version": replica.machine.methods.newest_version,
            "enabled_code_version": self.getCodeVersion(),
        }
        for name in view.others:
            status[f"partner_node_status_server_{name}"] = (
                CONNECTION_STATE.CONNECTED
                if name in view.connected
                else CONNECTION_STATE.DISCONNECTED
            )
        for name in view.readers:
            status[f"readonly_node_status_server_{name}"] = CONNECTION_STATE.CONNECTED
        for name, match_index, next_index in view.progress:
            status[f"match_idx_server_{name}"] = match_index
            status[f"next_node_idx_server_{name}"] = next_index
        if replica.failure:
            status["failure"] = replica.failure
        return status

    def printStatus(self) -> None:
        """Log the status at the level INFO."""
        for name, value in self.getStatus().items():
            log.info(f"{name}: {value}")

    # -- names of earlier releases of PySyncObj ------------------------------------------------

    def _destroy(self) -> None:
        self.destroy()

    def _getTerm(self) -> int:
        return self.raftCurrentTerm

    def _getConf(self) -> SyncObjConf:
        return self.__conf

    _isReady = isReady
    _printStatus = printStatus
    _forceLogCompaction = forceLogCompaction


def _consumer_of(candidate: Any) -> SyncObjConsumer:
    """Return a consumer, or the one that a wrapper such as ``ReplLockManager`` provides."""
    if not isinstance(candidate, SyncObjConsumer) and hasattr(candidate, "_consumer"):
        candidate = candidate._consumer()
    if not isinstance(candidate, SyncObjConsumer):
        raise SyncObjException(
            f"a consumer must be an instance of SyncObjConsumer, not {candidate!r}"
        )
    return candidate
